//! The front end over a store that fails as it is told to, in paused time.
#![allow(clippy::unwrap_used)]

mod pipelines;

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Element, Elements};
use dynamokv_api::{
    Caller, ErrorKind, Failure, HybridTime, Mutation, NodeId, Operation, Outcome, Outcomes, Reason,
    Request, Store, Value, Values, concurrently,
};
use dynamokv_redis::keyspace_query::{KeyspaceInfo, KeyspaceQuery};
use dynamokv_redis::{Config, Error, FrontEnd, command_table};
use dynamokv_redis_core::{Change, Context, Entry, Key, Program, Stamp};
use dynamokv_serve::{Listener, PauseDetector, Server};
use dynamokv_testkit::Redis;
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::time::{Instant, advance, sleep};

#[derive(Default)]
struct Memory {
    entries: Mutex<BTreeMap<Bytes, Entry>>,
    /// The failures of the next requests for a key. The last one stays.
    plans: Mutex<BTreeMap<Bytes, VecDeque<Option<ErrorKind>>>>,
    requests: Mutex<Vec<Request>>,
    /// The answers to the writes, by their idempotency keys.
    receipts: Mutex<BTreeMap<Bytes, Bytes>>,
    /// The time of a request on its way in, and again on its way out.
    delay: Mutex<Duration>,
    /// What another client does before each of the next requests: it increments these keys in turn.
    rival: Mutex<VecDeque<Vec<&'static str>>>,
    is_atomic: Mutex<bool>,
    /// By how much each of the next requests is longer on its way in.
    lags_ms: Mutex<VecDeque<u64>>,
    lacks_stamps: Mutex<bool>,
}

impl Memory {
    fn plan(&self, key: &'static str, plan: &[Option<ErrorKind>]) {
        self.plans.lock().insert(key.into(), plan.to_vec().into());
    }

    fn number(&self, key: &[u8]) -> u64 {
        let entries = self.entries.lock();
        let text = entries.get(key).map(|it| String::from_utf8_lossy(&it.body));
        text.and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    async fn travel(&self, lag_ms: u64) {
        let delay = *self.delay.lock() + Duration::from_millis(lag_ms);
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }

    fn serve(&self, request: Request) -> Outcome {
        for key in self.rival.lock().pop_front().unwrap_or_default() {
            let next = (self.number(key.as_bytes()) + 1).to_string();
            let entry = Entry::new(next.into(), None, None);
            self.entries.lock().insert(key.into(), entry);
        }

        self.requests.lock().push(request.clone());
        if let Some(plan) = self.plans.lock().get_mut(&request.key) {
            let next = plan[0];
            plan.drain(..usize::from(plan.len() > 1));
            next.map_or(Ok(()), |kind| {
                Err(Failure::new(kind, Reason::Other, "as planned"))
            })?;
        }

        let mut stamp = Stamp::default();
        stamp.version = self.number(&request.key);
        stamp.memory_ms = 1;
        let (program, idempotency_key) = match request.operation.into_flags() {
            Operation::Get(_) if request.keyspace == "siblings" => {
                let keyspace_info = KeyspaceInfo {
                    keeps_siblings: true,
                    ..KeyspaceInfo::default()
                };
                return respond(keyspace_info.encode_to_vec().into());
            }
            Operation::Get(get) if KeyspaceQuery::from_program(&get.program).is_some() => {
                let keyspace_info = KeyspaceInfo {
                    is_linearizable: !*self.lacks_stamps.lock(),
                    is_non_atomic: !*self.is_atomic.lock(),
                    ..KeyspaceInfo::default()
                };
                return respond(keyspace_info.encode_to_vec().into());
            }
            Operation::Crdt(_) => return Ok(one_element().into()),
            Operation::Get(get) => (get.program, None),
            Operation::Write(write) if write.settle => {
                let receipt = self.receipts.lock().get(&write.idempotency_key).cloned();
                let settled = Failure::new(ErrorKind::Precondition, Reason::Settled, "settled");
                return respond(receipt.ok_or(settled)?);
            }
            Operation::Write(write) => (write.value.unwrap(), Some(write.idempotency_key)),
            other => panic!("{other:?}"),
        };
        let entries = &mut *self.entries.lock();
        let program = Program::decode(program).unwrap();
        let found = entries.get(&request.key).cloned();
        let key = Key::new(request.key.clone(), found, Context::at(0));
        let (mut answer, change) = program
            .run(key, Some(stamp), &mut 0)
            .ok_or(Failure::malformed("long"))?;
        if let Change::Write { body, .. } = change {
            entries.insert(request.key, Entry::new(body, None, None));
        }

        answer.stamp.take_if(|_| *self.lacks_stamps.lock());
        answer.is_non_atomic = !*self.is_atomic.lock();
        let answer = Bytes::from(answer.encode_to_vec());
        let receipt = idempotency_key.map(|key| (key, answer.clone()));
        self.receipts.lock().extend(receipt);
        respond(answer)
    }
}

fn one_element() -> Elements {
    let mut element = Element::default();
    element.number = Some(1);

    let mut found = Elements::default();
    found.elements.push(element);
    found.count = 1;
    found
}

fn respond(answer: Bytes) -> Outcome {
    let mut values = Values::new(Bytes::new(), Vec::new(), NodeId(1));
    values.values = vec![Value::new(answer, HybridTime(0), String::new())];
    Ok(values.into())
}

impl Store for Memory {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async {
            if dynamokv_api::Probe::of(&request).is_some() {
                return respond(Bytes::new());
            }

