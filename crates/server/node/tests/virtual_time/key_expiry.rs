//! Counters, sets and maps that expire as a whole.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv::api::crdt::{Action, Crdt, Elements, Entry, Expiry, Kind};
use dynamokv::api::{Reason, Request};
use dynamokv::storage::ItemRange;
use futures_util::future::{join, join_all};
use tokio::time::sleep;

use super::cluster::{order, until};
use super::shop::{
    FALLBACK, FALLBACKS, OTHER_OWNER, OWNER, Shop, add, delete, expire, key, put, remove,
};

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl Shop {
    async fn with_sliding_ttl() -> Self {
        let shop = Self::open().await;
        order(&shop.nodes[OWNER], "shop", "update crdt-ttl-s=30")
            .await
            .unwrap();
        shop
    }

    async fn cart(&self, at: usize) -> String {
        self.list(at, Kind::Map).await.unwrap()
    }

    async fn expires_ms(&self) -> Option<u64> {
        self.map(FALLBACK, Action::Kinds).await.expires_ms
    }

    /// The records of the key on all nodes, with tombstones.
    fn records(&self) -> usize {
        let mut count = 0;
        for node in &self.nodes {
            let look = |_| {
                count += 1;
                ControlFlow::Continue(())
            };
            node.store()
                .snapshot()
                .walk_items(&key(), &ItemRange::default(), look)
                .unwrap();
        }
        count
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_key_is_missing_in_every_read_and_its_records_go() {
    let shop = Shop::open().await;
    assert_eq!(shop.map(OWNER, expire(5)).await.count, 0);
    shop.map(OWNER, add("milk", 3)).await;

    let set = shop.map(FALLBACK, expire(5)).await;
    assert_eq!(set.count, 1);
    assert_eq!(
        shop.map(OWNER, put("tea", "green", 0)).await.expires_ms,
        set.expires_ms
    );
    pass(4).await;
    assert_eq!(shop.cart(OWNER).await, "milk#3 tea=green");

    pass(2).await;
    for read in [
        Action::Kinds,
        Action::Get(vec!["milk".into()]),
        Action::Size { from: "".into() },
        expire(5),
    ] {
        let found = shop.map(FALLBACK, read).await;
        assert_eq!(
            (
                found.kinds.len(),
                found.elements.len(),
                found.count,
                found.expires_ms
            ),
            (0, 0, 0, None)
        );
    }
    assert_eq!(shop.cart(OWNER).await, "");
    assert_eq!(shop.typed_keys(10).await, [""; 0]);

    until(async || shop.records() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn writers_that_find_the_key_expired_at_once_keep_what_the_others_add() {
    let shop = Shop::open().await;
    for action in [add("milk", 100), add("jam", 1), expire(1)] {
        shop.map(OWNER, action).await;
    }
    pass(2).await;

    // The others have written before the reads at this node return.
    let slow = shop.nodes[OTHER_OWNER].id();
    shop.network
        .delays
        .lock()
        .insert(slow, Duration::from_millis(30));
    join_all((0..20).map(|nth| shop.map(nth % 5, add("milk", 1)))).await;

    assert_eq!(shop.cart(OWNER).await, "milk#20");
    until(async || shop.records() == 3).await;
    assert_eq!(shop.cart(OWNER).await, "milk#20");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_was_deleted_emptied_or_persisted_has_no_expiry() {
    let shop = Shop::open().await;
    for ending in [
        delete(),
        remove("milk"),
        Action::Expire(Expiry::At(1)),
        Action::Expire(Expiry::Never),
    ] {
        for action in [add("milk", 1), expire(5), ending.clone(), add("tea", 1)] {
            shop.map(OWNER, action).await;
        }
        assert_eq!(shop.expires_ms().await, None, "{ending:?}");

        pass(6).await;
        assert!(shop.cart(OWNER).await.contains("tea#1"), "{ending:?}");
        shop.map(OWNER, delete()).await;
    }
    until(async || shop.records() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_latest_of_concurrent_times_wins_and_a_later_call_shortens_it() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 1)).await;

    shop.cut(&[OWNER, FALLBACK]).await;
    let latest = shop.map(OWNER, expire(1_000)).await.expires_ms;
    shop.map(OTHER_OWNER, expire(1)).await;
    pass(30).await;
    assert_eq!(shop.cart(OTHER_OWNER).await, "");

    shop.cut(&[]).await;
    shop.agrees_on(Kind::Map, "milk#1").await;
    assert_eq!(shop.expires_ms().await, latest);

    shop.map(OWNER, expire(1)).await;
    pass(2).await;
    assert_eq!(shop.cart(OWNER).await, "");
}

#[tokio::test(start_paused = true)]
async fn an_addition_that_cannot_read_the_expiry_outlives_it() {
    let shop = Shop::open().await;
    for action in [add("milk", 3), add("jam", 1), expire(20)] {
        shop.map(OWNER, action).await;
    }

    shop.cut(&FALLBACKS).await;
    pass(21).await;
    shop.map(FALLBACK, add("milk", 2)).await;

    shop.cut(&[]).await;
    until(async || shop.records() == 3).await;
    shop.agrees_on(Kind::Map, "milk#2").await;
}

#[tokio::test(start_paused = true)]
async fn a_cart_that_only_fallbacks_have_extended_stays_whole() {
    let shop = Shop::with_sliding_ttl().await;
    shop.map(OWNER, add("milk", 3)).await;

    shop.network.keeps_hints.store(true, Relaxed);
    shop.cut(&FALLBACKS).await;
    for _ in 0..4 {
        pass(10).await;
        shop.map(FALLBACK, add("eggs", 1)).await;
    }

    // Neither the sweep nor a write at an owner overlooks the hints.
    shop.cut(&[]).await;
    pass(5).await;
    shop.map(OWNER, add("tea", 1)).await;

    shop.network.keeps_hints.store(false, Relaxed);
    shop.agrees_on(Kind::Map, "eggs#4 milk#3 tea#1").await;
    until(async || shop.records() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_finds_the_key_expired_destroys_nothing_that_an_unseen_extension_keeps() {
    let shop = Shop::with_sliding_ttl().await;
    shop.map(OWNER, add("milk", 3)).await;

    shop.cut(&FALLBACKS).await;
    shop.map(FALLBACK, add("jam", 1)).await;
    for _ in 0..4 {
        pass(10).await;
        shop.map(FALLBACK, add("eggs", 1)).await;
    }
    shop.map(OWNER, add("tea", 1)).await;

    shop.cut(&[]).await;
    shop.agrees_on(Kind::Map, "eggs#4 jam#1 milk#3 tea#1").await;
}

#[tokio::test(start_paused = true)]
async fn a_set_that_is_too_large_to_remove_in_time_takes_a_write_and_stays_hidden() {
    let shop = Shop::with_sliding_ttl().await;
    let entries = (0..1_000)
        .map(|nth| Entry::member(nth.to_string()))
        .collect();
    shop.send(OWNER, Kind::Set, Action::Put { entries, ttl: None })
        .await
        .unwrap();
    pass(31).await;

    let slow = shop
        .nodes
        .iter()
        .map(|node| (node.id(), Duration::from_millis(200)));
    shop.network.delays.lock().extend(slow);
    shop.send(OWNER, Kind::Set, put("ada", "", 0))
        .await
        .unwrap();
    shop.network.delays.lock().clear();

    assert_eq!(shop.list(OWNER, Kind::Set).await.unwrap(), "ada");
    shop.send(OWNER, Kind::Set, expire(1_000)).await.unwrap();
    until(async || shop.records() == 2 * 3).await;
    assert_eq!(shop.list(OWNER, Kind::Set).await.unwrap(), "ada");
}

#[tokio::test(start_paused = true)]
async fn many_writers_extend_one_key_and_none_shortens_it() {
    let shop = Shop::with_sliding_ttl().await;
    join_all((0..400).map(|nth| shop.map(nth % 5, add("milk", 1)))).await;
    assert_eq!(shop.cart(OWNER).await, "milk#400");

    let long = shop.map(OWNER, expire(1_000)).await.expires_ms;
    assert_eq!(shop.map(OWNER, add("tea", 1)).await.expires_ms, long);
}

#[tokio::test(start_paused = true)]
async fn an_expiry_that_cannot_hold_is_refused() {
    let shop = Shop::with_sliding_ttl().await;
    shop.map(OWNER, add("milk", 1)).await;

    for expiry in [
        Expiry::Never,
        Expiry::At(u64::MAX),
        Expiry::After(Duration::MAX),
    ] {
        assert_eq!(
            shop.refusal(Kind::Map, Action::Expire(expiry)).await,
            Reason::Ttl
        );
    }
    assert_eq!(shop.refusal(Kind::Map, expire(0)).await, Reason::Malformed);
    assert_eq!(shop.refusal(Kind::Set, expire(1)).await, Reason::WrongType);
}

#[tokio::test(start_paused = true)]
async fn an_addition_beside_a_delete_leaves_no_counter_without_its_expiry() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("calls", 5)).await;
    let expires_ms = shop.map(OWNER, expire(60)).await.expires_ms;

    let slow = shop
        .nodes
        .iter()
        .map(|node| (node.id(), Duration::from_millis(20)));
    shop.network.read_delays.lock().extend(slow);
    join(
        shop.map(OWNER, delete()),
        shop.map(OTHER_OWNER, add("calls", 1)),
    )
    .await;

    assert_eq!(shop.cart(OWNER).await, "calls#1");
    assert_eq!(shop.expires_ms().await, expires_ms);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_attempt_to_expire_spares_the_next_cart() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 1)).await;

    shop.cut(&[OWNER, FALLBACK]).await;
    for (at, repeated) in [(OWNER, false), (OTHER_OWNER, true), (OTHER_OWNER, true)] {
        let mut call = Crdt::new(Kind::Map, expire(20));
        call.attempt.idempotency_key = "once".into();
        call.attempt.repeated = repeated;
        shop.ask::<Elements>(at, Request::new("shop", "cart", call))
            .await
            .unwrap();
        pass(1).await;
    }
    shop.map(OTHER_OWNER, delete()).await;
    shop.map(OTHER_OWNER, add("tea", 1)).await;

    shop.cut(&[]).await;
    pass(25).await;
    assert_eq!(shop.cart(OWNER).await, "tea#1");
}
