//! What must finish before a member returns, beside membership changes.

use std::future::pending;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::api::{KeyspaceSettings, Trusted};
use dynamokv::ring::TokenRange;
use dynamokv::rpc::pb::kv_server::Kv;
use dynamokv::rpc::pb::{GetRequest, PutRequest};
use dynamokv::storage::ObjectKey;
use dynamokv_redis::{Config, FrontEnd};
use dynamokv_serve::{Listener, Server};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex};
use tokio::time::{Instant, sleep};
use tonic::Request;

use super::{A_WHILE, Cluster, until};

/// The place of the member that is away.
const ABSENT: usize = 1;
const KEYS: usize = 20;
const TTL_MS: u64 = 30_000;
/// The ttl, the idempotency window, and the longest request.
const KEPT_FOR: Duration = Duration::from_secs(30 + 120 + 60);

#[derive(Debug, Clone, Copy)]
enum Away {
    Dead,
    CutOff,
}

#[tokio::test(start_paused = true)]
async fn keyspaces_of_each_kind_are_created() {
    let kinds = [
        ("first-exact", "linearizable"),
        ("second-exact", "linearizable ttl-max-s=3600"),
        ("carts", "strict"),
        ("latest", "last-writer"),
        ("sessions", "ttl-max-s=3600"),
    ];
    for (nodes, away) in [(3, Away::Dead), (5, Away::CutOff)] {
        let cluster = Cluster::form(nodes, &[]).await;
        cluster.take_away(away).await;
        for (keyspace, settings) in kinds {
            cluster.create(keyspace, settings).await;
            cluster.fill(keyspace, None).await;
        }

        cluster.bring_back(away).await;
        for (keyspace, _) in kinds {
            assert_eq!(cluster.values(keyspace).await, KEYS, "{keyspace}, {away:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_redis_write_succeeds() {
    for (nodes, away) in [(3, Away::Dead), (5, Away::CutOff)] {
        let cluster = Cluster::form(nodes, &[]).await;
        cluster.take_away(away).await;
        assert_eq!(cluster.redis(0, "INCR visits").await, ":1", "{away:?}");

        cluster.bring_back(away).await;
        assert_eq!(cluster.redis(ABSENT, "INCR visits").await, ":2", "{away:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_a_redis_pipeline_keep_their_order() {
    let cluster = Cluster::form(3, &[]).await;
    assert_eq!(cluster.redis(0, "APPEND data x").await, ":1");
    cluster.take_away(Away::Dead).await;

    let writes = ["APPEND flag x\nAPPEND data x"; 20].join("\n");
    let reads = ["STRLEN flag\nSTRLEN data"; 20].join("\n");
    let (_, replies) = tokio::join!(biased; cluster.redis(0, &writes), cluster.redis(2, &reads));

    let lengths: Vec<u64> = replies.lines().map(|it| it[1..].parse().unwrap()).collect();
    assert!(lengths.chunks(2).all(<[u64]>::is_sorted), "{lengths:?}");
}

#[tokio::test(start_paused = true)]
async fn expired_records_are_collected() {
    let kinds = [
        ("carts", "strict"),
        ("sessions", "ttl-max-s=30"),
        ("latest", "last-writer ttl-max-s=30"),
        ("exact", "linearizable"),
    ];
    for away in [Away::Dead, Away::CutOff] {
        let cluster = Cluster::form(4, &[]).await;
        for (keyspace, settings) in kinds {
            cluster.create(keyspace, settings).await;
            cluster.fill(keyspace, Some(TTL_MS)).await;
        }

        // A register waits for its own owners.
        let view = cluster.node(ABSENT).view();
        let is_due = |key: &ObjectKey, keyspace| {
            let may_wait = keyspace == "exact" && view.stores(view.me, key.token());
            key.keyspace().as_str() == keyspace && !may_wait
        };
        let is_collected = |keyspace| {
            let mut keys = [0, 2, 3].into_iter().flat_map(|place| cluster.keys(place));
            !keys.any(|key| is_due(&key, keyspace))
        };
        assert!(!kinds.iter().any(|(keyspace, _)| is_collected(*keyspace)));

        cluster.take_away(away).await;
        sleep(KEPT_FOR).await;
        for (keyspace, _) in kinds {
            let what = format!("{keyspace} is collected, {away:?}");
            until(&what, || is_collected(keyspace)).await;
        }

        // The member returns with the old values.
        cluster.bring_back(away).await;
        for (keyspace, _) in kinds {
            assert_eq!(cluster.values(keyspace).await, 0, "{keyspace}, {away:?}");
        }
        sleep(KEPT_FOR).await;
        let is_empty = |place| cluster.keys(place).is_empty();
        until("no record is left", || (0..4).all(is_empty)).await;
    }
}

impl Cluster {
    async fn take_away(&self, away: Away) {
        match away {
            Away::Dead => self.kill(ABSENT),
            Away::CutOff => self.world.network(|network| network.isolate(&[ABSENT])),
        }
        sleep(A_WHILE).await;
    }

    async fn bring_back(&self, away: Away) {
        match away {
            Away::Dead => self.world.start(ABSENT).unwrap(),
            Away::CutOff => self.world.network(|network| network.isolate(&[])),
        }
        self.rest().await;
    }

    async fn create(&self, keyspace: &str, settings: &str) {
        let name = KeyspaceSettings::name_of(keyspace);
        self.set(&name, &format!("create {settings}")).await;
    }

    fn kv(&self, place: usize) -> impl Kv {
        let front_end = self.node(place).service().front_end();
        front_end.local_caller(Arc::new(Trusted))
    }

    /// Writes all keys, as soon as the keyspace has opened.
    async fn fill(&self, keyspace: &str, ttl_ms: Option<u64>) {
        let deadline = Instant::now() + A_WHILE;
        for number in 0..KEYS {
            let request = PutRequest {
                keyspace: keyspace.to_owned(),
                key: number.to_string().into(),
                value: "value".into(),
                ttl_ms,
                ..PutRequest::default()
            };
            while let Err(status) = self.kv(0).put(Request::new(request.clone())).await {
                assert!(
                    Instant::now() < deadline,
                    "{keyspace}: {}",
                    status.message()
                );
                sleep(A_WHILE / 100).await;
            }
        }
    }

    /// Counts the values of all keys, through the member that was away.
    async fn values(&self, keyspace: &str) -> usize {
        let mut values = 0;
        for number in 0..KEYS {
            let request = GetRequest {
                keyspace: keyspace.to_owned(),
                key: number.to_string().into(),
                ..GetRequest::default()
            };
            let reply = self.kv(ABSENT).get(Request::new(request)).await.unwrap();
            values += reply.into_inner().values.len();
        }
        values
    }

    /// Returns the keys of all records of a node, with tombstones and registers.
    fn keys(&self, place: usize) -> Vec<ObjectKey> {
        let node = self.node(place);
        let store = node.store();
        let page = store
            .scan(TokenRange::ALL, None, 1_000, usize::MAX)
            .unwrap();
        let mut keys: Vec<_> = page.entries.into_iter().map(|(key, _)| key).collect();

        let visit = |key, _| {
            keys.push(key);
            ControlFlow::Continue(())
        };
        store
            .walk_registers([TokenRange::ALL], None, visit)
            .unwrap();
        keys
    }

    /// Sends commands, one a line, to the Redis port of a node. Returns a line of replies for each.
    async fn redis(&self, place: usize, commands: &str) -> String {
        let (mut stream, served) = duplex(1 << 10);
        let service = self.node(place).service();
        let front_end = FrontEnd::new(service, Config::default(), self.world.draw_seed());
        let serving = Server::new(1).serve(OneConnection(Some(served)), front_end, pending());

        let lines = format!("{commands}\n");
        stream.write_all(lines.as_bytes()).await.unwrap();
        let mut replies = BufReader::new(stream).lines();
        let reading = async {
            let mut all = Vec::new();
            for _ in commands.lines() {
                all.push(replies.next_line().await.unwrap().unwrap());
            }
            all.join("\n")
        };
        tokio::select! {
            biased;
            () = serving => panic!("the server has ended"),
            all = reading => all,
        }
    }
}

struct OneConnection(Option<DuplexStream>);

impl Listener for OneConnection {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        match self.0.take() {
            Some(stream) => Ok(stream),
            None => pending().await,
        }
    }
}