            let lag_ms = self.lags_ms.lock().pop_front().unwrap_or(0);
            self.travel(lag_ms).await;
            let outcome = self.serve(request);
            self.travel(0).await;
            outcome
        })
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
    connect_with(Config::default())
}

fn connect_with(config: Config) -> (Redis<DuplexStream>, Arc<Memory>) {
    let (near, far) = duplex(1 << 16);
    let store = Arc::<Memory>::default();
    let front_end = FrontEnd::new(store.clone(), config, 0);
    let pauses = Arc::new(PauseDetector::default());
    let server = Server::new(1).close_after_pauses(Some(Arc::clone(&pauses)));
    tokio::spawn(async move { pauses.run().await });
    tokio::spawn(server.serve(One(Some(far)), front_end, pending()));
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
        Operation::Mutation(Mutation { attempt, .. }) => {
            (attempt.idempotency_key.clone(), attempt.age.is_some())
        }
        other => panic!("{other:?}"),
    };
    let attempts: Vec<_> = store.requests.lock().iter().map(attempt).collect();
    let expected = [(1, false), (1, false), (1, true), (1, true), (2, false)];
    let key = |(number, is_retry)| (Bytes::from(format!("@slot/1/{number}")), is_retry);
    assert_eq!(attempts, expected.map(key));
}

