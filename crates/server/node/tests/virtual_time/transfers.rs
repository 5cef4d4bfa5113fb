//! A node is sent no data that it has, or can get in its own site. No write is missed for that.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::handoff::repair;
use dynamokv::ring::{NodeId, Placement};
use dynamokv::rpc::pb::RemoveRequest;
use dynamokv::rpc::{PeerRequest, PeerService};
use dynamokv::storage::{Family, ObjectKey, StateHash, Value};
use dynamokv::vclock::CausalContext;
use dynamokv_testkit::{by_tier, memory, setting_changes};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::cluster::{Network, Node, SYNC_EVERY, members, order, put, site_of, start, until};

const VALUE_BYTES: usize = 4_000;
const SECOND: Duration = Duration::from_secs(1);

fn keys() -> impl Iterator<Item = ObjectKey> {
    (0..by_tier(64, 128)).map(|number| ObjectKey::new("default", format!("key {number}")).unwrap())
}

/// A cluster with data. Odd ids are in the west, even ones in the east.
struct Sites {
    network: Network,
    nodes: Vec<Node>,
    replicas: usize,
}

impl Sites {
    async fn filled(ids: &[u64], replicas: usize) -> Self {
        let mut network = Network::with_majorities();
        network.has_sites = true;
        let mut sites = Self {
            network,
            nodes: Vec::new(),
            replicas,
        };
        sites.join(ids).await;

        let value = "v".repeat(VALUE_BYTES);
        for key in keys() {
            put(&sites.nodes[0], &key, &value).await;
        }
        sites.settle().await;
        sites.network.far_bytes.store(0, Relaxed);
        sites
    }

    async fn join(&mut self, ids: &[u64]) {
        for id in ids {
            self.nodes
                .push(start(*id, self.replicas, &self.network).await);
        }
        self.await_ring().await;
    }

    async fn remove(&mut self, ids: &[u64]) {
        for mut lost in self.nodes.extract_if(.., |node| ids.contains(&node.id().0)) {
            lost.0.kill().await;
        }
        until(async || self.nodes[0].view().live.len() == self.nodes.len()).await;

        for id in ids {
            let removal = RemoveRequest {
                node: NodeId(*id).to_string(),
                without_majority: true,
            };
            self.nodes[0].service().remove(removal).await.unwrap();
        }
        self.await_ring().await;
    }

    async fn await_ring(&self) {
        let has_ring = |node: &Node| {
            node.0.sees_members(self.nodes.len())
                && node.view().current.replication_factor() == self.replicas
        };
        until(async || self.nodes.iter().all(has_ring)).await;
    }

    /// Waits until each key is on its owners, and nowhere else.
    async fn settle(&self) {
        let is_settled = |node: &Node| {
            keys().all(|key| {
                node.store().get(&key).unwrap().is_some()
                    == node.view().stores(node.id(), key.token())
            })
        };
        until(async || self.nodes.iter().all(is_settled)).await;
    }

    /// Returns how many times the data has crossed between the sites.
    fn crossings(&self) -> f64 {
        self.network.far_bytes.load(Relaxed) as f64 / (keys().count() * VALUE_BYTES) as f64
    }

    /// Gives each owner a sibling that only a transfer can pass on, while hints are kept.
    fn diverge(&self) {
        self.network.keeps_hints.store(true, Relaxed);
        for node in &self.nodes {
            for key in keys().filter(|key| node.view().stores(node.id(), key.token())) {
                write_own_id(node, &key);
            }
        }
    }

    /// Returns each copy that a node has gained since the ring `before`.
    fn gained(&self, before: &dyn Placement) -> Vec<(&Node, ObjectKey)> {
        let nodes = self.nodes.iter();
        let mut copies: Vec<_> = nodes
            .flat_map(|node| keys().map(move |key| (node, key)))
            .collect();
        copies.retain(|(node, key)| {
            node.view().stores(node.id(), key.token())
                && !before.owners(key.token()).contains(&node.id())
        });
        assert!(!copies.is_empty());
        copies
    }
}

