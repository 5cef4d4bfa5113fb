//! Conditional requests, as in section 13 of RFC 9110.

use crate::register::Register;
use crate::{call, path, router};

const DATE: &str = "Sat, 01 Jan 2000 00:00:00 GMT";
const MATCH: &str = "if-match";
const NONE_MATCH: &str = "if-none-match";

/// The headers, then the status for a key with the version 7 and for a missing one.
type Row<'a> = (&'a [(&'a str, &'a str)], u16, u16);

#[tokio::test]
async fn a_write_is_applied_exactly_if_its_conditions_hold() {
    let table: &[Row] = &[
        (&[(MATCH, r#""7""#)], 204, 412),
        (&[(MATCH, "*")], 204, 412),
        (&[(MATCH, r#""5", "7""#)], 204, 412),
        (&[(MATCH, r#""5""#), (MATCH, r#""7""#)], 204, 412),
        (&[(MATCH, r#""5", "6""#)], 412, 412),
        (&[(MATCH, r#"W/"7""#)], 204, 412),
        (&[(MATCH, r#""abc", "+07", "0""#)], 412, 412),
        (&[(MATCH, "")], 412, 412),
        (&[(MATCH, "7")], 400, 400),
        (&[(NONE_MATCH, "*")], 412, 204),
        (&[(NONE_MATCH, r#""5""#)], 204, 204),
        (&[(NONE_MATCH, r#""5", W/"7""#)], 412, 204),
        (&[(MATCH, "*"), (NONE_MATCH, "*")], 412, 412),
        (&[(MATCH, "*"), (NONE_MATCH, r#""5""#)], 204, 412),
        (&[(MATCH, r#""7""#), (NONE_MATCH, r#""7""#)], 412, 412),
        (&[(MATCH, "*"), ("if-unmodified-since", DATE)], 204, 412),
        (&[("if-modified-since", DATE)], 204, 204),
        (&[("if-unmodified-since", DATE)], 400, 400),
        (&[(MATCH, r#""7""#), ("idempotency-key", "a")], 204, 412),
        (&[(MATCH, "*"), ("idempotency-key", "a")], 400, 400),
    ];
    for (headers, if_present, if_missing) in table {
        for (value, status) in [(Some("old"), *if_present), (None, *if_missing)] {
            for method in ["PUT", "DELETE"] {
                let (register, router) = Register::with(value);
                let answer = call(&router, method, &path(b"a"), headers, "").await;
                let is_written = register.0.lock().unwrap().version > 7;
                assert_eq!(
                    (answer.status, is_written),
                    (status, status == 204),
                    "{method} {headers:?} {value:?}"
                );
                if status == 412 {
                    let etag = answer.headers.get("etag").map(|tag| tag.to_str().unwrap());
                    assert_eq!(etag, value.map(|_| r#""7""#));
                }
            }
        }
    }
}

#[tokio::test]
async fn a_read_returns_only_a_value_that_its_caller_lacks() {
    let table: &[Row] = &[
        (&[(NONE_MATCH, r#""7""#)], 304, 404),
        (&[(NONE_MATCH, r#""5", W/"7""#)], 304, 404),
        (&[(NONE_MATCH, "*")], 304, 404),
        (&[(NONE_MATCH, r#""5""#)], 200, 404),
        (&[(NONE_MATCH, "7")], 200, 404),
        (&[(MATCH, "*")], 200, 404),
        (&[(MATCH, r#""5", "7""#)], 200, 404),
        (&[(MATCH, r#"W/"7""#)], 200, 404),
        (&[(MATCH, r#""5""#), (NONE_MATCH, "*")], 412, 404),
        (&[("if-modified-since", DATE)], 200, 404),
        (&[("if-unmodified-since", DATE)], 200, 404),
    ];
    for (headers, if_present, if_missing) in table {
        for (value, status) in [(Some("old"), *if_present), (None, *if_missing)] {
            let answer = call(&Register::with(value).1, "GET", &path(b"a"), headers, "").await;
            assert_eq!(answer.status, status, "{headers:?} {value:?}");
            assert_eq!(answer.headers.contains_key("etag"), value.is_some());
            assert_eq!(answer.body == "old", status == 200);
        }
    }
}

#[tokio::test]
async fn a_key_without_a_version_matches_only_the_asterisk() {
    let router = router();
    let path = path(b"a");
    call(&router, "PUT", &path, &[], "one").await;
    let status = async |header| call(&router, "GET", &path, &[header], "").await.status;
    assert_eq!(status((NONE_MATCH, "*")).await, 304);
    assert_eq!(status((MATCH, "*")).await, 200);
    assert_eq!(status((MATCH, r#""1""#)).await, 412);
    call(&router, "PUT", &path, &[], "two").await;
    assert_eq!(status((NONE_MATCH, "*")).await, 300);
}

#[tokio::test]
async fn a_condition_holds_at_the_moment_of_the_write() {
    for (tags, rival, status, left) in [
        ("*", Some("rival"), 204, Some("mine")),
        ("*", None, 412, None),
        (r#""5", "7""#, Some("rival"), 412, Some("rival")),
    ] {
        let (register, router) = Register::with(Some("old"));
        register.0.lock().unwrap().rivals = vec![rival.map(Into::into)];
        let answer = call(&router, "PUT", &path(b"a"), &[(MATCH, tags)], "mine").await;
        let value = register.0.lock().unwrap().value.clone();
        assert_eq!((answer.status, value), (status, left.map(Into::into)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_always_comes_second_ends_as_under_overload() {
    for query in ["", "?timeout_ms=2500"] {
        let (register, router) = Register::with(Some("old"));
        register.0.lock().unwrap().rivals = vec![Some("rival".into()); 100];
        let path = format!("/v1/keyspaces/slow/keys/a{query}");
        let answer = call(&router, "PUT", &path, &[(MATCH, "*")], "mine").await;
        assert_eq!(answer.status, 429);
        assert_eq!(answer.json()["outcome"], "not_applied");
    }
}

#[tokio::test]
async fn routes_of_many_keys_refuse_conditions() {
    for (method, route) in [("GET", "keys"), ("GET", "items/a"), ("POST", "batch")] {
        let path = format!("/v1/keyspaces/default/{route}");
        let answer = call(&router(), method, &path, &[(MATCH, "*")], "").await;
        assert_eq!(answer.status, 400);
        assert!(answer.json()["detail"].to_string().contains(MATCH));
    }
}
