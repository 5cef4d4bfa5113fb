//! Both spellings of a watch, and what a waiter occupies.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Extension;
use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Elements, Kind};
use dynamokv_api::{
    Caller, Get, Items, NodeId, Operation, Outcomes, Range, Request, Response, Store, Values,
    Watch, Watched, concurrently,
};
use dynamokv_http::{Limits, Server, key_routes};
use dynamokv_security::Access;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::connections::{connect, exchange};
use crate::fixed::Fixed;
use crate::{Answer, call};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A store without keys, in which nothing ever changes.
#[derive(Default)]
pub(crate) struct Still {
    last: Mutex<Option<Request>>,
    arrived: Notify,
    /// Each waiter holds a receiver.
    pub(crate) waiters: watch::Sender<()>,
}

impl Store for Still {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, move |request| async move {
            *self.last.lock().unwrap() = Some(request.clone());
            let Operation::Watch(watch) = &request.operation else {
                return Ok(nothing(&request.operation));
            };

            if !watch.token.is_empty() && !watch.wait.is_zero() {
                let _waiter = self.waiters.subscribe();
                self.arrived.notify_one();
                sleep(watch.wait).await;
            }
            let changed = watch.token.is_empty().then(|| nothing(&watch.read));
            Ok(Watched::new("seen".into(), changed).into())
        })
    }
}

fn nothing(read: &Operation) -> Response {
    match read {
        Operation::Range(_) => Items::new(Vec::new(), None).into(),
        Operation::Crdt(_) => Elements::default().into(),
        _ => Values::new(Bytes::new(), Vec::new(), NodeId(1)).into(),
    }
}

/// Returns the response, and the request that has reached the store.
async fn ask(method: &str, rest: &str, body: String) -> (Answer, Option<Request>) {
    let store = Arc::new(Still::default());
    let routes = key_routes(store.clone(), Limits::default()).layer(Extension(Access::current()));
    let path = format!("/v1/keyspaces/shop/watch{rest}");

    let answer = call(&routes, method, &path, &[], body).await;
    (answer, store.last.lock().unwrap().take())
}

#[tokio::test]
async fn a_url_and_its_json_make_the_same_request() {
    let mut range = Range::default();
    range.to = Bytes::from_static(b"\xff");
    range.reverse = true;
    let page = Action::List {
        from: "b".into(),
        limit: Some(2),
    };

    let table: [(_, _, Operation, _); _] = [
        (
            "sort=s",
            json!({"sort": "s"}),
            Get::default().into(),
            "/key/values",
        ),
        (
            "type=range&to=%ff&reverse=1",
            json!({"type": "range", "to_base64": "/w==", "reverse": true}),
            range.into(),
            "/range/items",
        ),
        (
            "type=counter",
            json!({"type": "counter"}),
            Crdt::new(Kind::Counter, Action::Get(vec![Bytes::new()])).into(),
            "/crdt/number",
        ),
        (
            "type=set&from=b&limit=2",
            json!({"type": "set", "from": "b", "limit": 2}),
            Crdt::new(Kind::Set, page).into(),
            "/crdt/elements",
        ),
        (
            "type=map&field=tea",
            json!({"type": "map", "elements": [{"name": "tea"}]}),
            Crdt::new(Kind::Map, Action::Get(vec!["tea".into()])).into(),
            "/crdt/elements",
        ),
    ];
    for (query, mut fields, read, state) in table {
        fields["key"] = json!("a/b");
        let (answer, by_url) = ask("GET", &format!("/a/b?r=3&{query}"), String::new()).await;
        let (_, by_json) = ask("POST", "?r=3", fields.to_string()).await;

        assert_eq!(by_url, by_json);
        assert_eq!(by_url.unwrap().operation, Watch::new(read, "").into());
        assert!(answer.json().pointer(state).is_some(), "{query}");
        assert!(!answer.headers.contains_key("etag"));
    }
}

#[tokio::test]
async fn both_spellings_pass_the_preference_to_wait_in_turn_on() {
    let store = Arc::new(Still::default());
    let routes = key_routes(store.clone(), Limits::default()).layer(Extension(Access::current()));
    let mut expected = Watch::new(Get::default(), "");
    expected.in_turn = true;

    for (method, rest, body) in [("GET", "/a", ""), ("POST", "", r#"{"key": "a"}"#)] {
        let path = format!("/v1/keyspaces/shop/watch{rest}");
        let headers = [("prefer", "context-in-body, in-turn")];
        call(&routes, method, &path, &headers, body.to_owned()).await;

        let request = store.last.lock().unwrap().take().unwrap();
        assert_eq!(request.operation, expected.clone().into());
    }
}

#[tokio::test]
async fn a_wait_without_a_change_returns_only_its_token() {
    let (answer, _) = ask("GET", "/a?token=c2Vlbg&wait_ms=0", String::new()).await;
    assert_eq!(answer.json(), json!({"changed": false, "token": "c2Vlbg"}));
}

#[tokio::test]
async fn a_wrong_or_unused_field_is_named() {
    for query in [
        "token=!",
        "wait_ms=-1",
        "type=list",
        "limit=1",
        "sort=s&type=set",
        "to=z&type=map",
        "member=m",
    ] {
        let (answer, sent) = ask("GET", &format!("/a?{query}"), String::new()).await;
        let (name, _) = query.split_once('=').unwrap();

        assert_eq!((answer.status, sent), (400, None));
        assert!(
            answer.json()["detail"].as_str().unwrap().contains(name),
            "{query}"
        );
    }
}

#[tokio::test]
async fn a_waiter_leaves_room_for_others_and_ends_with_its_connection_or_server() {
    const WATCH: &str = "GET /v1/keyspaces/a/watch/b?token=c2Vlbg&wait_ms=300000 HTTP/1.1\r\nhost: localhost\r\n\r\n";
    const GET: &str = "GET /v1/keyspaces/a/keys/b HTTP/1.1\r\nhost: localhost\r\n\r\n";

    let store = Arc::new(Still::default());
    let limits = Limits {
        requests_max: 1,
        ..Limits::default()
    };
    let server = Server::start("127.0.0.1:0", key_routes(store.clone(), limits), 2);
    let server = server.await.unwrap();
    let wait = async || {
        let mut waiter = connect(&server).await;
        waiter.write_all(WATCH.as_bytes()).await.unwrap();
        timeout(TIMEOUT, store.arrived.notified()).await.unwrap();
        waiter
    };

    let first = wait().await;
    let refused = exchange(&mut connect(&server).await, WATCH, 0).await;
    assert!(refused.contains("too_many_watches") && refused.contains("connection: close"));
    let read = exchange(&mut connect(&server).await, GET, 0).await;
    assert!(read.starts_with("HTTP/1.1 404"), "{read}");

    drop(first);
    timeout(TIMEOUT, store.waiters.closed()).await.unwrap();

    let mut second = wait().await;
    timeout(TIMEOUT, server.stop(2 * TIMEOUT)).await.unwrap();
    let ended = exchange(&mut second, "", 0).await;
    assert!(ended.starts_with("HTTP/1.1 503"), "{ended}");
}

#[tokio::test]
async fn a_watcher_is_told_that_the_nodes_are_behind() {
    let mut watched = Watched::new("seen".into(), None);
    watched.behind = true;
    let answer = Fixed::new(watched).ask("GET watch/a", &[]).await;
    assert_eq!(answer.json()["behind"], true);
}
