//! Calls that mean all data of a key, and removals that come late.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, Entry, Kind};
use dynamokv::api::{
    self, DataType, Delete, DeleteKey, DeleteRange, Deleted, Operation, Put, Reason, Request,
    Response, Values,
};
use dynamokv::objects::seal;
use dynamokv::vclock::{ActorId, Dot, Epoch};

use super::shop::{FALLBACK, OWNER, Shop, add, delete, expire, key, put, remove};

impl Shop {
    async fn write(&self, key: &str, sort: Option<Bytes>) {
        let mut request = Request::new("shop", key.to_owned(), api::Action::Put(Put::new("x")));
        request.sort = sort;
        self.ask::<Values>(OWNER, request).await.unwrap();
    }

    /// Gives the key a map, a value, and items on both sides of the map.
    async fn fill(&self, count: usize) {
        let entries = (0..count)
            .map(|nth| Entry::field(nth.to_string(), "x"))
            .collect();
        self.map(OWNER, Action::Put { entries, ttl: None }).await;

        // A writer that has read a value is not checked.
        let mut put = Put::new("x");
        put.context = seal(&Dot::new(ActorId::new(9, Epoch(1)), 1).into(), &key());
        let request = Request::new("shop", "cart", api::Action::Put(put));
        self.ask::<Values>(OWNER, request).await.unwrap();

        for nth in 0..count {
            let first = [b'a', 0xff][nth % 2];
            self.write("cart", Some(vec![first, 0xff, nth as u8].into()))
                .await;
        }
    }

    async fn delete_key(&self, at: usize, delete: DeleteKey) -> Deleted {
        self.ask(at, Request::new("shop", "cart", delete))
            .await
            .unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn the_delete_of_a_key_takes_all_its_data_in_as_many_requests_as_it_needs() {
    let shop = Shop::open().await;
    shop.fill(250).await;
    let slow = shop
        .nodes
        .iter()
        .map(|node| (node.id(), Duration::from_millis(250)));
    shop.network.delays.lock().extend(slow);

    let mut counts = Vec::new();
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let mut delete = DeleteKey::default();
        delete.from = from;
        let deleted = shop.delete_key(FALLBACK, delete).await;
        counts.push(deleted.count);
        next = deleted.next;
    }

    assert!(
        counts.len() > 1 && counts.iter().sum::<u64>() == 501,
        "{counts:?}"
    );
    shop.network.delays.lock().clear();
    assert_eq!(shop.typed_keys(10).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_cart_is_deleted_on_the_small_side_of_a_partition() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 1)).await;
    shop.cut(&[OWNER, FALLBACK]).await;

    let deleted = shop.delete_key(FALLBACK, DeleteKey::default()).await;
    assert_eq!((deleted.count, deleted.degraded), (1, true));

    shop.cut(&[]).await;
    shop.agrees_on(Kind::Map, "").await;
}

#[tokio::test(start_paused = true)]
async fn narrower_deletes_name_or_spare_the_rest() {
    let shop = Shop::open().await;
    shop.fill(40).await;

    for (at, is_retry) in [(OWNER, false), (FALLBACK, true)] {
        let mut delete = Delete::default();
        delete.replace = true;
        let mut mutation = api::Mutation::new(api::Action::Delete(delete));
        mutation.attempt.idempotency_key = "@slot/a/1".into();
        mutation.attempt.repeated = is_retry;
        let request = Request::new("shop", "cart", mutation);
        let deleted: Values = shop.ask(at, request).await.unwrap();
        assert_eq!(
            deleted.remains,
            [DataType::Items, DataType::Crdt(Kind::Map)]
        );
    }

    let mut delete = DeleteKey::default();
    delete.spares_items = true;
    assert_eq!(shop.delete_key(OWNER, delete).await.count, 40);
    assert_eq!(shop.typed_keys(10).await, ["cart items"]);
}

#[tokio::test(start_paused = true)]
async fn a_listing_has_each_key_once_with_all_types_wherever_its_pages_end() {
    let shop = Shop::open().await;
    shop.fill(40).await;
    shop.map(OWNER, expire(1_000)).await;
    for (key, sort) in [("a", None), ("b", Some("1")), ("c", None), ("c", Some("1"))] {
        shop.write(key, sort.map(Bytes::from)).await;
    }

    for limit in 1..8 {
        assert_eq!(
            shop.typed_keys(limit).await,
            [
                "a value",
                "b items",
                "c value items",
                "cart value items map"
            ]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_whose_read_ends_after_its_deadline_changes_nothing() {
    let shop = Shop::open().await;
    shop.fill(1).await;
    for delays in [&shop.network.delays, &shop.network.read_delays] {
        let slow = shop
            .nodes
            .iter()
            .map(|node| (node.id(), Duration::from_millis(100)));
        delays.lock().extend(slow);
    }

    let of_map = [remove("0"), put("0", "y", 0), delete(), expire(1)];
    let of_map = of_map.map(|action| Operation::from(Crdt::new(Kind::Map, action)));
    for mut removal in of_map
        .into_iter()
        .chain([DeleteRange::default().into(), DeleteKey::default().into()])
    {
        let now_ms = shop.map(FALLBACK, Action::Kinds).await.clock_ms.unwrap();
        *removal.deadline_of_removal().unwrap() = Some(now_ms + 50);

        let request = Request::new("shop", "cart", removal);
        let refusal = shop.ask::<Response>(FALLBACK, request).await.unwrap_err();
        assert_eq!(refusal.reason, Reason::TooLate);
        assert!(refusal.clock_ms >= Some(now_ms + 100));
    }

    assert_eq!(shop.typed_keys(10).await, ["cart value items map"]);
    assert_eq!(shop.list(OWNER, Kind::Map).await.unwrap(), "0=x");
}
