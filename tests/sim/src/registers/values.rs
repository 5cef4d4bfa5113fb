//! Clients that put, delete and read. They fight for two keys, and touch the others seldom, so that
//! owners change and lose their disks between two requests. Every second key has large values, which
//! travel and are stored as splices.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::rpc::pb::PutRequest;
use dynamokv::storage::Splices;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::caller::{Answer, Caller, Change, Cluster};
use crate::invariants::registers_are_linearizable::{Call, Event, NAME, Outcome, check};
use crate::kv::Kv;
use crate::network::Place;
use crate::plan::Fault;
use crate::record::Record;

/// The history of each key.
#[derive(Default)]
pub(super) struct Values(Mutex<BTreeMap<usize, Vec<Call>>>);

impl Values {
    pub(super) async fn work(&self, cluster: &Cluster<'_, impl Kv>) {
        let client = |number| self.client(cluster, number);
        tokio::join!(biased; client(0), client(1), client(2), client(3));
    }

    async fn client(&self, cluster: &Cluster<'_, impl Kv>, number: u32) {
        let mut caller = Caller::new(cluster, &format!("registers {number}"), 500);
        let mut versions = [0; KEYS];
        loop {
            cluster.await_beat(BEAT).await;
            let among = if caller.dice.chance(700) { 2 } else { KEYS };
            let key = caller.dice.index(among);
            let place = caller.any_place();
            for _ in 0..caller.dice.within(1, 2) {
                let seen = if caller.dice.chance(400) {
                    self.read(cluster, place, key).await
                } else {
                    let condition = caller.dice.chance(650).then_some(versions[key]);
                    self.write(&mut caller, place, key, condition).await
                };
                versions[key] = seen.unwrap_or(versions[key]);
            }
        }
    }

    /// Returns the version of the key, if the read is answered.
    async fn read(&self, cluster: &Cluster<'_, impl Kv>, place: usize, key: usize) -> Option<u64> {
        let record = cluster.record;
        let began = record.now();
        let reply = cluster.read(place, &name(key)).await?;
        let value = reply.values.first().map(|it| number_in(key, &it.value));
        let version = cluster.version(&name(key), reply.version);
        record.count("register reads", 1);
        let event = Event::Read { version, value };
        self.finish(record, key, self.begin(key, began, event), event);
        Some(version)
    }

    /// Puts or deletes. Returns the version of the key, if the answer shows it.
    async fn write(
        &self,
        caller: &mut Caller<'_, impl Kv>,
        place: usize,
        key: usize,
        if_version: Option<u64>,
    ) -> Option<u64> {
        let record = caller.cluster.record;
        let dice = &mut caller.dice;
        let value = dice.chance(750).then(|| dice.number());
        let expires = value.is_some() && record.plan().has(Fault::Expiry) && dice.chance(300);
        let change = value.map_or(Change::Delete { if_version }, |value| {
            Change::Put(Box::new(PutRequest {
                key: name(key),
                value: bytes_of(key, value),
                if_version,
                ttl_ms: expires.then_some(TTL_MS),
                ..PutRequest::default()
            }))
        });

        let write = caller.begin(name(key), change);
        let event = |outcome| Event::Write {
            value,
            if_version,
            outcome,
        };
        let index = self.begin(key, write.sent, event(Outcome::Unknown));
        let expiry = expires.then(|| self.begin(key, write.sent, expiry_after(Outcome::Unknown)));

        let outcome = match caller.send(place, &write).await {
            Answer::Applied { version, .. } => Outcome::Applied(version),
            Answer::Refused(present) => Outcome::Refused(present),
            Answer::Final(_) | Answer::NotApplied(_) => Outcome::NotApplied,
            Answer::Unknown => Outcome::Unknown,
        };
        self.finish(record, key, index, event(outcome));
        if let Some(index) = expiry {
            self.finish(record, key, index, expiry_after(outcome));
            record.count("register writes that expire", 1);
        }

        let (counted, version) = match outcome {
            Outcome::Applied(version) => (
                "register writes applied",
                Some(value.map_or(0, |_| version)),
            ),
            Outcome::Refused(present) => ("register writes refused", Some(present)),
            Outcome::NotApplied => ("register writes not applied", None),
            Outcome::Unknown => ("register writes unknown", None),
        };
        record.count(counted, 1);
        version
    }

