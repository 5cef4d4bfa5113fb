//! Clients of a linearizable keyspace. They fight for two keys, and touch the others seldom, so that
//! owners change and lose their disks between two requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::rpc::failure_in;
use dynamokv::rpc::pb::{DeleteRequest, GetRequest, PutRequest};
use parking_lot::Mutex;
use tokio::time::sleep;
use tonic::Code;

use crate::admin::create;
use crate::dice::Dice;
use crate::invariants::Violation;
use crate::invariants::registers_are_linearizable::{Call, Event, Outcome, check};
use crate::kv::{Kv, Unanswered};
use crate::network::Place;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::world::World;

/// The clients, and the history of each key.
pub(crate) struct Registers {
    world: Arc<World>,
    histories: Mutex<BTreeMap<usize, Vec<Call>>>,
}

impl Registers {
    /// Creates the keyspace, if the plan has one.
    pub(crate) async fn new(world: &Arc<World>) -> Self {
        let registers = Self {
            world: Arc::clone(world),
            histories: Mutex::default(),
        };
        if world.plan().has(Fault::Registers) && !create(world, KEYSPACE, "linearizable").await {
            registers.broken(0, "its keyspace is not created");
        }
        registers
    }

    /// Reads and writes for as long as the others work.
    pub(crate) async fn work(&self) {
        if !self.world.plan().has(Fault::Registers) {
            return std::future::pending().await;
        }
        tokio::join!(biased; self.client(0), self.client(1), self.client(2), self.client(3));
    }

    async fn client(&self, number: u32) {
        let mut dice = Dice::new(self.world.plan().seed, &format!("registers {number}"));
        let kv = Phone::new(Arc::clone(&self.world), FIRST_CLIENT + number);
        let mut versions = [0; KEYS];
        loop {
            // All clients wake at the same moments, so that their requests collide.
            sleep(Duration::from_millis(
                BEAT_MS - self.world.now().as_millis() as u64 % BEAT_MS,
            ))
            .await;
            let among = if dice.chance(700) { 2 } else { KEYS };
            let (key, place) = (dice.index(among), dice.index(self.world.places()));
            for _ in 0..dice.within(1, 2) {
                let seen = if dice.chance(400) {
                    self.read(&kv, place, key).await
                } else {
                    let condition = dice.chance(650).then_some(versions[key]);
                    self.write(&kv, place, key, condition, &mut dice).await
                };
                versions[key] = seen.unwrap_or(versions[key]);
            }
        }
    }

    /// Returns the version of the key, if the read is answered.
    async fn read(&self, kv: &Phone, place: usize, key: usize) -> Option<u64> {
        let began = self.world.now();
        let request = GetRequest {
            keyspace: KEYSPACE.to_owned(),
            key: name(key),
            ..GetRequest::default()
        };
        let reply = kv.get(place, request).await.ok()?;
        let value = reply.values.first().map(|value| {
            value
                .value
                .as_ref()
                .try_into()
                .map_or(0, u64::from_be_bytes)
        });
        let version = self.version(key, reply.version);
        self.world.count("register reads", 1);
        let event = Event::Read { version, value };
        self.finish(key, self.begin(key, began, event), event);
        Some(version)
    }

