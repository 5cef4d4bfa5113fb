//! Redis clients that count, lock and claim new keys through the front end.

mod gateway;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_redis_core::Reply;
use parking_lot::Mutex;
use tokio::time::sleep;

use self::gateway::Connection;
use super::caller::{Cluster, number};
use crate::dice::Dice;
use crate::invariants::counters_are_exact::{self, Told};
use crate::invariants::leases_last::{self, Lease};
use crate::kv::Kv;
use crate::limits::Limit;
use crate::network::Place;
use crate::plan::Fault;

/// What the clients were told.
#[derive(Default)]
pub(super) struct Redis(Mutex<Known>);

#[derive(Default)]
struct Known {
    told: Vec<Told>,
    /// When the increments began that are in progress, or whose outcome is unknown.
    unknown: Vec<Duration>,
    leases: Vec<Lease>,
    /// The keys that a client has created.
    claimed: BTreeSet<String>,
}

struct Client<'a, K> {
    cluster: &'a Cluster<'a, K>,
    known: &'a Mutex<Known>,
    connection: Connection,
    dice: Dice,
}

impl Redis {
    pub(super) async fn work(&self, cluster: &Cluster<'_, impl Kv>) {
        if !cluster.record.plan().has(Fault::Redis) {
            return;
        }

        let ([a, b], steady) = gateway::start(cluster, "redis", None);
        // One connection only, since a stall wakes several in no fixed order.
        let pauses = Arc::default();
        let ([c], stalling) =
            gateway::start(cluster, "redis with stalls", Some(Arc::clone(&pauses)));
        let stalls = gateway::stall(&pauses, Dice::new(cluster.record.plan().seed, "stalls"));
        let serving = async { tokio::join!(biased; steady, stalling, stalls) };

        let client = |name, connection| Box::pin(self.client(cluster, name, connection).work());
        let [a, b, c] = [client("a", a), client("b", b), client("c", c)];
        let working = async { tokio::try_join!(biased; a, b, c) };
        tokio::select! {
            biased;
            _ = serving => {}
            Err(error) = working => cluster.broken(NAME, &"a connection".into(), &error.to_string()),
        }
    }

    pub(super) async fn end(&self, cluster: &Cluster<'_, impl Kv>) {
        if !cluster.record.plan().has(Fault::Redis) {
            return;
        }
        let ([connection], serving) = gateway::start(cluster, "redis at the end", None);
        let mut client = self.client(cluster, "at the end", connection);
        tokio::select! {
            biased;
            () = serving => {}
            counted = client.count(1) => if !matches!(counted, Ok(true)) {
                cluster.broken(NAME, &COUNTER.into(), "at rest, an increment fails");
            }
        }
        let known = self.0.lock();
        if let Err(story) = counters_are_exact::check(&known.told, &known.unknown) {
            cluster.broken(counters_are_exact::NAME, &COUNTER.into(), &story);
        }
        let record = cluster.record;
        if let Err(story) = record.leaps(|leaps| leases_last::check(&known.leases, leaps)) {
            cluster.broken(leases_last::NAME, &LOCK.into(), &story);
        }
    }

    fn client<'a, K>(
        &'a self,
        cluster: &'a Cluster<'a, K>,
        name: &str,
        connection: Connection,
    ) -> Client<'a, K> {
        Client {
            cluster,
            known: &self.0,
            connection,
            dice: Dice::new(cluster.record.plan().seed, &format!("redis {name}")),
        }
    }
}

