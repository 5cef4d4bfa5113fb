//! Updates that delete or leave their key, and writes that the caller names.

use std::time::Duration;

use dynamokv_client::{Change, Context, Error, Increment, Operation};

use crate::lossy::linearizable;

#[tokio::test(start_paused = true)]
async fn an_update_leaves_or_deletes_its_key() {
    let (_nodes, exact, _) = linearizable().await;

    for client in [exact.in_keyspace("default"), exact] {
        client.put("job", "open").await.unwrap();
        for (change, deleted, values) in [
            (Change::Keep, false, 1),
            (Change::Delete, true, 0),
            (Change::Delete, false, 0),
        ] {
            let updated = client.modify("job", |_| change.clone()).await;
            assert_eq!(updated.unwrap().deleted, deleted);
            assert_eq!(client.get("job").await.unwrap().values.len(), values);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_that_meets_another_write_decides_once_and_keeps_that_write() {
    let (_nodes, exact, _) = linearizable().await;
    let client = exact.in_keyspace("default");

    let update = async |text: &'static str| {
        let mut calls = 0;
        let decide = |_: &[_]| {
            calls += 1;
            Change::Put(text.into())
        };
        let updated = client.modify("key", decide).await.unwrap();
        assert_eq!((calls, updated.rounds), (1, 1));
        updated.context
    };
    let (context, _) = tokio::join!(update("one"), update("other"));

    // The context of an update does not cover the sibling that it has not seen.
    client.put_with("key", "next", &context).await.unwrap();
    let values = client.get("key").await.unwrap().values;
    let mut values = Vec::from_iter(values.into_iter().map(|value| value.bytes));
    values.sort();
    assert_eq!(values, ["next", "other"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_delivered_twice_counts_once() {
    let (_nodes, client, _) = linearizable().await;

    for (job, total) in [("order-7", 1), ("order-7", 1), ("order-8", 2)] {
        let named = client.with_idempotency_key(job);
        let counted = named.increment("orders", Increment::by(1)).await;
        assert_eq!(counted.unwrap().value, total);
    }

    let cancel = client.with_idempotency_key("cancel-9");
    assert_eq!(cancel.delete("order").await.unwrap(), None);
    client.put("order", "later").await.unwrap();
    cancel.delete("order").await.unwrap();
    assert!(!client.get("order").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_update_keeps_the_ttl_unless_its_handle_has_one() {
    let (_nodes, exact, _) = linearizable().await;
    let change = |_: &[_]| Change::Put("new".into());

    for client in [exact.in_keyspace("default"), exact] {
        let expiry = async || client.get("session").await.unwrap().values[0].expires_ms;
        let expiring = client.with_ttl(Duration::from_secs(900)).unwrap();
        expiring.put("session", "old").await.unwrap();
        let before = expiry().await.unwrap();

        client.modify("session", change).await.unwrap();
        assert_eq!(expiry().await, Some(before));

        client
            .never_expiring()
            .modify("session", change)
            .await
            .unwrap();
        assert_eq!(expiry().await, None);
        assert!(matches!(
            client.with_ttl(Duration::ZERO),
            Err(Error::Invalid(_))
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_context_makes_a_sibling_or_fails_as_a_condition() {
    let (_nodes, exact, _) = linearizable().await;

    // The key has never existed, and then is deleted.
    for _ in 0..2 {
        let absent = exact.get("k").await.unwrap().context;
        let first = exact.put_with("k", "100", &absent).await.unwrap().context;
        let second = exact.put_with("k", "150", &first).await.unwrap();
        let present = second.version.unwrap();

        for stale in [absent, first] {
            let stale = Context::from_bytes(stale.as_bytes().clone());
            let put = Operation::put("k", "90", stale.clone());
            for error in [
                exact.put_with("k", "90", &stale).await.unwrap_err(),
                exact.delete_with("k", &stale).await.unwrap_err(),
                exact.batch([put]).await.remove(0).unwrap_err(),
            ] {
                assert_eq!(error, Error::VersionDiffers { present });
            }
        }
        exact.delete_with("k", &second.context).await.unwrap();
        assert!(exact.put_with("k", "90", &second.context).await.is_err());
    }
    tokio::try_join!(exact.put("k", "a"), exact.put("k", "b")).unwrap();

    let plain = exact.in_keyspace("default");
    let absent = plain.get("k").await.unwrap();
    assert_eq!(absent.value(), Ok(None));
    for value in ["a", "b"] {
        plain.put_with("k", value, &absent.context).await.unwrap();
    }
    assert_eq!(
        plain.get("k").await.unwrap().value(),
        Err(Error::Siblings { count: 2 })
    );
}
