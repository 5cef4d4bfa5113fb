//! Clients at work: reads, writes and deletes with contexts of every kind, noted in the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::rpc::pb::{DeleteRequest, GetRequest, PutRequest, QuorumMode, Value};
use dynamokv::storage::ObjectKey;
use dynamokv::vclock::{CausalContext, ContextToken, Dot};
use tonic::Code;

use crate::dice::Dice;
use crate::history::{Key, Moment, Quorum, Read, Shown, Write, WriteId, WriteOutcome};
use crate::host::LARGE_VALUE_BYTES_MAX;
use crate::invariants::{Violation, not_found_needs_an_owner};
use crate::kv::{Kv, Unanswered};
use crate::network::Place;
use crate::plan::Fault;
use crate::record::Record;
use crate::sites;
use crate::world::World;

/// One client: works through its share of the operations, one at a time.
pub struct Client<K> {
    record: Arc<Record>,
    number: u32,
    dice: Dice,
    kv: K,
    /// The world that judges its requests in [`sites`]. The path over gRPC has none.
    world: Option<Arc<World>>,
    /// Whether it repeats its writes elsewhere under an idempotency key, as the client library
    /// does.
    retries: bool,
    /// Whether no other client writes while it reads.
    is_alone: bool,
    /// The places with which it is cut off. Empty if it reaches all nodes.
    side: Vec<usize>,
    /// What it holds of each key, newest last.
    held: BTreeMap<Key, Vec<Held>>,
}

#[derive(Debug, Clone)]
struct Held {
    token: Bytes,
    context: CausalContext,
}

/// One sending of a write.
#[derive(Debug, PartialEq, Eq)]
enum Attempt {
    First,
    /// Another write of the same value.
    Again,
    /// The write that began then, under this idempotency key, and whether it was sent before.
    Retryable(Moment, Bytes, bool),
}

/// What a request says of its context.
enum Given {
    Good(Held),
    /// Damaged, or another key's: must be refused.
    Bad(Bytes),
}

impl<K: Kv> Client<K> {
    /// The client of a number, which reaches the nodes by `kv`.
    pub fn new(record: &Arc<Record>, number: u32, kv: K) -> Self {
        Self {
            record: Arc::clone(record),
            number,
            dice: Dice::new(record.plan().seed, &format!("client {number}")),
            kv,
            world: None,
            retries: record.plan().has(Fault::RepeatedRequests),
            is_alone: false,
            side: Vec::new(),
            held: BTreeMap::new(),
        }
    }

    pub(crate) fn in_world(mut self, world: &Arc<World>) -> Self {
        self.world = Some(Arc::clone(world));
        self
    }

    /// Lets it call only the nodes at these places, mostly with quorums that they have alone.
    pub(crate) fn confined_to(mut self, places: &[usize]) -> Self {
        self.side = places.to_vec();
        self
    }

    /// Works until its share is done.
    pub async fn work(mut self, operations: usize) {
        for _ in 0..operations {
            let pause = self
                .dice
                .duration(Duration::ZERO, self.record.plan().pause_max());
            tokio::time::sleep(pause).await;
            let key = self.key();
            let place = self.place();
            match self.dice.below(100) {
                0..40 => self.get(key, place).await,
                40..55 => {
                    self.get(key, place).await;
                    self.put(key, place).await;
                }
                55..88 => self.put(key, place).await,
                _ => self.delete(key, place).await,
            }
            self.record.count("operations", 1);
        }
    }

    /// Replaces all values of a key with one, while no other client writes. Returns whether that
    /// was acknowledged.
    pub async fn merge(&mut self, key: Key, place: usize) -> bool {
        if !self.probe(key, place, self.record.plan().replicas).await {
            return false;
        }
        let read = self.held.get(&key).and_then(|held| held.last()).cloned();
        let Some(read) = read else {
            return true;
        };
        let body = Some(Bytes::from_static(b"merged"));
        let given = Given::Good(read);
        self.write(key, place, body, &given, Attempt::First).await;
        self.record.history(|history| {
            let last = history.writes_to(key).last();
            last.is_some_and(|(_, write)| write.dot().is_some())
        })
    }

    /// Reads a key strictly, while no client writes. Returns whether the read was answered.
    pub async fn probe(&mut self, key: Key, place: usize, r: usize) -> bool {
        self.is_alone = true;
        let quorum = Quorum {
            size: r,
            strict: true,
        };
        self.read(key, place, quorum, true, None).await
    }

