//! Clients that share counters, sets and maps through all nodes, on both paths. The [`oracle`]
//! judges their reads at the end.

mod call;
pub(crate) mod carts;
mod message;
mod oracle;
pub(crate) mod reuse;
mod strings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Elements, Entry, Kind};
use dynamokv::api::{Failure, Reason};
use dynamokv::storage::ObjectKey;
use dynamokv::storage::crdt::SORT_PREFIX;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use self::call::{Attempt, Call, Life, Object};
use self::message::{may_be_applied, operation_of, outcome_of};
use self::oracle::{BASE, Oracle};
use crate::deadline::Deadline;
use crate::dice::Dice;
use crate::history::Quorum;
use crate::kv::Store;
use crate::limits::Limit;
use crate::network::Place;
use crate::plan::Fault;
use crate::record::Record;
use crate::registers::Machines;
use crate::run::{COPIES, FURTHER_KEYS};

const NAME: &str = "crdts_merge";
/// The number of all these clients in the trace.
pub(crate) const CLIENT: u32 = 965;
pub(crate) const CLIENTS: usize = 4;
/// The amounts of so many additions fit into 64 bits, even if each counts twice.
const CALLS_AN_OBJECT: usize = 30;
const ATTEMPTS_MAX: usize = 3;
/// No node works on a request for longer after its sender has given it up.
const LINGERS_MAX: Duration = Duration::from_secs(10);
const THINK_MAX: Duration = Duration::from_millis(300);
const TTL_MAX_MS: u64 = 5_000;
/// Longer than the wait after the leap of a clock, and the collection of a tombstone after it.
const ENDING_MAX: Duration = Duration::from_secs(270);
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);

/// What the clients have asked, and what they were told.
pub(crate) struct Crdts {
    record: Arc<Record>,
    machines: Arc<dyn Machines>,
    calls: Mutex<BTreeMap<Object, Vec<Call>>>,
}

impl Crdts {
    pub(crate) fn new(record: &Arc<Record>, machines: Arc<dyn Machines>) -> Self {
        Self {
            record: Arc::clone(record),
            machines,
            calls: Mutex::default(),
        }
    }

    /// Makes up to twice as many calls as the other clients, while those work. Never completes.
    pub(crate) async fn work(&self, store: impl Store) {
        if self.record.plan().has(Fault::Crdts) {
            join_all((0..CLIENTS).map(|number| self.client(&store, number))).await;
        }
        std::future::pending().await
    }

    async fn client(&self, store: &impl Store, number: usize) {
        let plan = self.record.plan();
        let mut dice = Dice::new(plan.seed, &format!("crdts {number}"));
        let places = Vec::from_iter(0..self.record.places());

        for _ in 0..2 * plan.operations / CLIENTS {
            sleep(dice.duration(Duration::ZERO, THINK_MAX)).await;
            let object = self.present_object(Kind::ALL[dice.index(Kind::ALL.len())]);
            let action = self.draw_action(object, &mut dice);
            let call = Call {
                deletes_key: matches!(action, Action::Delete { .. }) && dice.chance(500),
                ..Call::new(action, self.draw_quorum(dice.chance(500), &mut dice))
            };
            let call = self.make(store, &places, object, call, &mut dice).await;

            // An attempt that was given up may still be on its way.
            let name = object.names().into_iter().find(|name| call.concerns(name));
            if let Some(name) = name.filter(|_| call.is_repeated() && !call.is_read())
                && self.present_object(object.kind) == object
            {
                let action = self.draw_write(object, name.clone(), vec![name], &mut dice);
                let call = Call::new(action, self.draw_quorum(dice.chance(500), &mut dice));
                self.make(store, &places, object, call, &mut dice).await;
                self.record.count("writes right after a retried removal", 1);
            }
        }
    }

