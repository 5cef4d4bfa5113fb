//! How a client sends a write, and resolves one whose outcome is unknown.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{Failure, Reason, Slots, Ticket};
use dynamokv::rpc::failure_in;
use dynamokv::rpc::pb::{DeleteRequest, GetRequest, GetResponse, PutRequest, SettleKey};
use tokio::time::sleep;
use tonic::Code;

use super::{KEYSPACE, Machines};
use crate::dice::Dice;
use crate::invariants::registers_are_linearizable;
use crate::kv::{Kv, Unanswered};
use crate::network::Place;
use crate::record::Record;

/// The nodes, as all clients reach them. Calls are boxed, or the futures of all clients together
/// would overflow the stack of a thread.
pub(super) struct Cluster<'a, K> {
    pub(super) record: &'a Record,
    pub(super) machines: &'a dyn Machines,
    pub(super) kv: Arc<K>,
    /// The places that are asked.
    pub(super) places: Vec<usize>,
}

/// One client.
pub(super) struct Caller<'a, K> {
    pub(super) cluster: &'a Cluster<'a, K>,
    pub(super) dice: Dice,
    slots: Slots,
    /// The slot of the write in progress.
    ticket: Option<Ticket>,
    /// After so many unknown outcomes of a thousand it asks again.
    persistence: u32,
}

/// A write, with what all its attempts share.
#[derive(Debug, Clone)]
pub(super) struct Write {
    key: Bytes,
    idempotency_key: Bytes,
    change: Change,
    /// When the first attempt was sent.
    pub(super) sent: Duration,
}

/// A request without keyspace and idempotency key.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Put(Box<PutRequest>),
    Delete { if_version: Option<u64> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    Repeat,
    Settle,
}

/// What a client knows of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Applied {
        version: u64,
        /// The result of an increment.
        number: Option<u64>,
    },
    /// The key has this version, or none if 0.
    Refused(u64),
    /// Another final failure.
    Final(Reason),
    /// The failure of a first attempt, which says nothing of others.
    NotApplied(Reason),
    Unknown,
}

impl Answer {
    fn holds_for_all_attempts(self) -> bool {
        !matches!(self, Self::NotApplied(_) | Self::Unknown)
    }
}

impl<K: Kv> Cluster<'_, K> {
    pub(super) async fn read(&self, place: usize, key: &Bytes) -> Option<GetResponse> {
        let request = GetRequest {
            keyspace: KEYSPACE.to_owned(),
            key: key.clone(),
            ..GetRequest::default()
        };
        Box::pin(self.kv.get(place, request)).await.ok()
    }

    /// Sends one attempt.
    pub(super) async fn attempt(&self, place: usize, write: &Write, attempt: Attempt) -> Answer {
        let keyspace = KEYSPACE.to_owned();
        let key = write.key.clone();
        let idempotency_key = write.idempotency_key.clone();
        let age = self.record.now() - write.sent;
        let age_ms = (attempt != Attempt::First).then(|| age.as_micros().div_ceil(1_000) as u64);

        let put = async |request: PutRequest| {
            let request = PutRequest {
                keyspace: keyspace.clone(),
                idempotency_key: idempotency_key.clone(),
                age_ms,
                ..request
            };
            let reply = Box::pin(self.kv.put(place, request)).await?;
            let number = reply.values.first().and_then(|value| number(&value.value));
            Ok((reply.version, number))
        };
        let reply = match &write.change {
            _ if attempt == Attempt::Settle => {
                let request = PutRequest {
                    settle: Some(Box::new(SettleKey { key })),
                    ..PutRequest::default()
                };
                put(request).await
            }
            Change::Put(request) => put(PutRequest::clone(request)).await,
            &Change::Delete { if_version } => {
                let request = DeleteRequest {
                    keyspace: keyspace.clone(),
                    key,
                    idempotency_key: idempotency_key.clone(),
                    if_version,
                    age_ms,
                    ..DeleteRequest::default()
                };
                let reply = Box::pin(self.kv.delete(place, request)).await;
                reply.map(|reply| (reply.version, None))
            }
        };

        let answer = match reply {
            Ok((version, number)) => Answer::Applied {
                version: self.version(&write.key, version),
                number,
            },
            Err(unanswered) => match failed(unanswered) {
                Answer::NotApplied(_) if attempt != Attempt::First => Answer::Unknown,
                answer => answer,
            },
        };

        let key = &write.key;
        let id = &write.idempotency_key;
        let story = format_args!("{key:?} {id:?}: {attempt:?} through n{place}: {answer:?}");
        self.record.note(Place::Everybody, story);
        answer
    }

    pub(super) fn version(&self, key: &Bytes, version: Option<u64>) -> u64 {
        if version.is_none() {
            let story = "a node took it for an ordinary key";
            self.broken(registers_are_linearizable::NAME, key, story);
        }
        version.unwrap_or_default()
    }

    /// Waits for the next multiple of `beat`. So clients wake together, and their requests collide.
    pub(super) async fn await_beat(&self, beat: Duration) {
        let since_ms = self.record.now().as_millis() % beat.as_millis();
        sleep(beat - Duration::from_millis(since_ms as u64)).await;
    }

    pub(super) fn broken(&self, invariant: &'static str, key: &Bytes, story: &str) {
        let story = format!("{}: {story}", String::from_utf8_lossy(key));
        self.record.violate(invariant, story);
    }
}