    fn key(&mut self) -> Key {
        let plan = self.record.plan();
        let often = if plan.has(Fault::LargeValues) {
            LARGE_PER_MILLE
        } else {
            BLIND_PER_MILLE
        };
        if let Some(heavy) = plan.heavy_key()
            && self.dice.chance(often)
        {
            return heavy;
        }
        let keys = if self.dice.chance(plan.hot_per_mille) {
            plan.keys.min(2)
        } else {
            plan.keys
        };
        let Key(first) = match plan.has_named_quorums() {
            true => FIRST_KEYS[self.dice.index(FIRST_KEYS.len())],
            false => Key(0),
        };
        Key(first + self.dice.below(keys.into()) as u32)
    }

    fn place(&mut self) -> usize {
        match self.side.len() {
            0 => self.dice.index(self.record.places()),
            places => self.side[self.dice.index(places)],
        }
    }

    /// The quorum of a request, and whether the request says its size itself.
    fn quorum(&mut self, key: Key, least: usize) -> (Quorum, bool) {
        if !self.side.is_empty() && self.dice.chance(800) {
            // No disk is lost on this side, so one copy is enough.
            let size = self.dice.within(1, self.side.len() as u64) as usize;
            let strict = false;
            return (Quorum { size, strict }, true);
        }

        let strict = self.dice.chance(400);
        let (per_mille, size) = match key.write_quorum() {
            // The history has the least size of a named quorum.
            Some(_) => (850, 2),
            None => (500, self.record.plan().majority()),
        };
        if self.dice.chance(per_mille) {
            return (Quorum { size, strict }, false);
        }

        let replicas = self.record.plan().replicas as u64;
        let size = self.dice.within(least as u64, replicas) as usize;
        (Quorum { size, strict }, true)
    }

    /// Draws a timeout, which may be shorter than a round trip between sites. The requests of a
    /// client that is alone must succeed, and so get none.
    fn timeout(&mut self) -> Option<u32> {
        let has_one = !self.is_alone && self.dice.chance(300);
        has_one.then(|| self.dice.within(50, 2_500) as u32)
    }

    fn context(&mut self, key: Key) -> Given {
        let kind = self.dice.below(100);
        let held = self.held.get(&key).map(Vec::as_slice).unwrap_or_default();
        let nothing = Held {
            token: Bytes::new(),
            context: CausalContext::new(),
        };

        let plan = self.record.plan();
        let is_blind = plan.has(Fault::BlindWrites) && plan.heavy_key() == Some(key);
        if is_blind && !self.dice.chance(SEEING_PER_MILLE) {
            return Given::Good(nothing);
        }

        match kind {
            0..10 => Given::Good(nothing),
            10..25 => Given::Good(self.dice.pick(held).cloned().unwrap_or(nothing)),
            25..28 => match held.last() {
                Some(held) => {
                    let mut token = held.token.to_vec();
                    let at = self.dice.index(token.len());
                    if let Some(byte) = token.get_mut(at) {
                        *byte ^= 1 << self.dice.below(8);
                    }
                    Given::Bad(token.into())
                }
                None => Given::Good(nothing),
            },
            28..31 => {
                let others: Vec<&Held> = self
                    .held
                    .iter()
                    .filter(|(other, _)| **other != key)
                    .filter_map(|(_, held)| held.last())
                    .collect();
                match self.dice.pick(&others) {
                    Some(held) => Given::Bad(held.token.clone()),
                    None => Given::Good(nothing),
                }
            }
            _ => Given::Good(held.last().cloned().unwrap_or(nothing)),
        }
    }

    fn hold(&mut self, key: Key, token: &Bytes) -> CausalContext {
        let object = key.object_key();
        let name = object.as_ref().map(ObjectKey::name).unwrap_or_default();
        match ContextToken::open(token, name.0.as_bytes(), &name.1) {
            Ok(context) => {
                let held = self.held.entry(key).or_default();
                if !token.is_empty() {
                    held.push(Held {
                        token: token.clone(),
                        context: context.clone(),
                    });
                }
                let surplus = held.len().saturating_sub(HELD_MAX);
                held.drain(..surplus);
                context
            }
            Err(error) => {
                self.record.break_promise(Violation {
                    invariant: "contexts_can_be_used",
                    key: Some(key),
                    story: format!("a node gave c{} a bad context: {error}", self.number),
                });
                CausalContext::new()
            }
        }
    }

