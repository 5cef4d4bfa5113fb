//! Watchers of a key of each kind, and of a range. Each has a writer, and moves from node to node.
//!
//! Under faults, no watcher of a key steps back. After them, each gets the final state with the
//! token that it has then, and a further write reaches it long before its wait ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::{Get, Operation, Range, Request, Response, Value, Watch, Watched};
use dynamokv::rpc::pb::{self, DeleteRequest, GetRequest, ItemKey, PutRequest};
use dynamokv::vclock::{ActorId, CausalContext, ContextToken, Dot, Epoch};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::dice::Dice;
use crate::kv::{Kv, Store, Unanswered};
use crate::limits::Limit;
use crate::network::Place;
use crate::phone::Phone;
use crate::plan::Fault;
use crate::run::FURTHER_KEYS;
use crate::world::World;
use crate::{last_writer, registers};

const NAME: &str = "watchers_follow";
const CLIENT: u32 = 955;
/// The keyspace with siblings.
pub(crate) const KEYSPACE: &str = "watches";
const KEY: &str = "watched";
const SORT: &str = "item";
const THINK_MAX: Duration = Duration::from_millis(1_500);
const WAIT: Duration = Duration::from_secs(3);
/// At rest, a watch has subscribed within this time, and a write reaches it within this time.
const PROMPT: Duration = Duration::from_secs(1);
/// Attempts to get the final state. Anti-entropy may still be on its way to these keys.
const ATTEMPTS_MAX: usize = 60;
/// The bytes of a token that identify the last response with a change.
const DIGEST: std::ops::Range<usize> = 9..17;

/// The watchers of a run; none if the plan has none.
pub(crate) struct Watchers(Vec<Watcher>);

struct Watcher {
    world: Arc<World>,
    phone: Phone,
    keyspace: &'static str,
    is_range: bool,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    token: Bytes,
    /// The values of the last change.
    values: Vec<Value>,
    /// The greatest version of a linearizable key.
    version: u64,
    /// The context with which each acknowledged value of a key was written.
    replaced: BTreeMap<Bytes, CausalContext>,
}

impl Watchers {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        let plan = world.plan();
        if !plan.has(Fault::Watches) {
            return Self(Vec::new());
        }

        let watcher = |keyspace, is_range| Watcher {
            world: Arc::clone(world),
            phone: Phone::new(Arc::clone(world), CLIENT),
            keyspace,
            is_range,
            known: Mutex::default(),
        };
        let mut all = vec![watcher(KEYSPACE, false)];
        if plan.has(Fault::Registers) {
            all.push(watcher(registers::KEYSPACE, false));
        }
        if plan.has(Fault::LastWriter) {
            all.push(watcher(last_writer::KEYSPACE, false));
        }
        if plan.has(Fault::Ranges) {
            all.push(watcher(KEYSPACE, true));
        }

        world.count(FURTHER_KEYS, all.len() as u64);
        Self(all)
    }

    /// Writes and watches for as long as the other clients work.
    pub(crate) async fn work(&self) {
        let both = async |watcher: &Watcher| tokio::join!(biased; watcher.keep_writing(), watcher.keep_watching());
        join_all(self.0.iter().map(both)).await;
        std::future::pending().await
    }

    /// Makes the checks of a cluster that is at rest.
    pub(crate) async fn end(&self) {
        join_all(self.0.iter().map(Watcher::end)).await;
    }
}

impl Watcher {
    fn dice(&self, role: &str) -> Dice {
        let stream = format!("{role} of {} {}", self.keyspace, self.is_range);
        Dice::new(self.world.plan().seed, &stream)
    }

    async fn keep_writing(&self) {
        let mut dice = self.dice("writer");
        let mut context = Bytes::new();

        for number in 0..self.world.plan().operations / 10 {
            sleep(dice.duration(Duration::ZERO, THINK_MAX)).await;
            let place = dice.index(self.world.places());
            let is_put = context.is_empty() || dice.chance(800);
            let value = is_put.then(|| number.to_string().into());
            let written = self.write(place, value, context.clone()).await;
            context = written.unwrap_or(context);
        }
    }