    /// Makes a call through random nodes, with retries if it allows them, and returns it.
    async fn make(
        &self,
        store: &impl Store,
        places: &[usize],
        object: Object,
        call: Call,
        dice: &mut Dice,
    ) -> Call {
        let record = &self.record;
        let is_retryable = call.action.is_retryable();
        let has_deadline = call.action.has_deadline();
        let index = self.begin(object, call);
        let mut unknown: Vec<Deadline> = Vec::new();

        for _ in 0..ATTEMPTS_MAX {
            let place = places[dice.index(places.len())];
            let deadline = has_deadline.then(|| Deadline::draw(record, dice));
            match self.attempt(store, object, index, place, deadline).await {
                Ok(response) => {
                    join_all(unknown.iter().map(|deadline| deadline.pass(record))).await;
                    self.acknowledge(object, index, response);
                    break;
                }
                Err(failure) if is_retryable && may_be_applied(&failure) => {
                    unknown.extend(deadline)
                }
                Err(_) => break,
            }
        }

        self.with_call(object, index, |call| {
            call.span.end = record.now();
            if call
                .attempts
                .iter()
                .any(|attempt| attempt.horizon.is_none())
            {
                call.span.end += LINGERS_MAX;
            }
            call.clone()
        })
    }

    /// Makes a call by one attempt without a deadline.
    async fn make_once(
        &self,
        store: &impl Store,
        place: usize,
        object: Object,
        call: Call,
    ) -> Result<(), Failure> {
        let index = self.begin(object, call);
        let response = self.attempt(store, object, index, place, None).await?;
        self.acknowledge(object, index, response);
        Ok(())
    }

    /// Returns the first object of a type that has room for a call.
    fn present_object(&self, kind: Kind) -> Object {
        let mut calls = self.calls.lock();
        let mut object = Object {
            round: 0,
            kind,
            life: Life::Endless,
            is_local: false,
        };
        while calls.entry(object).or_default().len() >= CALLS_AN_OBJECT {
            object.round += 1;
            object.is_local =
                self.record.plan().has_named_quorums() && !object.round.is_multiple_of(3);
        }
        object
    }

    fn draw_action(&self, object: Object, dice: &mut Dice) -> Action {
        let mut names = object.names();
        let name = names[dice.index(names.len())].clone();
        names.retain(|other| *other == name || dice.chance(150));

        let from = Bytes::new();
        let removes = if object.kind == Kind::Set { 30 } else { 10 };

        match dice.below(100) {
            0..7 if object.kind == Kind::Set => Action::Size { from },
            0..15 => Action::Get(object.names()),
            15..22 => Action::List {
                from,
                limit: Some(dice.within(1, 4) as u32),
            },
            22..25 => Action::Delete { from },
            drawn if drawn < 25 + removes => Action::Remove(names),
            _ => self.draw_write(object, name, names, dice),
        }
    }

    /// Returns a string, an addition to `name`, or a put of `names`.
    fn draw_write(
        &self,
        object: Object,
        name: Bytes,
        names: Vec<Bytes>,
        dice: &mut Dice,
    ) -> Action {
        if object.has_strings() {
            let earlier = self.calls.lock().get(&object).map_or(0, Vec::len);
            if earlier >= strings::ADDITIONS_MAX || dice.chance(400) {
                self.record.count("strings set", 1);
                return strings::draw_set(earlier, dice);
            }
        }

        if object.kind == Kind::Counter || name == "number" || name == "both" && dice.chance(700) {
            return self.draw_addition(object, name, dice);
        }

        let text = format!("value {:x}", dice.number());
        let entry = |name| match object.kind {
            Kind::Set => Entry::member(name),
            _ => Entry::field(name, text.clone()),
        };
        let ttl = Duration::from_millis(dice.within(1, TTL_MAX_MS));
        Action::Put {
            entries: names.into_iter().map(entry).collect(),
            ttl: dice.chance(150).then_some(ttl),
        }
    }

    fn draw_addition(&self, object: Object, name: Bytes, dice: &mut Dice) -> Action {
        let is_earlier = |call: &&Call| call.amount().is_some() && call.concerns(&name);
        let earlier = self
            .calls
            .lock()
            .entry(object)
            .or_default()
            .iter()
            .filter(is_earlier)
            .count();
        let sign = if dice.chance(300) { -1 } else { 1 };
        let amount = sign * BASE.pow(earlier as u32);
        Action::Add { name, amount }
    }