    async fn get(&mut self, key: Key, place: usize) {
        let (quorum, said) = self.quorum(key, 1);
        let timeout = self.timeout();
        self.read(key, place, quorum, said, timeout).await;
    }

    async fn read(
        &mut self,
        key: Key,
        place: usize,
        quorum: Quorum,
        said: bool,
        timeout_ms: Option<u32>,
    ) -> bool {
        let invoked = self.record.now();
        let (name, item) = key.request();
        let mut request = GetRequest {
            keyspace: key.keyspace().to_owned(),
            key: name,
            item,
            r: said.then_some(quorum.size as u32),
            mode: mode(quorum),
            timeout_ms,
            ..GetRequest::default()
        };

        let in_sites = (!said).then_some(sites::Request {
            key,
            place,
            began: invoked,
            strict: quorum.strict,
            is_patient: timeout_ms.is_none(),
            write: None,
        });

        let mut read = Vec::new();
        loop {
            let page = match self.kv.get(place, request.clone()).await {
                Ok(page) => page,
                Err(reason) => {
                    self.record.count("reads failed", 1);
                    self.note(format_args!("get {key} failed: {reason:?}"));
                    self.judge(in_sites, Err(&reason));
                    return false;
                }
            };
            let is_first = read.is_empty();
            if is_first {
                self.record.judges(not_found_needs_an_owner::NAME, None);
                self.record
                    .keep(not_found_needs_an_owner::check(key, &page));
            }
            read.extend(page.values);
            if is_first || self.is_alone {
                // A read that stops before the last page may miss any write, so it claims no
                // quorum.
                let size = if page.more { 0 } else { quorum.size };
                let quorum = Quorum { size, ..quorum };
                self.note_values(key, quorum, invoked, &read, &page.context);
                self.judge(in_sites, Ok(&page.answers));
            } else {
                // What came with an earlier page may have been replaced meanwhile.
                self.hold(key, &page.context);
            }

            let ends = !self.is_alone && page.more && self.dice.chance(FIRST_PAGE_PER_MILLE);
            if !page.more || ends {
                self.record.count("reads answered", 1);
                return true;
            }
            self.record.count("further pages", 1);
            request.after = page.context;
        }
    }

    fn note_values(
        &mut self,
        key: Key,
        quorum: Quorum,
        invoked: Duration,
        values: &[Value],
        token: &Bytes,
    ) {
        let context = self.hold(key, token);
        let shown: Vec<Shown> = values
            .iter()
            .filter_map(|value| {
                Some(Shown {
                    body: value.value.clone(),
                    dot: value.clock.parse().ok()?,
                })
            })
            .collect();
        let dots: Vec<String> = shown.iter().map(|shown| shown.dot.to_string()).collect();
        self.note(format_args!("got {key}: {} with {context}", dots.join(" ")));
        let returned = self.record.now();
        let read = Read {
            client: self.number,
            key,
            quorum,
            invoked,
            returned,
            shown,
            context,
        };
        self.record.history(|history| history.read(read));
    }

    async fn put(&mut self, key: Key, place: usize) {
        let given = self.context(key);
        let number = self.dice.number() >> 16;
        let plan = self.record.plan();
        let bytes = if plan.has(Fault::LargeValues) && plan.heavy_key() == Some(key) {
            let most = LARGE_VALUE_BYTES_MAX as u64 - NUMBER_BYTES;
            self.dice.within(most / 2, most)
        } else {
            self.dice.below(plan.value_bytes_max)
        } as usize;
        let mut body = format!("{number:012x}").into_bytes();
        body.resize(body.len() + bytes, b'.');
        let body = Bytes::from(body);
        if self.retries {
            self.repeat(key, place, body, &given).await;
        } else {
            self.attempt(key, place, Some(body), &given).await;
        }
    }

    /// Sends a write to one node after the other, for a second each, until one answers.
    async fn repeat(&mut self, key: Key, mut place: usize, body: Bytes, given: &Given) {
        let idempotency_key = Bytes::copy_from_slice(&self.dice.number().to_be_bytes());
        let since = self.record.now();
        for nth in 0..RETRIES_MAX {
            let attempt = Attempt::Retryable(since, idempotency_key.clone(), nth > 0);
            let body = Some(body.clone());
            if !self.write(key, place, body, given, attempt).await {
                return;
            }
            place = self.place();
            self.record.count("repeated requests", 1);
        }
    }

