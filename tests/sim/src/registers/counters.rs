//! Clients that increment a counter at the same moments, so that a round serves several of them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::Reason;
use dynamokv::rpc::pb::{IncrementKey, PutRequest};
use parking_lot::Mutex;

use super::caller::{Answer, Attempt, Caller, Change, Cluster, Write, number};
use crate::invariants::counters_are_exact::{NAME, Told, check};
use crate::kv::Kv;
use crate::limits::Limit;

/// What the clients know of each counter.
#[derive(Default)]
pub(super) struct Counters([Mutex<Counter>; KEYS]);

#[derive(Default)]
struct Counter {
    told: Vec<Told>,
    /// The increments whose outcome is unknown, by the order in which they began.
    unknown: BTreeMap<u64, Write>,
    begun: u64,
}

impl Counters {
    pub(super) async fn work(&self, cluster: &Cluster<'_, impl Kv>) {
        let client = |number| self.client(cluster, number);
        tokio::join!(biased; client(0), client(1), client(2), client(3));
    }

    async fn client(&self, cluster: &Cluster<'_, impl Kv>, number: u32) {
        let mut caller = Caller::new(cluster, &format!("counters {number}"), 900);
        loop {
            cluster.await_beat(BEAT).await;
            // All clients of a burst have the same key.
            let key = (cluster.record.now().as_millis() / BEAT.as_millis()) as usize % KEYS;
            for _ in 0..caller.dice.within(1, 3) {
                let place = caller.any_place();
                if caller.dice.chance(100) {
                    self.read(cluster, place, key).await;
                } else {
                    self.increment(&mut caller, place, key).await;
                }
            }
        }
    }

    async fn increment(
        &self,
        caller: &mut Caller<'_, impl Kv>,
        place: usize,
        key: usize,
    ) -> (Write, Answer) {
        let request = PutRequest {
            increment: Some(Box::new(IncrementKey {
                key: name(key),
                by: 1,
                ..IncrementKey::default()
            })),
            ..PutRequest::default()
        };
        let write = caller.begin(name(key), Change::Put(Box::new(request)));
        let id = {
            let counter = &mut *self.0[key].lock();
            counter.begun += 1;
            counter.unknown.insert(counter.begun, write.clone());
            counter.begun
        };
        let answer = caller.send(place, &write).await;
        self.resolve(caller.cluster, key, id, answer);
        (write, answer)
    }

    fn resolve(&self, cluster: &Cluster<'_, impl Kv>, key: usize, id: u64, answer: Answer) {
        if answer == Answer::Unknown {
            return;
        }
        let mut counter = self.0[key].lock();
        let Some(write) = counter.unknown.remove(&id) else {
            return;
        };
        match answer {
            Answer::Applied {
                version,
                number: Some(number),
            } => {
                cluster.record.count("increments applied", 1);
                counter.told.push(Told {
                    number,
                    is_read: false,
                    version,
                    began: write.sent,
                    ended: cluster.record.now(),
                });
            }
            Answer::Final(Reason::Settled) => cluster.record.count("increments given up", 1),
            Answer::NotApplied(_) => cluster.record.count("increments not applied", 1),
            _ => cluster.broken(NAME, &name(key), &format!("an increment is {answer:?}")),
        }
    }

    /// Returns whether the read is answered.
    async fn read(&self, cluster: &Cluster<'_, impl Kv>, place: usize, key: usize) -> bool {
        let began = cluster.record.now();
        let Some(reply) = cluster.read(place, &name(key)).await else {
            return false;
        };
        let shown = reply.values.first();
        self.0[key].lock().told.push(Told {
            number: shown.map_or(0, |shown| number(&shown.value).unwrap_or(u64::MAX)),
            is_read: true,
            version: cluster.version(&name(key), reply.version),
            began,
            ended: cluster.record.now(),
        });
        true
    }

    /// Settles what is unknown, reads each counter, and checks it.
    pub(super) async fn end(&self, cluster: &Cluster<'_, impl Kv>) {
        let mut caller = Caller::new(cluster, "counters at the end", 900);
        for (key, counter) in self.0.iter().enumerate() {
            let unknown = counter.lock().unknown.clone();
            for (id, write) in unknown {
                let answer = cluster.attempt(caller.any_place(), &write, Attempt::Settle);
                self.resolve(cluster, key, id, answer.await);
            }
            self.answers_are_kept(&mut caller, key).await;
            if !self.read(cluster, caller.any_place(), key).await {
                cluster.broken(NAME, &name(key), "it is not readable");
            }
            let counter = counter.lock();
            let unknown: Vec<Duration> = counter.unknown.values().map(|write| write.sent).collect();
            for _ in &counter.told {
                cluster.record.judges(NAME, None);
            }
            for _ in &unknown {
                cluster.record.judges(NAME, Some(Limit::UnknownOutcome));
            }
            if let Err(story) = check(&counter.told, &unknown) {
                cluster.broken(NAME, &name(key), &story);
            }
        }
    }

    /// Without faults, a write has a definite answer, and further attempts have the same.
    async fn answers_are_kept(&self, caller: &mut Caller<'_, impl Kv>, key: usize) {
        let cluster = caller.cluster;
        let place = caller.any_place();
        let (write, first) = self.increment(caller, place, key).await;
        for attempt in [Attempt::Repeat, Attempt::Settle] {
            let answer = cluster.attempt(caller.any_place(), &write, attempt).await;
            if answer != first || answer == Answer::Unknown {
                let story = format!("at rest, {first:?} is followed by {answer:?} ({attempt:?})");
                cluster.broken(NAME, &name(key), &story);
            }
        }
    }
}

fn name(key: usize) -> Bytes {
    format!("counter-{key}").into()
}

const KEYS: usize = 2;
const BEAT: Duration = Duration::from_millis(1_100);
