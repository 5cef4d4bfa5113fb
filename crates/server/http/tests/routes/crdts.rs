//! Both spellings of the requests for counters, sets and maps, and their results.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Element, Elements, Entry, Expiry, Kind};
use dynamokv_api::{Operation, QuorumMode};
use serde_json::json;

use crate::fixed::Fixed;

#[tokio::test]
async fn a_url_and_its_json_make_the_same_request() {
    let binary = Bytes::from_static(b"\xff");
    let table = [
        (
            "GET types/a/b",
            r#""op": "types""#,
            Crdt::new(None, Action::Kinds),
        ),
        (
            "GET counters/?key=a/b",
            r#""op": "get", "type": "counter""#,
            Crdt::new(Kind::Counter, Action::Get(vec![Bytes::new()])),
        ),
        (
            "POST maps/a/b?field=&add=-9223372036854775808",
            r#""op": "add", "type": "map", "elements": [{"name": ""}],
               "amount": "-9223372036854775808""#,
            Crdt::new(
                Kind::Map,
                Action::Add {
                    name: Bytes::new(),
                    amount: i64::MIN,
                },
            ),
        ),
        (
            "PUT maps/a/b?field=f&ttl_ms=5 v",
            r#""op": "put", "type": "map", "elements": [{"name": "f", "text": "v"}], "ttl_ms": 5"#,
            Crdt::new(
                Kind::Map,
                Action::Put {
                    entries: vec![Entry::field("f", "v")],
                    ttl: Some(Duration::from_millis(5)),
                },
            ),
        ),
        (
            "DELETE sets/a/b?member=%FF&member=",
            r#""op": "remove", "type": "set", "elements": [{"name_base64": "/w=="}, {"name": ""}]"#,
            Crdt::new(
                Kind::Set,
                Action::Remove(vec![binary.clone(), Bytes::new()]),
            ),
        ),
        (
            "GET sets/a/b?from=%FF&limit=2",
            r#""op": "list", "type": "set", "from_base64": "/w==", "limit": 2"#,
            Crdt::new(
                Kind::Set,
                Action::List {
                    from: binary.clone(),
                    limit: Some(2),
                },
            ),
        ),
        (
            "GET maps/a/b?size&cursor=Pv8",
            r#""op": "size", "type": "map", "cursor": "Pv8""#,
            Crdt::new(Kind::Map, Action::Size { from: binary }),
        ),
        (
            "DELETE sets/a/b?all",
            r#""op": "delete", "type": "set", "cursor": "Pg""#,
            Crdt::new(Kind::Set, Action::Delete { from: Bytes::new() }),
        ),
        (
            "PATCH maps/a/b?ttl_ms=1000",
            r#""op": "expire", "type": "map", "ttl_ms": 1000"#,
            Crdt::new(
                Kind::Map,
                Action::Expire(Expiry::After(Duration::from_secs(1))),
            ),
        ),
        (
            "PATCH counters/a/b?persist",
            r#""op": "persist", "type": "counter""#,
            Crdt::new(Kind::Counter, Action::Expire(Expiry::Never)),
        ),
    ];

    let store = Fixed::new(Elements::default());
    for (url, fields, crdt) in table {
        for line in [url, &format!(r#"POST crdts {{"key": "a/b", {fields}}}"#)] {
            assert_eq!(store.ask(line, &[]).await.status, 200, "{line}");
            let request = store.take().unwrap();
            assert_eq!(request.key, "a/b");
            assert_eq!(request.operation, crdt.clone().into(), "{line}");
        }
    }
}

#[tokio::test]
async fn a_write_has_its_quorum_and_its_attempt() {
    let store = Fixed::new(Elements::default());
    let line = "PUT sets/a?member=m&w=3&mode=strict&repeated=true";
    store.ask(line, &[("idempotency-key", "7f")]).await;

    let request = store.take().unwrap();
    assert_eq!(request.quorum, Some(3));
    assert_eq!(request.mode, QuorumMode::Strict);
    let Operation::Crdt(Crdt { attempt, .. }) = request.operation else {
        panic!("another operation");
    };
    assert!(attempt.repeated && attempt.idempotency_key == "7f");
}

#[tokio::test]
async fn a_retry_can_tell_its_age_as_that_of_a_value_does() {
    let store = Fixed::new(Elements::default());
    for line in [
        "DELETE counters/a?age_ms=2100",
        "PATCH counters/a?persist&age_ms=2100",
        "PUT sets/a?member=m&age_ms=2100",
        "DELETE sets/a?member=m&age_ms=2100",
        "PUT maps/a?field=f&age_ms=2100",
        "DELETE maps/a?all&age_ms=2100",
    ] {
        store.ask(line, &[("idempotency-key", "@slot/7f/1")]).await;

        let Operation::Crdt(Crdt { attempt, .. }) = store.take().expect(line).operation else {
            panic!("another operation");
        };
        assert!(attempt.repeated, "{line}");
    }
}

#[tokio::test]
async fn a_page_has_any_bytes_and_all_digits() {
    let mut field = Element::default();
    field.name = Bytes::from_static(b"\xff");
    field.bytes = Some("text".into());
    field.number = Some(i64::MAX);

    let mut page = Elements::default();
    page.next = Some(field.name.clone());
    page.elements = vec![field];
    page.degraded = true;
    let answer = Fixed::new(page).ask("GET maps/a", &[]).await;

    let expected = json!({
        "elements": [{"name_base64": "/w==", "text": "text", "number": "9223372036854775807"}],
        "cursor": "Pv8",
        "next_base64": "/w==",
        "degraded": true,
    });
    assert_eq!(answer.json(), expected);
    assert_eq!(answer.header("dynamokv-degraded"), "true");
}

#[tokio::test]
async fn an_unclear_request_does_not_reach_the_store() {
    let store = Fixed::new(Elements::default());
    let many = json!({"op": "put", "type": "set", "key": "a", "elements": vec![json!({}); 1001]});
    for (line, cause) in [
        ("DELETE sets/a", "?all"),
        ("DELETE sets/a?all&member=m", "not allowed in this request"),
        ("DELETE maps/a?member=m", "unknown parameter"),
        ("PATCH sets/a", "ttl_ms: missing"),
        ("PATCH sets/a?ttl_ms=0", "at least 1"),
        ("PATCH sets/a?ttl_ms=1&persist", "ttl_ms: not allowed"),
        (
            r#"POST crdts {"op": "types", "type": "?", "key": "a"}"#,
            "type: not allowed",
        ),
        ("PUT sets/a", "1 to 1000"),
        ("PUT sets/a?member=m body", "body"),
        ("PUT sets/a?member=m&repeated=true", "idempotency-key"),
        ("PUT maps/a?field=f&field=g v", "exactly one"),
        ("POST maps/a?add=1", "exactly one"),
        ("POST counters/a", "amount"),
        ("POST counters/a?add=9223372036854775808", "integer"),
        ("GET sets/a?size&limit=1", "limit"),
        (&format!("POST crdts {many}"), "limit is 1000"),
    ] {
        let problem = store.ask(line, &[]).await.json();
        assert_eq!(problem["status"], 400, "{line}");
        assert!(problem["detail"].to_string().contains(cause), "{problem}");
    }

    for (header, status) in [("idempotency-key", 400), ("if-match", 400), ("origin", 415)] {
        let answer = store.ask("POST counters/a?add=1", &[(header, "x")]).await;
        assert_eq!(answer.status, status, "{header}");
    }
    assert!(store.take().is_none());
}