    fn draw_quorum(&self, strict: bool, dice: &mut Dice) -> Quorum {
        let plan = self.record.plan();
        let is_one_safe = !plan.loses_disks();
        let size = if !strict && is_one_safe && dice.chance(500) {
            1
        } else {
            plan.majority()
        };
        Quorum { size, strict }
    }

    /// Notes a call, and returns its index among those of its object.
    fn begin(&self, object: Object, mut call: Call) -> usize {
        let mut calls = self.calls.lock();
        let calls = calls.entry(object).or_default();
        if calls.is_empty() {
            self.record.count(FURTHER_KEYS, object.names().len() as u64);
        }

        call.span.start = self.record.now();
        calls.push(call);
        calls.len() - 1
    }

    fn with_call<R>(&self, object: Object, index: usize, work: impl FnOnce(&mut Call) -> R) -> R {
        work(&mut self.calls.lock().entry(object).or_default()[index])
    }

    /// Sends a call once, and notes the outcome. That stays unknown if this future is dropped.
    async fn attempt(
        &self,
        store: &impl Store,
        object: Object,
        index: usize,
        place: usize,
        deadline: Option<Deadline>,
    ) -> Result<Elements, Failure> {
        let record = &self.record;
        let mut attempt = Attempt {
            place,
            sent: record.now(),
            horizon: None,
        };
        let operation = self.with_call(object, index, |call| {
            call.attempts.push(attempt.clone());
            operation_of(object, index, call)
        });

        let message = operation?.into();
        let what = object.to_string();
        let reply = match deadline {
            Some(deadline) => deadline.send(record, store, place, what, message).await,
            None => store.send(place, what, message).await,
        };
        attempt.horizon = reply.is_ok().then(|| record.horizon(place));
        let outcome = outcome_of(reply);

        self.with_call(object, index, |call| {
            call.attempts.pop();
            let verdict = match &outcome {
                Ok(_) => {
                    call.attempts.push(attempt);
                    "acknowledged"
                }
                Err(failure) if may_be_applied(failure) => {
                    call.attempts.push(attempt);
                    "unknown"
                }
                Err(_) => "refused",
            };

            let what = call
                .amount()
                .map_or("other calls of CRDTs", |_| "additions");
            record.count(&format!("{what} {verdict}"), 1);
            record.note(
                Place::Client(CLIENT),
                format_args!("{object} {:?} {call}: {outcome:?}", call.quorum),
            );
        });
        outcome
    }

    /// Notes the success of a call. From now on, none of its attempts may read anything.
    fn acknowledge(&self, object: Object, index: usize, response: Elements) {
        let record = &self.record;
        let may_be_late = !record.plan().has_steady_clocks();

        self.with_call(object, index, |call| {
            call.answer = Some((record.now(), response));
            call.span.end = record.now();
            for attempt in &mut call.attempts {
                if attempt.horizon.is_none() && !record.excuses(Limit::LateRemoval, may_be_late) {
                    attempt.horizon = Some(record.horizon(attempt.place));
                }
            }
        });
    }

    /// Reads and deletes all objects of a cluster that is at rest, and judges the whole run.
    pub(crate) async fn end(&self, store: impl Store, places: &[usize]) {
        if !self.record.plan().has(Fault::Crdts) {
            return;
        }

        let checked = async {
            let finish = async |object, place| self.read_and_delete(&store, object, place).await;
            self.for_each_object(places, finish).await?;
            self.judge()?;
            let Err(story) = self.await_collection().await else {
                return Ok(());
            };

            // An abandoned write may have arrived after the delete, and left a value, which is no
            // tombstone. The oracle judges whether it may be there.
            let has_value = AtomicBool::new(false);
            let finish_late = async |object, place| {
                let index = self.begin(object, self.call_at_rest(list_all()));
                let response = self.attempt(&store, object, index, place, None).await?;
                let is_empty = response.elements.is_empty();
                self.acknowledge(object, index, response);
                if is_empty {
                    return Ok(());
                }

                has_value.store(true, Ordering::Relaxed);
                finish(object, place).await
            };
            self.for_each_object(places, finish_late).await?;
            self.judge()?;

            match has_value.into_inner() {
                true => self.await_collection().await,
                false => Err(story),
            }
        };
        if let Err(story) = checked.await {
            self.record.violate(NAME, story);
        }
    }