    async fn keep_watching(&self) {
        let mut dice = self.dice("watcher");
        let mut place = 0;

        loop {
            // A read of one replica is often stale.
            let quorum = dice.chance(600).then_some(1);
            let wait = dice.duration(Duration::ZERO, WAIT);
            let has_failed = self.follow(place, quorum, wait).await.is_err();
            if has_failed {
                sleep(dice.duration(Duration::ZERO, THINK_MAX)).await;
            }
            if has_failed || dice.chance(400) {
                place = dice.index(self.world.places());
            }
        }
    }

    async fn end(&self) {
        let mut dice = self.dice("end");
        let mut obstacle = String::new();

        for _ in 0..ATTEMPTS_MAX {
            let places = self.world.occupied();
            let mut place = || places[dice.index(places.len())];
            match self.check_at_rest(place(), place()).await {
                Ok(()) => return self.world.count("watchers with the final state", 1),
                Err(reason) => obstacle = reason,
            }
            sleep(PROMPT).await;
        }
        self.broken(&format!("no final state after all faults: {obstacle}"));
    }

    /// Watches at one place, and reads and writes at another. Fails if it must be tried again.
    async fn check_at_rest(&self, place: usize, other: usize) -> Result<(), String> {
        let unanswered = |reason| format!("{reason:?}");
        self.follow(place, None, Duration::ZERO).await?;

        let (key, item) = self.key();
        let read = GetRequest {
            keyspace: self.keyspace.to_owned(),
            key,
            item,
            r: self.quorum(Some(self.world.plan().replicas as u32)),
            mode: pb::QuorumMode::Strict.into(),
            ..GetRequest::default()
        };
        let present = self.phone.get(other, read).await.map_err(unanswered)?;
        let values = Vec::from_iter(present.values.into_iter().map(Value::from));
        let shown = self.known.lock().values.clone();
        if shown != values {
            return Err(format!("the watcher has {shown:?}, the key {values:?}"));
        }

        let value = Bytes::from(format!("at {:?}", self.world.now()));
        let watch = async {
            let followed = self.follow(place, None, WAIT).await;
            followed.map(|()| self.world.now())
        };
        let write = async {
            sleep(PROMPT / 2).await;
            let written = self
                .write(other, Some(value.clone()), present.context)
                .await;
            written.map(|_| self.world.now()).map_err(unanswered)
        };
        let (answered, written) = tokio::join!(biased; watch, write);

        let delay = answered?.saturating_sub(written?);
        if delay > PROMPT {
            self.broken(&format!("n{place} answers {delay:?} after a write"));
        }
        if !self
            .known
            .lock()
            .values
            .iter()
            .any(|shown| shown.bytes == value)
        {
            return Err(format!("the watcher has not got {value:?}"));
        }
        Ok(())
    }

    /// Puts or deletes, and returns the context for the next write.
    async fn write(
        &self,
        place: usize,
        value: Option<Bytes>,
        context: Bytes,
    ) -> Result<Bytes, Unanswered> {
        let keyspace = self.keyspace.to_owned();
        let (key, item) = self.key();
        let Some(value) = value else {
            let request = DeleteRequest {
                keyspace,
                key,
                item,
                context,
                ..DeleteRequest::default()
            };
            return Ok(self.phone.delete(place, request).await?.context);
        };

        // The context of an item does not open, and a range may step back.
        let replaced = ContextToken::open(&context, keyspace.as_bytes(), &key).unwrap_or_default();
        let request = PutRequest {
            keyspace,
            key,
            item,
            context,
            value: value.clone(),
            ..PutRequest::default()
        };
        let reply = self.phone.put(place, request).await?;
        self.known.lock().replaced.insert(value, replaced);
        Ok(reply.context)
    }

