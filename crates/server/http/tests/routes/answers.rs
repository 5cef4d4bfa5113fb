use proptest::prelude::*;

use crate::store::PAGE_VALUES;
use crate::{call, path, router};

const KEYS: &str = "/v1/keyspaces/default/keys";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Any bytes are valid as a key and as a value, with any media type.
    #[test]
    fn values_are_returned_unchanged(
        key in prop::collection::vec(any::<u8>(), 1..100),
        value in prop::collection::vec(any::<u8>(), 0..2_000),
        media in proptest::option::of("[a-z]{1,9}/[a-z]{1,9}(; [a-z]{1,5}=[a-z]{1,5})?"),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let router = router();
            let path = path(&key);
            prop_assert_eq!(call(&router, "GET", &path, &[], "").await.status, 404);
            let headers: Vec<(&str, &str)> = media.iter().map(|media| ("content-type", media.as_str())).collect();
            let put = call(&router, "PUT", &path, &headers, value.clone()).await;
            prop_assert_eq!(put.status, 204);
            let got = call(&router, "GET", &path, &[], "").await;
            prop_assert_eq!((got.status, &got.body[..]), (200, &value[..]));
            prop_assert_eq!(got.header("content-type"), media.as_deref().unwrap_or("application/octet-stream"));
            prop_assert_eq!(got.header("dynamokv-context"), put.header("dynamokv-context"));
            let head = call(&router, "HEAD", &path, &[], "").await;
            prop_assert_eq!(head.status, 200);
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn siblings_have_the_accepted_format_and_can_be_merged() {
    let router = router();
    let path = path(b"cart");
    call(
        &router,
        "PUT",
        &path,
        &[("content-type", "text/plain")],
        "milk",
    )
    .await;
    call(&router, "PUT", &path, &[], "bread").await;

    let parts = call(&router, "GET", &path, &[], "").await;
    assert_eq!(parts.status, 300);
    let boundary = parts
        .header("content-type")
        .split_once("boundary=")
        .unwrap()
        .1;
    let body = String::from_utf8(parts.body.to_vec()).unwrap();
    assert_eq!(body.matches(&format!("--{boundary}\r\n")).count(), 2);
    assert!(body.contains("content-type: text/plain\r\n") && body.contains("\r\n\r\nbread\r\n"));

    let json = call(&router, "GET", &path, &[("accept", "application/json")], "").await;
    assert_eq!(json.status, 300);
    let told = json.json();
    assert_eq!(told["values"][0]["value"], "bWlsaw==");
    assert_eq!(told["values"][0]["text"], "milk");
    assert_eq!(told["values"][0]["content_type"], "text/plain");
    assert_eq!(told["values"][1]["content_type"], serde_json::Value::Null);
    assert_eq!(told["context"], json.header("dynamokv-context"));
    let neither = call(&router, "GET", &path, &[("accept", "text/html")], "").await;
    assert_eq!(neither.status, 406);

    let context = [("dynamokv-context", json.header("dynamokv-context"))];
    let merged = call(&router, "PUT", &path, &context, "milk, bread").await;
    assert_eq!(merged.status, 204);
    let got = call(&router, "GET", &path, &[("accept", "text/html")], "").await;
    assert_eq!((got.status, &got.body[..]), (200, &b"milk, bread"[..]));
}

#[tokio::test]
async fn a_large_key_is_read_in_pages_with_their_own_contexts() {
    let router = router();
    let path = path(b"cart");
    for number in 0..=PAGE_VALUES {
        call(&router, "PUT", &path, &[], number.to_string()).await;
    }
    let json = ("accept", "application/json");
    let first = call(&router, "GET", &path, &[json], "").await;
    assert_eq!((first.status, first.header("dynamokv-more")), (300, "true"));
    assert_eq!(first.json()["more"], true);
    assert_eq!(
        first.json()["values"].as_array().unwrap().len(),
        PAGE_VALUES
    );

    let after = ("dynamokv-after", first.header("dynamokv-context"));
    let last = call(&router, "GET", &path, &[json, after], "").await;
    assert_eq!(last.status, 300, "one value that is not the only one");
    assert!(!last.headers.contains_key("dynamokv-more"));
    assert_eq!(last.json()["values"][0]["value"], "Mw==");

    let context = [("dynamokv-context", first.header("dynamokv-context"))];
    call(&router, "PUT", &path, &context, "merged").await;
    let left = call(&router, "GET", &path, &[json], "").await.json();
    assert_eq!(left["values"].as_array().unwrap().len(), 2);
    let context = [("dynamokv-context", last.header("dynamokv-context"))];
    let deleted = call(&router, "DELETE", &path, &context, "").await;
    assert_eq!(deleted.status, 204);
    let read = call(&router, "GET", &path, &[], "").await;
    assert_eq!((read.status, &read.body[..]), (200, &b"merged"[..]));
}

#[tokio::test]
async fn a_delete_needs_a_context() {
    let router = router();
    let path = path(b"milk");
    let put = call(&router, "PUT", &path, &[], "2 l").await;
    assert_eq!(call(&router, "DELETE", &path, &[], "").await.status, 428);
    let context = [("dynamokv-context", put.header("dynamokv-context"))];
    let deleted = call(&router, "DELETE", &path, &context, "").await;
    assert_eq!(deleted.status, 204);
    let got = call(&router, "GET", &path, &[], "").await;
    assert_eq!((got.status, got.header("dynamokv-context")), (404, ""));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Compares with a plain filter. Each listed key can be used in a path.
    #[test]
    fn keys_are_listed_in_pages(
        keys in prop::collection::btree_set(prop::collection::vec(0x5e..=0x61_u8, 1..4), 0..20),
        prefix in prop::collection::vec(0x5f..=0x60_u8, 0..3),
        limit in 1..9_usize,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let router = router();
            for key in &keys {
                call(&router, "PUT", &path(key), &[], "v").await;
            }
            let wanted: Vec<_> = keys.iter().filter(|key| key.starts_with(&prefix)).collect();
            let prefix = percent_encoding::percent_encode(&prefix, percent_encoding::NON_ALPHANUMERIC);
            let mut after = String::new();
            let mut listed = Vec::new();
            loop {
                let page = format!("{KEYS}?prefix={prefix}&limit={limit}&after={after}");
                let page = call(&router, "GET", &page, &[], "").await;
                prop_assert_eq!(page.status, 200);
                let page = page.json();
                let keys = page["keys"].as_array().unwrap();
                prop_assert!(keys.len() <= limit);
                listed.extend(keys.iter().map(|key| key.as_str().unwrap().to_owned()));
                match page["next"].as_str() {
                    Some(next) => after = next.to_owned(),
                    None => break,
                }
            }
            prop_assert_eq!(listed.len(), wanted.len());
            for (name, key) in listed.iter().zip(wanted) {
                let at = format!("{KEYS}/{name}");
                prop_assert_eq!(call(&router, "GET", &at, &[], "").await.status, 200);
                let decoded: Vec<u8> = percent_encoding::percent_decode_str(name).collect();
                prop_assert_eq!(&decoded, key);
            }
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn errors_name_the_invalid_field() {
    let router = router();
    let milk = path(b"milk");
    let at = |query: &str| format!("{milk}?{query}");
    type Row<'a> = (&'a str, String, &'a [(&'a str, &'a str)], u16, &'a str);
    let list = |query: &str| format!("{KEYS}?{query}");
    let table: [Row; 18] = [
        (
            "GET",
            at("timeout_ms=0"),
            &[],
            400,
            "timeout_ms: 0, but must be 1 to 60000",
        ),
        ("PUT", at("timeout_ms=60001"), &[], 400, "timeout_ms: 60001"),
        (
            "GET",
            list("limit=0"),
            &[],
            400,
            "limit: 0, but must be 1 to 1000",
        ),
        (
            "GET",
            list("limit=1001"),
            &[],
            400,
            "limit: 1001, but must be 1 to 1000",
        ),
        ("GET", list("after=%3F"), &[], 400, "after: "),
        ("GET", list("w=1"), &[], 400, "unknown field `w`"),
        ("PUT", KEYS.to_owned(), &[], 405, "PUT"),
        ("GET", at("r=many"), &[], 400, "r: invalid digit"),
        ("GET", at("r=-1"), &[], 400, "r: "),
        ("GET", at("w=1"), &[], 400, "unknown field `w`"),
        (
            "GET",
            at("mode=lazy"),
            &[],
            400,
            "mode: unknown variant `lazy`",
        ),
        ("PUT", at("timeout_ms=1s"), &[], 400, "timeout_ms: "),
        (
            "PUT",
            milk.clone(),
            &[("dynamokv-context", "?")],
            400,
            "dynamokv-context: ",
        ),
        (
            "GET",
            milk.clone(),
            &[("dynamokv-after", "?")],
            400,
            "dynamokv-after: ",
        ),
        (
            "PUT",
            milk.clone(),
            &[("idempotency-key", "")],
            400,
            "idempotency-key: ",
        ),
        (
            "GET",
            "/v1/keyspaces/%ff/keys/a".to_owned(),
            &[],
            400,
            "keyspace: ",
        ),
        ("TRACE", milk.clone(), &[], 405, "TRACE"),
        ("GET", "/v1/keys/milk".to_owned(), &[], 404, "/v1/keys/milk"),
    ];
    for (method, path, headers, status, words) in table {
        let answer = call(&router, method, &path, headers, "").await;
        let detail = answer.json()["detail"].as_str().unwrap().to_owned();
        assert_eq!(answer.status, status, "{method} {path}: {detail}");
        assert!(detail.contains(words), "{method} {path}: {detail}");
        let has_reason = answer.json()["reason"].is_string();
        assert_eq!(has_reason, status == 400, "{method} {path}");
    }
    let not_allowed = call(&router, "TRACE", &milk, &[], "").await;
    for method in ["GET", "HEAD", "PUT", "POST", "DELETE"] {
        assert!(not_allowed.header("allow").contains(method), "{method}");
    }
}

#[tokio::test]
async fn unsupported_headers_are_refused() {
    let router = router();
    let path = path(b"milk");
    let tag = "\"tag\"";
    let date = "Sat, 29 Oct 1994 19:43:31 GMT";
    let table = [
        ("PUT", "content-range", "bytes 2-3/4", 400),
        ("PUT", "content-encoding", "gzip", 415),
        ("PUT", "content-encoding", "identity, br", 415),
        ("PUT", "transfer-encoding", "gzip, chunked", 501),
        ("GET", "transfer-encoding", "gzip, chunked", 501),
    ];
    for (method, name, value, status) in table {
        let answer = call(&router, method, &path, &[(name, value)], "2 l").await;
        let detail = answer.json()["detail"].as_str().unwrap().to_owned();
        assert_eq!(answer.status, status, "{method} {name}: {detail}");
        assert!(detail.starts_with(name), "{method} {name}: {detail}");
        if status == 415 {
            assert_eq!(answer.header("accept-encoding"), "identity");
        }
    }
    assert_eq!(call(&router, "GET", &path, &[], "").await.status, 404);
    let plain = [
        ("content-encoding", "identity"),
        ("transfer-encoding", "Chunked"),
    ];
    assert_eq!(call(&router, "PUT", &path, &plain, "2 l").await.status, 204);
    // Caches send conditions like these.
    for header in [("if-none-match", tag), ("if-modified-since", date)] {
        let read = call(&router, "GET", &path, &[header], "").await;
        assert_eq!((read.status, &read.body[..]), (200, &b"2 l"[..]));
    }
}

#[tokio::test]
async fn slashes_and_dots_are_parts_of_keys() {
    let router = router();
    let keys = ["a/b", "/", "a/", "//a", "a/../b", "..", "."];
    for key in keys {
        let put = call(&router, "PUT", &path(key.as_bytes()), &[], key).await;
        assert_eq!(put.status, 204, "{key}");
    }
    for key in &keys[..5] {
        let read = call(&router, "GET", &format!("{KEYS}/{key}"), &[], "").await;
        assert_eq!((read.status, &read.body[..]), (200, key.as_bytes()));
    }
    let listed = call(&router, "GET", KEYS, &[], "").await.json();
    for key in listed["keys"].as_array().unwrap() {
        let key = key.as_str().unwrap();
        let read = call(&router, "GET", &format!("{KEYS}/{key}"), &[], "").await;
        assert_eq!(read.status, 200, "{key}");
    }
    assert_eq!(listed["keys"].as_array().unwrap().len(), keys.len());
    // Clients shorten `keys/.` and `keys/..` to these paths.
    let folded = [
        ("/v1/keyspaces/default/keys/", 400, "?key=."),
        ("/v1/keyspaces/default/", 404, "?key=.."),
    ];
    for (path, status, words) in folded {
        let answer = call(&router, "GET", path, &[], "").await;
        let detail = answer.json()["detail"].to_string();
        assert!(
            answer.status == status && detail.contains(words),
            "{detail}"
        );
    }
}

#[tokio::test]
async fn items_are_written_by_their_sort_key_and_read_by_ranges() {
    let router = router();
    let room = format!("{KEYS}/room/42");
    for sort in ["1", "2%2F3", "4"] {
        let path = format!("{room}?sort={sort}");
        assert_eq!(call(&router, "PUT", &path, &[], "hi").await.status, 204);
        assert_eq!(call(&router, "GET", &path, &[], "").await.body, "hi");
    }
    assert_eq!(call(&router, "GET", &room, &[], "").await.status, 404);
    let range = "/v1/keyspaces/default/items/room/42";
    let page = call(&router, "GET", &format!("{range}?limit=2"), &[], "").await;
    let page = page.json();
    let sorts = |page: &serde_json::Value| {
        let items = page["items"].as_array().unwrap().iter();
        items.map(|item| item["sort"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(sorts(&page), ["1", "2%2F3"]);
    assert_eq!(page["items"][0]["values"][0]["value"], "aGk=");
    assert_eq!(page["next"], "4");
    let rest = call(&router, "GET", &format!("{range}?from=4"), &[], "").await;
    assert_eq!(sorts(&rest.json()), ["4"]);
    assert_eq!(rest.json()["next"], serde_json::Value::Null);
    let wrong = call(&router, "GET", &format!("{range}?sort=4"), &[], "").await;
    assert_eq!(wrong.status, 400);
}

#[tokio::test]
async fn errors_report_an_unknown_outcome() {
    let answer = call(&router(), "PUT", "/v1/keyspaces/broken/keys/a", &[], "b").await;
    assert_eq!(
        (answer.status, answer.json()["outcome"].as_str()),
        (504, Some("unknown"))
    );
}

#[tokio::test]
async fn a_request_keeps_its_id_or_gets_a_new_one() {
    let router = router();
    let path = path(b"milk");
    let named = call(&router, "GET", &path, &[("x-request-id", "order-66")], "").await;
    assert_eq!(named.header("x-request-id"), "order-66");
    let drawn = call(&router, "GET", &path, &[("x-request-id", "two words")], "").await;
    let other = call(&router, "GET", &path, &[], "").await;
    assert_eq!(drawn.header("x-request-id").len(), 16);
    assert_ne!(drawn.header("x-request-id"), other.header("x-request-id"));
}

#[tokio::test]
async fn the_description_is_served() {
    let answer = call(&router(), "GET", "/openapi.json", &[], "").await;
    assert_eq!(answer.status, 200);
    assert_eq!(answer.body, dynamokv_http::openapi());
    let description = answer.json();
    assert_eq!(description["info"]["version"], env!("CARGO_PKG_VERSION"));
}
