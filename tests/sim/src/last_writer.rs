//! A client of a keyspace in which the last writer wins. It makes one write after the other, so it
//! knows without the history what a key may show: its last acknowledged write, or one with an
//! unknown outcome.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::rpc::pb::{
    Answer, AnswerKind, DeleteRequest, GetRequest, PutRequest, QuorumMode, TouchKey,
};
use dynamokv::storage::ObjectKey;
use tokio::time::sleep;

use crate::admin::create;
use crate::dice::Dice;
use crate::kv::{Kv, Unanswered};
use crate::limits::Limit;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::FURTHER_KEYS;
use crate::world::World;

/// The client, and what it knows of its keys.
pub(crate) struct LastWriter {
    world: Arc<World>,
    dice: Dice,
    kv: Phone,
    /// Empty if the run has no such client.
    keys: Vec<Known>,
}

/// What the client knows of one key. A value is `None` for a delete.
#[derive(Default)]
struct Known {
    /// The context of the last acknowledged write.
    context: Bytes,
    acknowledged: Option<Bytes>,
    /// These may take effect at any time.
    unknown: Vec<Option<Bytes>>,
    /// The values that an owner took from the client itself, and so wrote in one attempt.
    unforwarded: BTreeSet<Bytes>,
}

impl LastWriter {
    /// Creates the keyspace, if the plan has one.
    pub(crate) async fn new(world: &Arc<World>) -> Self {
        let plan = world.plan();
        let mut client = Self {
            world: Arc::clone(world),
            dice: Dice::new(plan.seed, "last writer"),
            kv: Phone::new(Arc::clone(world), CLIENT),
            keys: Vec::new(),
        };
        if plan.has(Fault::LastWriter) {
            client.keys.resize_with(KEYS, Known::default);
            world.count(FURTHER_KEYS, KEYS as u64);
            if !create(world, KEYSPACE, "last-writer").await {
                client.broken(0, "its keyspace is not created");
            }
        }
        client
    }

    /// Works for as long as the others do.
    pub(crate) async fn work(&mut self) {
        if self.keys.is_empty() {
            return std::future::pending().await;
        }
        let has_right_clocks = self.world.plan().has_right_clocks();
        loop {
            sleep(self.dice.duration(THINK_MIN, THINK_MAX)).await;
            let at = self.dice.index(KEYS);
            let place = self.dice.index(self.world.places());
            match self.dice.below(100) {
                0..30 => drop(self.read(at, place).await),
                30..60 if at == TOUCHED && has_right_clocks => {
                    // The touch may read the value before the write, and arrive after it.
                    let kv = Phone::new(Arc::clone(&self.world), CLIENT);
                    let other = self.dice.index(self.world.places());
                    let _ = tokio::join!(biased; self.write(at, place), kv.put(other, touch(at)));
                }
                _ => self.write(at, place).await,
            }
            self.count_stored_values(at);
        }
    }

    /// After the end of all faults, every node shows the last write.
    pub(crate) async fn end(&mut self) {
        for at in 0..self.keys.len() {
            for place in self.world.occupied() {
                if let Err(reason) = self.read(at, place).await {
                    self.broken(at, &format!("no answer after all faults: {reason:?}"));
                }
            }
            self.count_stored_values(at);
        }
    }