#[tokio::test(start_paused = true)]
async fn an_addition_is_sent_again_only_if_it_was_not_applied() {
    let (mut redis, store) = connect();
    redis.check("SELECT siblings; INCR b", "+OK; :1").await;

    for doubt in [UNKNOWN, Some(ErrorKind::Internal)] {
        store.requests.lock().clear();
        store.plan("a", &[NOT_APPLIED, None, doubt, None]);
        redis
            .check(
                "INCR a; HINCRBY a f 1; INCR a",
                ":1; -UNKNOWN…; -NOTAPPLIED…",
            )
            .await;
        assert_eq!(store.requests.lock().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn members_are_repeated_under_one_idempotency_key_and_a_part_is_reported() {
    let (mut redis, store) = connect();
    store.plan("a", &[UNKNOWN, None, NOT_APPLIED]);
    let sent = format!("SELECT siblings; SADD a{}", " m".repeat(1_001));
    redis.check(&sent, "+OK; -PARTIAL…").await;

    let attempt = |request: &Request| match &request.operation {
        Operation::Crdt(crdt) => Some((crdt.attempt.key()?, crdt.attempt.repeated)),
        _ => None,
    };
    let attempts: Vec<_> = store.requests.lock().iter().filter_map(attempt).collect();
    let key = |(number, is_retry)| (Bytes::from(format!("@slot/1/{number}")), is_retry);
    assert_eq!(attempts[..3], [(1, false), (1, true), (2, false)].map(key));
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
    let (mut redis, store) = connect();
    let began = Instant::now();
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
    let queued = "+OK; +QUEUED; +QUEUED; +QUEUED; -PARTIAL the first command has run…; $-1";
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
            "SELECT 15; CLIENT INFO; SELECT carts; SELECT A; SELECT 16; GET a",
            "+OK; $…db=15; +OK; -ERR…; -ERR…16=KEYSPACE; $-1",
        ),
        (
            "CLIENT SETNAME x; CLIENT SETINFO LIB-VER 'a id=2'; CLIENT LIST; CLIENT LIST ID 2",
            "+OK; +OK; $…lib-ver=\n; $0 ",
        ),
        (
            "MULTI; SET x 1; SMOVE s t m; SET x 2; EXEC; GET x",
            "+OK; +QUEUED; -CROSSSLOT…smove; -CROSSSLOT…; -EXECABORT…; $-1",
        ),
        (
            "INFO clients; CONFIG GET databases",
            "$…connected_clients:1; *2 $9 databases $2 16",
        ),
        (
            "GET ''; MGET a ''; TTL ''; DEL ''; SET '' 1",
            "$-1; *2 $-1 $-1; :-2; :0; -ERR key…empty",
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

async fn send(redis: &mut Redis<DuplexStream>, text: &str) {
    redis.stream.write_all(text.as_bytes()).await.unwrap();
}

/// Returns the first words of the next replies.
async fn codes(redis: &mut Redis<DuplexStream>, count: usize) -> String {
    let mut codes = Vec::new();
    for _ in 0..count {
        let reply = redis.reply().await.unwrap();
        codes.push(reply.split(' ').next().unwrap().to_owned());
    }
    codes.join(" ")
}

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_stall_at_any_moment_answers_what_was_applied_and_refuses_the_other_writes() {
    for (stall_at_ms, applied, expected) in [
        (0, 0, "-NOTAPPLIED -NOTAPPLIED $-1"),
        (5, 0, "-NOTAPPLIED -NOTAPPLIED $-1"),
        (15, 1, ":1 -NOTAPPLIED $1"),
        (25, 1, ":1 -NOTAPPLIED $1"),
        (35, 2, ":1 :1 $1"),
    ] {
        let (mut redis, store) = connect();
        redis.check("PING", "+PONG").await;
        *store.delay.lock() = Duration::from_millis(10);
        send(&mut redis, "INCR a\nINCR b\nGET a\n").await;
        if stall_at_ms > 0 {
            sleep(Duration::from_millis(stall_at_ms)).await;
        }
        advance(SECOND).await;

        assert_eq!(codes(&mut redis, 3).await, expected, "{stall_at_ms}");
        assert_eq!(store.number(b"a") + store.number(b"b"), applied);
        redis.check("INCR c", ":1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_a_stall_is_refused_also_beyond_the_socket_and_within_a_request() {
    let (mut redis, store) = connect();
    redis.check("MULTI; INCR a", "+OK; +QUEUED").await;
    let long = format!("SET {} 1\n", "k".repeat(10_000)).repeat(100);
    let backlog = format!("EXEC\n{long}INCR");
    tokio::join!(biased; send(&mut redis, &backlog), advance(SECOND));

    assert_eq!(codes(&mut redis, 101).await, ["-NOTAPPLIED"; 101].join(" "));
    redis.check(" a; INCR b", "-NOTAPPLIED…; :1").await;
    assert_eq!(store.entries.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_is_never_silent_writes_again_soon_after_a_stall() {
    let (mut redis, store) = connect();
    redis.check("PING", "+PONG").await;
    advance(SECOND).await;
    for _ in 0..100 {
        send(&mut redis, "INCR a\n").await;
        sleep(Duration::from_millis(10)).await;
    }

    let applied = codes(&mut redis, 100).await.matches(':').count();
    assert!((70..100).contains(&applied), "{applied}");
    assert_eq!(store.number(b"a"), applied as u64);
}

#[tokio::test(start_paused = true)]
async fn after_a_long_stall_a_write_is_refused_that_tcp_may_have_sent_again() {
    for (stall_s, silence_s, expected) in [(1, 1, ":1"), (30, 20, "-NOTAPPLIED…"), (30, 31, ":1")]
    {
        let (mut redis, _) = connect();
        redis.check("PING", "+PONG").await;
        advance(SECOND * stall_s).await;
        sleep(SECOND * silence_s).await;
        // A short stall does not end the wait.
        advance(SECOND).await;
        sleep(SECOND).await;
        redis.check("INCR a", expected).await;
        redis.check("INCR b", ":1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn mget_sees_one_moment_wherever_writes_come_between() {
    for moments in 0..64 {
        let (mut redis, store) = connect();
        *store.is_atomic.lock() = true;
        redis.check("SET a 1; SET b 1", "+OK; +OK").await;
        let writes = |moment: u32| ["a", "b"].repeat((moments >> moment) & 1);
        *store.rival.lock() = (0..6).map(writes).collect();

        let reply = redis.say("MGET a b").await.remove(0);
        let words = Vec::from_iter(reply.split(' '));
        assert_eq!((words[0], words[2]), ("*2", words[4]), "{reply}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_reads_sees_one_moment_wherever_writes_come_between() {
    let queued = "+OK; +QUEUED; +QUEUED";
    for moments in 0..256 {
        let (mut redis, store) = connect();
        *store.is_atomic.lock() = true;
        redis.check("SET a 1; SET b 1", "+OK; +OK").await;
        redis.check("MULTI; GET a; MGET b a", queued).await;
        let writes = |moment: u32| ["a", "b"].repeat((moments >> moment) & 1);
        *store.rival.lock() = (0..8).map(writes).collect();

        let reply = redis.say("EXEC").await.remove(0);
        let is_at = |n| reply == format!("*2 $1 {n} *2 $1 {n} $1 {n}");
        assert!((1..10).any(is_at), "{moments:b}: {reply}");
    }

    for (busy, expected) in [
        (vec!["b"], "*2 $-1 :1"),
        (vec!["a", "b"], "-NOTAPPLIED…changing"),
    ] {
        let (mut redis, store) = connect();
        *store.is_atomic.lock() = true;
        *store.rival.lock() = vec![busy; 100].into();
        redis.check("MULTI; GET a; EXISTS a b", queued).await;
        redis.check("EXEC", expected).await;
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
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/guides/redis.md");
    let page = std::fs::read_to_string(path).unwrap();
    let start = page.find("| for | commands |").unwrap();
    let table = command_table();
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
