//! The front end over a store that fails as it is told to, in paused time.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{
    Caller, ErrorKind, Failure, HybridTime, NodeId, Operation, Outcome, Outcomes, Reason, Request,
    Store, Value, Values, concurrently,
};
use dynamokv_redis::{Config, Error, FrontEnd, command_table};
use dynamokv_redis_core::{Change, Context, Entry, Key, Program};
use dynamokv_serve::{Listener, Server};
use dynamokv_testkit::Redis;
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::time::{Instant, sleep};

#[derive(Default)]
struct Memory {
    entries: Mutex<BTreeMap<Bytes, Entry>>,
    /// The failures of the next requests for a key. The last one stays.
    plans: Mutex<BTreeMap<Bytes, VecDeque<Option<ErrorKind>>>>,
    requests: Mutex<Vec<Request>>,
}

impl Memory {
    fn plan(&self, key: &'static str, plan: &[Option<ErrorKind>]) {
        self.plans.lock().insert(key.into(), plan.to_vec().into());
    }

    fn serve(&self, request: Request) -> Outcome {
        self.requests.lock().push(request.clone());
        if let Some(plan) = self.plans.lock().get_mut(&request.key) {
            let next = plan[0];
            plan.drain(..usize::from(plan.len() > 1));
            next.map_or(Ok(()), |kind| {
                Err(Failure::new(kind, Reason::Other, "as planned"))
            })?;
        }
        let program = match request.operation {
            Operation::Get(get) => get.program,
            Operation::Write(write) => write.value.unwrap(),
            other => panic!("{other:?}"),
        };
        let (entries, program) = (&mut *self.entries.lock(), Program::decode(program).unwrap());
        let found = entries.get(&request.key).cloned();
        let key = Key::new(request.key.clone(), found, Context::at(0));
        let (mut answer, change) = program
            .run(key, None, &mut 0)
            .ok_or(Failure::malformed("long"))?;
        if let Change::Write { body, .. } = change {
            entries.insert(request.key, Entry::new(body, None, None));
        }
        answer.is_non_atomic = true;
        let mut values = Values::new(Bytes::new(), Vec::new(), NodeId(1));
        let answer = answer.encode_to_vec().into();
        values.values = vec![Value::new(answer, HybridTime(0), String::new())];
        Ok(values.into())
    }
}

impl Store for Memory {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async { self.serve(request) })
    }
}

struct One(Option<DuplexStream>);

impl Listener for One {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> std::io::Result<DuplexStream> {
        match self.0.take() {
            Some(stream) => Ok(stream),
            None => pending().await,
        }
    }
}

fn connect() -> (Redis<DuplexStream>, Arc<Memory>) {
    let ((near, far), store) = (duplex(1 << 16), Arc::<Memory>::default());
    let front_end = FrontEnd::new(store.clone(), Config::default(), 0);
    tokio::spawn(Server::new(1).serve(One(Some(far)), front_end, pending()));
    (Redis::over(near), store)
}

const UNKNOWN: Option<ErrorKind> = Some(ErrorKind::Unknown);
const NOT_APPLIED: Option<ErrorKind> = Some(ErrorKind::NotApplied);

#[tokio::test(start_paused = true)]
async fn an_unknown_write_is_repeated_under_its_idempotency_key() {
    let (mut redis, store) = connect();
    store.plan("a", &[NOT_APPLIED, UNKNOWN, NOT_APPLIED, None]);
    redis.check("INCR a; INCR b", ":1; :1").await;
    let attempt = |request: &Request| match &request.operation {
        Operation::Write(write) => (write.idempotency_key.clone(), write.age.is_some()),
        other => panic!("{other:?}"),
    };
    let attempts: Vec<_> = store.requests.lock().iter().map(attempt).collect();
    let expected = [(1, false), (1, false), (1, true), (1, true), (2, false)];
    let key = |(number, is_repeat)| (Bytes::from(format!("@slot/1/{number}")), is_repeat);
    assert_eq!(attempts, expected.map(key));
}