    /// Puts or deletes. Where clocks may be wrong, only a context tells that the write is later.
    async fn write(&mut self, at: usize, place: usize) {
        let is_blind = self.world.plan().has_right_clocks() && self.dice.chance(700);
        let value = Bytes::from(format!("{:012x}", self.dice.number() >> 16));
        let value = self.dice.chance(800).then_some(value);
        let known = &mut self.keys[at];
        let context = match is_blind {
            true => Bytes::new(),
            false => known.context.clone(),
        };

        let keyspace = KEYSPACE.to_owned();
        let key = name(at);
        let mode = QuorumMode::Strict.into();

        // An owner whose disk was full, or whose ring was old, may first forward a write and then
        // take it itself. Its answer does not show that.
        let forwards = || self.world.counts().get(FORWARDS).copied();
        let forwards_before = forwards();

        known.unknown.push(value.clone());
        let reply = if let Some(value) = value {
            let request = PutRequest {
                keyspace,
                key,
                value,
                context,
                mode,
                ..PutRequest::default()
            };
            let reply = self.kv.put(place, request).await;
            reply.map(|reply| (reply.context, reply.answers, reply.coordinator))
        } else {
            let request = DeleteRequest {
                keyspace,
                key,
                context,
                mode,
                ..DeleteRequest::default()
            };
            let reply = self.kv.delete(place, request).await;
            reply.map(|reply| (reply.context, reply.answers, reply.coordinator))
        };

        match reply {
            Ok((context, answers, coordinator)) => {
                known.context = context;
                known.acknowledged = known.unknown.pop().flatten();

                let node = self.world.host(place, |host| host.id);
                let is_owner = |answer: &Answer| {
                    answer.node == coordinator && answer.kind() == AnswerKind::Replica
                };
                let is_direct = node.is_some_and(|node| node.to_string() == coordinator)
                    && answers.iter().any(is_owner)
                    && forwards() == forwards_before;
                let has_wrong_clocks = !self.world.plan().has_right_clocks();
                if !self.world.excuses(Limit::HiddenValues, !is_direct) {
                    known.unforwarded.extend(known.acknowledged.clone());
                } else if self.world.excuses(Limit::OrderByClocks, has_wrong_clocks) {
                    // Another attempt, which the context lacks, may have any time.
                    known.unknown.push(known.acknowledged.clone());
                }
                self.world.count("writes of the last writer", 1);
            }
            Err(Unanswered::NotSent) => drop(known.unknown.pop()),
            Err(_) => {}
        }
    }

    async fn read(&self, at: usize, place: usize) -> Result<(), Unanswered> {
        let request = GetRequest {
            keyspace: KEYSPACE.to_owned(),
            key: name(at),
            mode: QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        let began = self.world.now();
        let values = self.kv.get(place, request).await?.values;
        let excuse = Limit::ChangedMembers.when(!self.world.has_all_disks_since(began));
        if !self.world.judges(NAME, excuse) {
            return Ok(());
        }

        let shown = values.first().map(|value| value.value.clone());
        let known = &self.keys[at];
        if values.len() > 1 || shown != known.acknowledged && !known.unknown.contains(&shown) {
            let story = format!("n{place} shows {values:?} after {:?}", known.acknowledged);
            self.broken(at, &story);
        }
        Ok(())
    }

    /// No disk has earlier values. Touches that overlap leave one each, and the repeat of a
    /// forwarded write only hides them.
    fn count_stored_values(&self, at: usize) {
        let stored = |place: usize| {
            let parts = self.world.parts(place)?;
            let key = ObjectKey::new(KEYSPACE, name(at)).ok()?;
            parts.store().get(&key).ok()?
        };

        for place in self.world.running().into_iter().filter(|_| at != TOUCHED) {
            let Some(state) = stored(place) else { continue };
            let mut values: Vec<_> = state.values().collect();
            values.sort_by_key(|(dot, value)| (value.time, **dot));

            let mut later = values
                .iter()
                .skip(1)
                .filter_map(|(_, value)| value.body.as_ref());
            if values.is_empty() || later.any(|body| self.keys[at].unforwarded.contains(body)) {
                self.broken(at, &format!("n{place} stores {} values", values.len()));
            }
        }
    }

    fn broken(&self, at: usize, story: &str) {
        let story = format!("{:?}: {story}", name(at));
        self.world.violate(NAME, story);
    }
}

/// Counts a forwarded write if it is of this client.
pub(crate) fn note_forward(world: &World, key: &ObjectKey) {
    if key.keyspace().as_str() == KEYSPACE {
        world.count(FORWARDS, 1);
    }
}

fn touch(at: usize) -> PutRequest {
    PutRequest {
        keyspace: KEYSPACE.to_owned(),
        touch: Some(TouchKey {
            key: name(at),
            sort: None,
        }),
        ttl_ms: Some(DAY_MS),
        ..PutRequest::default()
    }
}

fn name(key: usize) -> Bytes {
    format!("last-{key}").into()
}

pub(crate) const KEYSPACE: &str = "last";
const NAME: &str = "the_last_writer_wins";
const FORWARDS: &str = "forwards of the last writer";
const CLIENT: u32 = 960;
const KEYS: usize = 3;
/// The key whose ttl is renewed.
const TOUCHED: usize = 0;
const DAY_MS: u64 = 86_400_000;
/// Clocks order writes by whole milliseconds.
const THINK_MIN: Duration = Duration::from_millis(5);
const THINK_MAX: Duration = Duration::from_millis(200);