impl<K: Kv> Client<'_, K> {
    async fn work(mut self) -> io::Result<()> {
        loop {
            self.cluster.await_beat(BEAT).await;
            match self.dice.within(0, 6) {
                0..=2 => self.lock().await?,
                6 => self.claim().await?,
                more => drop(self.count(more as usize - 2).await?),
            }
        }
    }

    async fn send(&mut self, lines: &[&str]) -> io::Result<Vec<Reply>> {
        let replies = self.connection.send(lines).await?;
        let story = format_args!("redis {lines:?}: {replies:?}");
        self.cluster.record.note(Place::Everybody, story);
        Ok(replies)
    }

    /// Sends a pipeline of increments and a read. Returns whether all were applied.
    async fn count(&mut self, times: usize) -> io::Result<bool> {
        let record = self.cluster.record;
        let increment = format!("INCR {COUNTER}");
        let began = record.now();
        let read = format!("GET {COUNTER}");
        self.known.lock().unknown.extend(vec![began; times]);
        let lines = [vec![increment.as_str(); times], vec![&read]].concat();
        let replies = self.send(&lines).await?;

        let mut is_in_doubt = false;
        let known = &mut *self.known.lock();
        let mut applied = 0;
        for (at, reply) in replies.iter().enumerate() {
            let is_read = at == times;
            let is_unknown = has_code(reply, "UNKNOWN");
            let result = match reply {
                Reply::Integer(number) => Some(*number as u64),
                Reply::Bulk(text) => Some(number(text).unwrap_or(u64::MAX)),
                Reply::Null => Some(0),
                _ => None,
            };
            if is_in_doubt && result.is_some() {
                let story = format!("a command has run behind an unknown one: {replies:?}");
                self.cluster.broken(NAME, &COUNTER.into(), &story);
            }
            is_in_doubt |= is_unknown;
            known.told.extend(result.map(|number| Told {
                number,
                is_read,
                version: number,
                began,
                ended: record.now(),
            }));

            let pending = known.unknown.iter().rposition(|at| *at == began);
            if let Some(pending) = pending.filter(|_| !is_read && !is_unknown) {
                known.unknown.remove(pending);
            }
            applied += usize::from(!is_read && result.is_some());
            record.judges(NAME, Limit::UnknownOutcome.when(is_unknown));
        }

        record.count("redis increments applied", applied as u64);
        Ok(applied == times)
    }

    /// Tries to create the keys of this second in one pipeline, whose prepares are sent ahead.
    async fn claim(&mut self) -> io::Result<()> {
        let record = self.cluster.record;
        let second = record.now().as_secs();
        let keys = [0, 1, 2, 3].map(|number| format!("redis-claim-{second}-{number}"));
        let lines = keys.each_ref().map(|key| format!("SET {key} taken NX"));
        let replies = self.send(&lines.each_ref().map(String::as_str)).await?;

        for (key, reply) in keys.into_iter().zip(replies) {
            if reply == Reply::OK && !self.known.lock().claimed.insert(key.clone()) {
                self.cluster
                    .broken(NAME, &key.into(), "it is created twice");
            }
        }
        Ok(())
    }

    /// Takes the lock, and may release it, also after its end, when another client has it.
    async fn lock(&mut self) -> io::Result<()> {
        let record = self.cluster.record;
        let holder = self.dice.number().to_string();
        let ttl = Duration::from_millis(self.dice.within(1, TTL_MAX.as_millis() as u64));
        let set = format!("SET {LOCK} {holder} NX PX {}", ttl.as_millis());
        let sent = record.now();
        let is_granted = self.send(&[&set]).await? == [Reply::OK];
        let granted = record.now();
        let until = sent + ttl;
        if !is_granted || granted >= until {
            return Ok(());
        }

        record.count("redis locks granted", 1);
        let at = self.known.lock().leases.len();
        self.known.lock().leases.push(Lease {
            // Grants that arrive within their terms arrive in their order.
            version: at as u64,
            sent,
            granted,
            until,
            lost: None,
        });

        let look = [format!("WATCH {LOCK}"), format!("GET {LOCK}")];
        let seen = self.send(&[&look[0], &look[1]]).await?;
        if seen != [Reply::OK, Reply::bulk(holder)] || self.dice.chance(300) {
            return self.send(&["UNWATCH"]).await.map(drop);
        }

        sleep(self.dice.duration(Duration::ZERO, TTL_MAX)).await;
        self.known.lock().leases[at].until = until.min(record.now());
        let release = ["MULTI", &format!("DEL {LOCK}"), "EXEC"];
        self.send(&release).await.map(drop)
    }
}

fn has_code(reply: &Reply, code: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(code.as_bytes()))
}

const NAME: &str = "redis_replies_are_honest";
const COUNTER: &str = "redis-counter";
const LOCK: &str = "redis-lock";
const BEAT: Duration = Duration::from_millis(300);
const TTL_MAX: Duration = Duration::from_millis(1_500);
