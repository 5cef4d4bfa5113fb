//! A call acts on what its key holds, or fails.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{self, Crdt, Elements, Kind};
use dynamokv::api::{
    Action, Delete, DeleteKey, Deleted, Failure, Get, Keys, ListKeys, Mutation, Operation, Put,
    Reason, Request, Values,
};
use tokio::time::sleep;

use super::cluster::set_keyspace;
use super::shop::{
    FALLBACK, FALLBACKS, OTHER_OWNER, OWNER, QUORUMS, Shop, add, delete, expire, put, remove,
};

const A_MOMENT: Duration = Duration::from_millis(100);

fn put_value(replace: bool) -> Mutation {
    let mut put = Put::new("x");
    put.replace = replace;
    Mutation::new(Action::Put(put))
}

fn delete_value() -> Mutation {
    let mut delete = Delete::default();
    delete.replace = true;
    Mutation::new(Action::Delete(delete))
}

fn named(mut mutation: Mutation, idempotency_key: &'static str) -> Mutation {
    mutation.attempt.idempotency_key = idempotency_key.into();
    mutation
}

impl Shop {
    async fn plain(&self, at: usize, operation: impl Into<Operation>) -> Result<Values, Failure> {
        self.ask(at, Request::new("shop", "cart", operation)).await
    }

    async fn put_item(&self, keyspace: &str, key: &'static str) {
        let mut request = Request::new(keyspace, key, put_value(true));
        request.sort = Some("1".into());
        self.ask::<Values>(OWNER, request).await.unwrap();
        sleep(A_MOMENT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn plain_calls_fail_for_a_map_until_it_has_expired() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 1)).await;
    shop.map(OWNER, expire(60)).await;
    sleep(A_MOMENT).await;

    for at in [OWNER, FALLBACK] {
        let writes = [put_value(false), put_value(true), delete_value()].map(Operation::from);
        for operation in writes.into_iter().chain([Get::default().into()]) {
            let failure = shop.plain(at, operation).await.unwrap_err();
            assert_eq!(failure.reason, Reason::WrongType, "{failure}");
        }
    }
    shop.agrees_on(Kind::Map, "milk#1").await;

    sleep(Duration::from_secs(61)).await;
    assert_eq!(
        shop.plain(FALLBACK, Get::default()).await.unwrap().values,
        []
    );
    shop.plain(FALLBACK, put_value(false)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_put_proceeds_if_no_quorum_can_confirm_the_map_and_both_stay_deletable() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 1)).await;
    shop.cut(&[OWNER, FALLBACK]).await;
    shop.plain(OWNER, put_value(true)).await.unwrap();

    shop.cut(&[]).await;
    shop.agrees_on(Kind::Map, "milk#1").await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(
        shop.plain(FALLBACK, Get::default())
            .await
            .unwrap()
            .values
            .len(),
        1
    );
    shop.plain(FALLBACK, delete_value()).await.unwrap();
    assert_eq!(shop.map(FALLBACK, delete()).await.count, 1);
}

