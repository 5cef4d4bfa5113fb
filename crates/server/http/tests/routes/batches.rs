//! Many keys in one request.

use std::time::Duration;

use axum::Router;
use dynamokv_api::Write;
use serde_json::{Value as Json, json};

use crate::register::Register;
use crate::store::PAGE_VALUES;
use crate::{Answer, call, path, router};

const BATCH: &str = "/v1/keyspaces/default/batch";

async fn send(router: &Router, path: &str, operations: Json) -> Answer {
    let body = json!({"operations": operations}).to_string();
    call(router, "POST", path, &[], body).await
}

async fn run(router: &Router, operations: Json) -> Json {
    send(router, BATCH, operations).await.json()
}

fn statuses(answer: &Json) -> Vec<u64> {
    let results = answer["results"].as_array().unwrap().iter();
    results.map(|of| of["status"].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn each_operation_has_its_own_result_in_its_place() {
    let router = router();
    let operations = json!([
        {"op": "put", "key": "z/ä %41", "text": "2 €", "content_type": "text/plain"},
        {"op": "put", "key_base64": "/w==", "base64": "/wA="},
        {"op": "put", "key": "room", "sort": "1", "text": ""},
        {"op": "delete", "key": "room"},
        {"op": "get", "key": "z/ä %41"},
        {"op": "get", "key_base64": "/w=="},
        {"op": "get", "key": "room", "sort_base64": "MQ=="},
        {"op": "get", "key": "room"},
    ]);
    let answer = run(&router, operations).await;
    assert_eq!(statuses(&answer), [204, 204, 204, 428, 200, 200, 200, 404]);
    let results = &answer["results"];
    assert_eq!(answer["failed"], 1);
    assert_eq!(results[3]["problem"]["outcome"], "not_applied");
    let text = json!([{"text": "2 €", "content_type": "text/plain", "time_ms": 0}]);
    assert_eq!(results[4]["values"], text);
    assert_eq!(results[5]["values"][0]["base64"], "/wA=");
    assert_eq!(results[6]["values"][0]["text"], "");
    assert_eq!(results[7]["values"], json!([]));

    let key = path("z/ä %41".as_bytes());
    assert_eq!(call(&router, "GET", &key, &[], "").await.body, "2 €");
    let delete = json!([{"op": "delete", "key": "z/ä %41", "context": results[4]["context"]}]);
    assert_eq!(statuses(&run(&router, delete).await), [204]);
    assert_eq!(call(&router, "GET", &key, &[], "").await.status, 404);
}

#[tokio::test]
async fn siblings_come_in_pages() {
    let router = router();
    let put = json!({"op": "put", "key": "cart", "text": "milk"});
    run(&router, vec![put; PAGE_VALUES + 1].into()).await;
    let first = run(&router, json!([{"op": "get", "key": "cart"}])).await;
    let after = &first["results"][0]["context"];
    let more = &first["results"][0]["more"];
    let last = json!([{"op": "get", "key": "cart", "after": after}]);
    let last = run(&router, last).await;
    assert_eq!([statuses(&first), statuses(&last)], [[300], [300]]);
    assert_eq!(
        [more, &last["results"][0]["more"]],
        [&json!(true), &json!(null)]
    );
}

#[tokio::test]
async fn writes_have_conditions() {
    let operations = json!([
        {"op": "put", "key": "a", "text": "1", "if_none_match": "*"},
        {"op": "put", "key": "a", "text": "2", "if_none_match": "*"},
        {"op": "delete", "key": "a", "if_match": "\"8\""},
    ]);
    let answer = run(&Register::with(None).1, operations).await;
    assert_eq!(statuses(&answer), [204, 412, 204]);
    assert_eq!(answer["results"][0]["etag"], "\"8\"");
    assert_eq!(answer["results"][1]["etag"], "\"8\"");
}

#[tokio::test]
async fn replace_keep_ttl_and_touch_are_those_of_single_requests() {
    let mut writes = [
        Write::put("1"),
        Write::put("2"),
        Write::default(),
        Write::touch(),
    ];
    writes[0].replace = true;
    writes[1].keep_ttl = true;
    writes[2].replace = true;
    writes[3].ttl = Some(Duration::from_millis(5));

    let (register, router) = Register::with(None);
    let operations = json!([
        {"op": "put", "key": "a", "text": "1", "replace": true},
        {"op": "put", "key": "a", "text": "2", "keep_ttl": true},
        {"op": "delete", "key": "a", "replace": true},
        {"op": "touch", "key": "a", "ttl_ms": 5},
    ]);
    assert_eq!(statuses(&run(&router, operations).await), [204; 4]);
    assert_eq!(register.0.lock().unwrap().writes, writes);

    let (register, router) = Register::with(None);
    for (method, query, body) in [
        ("PUT", "replace=True", "1"),
        ("PUT", "keep_ttl=True", "2"),
        ("DELETE", "replace=True", ""),
        ("PATCH", "ttl_ms=5", ""),
    ] {
        let path = format!("{}?{query}", path(b"a"));
        assert_eq!(call(&router, method, &path, &[], body).await.status, 204);
    }
    assert_eq!(register.0.lock().unwrap().writes, writes);
}

#[tokio::test]
async fn a_malformed_operation_is_named_and_none_runs() {
    let router = router();
    for (operation, words) in [
        (json!({"op": "set", "key": "a"}), ".op: unknown variant"),
        (json!({"op": "get"}), ".key: missing"),
        (json!({"op": "get", "key": 7}), ".key: invalid type"),
        (json!({"op": "put", "key": "a"}), ".text: missing"),
        (json!({"op": "put", "value": ""}), ".value: unknown field"),
        (json!({"op": "delete", "key": "a", "text": ""}), ".text: "),
        (json!({"op": "touch", "key": "a", "text": ""}), ".text: "),
        (json!({"op": "touch", "replace": true}), ".replace: "),
        (json!({"op": "delete", "keep_ttl": true}), ".keep_ttl: "),
        (json!({"op": "get", "key_base64": "?"}), ".key_base64: "),
        (
            json!({"op": "get", "key": "a", "key_base64": ""}),
            ".key_base64: ",
        ),
        (
            json!({"op": "delete", "key": "a", "context": "?"}),
            ".context: ",
        ),
    ] {
        let operations = json!([{"op": "put", "key": "a", "text": ""}, operation]);
        let problem = run(&router, operations).await;
        let detail = problem["detail"].as_str().unwrap();
        assert_eq!(problem["status"], 400);
        assert!(
            detail.contains(&format!("operations[1]{words}")),
            "{detail}"
        );
    }
    assert_eq!(call(&router, "GET", &path(b"a"), &[], "").await.status, 404);
}

#[tokio::test]
async fn operations_body_and_response_are_limited() {
    let router = router();
    let gets = |count| Json::from(vec![json!({"op": "get", "key": "a"}); count]);
    assert_eq!(statuses(&run(&router, gets(1_024)).await).len(), 1_024);
    let refused = run(&router, gets(1_025)).await;
    assert_eq!([&refused["status"], &refused["limit"]], [400, 1_024]);
    let large = call(&router, "POST", BATCH, &[], vec![b' '; (8 << 20) + 1]).await;
    assert_eq!(large.status, 413);

    call(&router, "PUT", &path(b"a"), &[], vec![b'a'; 4 << 20]).await;
    let mut operations = gets(5);
    let put = json!({"op": "put", "key": "a", "text": ""});
    operations.as_array_mut().unwrap().push(put);
    let answer = run(&router, operations).await;
    assert_eq!(statuses(&answer), [200, 200, 200, 200, 429, 204]);
}

#[tokio::test(start_paused = true)]
async fn no_operation_begins_after_the_time_of_its_batch() {
    for (query, begun) in [("?timeout_ms=2500", 3), ("", 61)] {
        let (register, router) = Register::with(None);
        let puts = vec![json!({"op": "put", "key": "a", "text": ""}); 100];
        let path = format!("/v1/keyspaces/slow/batch{query}");
        let answer = send(&router, &path, puts.into()).await.json();
        assert_eq!(answer["failed"], 100 - begun);
        assert_eq!(answer["results"][99]["problem"]["reason"], "too_late");
        assert_eq!(register.0.lock().unwrap().version, 7 + begun);
    }
}

#[tokio::test]
async fn a_browser_cannot_send_a_batch_as_a_form() {
    for (media_type, status) in [("text/plain", 415), ("application/json", 200)] {
        let headers = [("origin", "http://kv.test"), ("content-type", media_type)];
        let answer = call(&router(), "POST", BATCH, &headers, r#"{"operations":[]}"#).await;
        assert_eq!(answer.status, status);
    }
}

#[tokio::test]
async fn the_headers_of_a_single_write_are_refused() {
    let body = json!({"operations": [{"op": "put", "key": "k", "text": "v"}]}).to_string();
    for name in ["idempotency-key", "dynamokv-context"] {
        let answer = call(&router(), "POST", BATCH, &[(name, "AA")], body.clone()).await;
        assert_eq!(answer.status, 400);
        assert!(answer.json()["detail"].as_str().unwrap().starts_with(name));
    }
}