/// Writes to the store of one node, without waiting for the sync.
fn write_own_id(node: &Node, key: &ObjectKey) -> StateHash {
    let value = Value::new(Default::default(), node.id().to_string());
    let written = node.store().put(key, value, &CausalContext::new(), |_| {});
    written.unwrap().hash
}

fn has_write_of(node: &Node, key: &ObjectKey, writer: NodeId) -> bool {
    let state = node.store().get(key).unwrap().unwrap();
    let body = Some(writer.to_string().into());
    state.values().any(|(_, value)| value.body == body)
}

/// Adds three nodes in the east, raises N to 4, and returns the crossings.
async fn add_second_site(mut sites: Sites) -> f64 {
    sites.join(&[2, 4, 6]).await;
    sites.settle().await;

    sites.replicas = 4;
    let request = setting_changes(&[("replicas", Some("4"))]);
    sites.nodes[0]
        .service()
        .change_settings(request)
        .await
        .unwrap();
    sites.await_ring().await;
    sites.settle().await;
    sites.crossings()
}

#[tokio::test(start_paused = true)]
async fn the_two_copies_of_a_second_site_cross_at_most_twice() {
    let crossings = add_second_site(Sites::filled(&[1, 3, 5], 3).await).await;
    assert!((1.0..2.0).contains(&crossings), "{crossings}");
}

#[tokio::test(start_paused = true)]
async fn nodes_that_know_no_offers_are_sent_everything() {
    let sites = Sites::filled(&[1, 3, 5], 3).await;
    sites.network.lacks_offers.store(true, Relaxed);
    let crossings = add_second_site(sites).await;
    assert!(crossings > 4.0, "{crossings}");
}

#[tokio::test(start_paused = true)]
async fn an_heir_copies_in_its_site_and_gets_the_writes_of_the_owner_that_it_replaces() {
    let mut sites = Sites::filled(&[1, 2, 3], 3).await;
    sites.join(&[4]).await;
    sites.settle().await;
    assert!(sites.crossings() < 0.1, "{}", sites.crossings());

    let before = sites.nodes[0].view().current.clone();
    sites.diverge();
    sites.join(&[6]).await;
    sleep(3 * SECOND).await;

    let after = sites.nodes[0].view().current.clone();
    let gained = sites.gained(before.as_ref());
    let mut far_heirs = 0;
    for former in &sites.nodes {
        let owns =
            |ring: &dyn Placement, key: &ObjectKey| ring.owners(key.token()).contains(&former.id());
        for key in keys().filter(|key| owns(&*before, key) && !owns(&*after, key)) {
            let mut heirs = gained.iter().filter(|(_, gained)| *gained == key);
            let (heir, _) = heirs
                .find(|(heir, _)| has_write_of(heir, &key, former.id()))
                .unwrap();
            far_heirs += usize::from(site_of(heir.id()) != site_of(former.id()));

            // The other owners have the key, but not this state.
            assert!(has_write_of(former, &key, former.id()));
        }
    }
    assert!(far_heirs > 0);

    sites.network.keeps_hints.store(false, Relaxed);
    sites.settle().await;
}

#[tokio::test(start_paused = true)]
async fn a_near_owner_that_does_not_answer_blocks_neither_a_transfer_nor_a_refill() {
    let mut sites = Sites::filled(&[1, 2, 3, 5], 4).await;
    sites.network.mute_sources.lock().insert(NodeId(2));
    timeout(40 * SECOND, sites.join(&[4])).await.unwrap();
    sites.settle().await;

    empty_disk(&mut sites.nodes[4]).await;
    sleep(20 * SECOND).await;
    timeout(SECOND, sites.settle()).await.unwrap();

    // With a majority for W, the two far owners have every write.
    until(async || sites.nodes[4].view().forgotten.is_empty()).await;

    // A `local` write may be left on the near owner only, even after that setting has ended.
    for quorum in ["write-quorum=local", "write-quorum=3"] {
        order(&sites.nodes[0], "carts", quorum).await.unwrap();
    }
    empty_disk(&mut sites.nodes[4]).await;
    sleep(20 * SECOND).await;
    timeout(SECOND, sites.settle()).await.unwrap();
    assert!(!sites.nodes[4].view().forgotten.is_empty());
}

