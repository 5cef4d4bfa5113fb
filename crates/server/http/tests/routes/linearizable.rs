//! Increments, retries and settling, with a store whose answers the test dictates.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::{Extension, Router};
use bytes::Bytes;
use dynamokv_api::{
    Caller, ErrorKind, Failure, HybridTime, Increment, NodeId, Operation, Outcome, Outcomes,
    Reason, Request, Store, Ticket, Value, Values, Write, concurrently,
};
use dynamokv_http::{Limits, key_routes};
use dynamokv_security::Access;
use serde_json::json;

use crate::register::Register;
use crate::{Answer, call, path};

const NAMED: &[(&str, &str)] = &[("idempotency-key", "w1")];

/// The answer to a write.
#[derive(Clone, Copy)]
enum Step {
    /// It has made the version 7.
    Applied,
    /// The same for an increment, with its result.
    Counted(&'static str),
    Refused(Reason),
    Unknown,
}

use Step::{Applied, Counted, Refused, Unknown};

impl Step {
    fn outcome(self) -> Outcome {
        let mut reply = Values::new(Bytes::new(), Vec::new(), NodeId(1));
        reply.version = Some(7);
        match self {
            Applied => {}
            Counted(number) => {
                reply.values = vec![Value::new(number.into(), HybridTime(0), String::new())]
            }
            Refused(reason) => {
                let mut failure = Failure::new(ErrorKind::Precondition, reason, "no");
                let has_version = matches!(reason, Reason::NotFound | Reason::VersionDiffers);
                failure.present_version = has_version.then_some(0);
                return Err(failure);
            }
            Unknown => return Err(Failure::new(ErrorKind::Unknown, Reason::Other, "unknown")),
        }
        Ok(reply.into())
    }
}

struct Script {
    steps: Mutex<VecDeque<Step>>,
    writes: Mutex<Vec<Write>>,
}

impl Store for Script {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            if let Operation::Write(write) = request.operation.into_flags() {
                self.writes.lock().unwrap().push(write);
            }
            self.steps.lock().unwrap().pop_front().unwrap().outcome()
        })
    }
}

impl Script {
    fn of(steps: impl Into<VecDeque<Step>>) -> (Arc<Self>, Router) {
        let script = Arc::new(Self {
            steps: Mutex::new(steps.into()),
            writes: Mutex::default(),
        });
        let routes = key_routes(script.clone(), Limits::default());
        (script, routes.layer(Extension(Access::default())))
    }

    fn writes(&self) -> Vec<Write> {
        self.writes.lock().unwrap().clone()
    }
}

async fn post(router: &Router, query: &str, headers: &[(&str, &str)]) -> Answer {
    let path = format!("{}?{query}", path(b"a"));
    call(router, "POST", &path, headers, "").await
}

