//! Requests that concern all data of a key, and the deadlines of removals.

use dynamokv_api::crdt::{Elements, Kind};
use dynamokv_api::{DataType, DeleteKey, Deleted, Keys, NodeId, Values};
use serde_json::json;

use crate::fixed::Fixed;

const BATCH: &str =
    r#"POST batch {"operations": [{"op": "delete_all", "key": "a", "cursor": "PmI"}]}"#;

#[tokio::test]
async fn the_delete_of_all_goes_on_at_its_cursor() {
    let store = Fixed::new(Deleted::new(2, Some("b".into())));
    let first = store.ask("DELETE keys/a?all", &[]).await;
    assert_eq!(first.json(), json!({"deleted": 2, "cursor": "PmI"}));

    let mut rest = DeleteKey::default();
    rest.from = "b".into();
    for line in ["DELETE keys/a?all=true&cursor=PmI", BATCH] {
        assert_eq!(store.ask(line, &[]).await.status, 200);
        assert_eq!(store.take().unwrap().operation, rest.clone().into());
    }
}

#[tokio::test]
async fn an_age_marks_the_delete_of_all_as_a_retry() {
    let store = Fixed::new(Deleted::new(0, None));
    let line = "DELETE keys/a?all&age_ms=1";
    assert_eq!(store.ask(line, &[]).await.status, 400);

    let mut retry = DeleteKey::default();
    retry.attempt.idempotency_key = "7f".into();
    retry.attempt.repeated = true;
    let batch = r#"POST batch {"operations": [
        {"op": "delete_all", "key": "a", "idempotency_key": "7f", "age_ms": 1}]}"#;
    for (line, headers) in [(line, &[("idempotency-key", "7f")][..]), (batch, &[])] {
        assert_eq!(store.ask(line, headers).await.status, 200);
        assert_eq!(store.take().unwrap().operation, retry.clone().into());
    }
}

#[tokio::test]
async fn what_would_be_ignored_beside_all_is_refused() {
    let store = Fixed::new(Deleted::new(0, None));
    for line in [
        "DELETE keys/a?all&sort=s",
        "DELETE keys/a?replace=true&cursor=PmI",
        "PUT keys/a?all",
        "PATCH keys/a?all",
    ] {
        assert_eq!(store.ask(line, &[]).await.status, 400, "{line}");
    }
    for header in [("dynamokv-context", "AA"), ("if-match", "*")] {
        assert_eq!(store.ask("DELETE keys/a?all", &[header]).await.status, 400);
    }
    assert!(store.take().is_none());
}

#[tokio::test]
async fn each_removal_has_the_deadline_of_its_request() {
    let store = Fixed::new(Deleted::new(0, None));
    for line in [
        "DELETE keys/a?all",
        "DELETE items/a",
        "DELETE counters/a",
        "DELETE sets/a?member=m",
        "PUT maps/a?field=f",
        "PATCH maps/a?persist",
        BATCH,
    ] {
        store.ask(line, &[("dynamokv-deadline-ms", "7")]).await;
        let mut operation = store.take().unwrap().operation;
        assert_eq!(
            operation.deadline_of_removal(),
            Some(&mut Some(7)),
            "{line}"
        );
    }
}

#[tokio::test]
async fn a_delete_and_a_listing_name_the_types_of_a_key() {
    let types = vec![DataType::Items, DataType::Crdt(Kind::Map)];
    let mut deleted = Values::new("context".into(), Vec::new(), NodeId(1));
    deleted.remains = types.clone();
    let answer = Fixed::new(deleted)
        .ask("DELETE keys/a?replace=true", &[])
        .await;
    assert_eq!(answer.status, 204);
    assert_eq!(answer.header("dynamokv-remains"), "items, map");

    let mut page = Keys::new(vec!["a".into()], None);
    page.types = vec![types];
    let answer = Fixed::new(page).ask("GET keys?types", &[]).await;
    assert_eq!(answer.json()["types"], json!([["items", "map"]]));
}

#[tokio::test]
async fn the_ttl_of_a_key_is_counted_by_the_clock_of_the_cluster() {
    let mut found = Elements::default();
    found.expires_ms = Some(5_000);
    found.clock_ms = Some(2_000);

    let answer = Fixed::new(found).ask("GET types/a", &[]).await;
    assert_eq!(answer.json()["ttl_ms"], 3_000);
    assert_eq!(answer.header("dynamokv-clock-ms"), "2000");
}