async fn empty_disk(node: &mut Node) {
    node.0.kill().await;
    node.0.replace_disk(memory());
    node.0.config.exchange_interval_ms = 1_000;
    node.0.restart().await.unwrap();
    until(async || !node.view().forgotten.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_refill_gets_its_data_in_its_own_site() {
    let mut sites = Sites::filled(&[1, 2, 3, 4], 4).await;
    empty_disk(&mut sites.nodes[3]).await;
    until(async || sites.nodes[3].view().forgotten.is_empty()).await;

    sites.settle().await;
    assert!(sites.crossings() < 0.1, "{}", sites.crossings());
}

#[tokio::test(start_paused = true)]
async fn after_the_loss_of_a_node_or_site_an_heir_reads_all_owners_that_are_left() {
    for lost in [&[6][..], &[1, 3, 5]].into_iter().take(by_tier(1, 2)) {
        let mut sites = Sites::filled(&[1, 2, 3, 4, 5, 6], 4).await;
        order(&sites.nodes[0], "carts", "write-quorum=local")
            .await
            .unwrap();
        let before = sites.nodes[0].view().current.clone();
        sites.diverge();
        sites.remove(lost).await;

        let gained = sites.gained(before.as_ref());
        for key in keys() {
            let owners = before.owners(key.token());
            let is_left = |owner: &&NodeId| !lost.contains(&owner.0);
            let has_all = |heir| {
                let mut left = owners.iter().filter(is_left);
                left.all(|owner| has_write_of(heir, &key, *owner))
            };
            if owners.iter().any(|owner| !is_left(&owner)) {
                assert!(gained.iter().any(|(heir, of)| *of == key && has_all(heir)));
            }
        }
    }
}

#[derive(Message)]
struct Question {
    #[prost(message, required, tag = "20")]
    offer: Offer,
}

#[derive(Message)]
struct Offer {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "vec", tag = "2")]
    hash: Vec<u8>,
}

/// Offers one state to a node, and returns whether it claims to have that.
async fn holds(node: &Node, key: &ObjectKey, hash: StateHash) -> bool {
    let offer = Offer {
        key: key.encode(),
        hash: hash.0.to_le_bytes().into(),
    };
    let request = Question { offer }.encode_to_vec().into();
    let request = PeerRequest::Repair(repair::Request::Ask(request));
    let answer = node.service().answer(node.view().fence, request).await;
    let answer = repair::Response::try_from(answer.unwrap()).unwrap();
    bytes::Bytes::try_from(answer).unwrap().ends_with(&[1])
}

#[tokio::test(start_paused = true)]
async fn only_an_owners_equal_synced_and_readable_copy_answers_an_offer() {
    let [_first, _second, mut node] = members(2, &Network::with_majorities()).await;
    let is_owned = |key: &ObjectKey| node.view().stores(node.id(), key.token());
    let key = keys().find(is_owned).unwrap();
    let unowned = keys().find(|key| !is_owned(key)).unwrap();
    assert!(!holds(&node, &unowned, write_own_id(&node, &unowned)).await);

    node.0.sync_every(SECOND);
    sleep(SECOND / 10).await;
    let hash = write_own_id(&node, &key);
    assert!(timeout(SECOND / 2, holds(&node, &key, hash)).await.is_err());
    assert!(holds(&node, &key, hash).await);
    assert!(!holds(&node, &key, StateHash(hash.0 ^ 1)).await);

    node.0.sync_every(SYNC_EVERY);
    node.0.kill().await;
    node.0.tamper(|batch| {
        batch.put(&Family::OBJECTS, key.encode(), "rot");
    });
    node.0.restart().await.unwrap();
    sleep(5 * SECOND).await;
    assert!(!holds(&node, &key, hash).await);
}