#[tokio::test]
async fn an_increment_answers_the_new_number() {
    let (script, router) = Script::of([Counted("-3")]);
    let query = "increment=-5&min=-10&max=%2B10&ttl_ms=900";
    let answer = post(&router, query, &[("if-match", r#""6""#)]).await;
    assert_eq!((answer.status, &answer.body[..]), (200, &b"-3"[..]));
    assert_eq!(answer.header("etag"), r#""7""#);
    assert!(answer.header("content-type").starts_with("text/plain"));
    let write = script.writes().remove(0);
    assert_eq!(
        write.increment,
        Some(Increment::by(-5).at_least(-10).at_most(10))
    );
    assert_eq!(
        (write.ttl, write.if_version),
        (Some(Duration::from_millis(900)), Some(6))
    );
}

#[tokio::test]
async fn settling_answers_only_with_a_final_outcome() {
    let is_applied = json!({"applied": true, "version": 7});
    let is_counted = json!({"applied": true, "version": 7, "value": 12});
    let mut table = vec![(Applied, is_applied), (Counted("12"), is_counted)];
    for reason in [
        Reason::VersionDiffers,
        Reason::NotFound,
        Reason::NotANumber,
        Reason::OutOfBounds,
        Reason::Settled,
    ] {
        table.push((Refused(reason), json!({"applied": false})));
    }
    for (step, expected) in table {
        let (script, router) = Script::of([step]);
        let answer = post(&router, "settle", NAMED).await;
        assert_eq!((answer.status, answer.json()), (200, expected));
        assert_eq!(script.writes(), [Write::settle("w1")]);
    }
    for (step, status) in [(Unknown, 504), (Refused(Reason::FeatureOff), 409)] {
        let answer = post(&Script::of([step]).1, "settle=true", NAMED).await;
        assert_eq!(answer.status, status);
    }
}

#[tokio::test]
async fn a_refusal_names_its_reason() {
    for reason in [Reason::NotANumber, Reason::OutOfBounds, Reason::Settled] {
        let answer = post(&Script::of([Refused(reason)]).1, "increment=1", &[]).await;
        let problem = answer.json();
        assert_eq!(
            (answer.status, &problem["outcome"]),
            (409, &json!("not_applied"))
        );
        assert_eq!(problem["reason"], reason.name());
    }
}

#[tokio::test]
async fn bad_input_names_its_field_and_is_not_sent() {
    let conditional = &[NAMED[0], ("if-none-match", "*")][..];
    for (query, headers, words) in [
        ("", &[][..], "increment: missing"),
        ("increment", &[], "increment: must be an integer"),
        ("increment=1.5", &[], "increment: must be an integer"),
        (
            "increment=9223372036854775808",
            &[],
            "to 9223372036854775807",
        ),
        ("increment=+5", &[], "what `+` means"),
        ("increment=1&max=x", &[], "max: must be an integer"),
        ("increment=1&age_ms=5", &[], "idempotency-key: missing"),
        ("increment=1&sort=a", &[], "`sort`"),
        (
            "increment=1",
            &[("origin", "https://other.test")],
            "a browser",
        ),
        ("settle", &[], "idempotency-key: missing"),
        ("settle&increment=1", NAMED, "increment: `settle` has none"),
        ("settle&ttl_ms=1", NAMED, "ttl_ms: `settle` has none"),
        ("settle", conditional, "if-none-match: `settle` has none"),
    ] {
        let answer = post(&Script::of([]).1, query, headers).await;
        let detail = answer.json()["detail"].to_string();
        assert!(
            answer.status == 400 && detail.contains(words),
            "{query}: {detail}"
        );
    }
    for (key, body, words) in [("", "", "key: missing"), ("a", "5", "body: ")] {
        let path = format!("/v1/keyspaces/default/keys/{key}?increment=1");
        let answer = call(&Script::of([]).1, "POST", &path, &[], body).await;
        assert!(answer.json()["detail"].to_string().contains(words));
    }
}

#[tokio::test(start_paused = true)]
async fn every_write_passes_on_its_age() {
    for (method, more) in [
        ("PUT", ""),
        ("PATCH", ""),
        ("DELETE", ""),
        ("POST", "&increment=1"),
        ("POST", "&settle"),
    ] {
        let (script, router) = Script::of([Counted("1")]);
        let path = format!("{}?age_ms=1500{more}", path(b"a"));
        call(&router, method, &path, NAMED, "").await;
        let write = script.writes().remove(0);
        assert_eq!(write.age, Some(Duration::from_millis(1_500)), "{method}");
        assert_eq!(write.idempotency_key, "w1");
    }
}

#[tokio::test]
async fn an_unknown_outcome_names_the_chosen_key_whose_slot_is_not_used_again() {
    let (script, router) = Script::of([Counted("1"), Unknown, Counted("3"), Unknown]);
    post(&router, "increment=1", &[]).await;
    let problem = post(&router, "increment=1", &[]).await.json();
    post(&router, "increment=1", &[]).await;
    let writes = script.writes();
    let [first, second, third] =
        [0, 1, 2].map(|at| Ticket::parse(&writes[at].idempotency_key).unwrap());
    assert_eq!(second, (first.0, first.1 + 1));
    assert_ne!(third.0, second.0);
    let chosen = problem["idempotency_key"].as_str().unwrap();
    assert_eq!(writes[1].idempotency_key, chosen);
    assert!(problem["detail"].to_string().contains(chosen));

    let of_named = post(&router, "increment=1", NAMED).await.json();
    assert!(of_named.get("idempotency_key").is_none());
}

#[tokio::test]
async fn a_repeat_that_is_not_admitted_stays_unknown() {
    let limits = Limits {
        requests_max: 0,
        ..Limits::default()
    };
    let router = key_routes(Arc::new(Register::default()), limits);
    for (query, status) in [
        ("increment=1", 429),
        ("increment=1&age_ms=9", 504),
        ("settle", 504),
    ] {
        assert_eq!(post(&router, query, NAMED).await.status, status, "{query}");
    }
}

#[tokio::test]
async fn a_missing_value_ends_a_write_whose_condition_allows_it() {
    let (_, router) = Script::of([Refused(Reason::VersionDiffers), Refused(Reason::NotFound)]);
    let condition = [("if-none-match", r#""5""#)];
    let answer = call(&router, "PATCH", &path(b"a"), &condition, "").await;
    assert_eq!(
        (answer.status, &answer.json()["present_version"]),
        (404, &json!(0))
    );
}

#[tokio::test]
async fn a_batch_increments_and_settles() {
    let steps = [
        Counted("1"),
        Refused(Reason::OutOfBounds),
        Counted("1"),
        Refused(Reason::Settled),
    ];
    let (script, router) = Script::of(steps);
    let send = async |operations: serde_json::Value| {
        let body = json!({"operations": operations}).to_string();
        call(&router, "POST", "/v1/keyspaces/a/batch", &[], body).await
    };
    let answer = send(json!([
        {"op": "increment", "key": "a"},
        {"op": "increment", "key": "a", "by": -2, "min": 0},
        {"op": "settle", "key": "a", "idempotency_key": "w1", "age_ms": 10},
        {"op": "settle", "key": "a", "idempotency_key": "w2"},
    ]));
    let answer = answer.await.json();
    let results = &answer["results"];
    let etag = r#""7""#;
    assert_eq!(answer["failed"], 1);
    assert_eq!(results[0], json!({"status": 200, "value": 1, "etag": etag}));
    assert_eq!(results[1]["problem"]["reason"], "out_of_bounds");
    assert_eq!(
        results[2],
        json!({"status": 200, "applied": true, "value": 1, "etag": etag})
    );
    assert_eq!(results[3], json!({"status": 200, "applied": false}));
    let writes = script.writes();
    assert_eq!(writes[0].increment, Some(Increment::by(1)));
    assert_eq!(writes[1].increment, Some(Increment::by(-2).at_least(0)));
    assert!(writes[2].settle && writes[2].age >= Some(Duration::from_millis(10)));

    for wrong in [
        json!({"op": "settle", "key": "a"}),
        json!({"op": "increment", "key": "a", "text": "1"}),
        json!({"op": "increment", "key": "a", "by": 1e30}),
        json!({"op": "touch", "key": "a", "by": 1}),
    ] {
        assert_eq!(send(json!([wrong])).await.status, 400, "{wrong}");
    }
}