    /// Repeats some calls for each object until they succeed.
    async fn for_each_object(
        &self,
        places: &[usize],
        calls: impl AsyncFn(Object, usize) -> Result<(), Failure>,
    ) -> Result<(), String> {
        let deadline = self.record.now() + ENDING_MAX;
        let objects: Vec<Object> = self.calls.lock().keys().copied().collect();

        for (object, place) in objects.into_iter().zip(places.iter().cycle()) {
            while let Err(failure) = calls(object, *place).await {
                // The jump of a clock outlasts the other faults, and nothing expires without a time.
                if failure.reason == Reason::ClockDiffers
                    && self.record.plan().has(Fault::ClockJump)
                {
                    self.machines.correct_clocks();
                }
                if self.record.now() >= deadline {
                    return Err(format!("{object} fails after all faults: {failure}"));
                }
                sleep(BETWEEN_LOOKS).await;
            }
        }
        Ok(())
    }

    async fn read_and_delete(
        &self,
        store: &impl Store,
        object: Object,
        place: usize,
    ) -> Result<(), Failure> {
        let size = (object.kind == Kind::Set).then(|| Action::Size { from: Bytes::new() });
        let actions = [
            Some(list_all()),
            size.clone(),
            Some(Action::Delete { from: Bytes::new() }),
            Some(Action::Get(object.names())),
            size,
        ];
        for action in actions.into_iter().flatten() {
            self.make_once(store, place, object, self.call_at_rest(action))
                .await?;
        }
        Ok(())
    }

    fn call_at_rest(&self, action: Action) -> Call {
        let quorum = Quorum {
            size: self.record.plan().replicas,
            strict: true,
        };
        Call {
            is_at_rest: true,
            ..Call::new(action, quorum)
        }
    }

    fn with_oracle<R>(&self, judge: impl FnOnce(&Oracle<'_>) -> R) -> R {
        let plan = self.record.plan();
        let copies = self.record.counts().get(COPIES).copied().unwrap_or(0);
        // The clients of these two move clocks themselves.
        let moves_clocks = plan.has(Fault::Expiry) || plan.has(Fault::Registers);

        self.record.history(|history| {
            judge(&Oracle {
                history,
                copies: plan.replicas.max(copies as usize),
                has_right_clocks: plan.has_right_clocks() && !moves_clocks,
            })
        })
    }

    fn judge(&self) -> Result<(), String> {
        self.with_oracle(|oracle| {
            let calls = self.calls.lock();
            for call in calls.values().flatten() {
                if call.is_read() && call.response().is_some() {
                    self.record.judges(NAME, oracle.excuse(call));
                }
            }

            calls
                .iter()
                .try_for_each(|(object, calls)| oracle.check(*object, calls))
        })
    }

    /// Waits until no node has a record of a deleted counter, if the grace time is short enough.
    async fn await_collection(&self) -> Result<(), String> {
        // A node may have lost its power before it could tell that it has left. All tombstones then
        // wait until an operator removes it.
        if self.record.plan().grace.is_none()
            || self
                .record
                .excuses(Limit::CollectionWaits, self.machines.have_leaver())
        {
            return Ok(());
        }

        let deadline = self.record.now() + ENDING_MAX;
        let sort = Bytes::from([SORT_PREFIX, b"c"].concat());
        let is_counter = |key: &ObjectKey| key.sort() == Some(&sort);
        while let Some(key) = self.machines.stored_keys().into_iter().find(is_counter) {
            if self.record.now() >= deadline {
                return Err(format!("the tombstone of {key} is not collected"));
            }
            self.record.count("waits for the collection of counters", 1);
            sleep(BETWEEN_LOOKS).await;
        }
        Ok(())
    }
}

fn list_all() -> Action {
    Action::List {
        from: Bytes::new(),
        limit: None,
    }
}