    async fn delete(&mut self, key: Key, place: usize) {
        let given = self.context(key);
        self.attempt(key, place, None, &given).await;
    }

    /// Sends a write, and sometimes retries it if its outcome is unknown.
    async fn attempt(&mut self, key: Key, mut place: usize, body: Option<Bytes>, given: &Given) {
        for attempt in 0..ATTEMPTS_MAX {
            let nth = if attempt == 0 {
                Attempt::First
            } else {
                Attempt::Again
            };
            let unknown = self.write(key, place, body.clone(), given, nth).await;
            if !unknown || !self.dice.chance(400) {
                return;
            }
            place = self.place();
            self.record.count("retries", 1);
        }
    }

    /// One attempt; whether its outcome is unknown.
    async fn write(
        &mut self,
        key: Key,
        place: usize,
        body: Option<Bytes>,
        given: &Given,
        attempt: Attempt,
    ) -> bool {
        let least = if self.record.plan().loses_disks() {
            2
        } else {
            1
        };
        let (quorum, said) = self.quorum(key, least);
        let timeout_ms = self.timeout();
        let now = self.record.now();

        let (invoked, timeout_ms, idempotency_key) = match &attempt {
            Attempt::Retryable(since, key, _) => (*since, Some(ATTEMPT_TIMEOUT_MS), key.clone()),
            _ => (now, timeout_ms, Bytes::new()),
        };
        let (token, context) = match given {
            Given::Good(held) => (held.token.clone(), held.context.clone()),
            Given::Bad(token) => (token.clone(), CausalContext::new()),
        };

        let retryable = !idempotency_key.is_empty();
        let id = self.record.history(|history| {
            history.begin(Write {
                client: self.number,
                key,
                body: body.clone(),
                retryable,
                context: context.clone(),
                quorum,
                invoked,
                returned: None,
                outcome: WriteOutcome::Unknown,
            })
        });

        let w = said.then_some(quorum.size as u32);
        let mode = mode(quorum);
        let return_values = attempt == Attempt::First && body.is_some() && self.dice.chance(150);
        let words = if body.is_some() { "put" } else { "delete" };
        self.note(format_args!(
            "{id} {words} {key} through n{place} having seen {context}"
        ));

        let (name, item) = key.request();
        let replied = match body.clone() {
            Some(value) => {
                let request = PutRequest {
                    keyspace: key.keyspace().to_owned(),
                    key: name,
                    item,
                    value,
                    context: token,
                    w,
                    mode,
                    timeout_ms,
                    return_values,
                    idempotency_key,
                    repeated: matches!(attempt, Attempt::Retryable(.., true)),
                    ..PutRequest::default()
                };
                let timeout = timeout_ms.filter(|_| retryable).map(u64::from);
                let timeout = timeout.map_or(Duration::MAX, Duration::from_millis);
                let reply = tokio::time::timeout(timeout, self.kv.put(place, request));
                let reply = reply.await.unwrap_or(Err(Unanswered::Silence));
                reply.map(|reply| {
                    (
                        reply.context,
                        reply.values,
                        reply.coordinator,
                        reply.answers,
                    )
                })
            }
            None => {
                let request = DeleteRequest {
                    keyspace: key.keyspace().to_owned(),
                    key: name,
                    item,
                    context: token,
                    w,
                    mode,
                    timeout_ms,
                    ..DeleteRequest::default()
                };
                let reply = self.kv.delete(place, request).await;
                reply.map(|reply| (reply.context, Vec::new(), reply.coordinator, reply.answers))
            }
        };

        let outcome = match &replied {
            Ok((token, values, coordinator, _)) => {
                if let Given::Bad(_) = given {
                    self.record.break_promise(Violation {
                        invariant: "bad_contexts_are_refused",
                        key: Some(key),
                        story: format!("{id} was accepted with a bad context"),
                    });
                }
                // The reply has no values if the coordinator could not read them, or after a
                // concurrent delete.
                let dot = if return_values && !values.is_empty() {
                    let read = Quorum { size: 1, ..quorum };
                    self.note_values(key, read, invoked, values, token);
                    own_value(values, body.as_ref(), coordinator)
                } else {
                    let replied = self.hold(key, token);
                    new_dot(&context, &replied)
                };
                // The reply lacks the client's value if it is replaced already. Its dot is unknown
                // then.
                dot.map_or(WriteOutcome::Unknown, WriteOutcome::Acknowledged)
            }
            Err(Unanswered::NotSent) => WriteOutcome::Refused("not sent".to_owned()),
            Err(Unanswered::Silence) => WriteOutcome::Unknown,
            Err(Unanswered::Status(status)) => match status.code() {
                Code::Unknown | Code::Internal | Code::DeadlineExceeded | Code::Cancelled => {
                    WriteOutcome::Unknown
                }
                _ => WriteOutcome::Refused(status.message().to_owned()),
            },
        };
        let is_unknown = self.end(id, outcome);

        let is_valid =
            matches!(given, Given::Good(held) if body.is_some() || !held.token.is_empty());
        let in_sites = (is_valid && !said).then_some(sites::Request {
            key,
            place,
            began: now,
            strict: quorum.strict,
            is_patient: timeout_ms.is_none(),
            write: Some(id),
        });
        self.judge(in_sites, replied.as_ref().map(|(.., answers)| &answers[..]));
        is_unknown
    }

