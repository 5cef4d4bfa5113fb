//! The size of a set or map: the owners count it, and the result is that of a merge.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Entry, Kind};
use dynamokv::objects::crdt::sort_key;
use dynamokv::storage::vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use dynamokv::storage::{ObjectKey, State, Value};
use dynamokv_testkit::seeded_rng::SeededRng;
use dynamokv_testkit::{by_tier, from_earlier_release};
use tokio::time::sleep;

use super::cluster::{set_keyspace, until};
use super::shop::{FALLBACK, OTHER_OWNER, OWNER, QUORUMS, Shop, expire, key, put};

fn element(kind: Kind, name: &str) -> ObjectKey {
    key().with_sort(sort_key(kind, name.as_bytes())).unwrap()
}

impl Shop {
    async fn size(&self, at: usize, kind: Kind) -> u64 {
        let size = self.send(at, kind, Action::Size { from: Bytes::new() });
        let size = size.await.unwrap();
        assert_eq!(size.next, None);
        size.count
    }

    /// Counts the fields of the map by all pages of a size or a list; `None` if one is degraded.
    async fn count(&self, at: usize, page: impl Fn(Bytes) -> Action) -> Option<u64> {
        let mut count = 0;
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let action = page(from);
            let is_size = matches!(action, Action::Size { .. });
            let reply = self.map(at, action).await;
            if reply.degraded {
                return None;
            }

            count += match is_size {
                true => reply.count,
                false => reply.elements.len() as u64,
            };
            next = reply.next;
        }
        Some(count)
    }

    /// Returns the size of the set, and the bytes that other nodes have sent for it.
    async fn size_and_bytes(&self) -> (u64, usize) {
        self.network.range_bytes.store(0, Relaxed);
        let size = self.size(OWNER, Kind::Set).await;
        (size, self.network.range_bytes.load(Relaxed))
    }

    /// Stores an element at one owner, without hints for the others.
    fn plant(&self, owner: usize, element: &ObjectKey, state: &State) {
        let store = self.nodes[owner].store();
        store.join(element, state, |_| ()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_size_sends_no_members_but_those_near_a_difference() {
    let shop = Shop::open().await;
    // The hashes of the states decide where spans end, so these are the same in each run.
    let dot = Dot::new(ActorId::new(9, Epoch(1)), 1);
    let state = State::delta(dot, Value::new(HybridTime(1), ""), &CausalContext::new());

    let mut size = 0;
    for goal in [1_500, 6_000] {
        for number in size..goal {
            let member = element(Kind::Set, &number.to_string());
            (0..3).for_each(|owner| shop.plant(owner, &member, &state));
        }
        let (counted, bytes) = shop.size_and_bytes().await;
        assert_eq!(counted, goal);
        assert!(bytes < 2_000, "{bytes} bytes for {goal} members");

        // The merge lists about one span, in which a member takes 35 bytes.
        shop.plant(OWNER, &element(Kind::Set, &goal.to_string()), &state);
        let (counted, bytes) = shop.size_and_bytes().await;
        assert_eq!(counted, goal + 1);
        assert!(bytes < 100_000, "{bytes} bytes for {goal} members");
        size = goal;
    }
}

#[tokio::test(start_paused = true)]
async fn a_size_is_the_length_of_the_merged_list_whatever_the_owners_have() {
    let shop = Shop::open().await;
    // Each read asks all owners, so that two reads merge the same copies.
    set_keyspace(&shop.nodes, "shop", "read-quorum=3 write-quorum=1").await;
    let mut dice = SeededRng::seeded(1);
    // About eight of these make a span.
    let large = Bytes::from(vec![b'x'; 32 << 10]);

    let steps = by_tier(40, 400);
    let mut degraded_steps = 0;
    for step in 0..steps {
        let name = Bytes::from(dice.below(30).to_string());
        let ttl = Duration::from_secs(dice.below(3) * 10 + 5);
        let action = match dice.below(20) {
            0 => expire(5),
            1..5 => Action::Remove(vec![name]),
            5..8 => Action::Add { name, amount: 1 },
            _ => Action::Put {
                entries: vec![Entry::field(name, large.clone())],
                ttl: dice.one_in(3).then_some(ttl),
            },
        };

        // Some writes reach one owner only. Some are refused, as an addition to bytes is.
        let owner = dice.below(3) as usize;
        if dice.one_in(2) {
            shop.network.keeps_hints.store(true, Relaxed);
            shop.network.apart.lock().insert(shop.nodes[owner].id());
        }
        let _ = shop.send(owner, Kind::Map, action).await;
        shop.network.apart.lock().clear();
        sleep(Duration::from_millis(dice.below(700))).await;

        // The second size meets the sums that the first one has left.
        let at = dice.below(5) as usize;
        let size = |from| Action::Size { from };
        let list = |from| Action::List { from, limit: None };
        let before = shop.count(at, size).await;
        let listed = shop.count(at, list).await;
        let after = shop.count(at, size).await;

        // A node that still avoids the owner that was apart asks a fallback, and says so.
        match [before, listed, after].contains(&None) {
            true => degraded_steps += 1,
            false => assert_eq!([before, after], [listed; 2], "step {step}"),
        }
    }
    assert!(degraded_steps <= steps / 4, "{degraded_steps}");
}

#[tokio::test(start_paused = true)]
async fn a_side_with_too_few_owners_counts_what_it_has() {
    let shop = Shop::open().await;
    shop.send(OWNER, Kind::Set, put("milk", "", 0))
        .await
        .unwrap();
    shop.cut(&[OTHER_OWNER, FALLBACK]).await;
    shop.send(FALLBACK, Kind::Set, put("tea", "", 0))
        .await
        .unwrap();

    let size = shop.send(FALLBACK, Kind::Set, Action::Size { from: Bytes::new() });
    let size = size.await.unwrap();
    assert_eq!((size.count, size.degraded), (2, true));
}

#[tokio::test(start_paused = true)]
async fn no_sums_are_asked_for_while_a_member_may_be_of_the_last_release() {
    let mut shop = Shop::open().await;
    from_earlier_release(shop.nodes.iter_mut().map(|node| &mut node.0)).await;
    until(async || shop.nodes.iter().all(|node| node.0.sees_members(5))).await;
    set_keyspace(&shop.nodes, "shop", QUORUMS).await;

    shop.network.lacks_sums.store(true, Relaxed);
    shop.send(OWNER, Kind::Set, put("milk", "", 0))
        .await
        .unwrap();
    assert_eq!(shop.size(FALLBACK, Kind::Set).await, 1);
}