    /// Reads every key, and checks its history.
    pub(super) async fn end(&self, cluster: &Cluster<'_, impl Kv>) {
        let keys: Vec<usize> = self.0.lock().keys().copied().collect();
        // With expiry the clocks have just been corrected, and the nodes must notice that.
        let plan = cluster.record.plan();
        let timeout = match plan.has(Fault::Expiry) {
            true => CLOCKS_COMPARED,
            false => Duration::ZERO,
        };
        for key in keys {
            let deadline = cluster.record.now() + timeout;
            while self.read(cluster, cluster.places[0], key).await.is_none() {
                if cluster.record.now() >= deadline {
                    cluster.broken(NAME, &name(key), "it is not readable");
                    break;
                }
                sleep(BETWEEN_LOOKS).await;
            }
            if let Err(story) = check(&self.0.lock()[&key]) {
                cluster.broken(NAME, &name(key), &story);
            }
        }
    }

    fn begin(&self, key: usize, began: Duration, event: Event) -> usize {
        let mut histories = self.0.lock();
        let history = histories.entry(key).or_default();
        history.push(Call {
            began,
            ended: Duration::MAX,
            event,
        });
        history.len() - 1
    }

    fn finish(&self, record: &Record, key: usize, index: usize, event: Event) {
        let mut histories = self.0.lock();
        let call = &mut histories.entry(key).or_default()[index];
        call.ended = record.now();
        call.event = event;
        record.judges(NAME, None);
        record.note(Place::Everybody, format_args!("register-{key}: {call:?}"));
    }
}

/// Clocks may be wrong, so the expiry of a put is a delete of its version at any later time. The
/// check then shows that the value never comes back, and that no other one goes with it.
fn expiry_after(put: Outcome) -> Event {
    let (if_version, outcome) = match put {
        Outcome::Applied(version) => (Some(version), Outcome::Unknown),
        Outcome::Unknown => (None, Outcome::Unknown),
        Outcome::Refused(_) | Outcome::NotApplied => (None, Outcome::NotApplied),
    };
    Event::Write {
        value: None,
        if_version,
        outcome,
    }
}

/// Returns the value that stands for a number. Two large ones differ in some of eight places, so
/// splices that are applied to a third one make a value that no client has written.
fn bytes_of(key: usize, number: u64) -> Bytes {
    let mut bytes = number.to_be_bytes().to_vec();
    if key % 2 == 1 {
        let words = 0..(Splices::RESULT_BYTES_MIN / 2) as u16;
        bytes.extend(words.flat_map(u16::to_be_bytes));
        for bit in 0..8 {
            bytes[500 * (bit + 1)] ^= (number >> bit) as u8 & 1;
        }
    }
    bytes.into()
}

/// Returns the number that a value stands for; 0 if there is none.
fn number_in(key: usize, bytes: &Bytes) -> u64 {
    let number = bytes.first_chunk().copied().map(u64::from_be_bytes);
    number.filter(|it| bytes_of(key, *it) == bytes).unwrap_or(0)
}

fn name(key: usize) -> Bytes {
    format!("register-{key}").into()
}

const KEYS: usize = 24;
const TTL_MS: u64 = 5_000;
const BEAT: Duration = Duration::from_millis(300);
/// While the time is in doubt, this includes the ttl for which a node watches a value.
const CLOCKS_COMPARED: Duration = Duration::from_secs(15);
const BETWEEN_LOOKS: Duration = Duration::from_millis(500);