#[tokio::test(start_paused = true)]
async fn items_alone_fail_only_the_first_attempt_at_a_delete() {
    let shop = Shop::open().await;
    set_keyspace(&shop.nodes, "latest", &format!("last-writer {QUORUMS}")).await;

    for keyspace in ["shop", "latest"] {
        shop.put_item(keyspace, "cart").await;
        for at in 0..5 {
            let ask = |operation: Operation| {
                shop.ask::<Values>(at, Request::new(keyspace, "cart", operation))
            };
            assert_eq!(ask(Get::default().into()).await.unwrap().values, []);
            let failure = ask(delete_value().into()).await.unwrap_err();
            assert_eq!(failure.reason, Reason::WrongType);

            let mut repeat = named(delete_value(), "@slot/a/1");
            repeat.attempt.repeated = true;
            ask(repeat.into()).await.unwrap();

            // The last writer is told by the millisecond.
            sleep(A_MOMENT).await;
            ask(put_value(true).into()).await.unwrap();
            sleep(A_MOMENT).await;
            ask(delete_value().into()).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_has_every_key_once_wherever_its_pages_end() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 1)).await;
    for key in ["both", "items"] {
        shop.put_item("shop", key).await;
    }
    for key in ["both", "value"] {
        let request = Request::new("shop", key, put_value(true));
        shop.ask::<Values>(OWNER, request).await.unwrap();
    }

    for limit in 1..6 {
        let mut keys = Vec::new();
        let mut next = Some(Bytes::new());
        while let Some(cursor) = next {
            let mut list = ListKeys::default();
            list.cursor = cursor;
            list.limit = Some(limit);
            let page: Keys = shop
                .ask(FALLBACK, Request::new("shop", "", list))
                .await
                .unwrap();
            keys.extend(page.keys);
            next = page.cursor;
        }

        keys.sort();
        assert_eq!(keys, ["both", "cart", "items", "value"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_named_delete_of_a_missing_key_spares_the_next_value_when_it_comes_again() {
    let shop = Shop::open().await;
    shop.plain(FALLBACK, named(delete_value(), "job-8"))
        .await
        .unwrap();
    shop.plain(OWNER, put_value(true)).await.unwrap();

    for at in 0..5 {
        shop.plain(at, named(delete_value(), "job-8"))
            .await
            .unwrap();
        assert_eq!(
            shop.plain(at, Get::default()).await.unwrap().values.len(),
            1
        );
    }
}

#[tokio::test(start_paused = true)]
async fn removals_that_take_what_they_read_refuse_a_named_idempotency_key() {
    let shop = Shop::open().await;
    shop.map(OWNER, add("milk", 1)).await;

    let mut whole = DeleteKey::default();
    whole.attempt.idempotency_key = "job-9".into();
    let removals = [remove("milk"), delete()].map(|action| {
        let mut crdt = Crdt::new(Kind::Map, action);
        crdt.attempt = whole.attempt.clone();
        Operation::from(crdt)
    });

    for operation in removals.into_iter().chain([whole.into()]) {
        let failure = shop.plain(OWNER, operation).await.unwrap_err();
        assert_eq!(failure.reason, Reason::Malformed);
    }
    shop.agrees_on(Kind::Map, "milk#1").await;
}

#[tokio::test(start_paused = true)]
async fn writes_that_depend_on_a_degraded_read_fail_and_additions_do_not() {
    let shop = Shop::open().await;
    shop.cut(&[OWNER, FALLBACK]).await;
    shop.map(OTHER_OWNER, add("milk", 3)).await;

    for action in [put("milk", "10", 0), remove("milk"), delete(), expire(60)] {
        assert_eq!(shop.refusal(Kind::Map, action).await, Reason::Unreadable);
    }
    let whole = Request::new("shop", "cart", DeleteKey::default());
    let failure = shop.ask::<Deleted>(FALLBACK, whole).await.unwrap_err();
    assert_eq!(failure.reason, Reason::Unreadable);

    shop.map(FALLBACK, add("milk", 1)).await;
    shop.map(FALLBACK, put("note", "cold", 0)).await;
    shop.cut(&[]).await;
    shop.agrees_on(Kind::Map, "milk#4 note=cold").await;
}

#[tokio::test(start_paused = true)]
async fn a_sum_beyond_64_bits_is_no_number_until_an_addition_brings_it_back() {
    const LARGE: i64 = 6_000_000_000_000_000_000;
    let shop = Shop::open().await;
    shop.cut(&FALLBACKS).await;
    for at in [OWNER, FALLBACK] {
        shop.map(at, add("sum", LARGE)).await;
    }
    shop.cut(&[]).await;
    sleep(Duration::from_secs(10)).await;

    for action in [crdt::Action::Get(vec!["sum".into()]), add("sum", -1)] {
        assert_eq!(shop.refusal(Kind::Map, action).await, Reason::OutOfBounds);
    }
    let back: Elements = shop.map(OWNER, add("sum", -LARGE)).await;
    assert_eq!(back.elements[0].number, Some(LARGE));
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_keyspace_refuses_a_late_write_but_answers_its_repeat() {
    let shop = Shop::open().await;
    for (keyspace, settings) in [("latest", "last-writer"), ("exact", "linearizable")] {
        set_keyspace(&shop.nodes, keyspace, settings).await;
    }

    for keyspace in ["shop", "latest", "exact"] {
        let write = async |idempotency_key, deadline_ms| {
            let mut put = named(put_value(true), idempotency_key);
            put.attempt.deadline_ms = Some(deadline_ms);
            shop.ask::<Values>(OWNER, Request::new(keyspace, "cart", put))
                .await
        };

        let clock_ms = write("first", 1).await.unwrap_err().clock_ms.unwrap();
        let written = write("first", clock_ms + 1_000).await.unwrap();
        assert!(written.clock_ms >= Some(clock_ms));

        assert_eq!(
            write("second", 1).await.unwrap_err().reason,
            Reason::TooLate
        );
        assert_eq!(write("third", 0).await.is_ok(), keyspace != "latest");
        if keyspace == "exact" {
            assert_eq!(write("first", 1).await.unwrap().version, written.version);
        }
    }
}