    /// The heavy key is left out: it has several pages, and refuses writes when it is full.
    fn judge(&self, request: Option<sites::Request>, answers: sites::Answers<'_>) {
        if let Some((world, request)) = self.world.as_ref().zip(request)
            && world.plan().heavy_key() != Some(request.key)
        {
            sites::judge(world, request, answers);
        }
    }

    fn end(&mut self, id: WriteId, outcome: WriteOutcome) -> bool {
        let returned = self.record.now();
        self.note(format_args!("{id} ends: {outcome:?}"));
        let (unknown, counted) = match &outcome {
            WriteOutcome::Acknowledged(_) => (false, "writes acknowledged"),
            WriteOutcome::Refused(_) => (false, "writes refused"),
            WriteOutcome::Unknown => (true, "writes unknown"),
        };
        self.record.count(counted, 1);
        if !self.side.is_empty() {
            self.record.count(&format!("{counted} while cut off"), 1);
        }
        self.record
            .history(|history| history.end(id, returned, outcome));
        self.record.look_at_disks_for(id);
        unknown
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.record.note(Place::Client(self.number), what);
    }
}

fn mode(quorum: Quorum) -> i32 {
    if quorum.strict {
        QuorumMode::Strict.into()
    } else {
        QuorumMode::Sloppy.into()
    }
}

/// The dot by which the context of a reply exceeds that of the request; `None` if it exceeds it by
/// more.
fn new_dot(asked: &CausalContext, replied: &CausalContext) -> Option<Dot> {
    let dot = replied
        .actors()
        .map(|actor| Dot::new(actor, replied.highest(&actor)))
        .find(|dot| !asked.covers(dot))?;
    let mut seen = asked.clone();
    seen.insert(dot);
    (seen == *replied).then_some(dot)
}

/// The dot of the attempt that `coordinator` has acknowledged. Of equal values only one is shown,
/// which may be another attempt with fewer copies.
fn own_value(values: &[Value], body: Option<&Bytes>, coordinator: &str) -> Option<Dot> {
    let own = values.iter().find(|value| Some(&value.value) == body)?;
    own.clock
        .parse()
        .ok()
        .filter(|_| own.clock.starts_with(coordinator))
}

/// How many of a thousand requests go to the heavy key, if its values are large, and if they are
/// not.
const LARGE_PER_MILLE: u32 = 70;
const BLIND_PER_MILLE: u32 = 200;
/// So many of a thousand writes replace something even where nearly all are blind.
const SEEING_PER_MILLE: u32 = 50;
/// The keyspaces of a run with named quorums. Half of the requests go to `local`.
const FIRST_KEYS: [Key; 4] = [Key(0), Key::LOCAL, Key::LOCAL, Key::EACH_ZONE];
/// What a value begins with.
const NUMBER_BYTES: u64 = 12;
/// So many of a thousand reads end after the first page, if there are more.
const FIRST_PAGE_PER_MILLE: u32 = 300;
/// Contexts of one key that a client keeps to use again.
const HELD_MAX: usize = 4;
const ATTEMPTS_MAX: usize = 3;
/// As the client library has them by default.
const RETRIES_MAX: usize = 5;
const ATTEMPT_TIMEOUT_MS: u32 = 1_000;