    /// Sends one watch, and checks its response.
    async fn follow(
        &self,
        place: usize,
        quorum: Option<u32>,
        wait: Duration,
    ) -> Result<(), String> {
        let read: Operation = match self.is_range {
            true => Range::default().into(),
            false => Get::default().into(),
        };
        let mut watch = Watch::new(read, self.known.lock().token.clone());
        watch.wait = wait;
        let mut request = Request::new(self.keyspace, KEY, watch);
        request.quorum = self.quorum(quorum);

        let message = pb::WatchRequest::try_from(request).map_err(|failure| failure.message)?;
        let operation = pb::call::Operation::Watch(Box::new(message));
        let what = format!("watch in {}", self.keyspace);
        let reply = self.phone.send(place, what, operation.into()).await;
        let reply = reply.map_err(|reason| format!("{reason:?}"))?;
        let watched = Watched::try_from(reply).map_err(|failure| failure.message)?;

        // An earlier read of this watch may have added to the token what changes no value.
        let has_moved = watched.changed.is_some()
            || watched.token.get(DIGEST) != self.known.lock().token.get(DIGEST);
        if watched.behind && (has_moved || self.is_range) {
            self.broken(&format!("n{place} cannot be behind in {watched:?}"));
        }
        self.world
            .count("watches that are behind", watched.behind.into());

        match watched.changed {
            Some(Response::Items(page)) if page.next.is_some() => {
                self.broken(&format!("n{place} ends a page early: {page:?}"));
            }
            Some(Response::Values(read)) => self.see(read.values, read.version),
            Some(Response::Items(page)) => {
                let values = page.items.into_iter().flat_map(|item| item.values);
                self.see(values.collect(), None);
            }
            _ => self.world.count("watches without a change", 1),
        }
        self.known.lock().token = watched.token;
        Ok(())
    }

    fn see(&self, values: Vec<Value>, version: Option<u64>) {
        let mut known = self.known.lock();
        let before = &known.values;
        self.world
            .judges(NAME, Limit::WatchedRange.when(self.is_range));
        self.world.note(
            Place::Client(CLIENT),
            format_args!("sees in {}: {values:?}", self.keyspace),
        );

        let steps_back = match version {
            Some(version) => (1..known.version).contains(&version),
            // A write without an acknowledgement may be lost, and then replaces nothing.
            None => before
                .iter()
                .filter_map(|value| known.replaced.get(&value.bytes))
                .any(|replaced| {
                    values
                        .iter()
                        .filter_map(dot_of)
                        .any(|dot| replaced.covers(&dot))
                }),
        };
        let is_retry = !known.token.is_empty() && *before == values;
        if steps_back || is_retry {
            self.broken(&format!("{values:?} follows {before:?}"));
        }

        known.version = known.version.max(version.unwrap_or(0));
        known.values = values;
    }

    /// Returns the fields `key` and `item` of a request.
    fn key(&self) -> (Bytes, Option<ItemKey>) {
        if !self.is_range {
            return (KEY.into(), None);
        }
        let key = KEY.into();
        let sort = SORT.into();
        (Bytes::new(), Some(ItemKey { key, sort }))
    }

    /// A linearizable key takes no quorum.
    fn quorum(&self, wanted: Option<u32>) -> Option<u32> {
        wanted.filter(|_| self.keyspace != registers::KEYSPACE)
    }

    fn broken(&self, story: &str) {
        let story = format!("in keyspace {}: {story}", self.keyspace);
        self.world.violate(NAME, story);
    }
}

/// Parses the clock of a value, `NODE.EPOCH@COUNTER`.
fn dot_of(value: &Value) -> Option<Dot> {
    let (actor, counter) = value.clock.split_once('@')?;
    let (node, epoch) = actor.split_once('.')?;
    let hex = |digits| u64::from_str_radix(digits, 16).ok();
    let actor = ActorId::new(hex(node)?, Epoch(hex(epoch)?));
    Some(Dot::new(actor, counter.parse().ok()?))
}