#[tokio::test(start_paused = true)]
async fn what_follows_an_unknown_command_is_refused_until_the_client_knows() {
    let (mut redis, store) = connect();
    // A later refusal says nothing of the first attempt.
    for plan in [&[UNKNOWN][..], &[UNKNOWN, Some(ErrorKind::Denied)]] {
        store.plan("a", plan);
        let sent = "SET a 1; SET b 1; MULTI; SET b 2; EXEC; GET b";
        let refused = "-UNKNOWN…; -NOTAPPLIED…; +OK; -NOTAPPLIED…; -NOTAPPLIED…; -NOTAPPLIED…";
        redis.check(sent, refused).await;
        redis.check("GET b", "$-1").await;
    }
    // A part of the pipeline arrives late.
    store.plan("a", &[UNKNOWN]);
    redis
        .stream
        .write_all(b"SET a 1\nMULTI\nSET b")
        .await
        .unwrap();
    sleep(Duration::from_millis(4_500)).await;
    redis.check(" 1", "-UNKNOWN…").await;
    assert_eq!(redis.reply().await.unwrap(), "+OK");
    assert!(redis.reply().await.unwrap().starts_with("-NOTAPPLIED"));
    redis
        .check("SET b 2; EXEC; GET b", "+QUEUED; -EXECABORT…; $-1")
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_goes_on_behind_a_command_without_effect_and_fails_quickly() {
    let ((mut redis, store), began) = (connect(), Instant::now());
    store.plan("a", &[NOT_APPLIED]);
    let expected = "-NOTAPPLIED as planned; ".repeat(100) + ":1";
    redis
        .check(&("GET a; INCR a; ".repeat(50) + "INCR b"), &expected)
        .await;
    assert!(began.elapsed() < Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn commands_on_one_key_share_a_request_and_not_a_refusal() {
    let (mut redis, store) = connect();
    redis
        .check(
            "INCR a; INCR a; GET a; STRLEN a; INCR b",
            ":1; :2; $1 2; :1; :1",
        )
        .await;
    assert_eq!(store.requests.lock().len(), 3);
    let invalid = Some(ErrorKind::Invalid);
    store.plan("a", &[invalid, None, invalid, None]);
    redis
        .check("INCR a; INCR a; INCR a", ":3; -ERR as planned; :4")
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_command_on_several_keys_says_how_far_it_has_come() {
    let (mut redis, store) = connect();
    store.plan("b", &[NOT_APPLIED]);
    redis
        .check(
            "MSET a 0 b 2 a 1; GET a",
            "-PARTIAL applied to 1 of 2 keys…; $1 1",
        )
        .await;
    redis
        .check("MGET a b; RENAME a b", "-NOTAPPLIED…; -NOTAPPLIED…")
        .await;
    let queued = "+OK; +QUEUED; +QUEUED; +QUEUED; -PARTIAL the first 1 commands…; $-1";
    redis
        .check("MULTI; INCR a; INCR b; INCR c; EXEC; GET c", queued)
        .await;
    store.plan("b", &[UNKNOWN]);
    redis.check("MSET a 1 b 2", "-UNKNOWN…").await;
}

#[tokio::test(start_paused = true)]
async fn a_client_may_read_late_but_not_never() {
    let (mut redis, store) = connect();
    redis.check("SETRANGE a 1048575 x", ":1048576").await;
    let pings = "PING\n".repeat(100_000);
    redis.stream.write_all(pings.as_bytes()).await.unwrap();
    for _ in 0..100 {
        assert_eq!(redis.reply().await.unwrap(), "+PONG");
    }
    let gets = "GET a\nGET b\n".repeat(1_000);
    redis.stream.write_all(gets.as_bytes()).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert!(store.requests.lock().len() < 2 * 70);
    assert!(redis.stream.write_all(b"PING\n").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn clients_get_what_they_ask_at_their_start_and_a_reason_for_the_rest() {
    let (mut redis, _) = connect();
    for (sent, expected) in [
        (
            "HELLO 4; HELLO 3 SETNAME x; GET a",
            "-NOPROTO…; %7…proto :3; _",
        ),
        (
            "CLIENT SETINFO LIB-NAME x; CLIENT GETNAME; CLIENT MAINT ON",
            "+OK; $1 x; -ERR unknown…",
        ),
        (
            "RESET; GET a; INFO; COMMAND DOCS",
            "+RESET; $-1; $…loading:0; *0",
        ),
        (
            "COMMAND INFO get; CONFIG GET save",
            "*1 *10 $3 get :2…; *2 $4 save $0 ",
        ),
        (
            "CONFIG SET maxmemory 0; CONFIG SET maxmemory 1",
            "+OK; -ERR…'maxmemory'",
        ),
        (
            "SELECT 1; FLUSHDB; SET a 1; SELECT carts; SELECT A; SELECT 16; GET a",
            "-ERR…1=KEYSPACE; -ERR…1=KEYSPACE; -ERR…1=KEYSPACE; +OK; -ERR…; -ERR…; $-1",
        ),
        (
            "BLPOP a 0; SUBSCRIBE a; CLUSTER INFO",
            "-ERR…blocking; -ERR…pub/sub; -ERR…Cluster",
        ),
        (
            "NO \"a\\r\\n+OK\"; ECHO; EXEC",
            "-ERR unknown…; -ERR wrong…; -ERR EXEC without MULTI",
        ),
        ("POST / HTTP/1.1; SET a 1", "-ERR…HTTP; closed"),
    ] {
        redis.check(sent, expected).await;
    }
}

#[test]
fn databases_are_numbers_with_names() {
    let config =
        |entries: &str| Config::new(&entries.split(' ').map(Into::into).collect::<Vec<_>>());
    let names: Vec<_> = config("7=carts").unwrap().databases.into_iter().collect();
    assert_eq!(names, [(0, "redis".into()), (7, "carts".into())]);
    assert_eq!(config("0=a 0=b").unwrap_err(), Error::Twice(0));
    for wrong in ["carts", "x=carts", "-1=carts", "1=", "1=Carts"] {
        assert_eq!(config(wrong).unwrap_err(), Error::Malformed(wrong.into()));
    }
}

#[test]
fn the_manual_has_the_table_of_commands() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/redis.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (start, table) = (page.find("| for | commands |").unwrap(), command_table());
    let end = start + page[start..].find("\n## ").unwrap();
    let current = [&page[..start], &table, &page[end..]].concat();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &current).unwrap();
    } else {
        assert!(
            page == current,
            "UPDATE_DOCS=1 cargo test --workspace --test front_end"
        );
    }
}
