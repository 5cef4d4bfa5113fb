//! Both spellings of the requests for counters, sets and maps, and their results.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Extension;
use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Element, Elements, Entry, Kind};
use dynamokv_api::{Caller, Operation, Outcomes, QuorumMode, Request, Store};
use dynamokv_http::{Limits, key_routes};
use dynamokv_security::Access;
use futures_util::stream::{self, StreamExt};
use serde_json::json;

use crate::{Answer, call};

/// A store that has one response, and keeps the last request.
#[derive(Default)]
struct Fixed {
    response: Elements,
    last: Mutex<Option<Request>>,
}

impl Store for Fixed {
    fn call<'a>(&'a self, _: &'a dyn Caller, mut requests: Vec<Request>) -> Outcomes<'a> {
        *self.last.lock().unwrap() = requests.pop();
        stream::iter([(0, Ok(self.response.clone().into()))]).boxed()
    }
}

impl Fixed {
    /// `line` has the method, the path after the keyspace, and the body if there is one.
    async fn ask(self: &Arc<Self>, line: &str, headers: &[(&str, &str)]) -> Answer {
        let (method, rest) = line.split_once(' ').unwrap();
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));

        let routes = key_routes(self.clone(), Limits::default());
        let routes = routes.layer(Extension(Access::current()));
        let path = format!("/v1/keyspaces/default/{path}");
        call(&routes, method, &path, headers, body.to_owned()).await
    }

    fn take(&self) -> Option<Request> {
        self.last.lock().unwrap().take()
    }
}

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
    ];

    let store = Arc::new(Fixed::default());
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
    let store = Arc::new(Fixed::default());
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
async fn a_page_has_any_bytes_and_all_digits() {
    let mut field = Element::default();
    field.name = Bytes::from_static(b"\xff");
    field.bytes = Some("text".into());
    field.number = Some(i64::MAX);

    let mut store = Fixed::default();
    store.response.next = Some(field.name.clone());
    store.response.elements = vec![field];
    store.response.degraded = true;
    let answer = Arc::new(store).ask("GET maps/a", &[]).await;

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
    let store = Arc::new(Fixed::default());
    let many = json!({"op": "put", "type": "set", "key": "a", "elements": vec![json!({}); 1001]});
    for (line, cause) in [
        ("DELETE sets/a", "?all"),
        ("DELETE sets/a?all&member=m", "not allowed in this request"),
        ("DELETE maps/a?member=m", "unknown parameter"),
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