    /// Puts or deletes, and repeats some attempts with an unknown outcome through another node.
    async fn write(
        &self,
        kv: &Phone,
        mut place: usize,
        key: usize,
        if_version: Option<u64>,
        dice: &mut Dice,
    ) -> Option<u64> {
        let id = dice.number();
        let (bytes, value) = (
            Bytes::copy_from_slice(&id.to_be_bytes()),
            dice.chance(750).then_some(id),
        );
        let expires = value.is_some() && self.world.plan().has(Fault::Expiry) && dice.chance(300);
        let began = self.world.now();
        let event = |outcome| Event::Write {
            value,
            if_version,
            outcome,
        };
        let index = self.begin(key, began, event(Outcome::Unknown));
        let mut outcome = Outcome::Unknown;
        let expiry = expires.then(|| self.begin(key, began, expiry_after(outcome)));
        for repeated in [false, true] {
            let (keyspace, idempotency_key) = (KEYSPACE.to_owned(), bytes.clone());
            let reply = if value.is_some() {
                let request = PutRequest {
                    keyspace,
                    key: name(key),
                    value: bytes.clone(),
                    idempotency_key,
                    if_version,
                    repeated,
                    ttl_ms: expires.then_some(TTL_MS),
                    ..PutRequest::default()
                };
                kv.put(place, request).await.map(|reply| reply.version)
            } else {
                let request = DeleteRequest {
                    keyspace,
                    key: name(key),
                    idempotency_key,
                    if_version,
                    repeated,
                    ..DeleteRequest::default()
                };
                kv.delete(place, request).await.map(|reply| reply.version)
            };
            outcome = match reply {
                Ok(version) => Outcome::Applied(self.version(key, version)),
                Err(_) if repeated => Outcome::Unknown,
                Err(Unanswered::Silence) => Outcome::Unknown,
                Err(Unanswered::NotSent) => Outcome::NotApplied,
                Err(Unanswered::Status(status))
                    if [Code::Unknown, Code::Internal].contains(&status.code()) =>
                {
                    Outcome::Unknown
                }
                Err(Unanswered::Status(status)) => {
                    let present = failure_in(&status).and_then(|failure| failure.present_version);
                    present.map_or(Outcome::NotApplied, Outcome::Refused)
                }
            };
            if outcome != Outcome::Unknown || dice.chance(500) {
                break;
            }
            place = dice.index(self.world.places());
        }
        self.finish(key, index, event(outcome));
        if let Some(index) = expiry {
            self.finish(key, index, expiry_after(outcome));
            self.world.count("register writes that expire", 1);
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
        self.world.count(counted, 1);
        version
    }

    /// Reads every key after the end of all faults, and checks its history.
    pub(crate) async fn end(&self) {
        let kv = Phone::new(Arc::clone(&self.world), FIRST_CLIENT);
        let place = self.world.occupied().first().copied().unwrap_or_default();
        let keys: Vec<usize> = self.histories.lock().keys().copied().collect();
        // With expiry the clocks have just been corrected, and the nodes must notice that.
        let mut clocks_agree = self.world.now();
        if self.world.plan().has(Fault::Expiry) {
            clocks_agree += CLOCKS_COMPARED;
        }
        for key in keys {
            while self.read(&kv, place, key).await.is_none() {
                if self.world.now() >= clocks_agree {
                    self.broken(key, "it is not readable");
                    break;
                }
                sleep(BETWEEN_LOOKS).await;
            }
            if let Err(story) = check(&self.histories.lock()[&key]) {
                self.broken(key, &story);
            }
        }
    }

    fn begin(&self, key: usize, began: Duration, event: Event) -> usize {
        let mut histories = self.histories.lock();
        let history = histories.entry(key).or_default();
        history.push(Call {
            began,
            ended: Duration::MAX,
            event,
        });
        history.len() - 1
    }

    fn finish(&self, key: usize, index: usize, event: Event) {
        let mut histories = self.histories.lock();
        let call = &mut histories.entry(key).or_default()[index];
        (call.ended, call.event) = (self.world.now(), event);
        self.world
            .note(Place::Everybody, format_args!("register-{key}: {call:?}"));
    }

    fn version(&self, key: usize, version: Option<u64>) -> u64 {
        if version.is_none() {
            self.broken(key, "a node took it for an ordinary key");
        }
        version.unwrap_or_default()
    }

    fn broken(&self, key: usize, story: &str) {
        self.world.break_promise(Violation {
            invariant: "registers_are_linearizable",
            key: None,
            story: format!("register-{key}: {story}"),
        });
    }
}

/// Clocks may be wrong, so the expiry of a put is a delete of its version at any later time. The check
/// then shows that the value never comes back, and that no other one goes with it.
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

fn name(key: usize) -> Bytes {
    format!("register-{key}").into()
}

const FIRST_CLIENT: u32 = 990;
const KEYSPACE: &str = "registers";
const KEYS: usize = 24;
const TTL_MS: u64 = 5_000;
const BEAT_MS: u64 = 300;
const CLOCKS_COMPARED: Duration = Duration::from_secs(15);
const BETWEEN_LOOKS: Duration = Duration::from_millis(500);