impl<'a, K: Kv> Caller<'a, K> {
    pub(super) fn new(cluster: &'a Cluster<'a, K>, name: &str, persistence: u32) -> Self {
        let mut dice = Dice::new(cluster.record.plan().seed, name);
        Self {
            cluster,
            slots: Slots::new(dice.number()),
            dice,
            ticket: None,
            persistence,
        }
    }

    pub(super) fn any_place(&mut self) -> usize {
        self.cluster.places[self.dice.index(self.cluster.places.len())]
    }

    /// Gives a write that is sent now a slot, or a plain idempotency key.
    pub(super) fn begin(&mut self, key: Bytes, change: Change) -> Write {
        self.ticket = self.dice.chance(700).then(|| self.slots.take());
        let idempotency_key = match &self.ticket {
            Some(ticket) => ticket.key(),
            None => format!("{:x}", self.dice.number()).into(),
        };
        Write {
            key,
            idempotency_key,
            change,
            sent: self.cluster.record.now(),
        }
    }

    /// Sends the write that was begun last. While its outcome is unknown, repeats or settles it
    /// through any node, or gives up.
    pub(super) async fn send(&mut self, place: usize, write: &Write) -> Answer {
        let cluster = self.cluster;
        let mut answer = if self.dice.chance(150) {
            self.race(place, write).await
        } else {
            cluster.attempt(place, write, Attempt::First).await
        };

        while answer == Answer::Unknown && self.dice.chance(self.persistence) {
            sleep(self.dice.duration(Duration::ZERO, PAUSE_MAX)).await;
            let place = self.any_place();
            let attempt = self.further_attempt();
            answer = cluster.attempt(place, write, attempt).await;
            let counted = match answer {
                Answer::Unknown => "register repeats unknown",
                Answer::Final(Reason::Settled) => "register repeats that gave a write up",
                _ => "register repeats answered",
            };
            cluster.record.count(counted, 1);
        }
        if let Some(ticket) = self.ticket.take().filter(|_| answer != Answer::Unknown) {
            self.slots.give_back(ticket);
        }
        answer
    }

    /// Sends a second attempt while the first one is on its way. Either may arrive first, and both
    /// must have the same answer.
    async fn race(&mut self, place: usize, write: &Write) -> Answer {
        let cluster = self.cluster;
        let other = self.any_place();
        let attempt = self.further_attempt();
        let timeout = Duration::from_millis((1 << self.dice.below(6)) - 1);
        let second = async {
            if !timeout.is_zero() {
                sleep(timeout).await;
            }
            cluster.attempt(other, write, attempt).await
        };
        let first = cluster.attempt(place, write, Attempt::First);
        let (first, second) = tokio::join!(biased; first, second);
        cluster.record.count("register attempts that raced", 1);
        if !first.holds_for_all_attempts() {
            return second;
        }
        // Another write may follow a refusal under a plain key, so settling takes effect there.
        let is_settled_too = matches!(first, Answer::Refused(_))
            && second == Answer::Final(Reason::Settled)
            && Ticket::parse(&write.idempotency_key).is_none();
        if second.holds_for_all_attempts() && first != second && !is_settled_too {
            let id = &write.idempotency_key;
            let story = format!("{id:?} is answered {first:?}, and its {attempt:?} {second:?}");
            cluster.broken("attempts_have_one_answer", &write.key, &story);
        }
        first
    }

    fn further_attempt(&mut self) -> Attempt {
        if self.dice.chance(400) {
            Attempt::Settle
        } else {
            Attempt::Repeat
        }
    }
}

/// Reads decimal text.
pub(super) fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn failed(unanswered: Unanswered) -> Answer {
    let status = match unanswered {
        Unanswered::Silence => return Answer::Unknown,
        Unanswered::NotSent => return Answer::NotApplied(Reason::Unavailable),
        Unanswered::Status(status) => status,
    };
    if [Code::Unknown, Code::Internal].contains(&status.code()) {
        return Answer::Unknown;
    }
    match failure_in(&status).map(Failure::from) {
        Some(Failure {
            present_version: Some(present),
            ..
        }) => Answer::Refused(present),
        Some(failure) if failure.is_final() => Answer::Final(failure.reason),
        Some(failure) => Answer::NotApplied(failure.reason),
        None => Answer::NotApplied(Reason::Unavailable),
    }
}

/// The longest pause before a further attempt.
const PAUSE_MAX: Duration = Duration::from_millis(300);
