//! Updates that delete or leave their key, and writes that the caller names.

use dynamokv_client::{Change, Increment};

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
            let updated = client.update_with("job", |_| change.clone()).await;
            assert_eq!(updated.unwrap().deleted, deleted);
            assert_eq!(client.get("job").await.unwrap().values.len(), values);
        }
    }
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
