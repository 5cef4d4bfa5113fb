//! A property test of keys that expire and are used again, against an oracle that has one value and
//! one end. Their tombstones are collected early, and old copies of their items return at any time,
//! which must change nothing.
//!
//! A key has three items here: its *lifetime*, which holds its expiry, a counter, which also holds
//! the *string* of Redis `SET`, and a field. The *sweep* removes the elements that the lifetime
//! hides. A *life* is the time from one expiry of the key to the next, and it is *brief* if it has
//! only strings that expire. See `lifetime`.

use dynamokv_vclock::{Dot, Epoch, HybridTime};
use proptest::collection::vec;
use proptest::prelude::*;

use super::records::{is_string, string_time};
use super::*;
use crate::join_states;

/// The time between two steps. A string that is set right after a delete needs a later time.
const STEP_MS: u64 = 2;
const TTL_MAX_MS: u64 = 24;

#[derive(Clone, Copy, Debug)]
enum Step {
    Set {
        ttl_ms: Option<u64>,
    },
    /// `SET ... XX`.
    Save {
        ttl_ms: u64,
    },
    Increment,
    PutField,
    Expire {
        ttl_ms: u64,
    },
    Persist,
    Delete,
    Sweep,
    Wait {
        time_ms: u64,
    },
    /// The key ends, and is swept. Its tombstones are collected if they need no grace time.
    Retire,
    /// The old copy with this number returns.
    OldLifetime(usize),
    OldCounter(usize),
}

/// What a client reads of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Shown {
    number: Option<i128>,
    has_field: bool,
    expires_ms: Option<u64>,
}

impl Shown {
    fn exists(self) -> bool {
        self.number.is_some() || self.has_field
    }
}

/// An item, on which all replicas agree.
#[derive(Default)]
struct Item {
    state: State,
    /// Whether it has had a value that makes its tombstone wait for the grace time.
    needs_grace: bool,
    /// Its states since the last collection.
    recent: Vec<State>,
    /// Its states before that, which old disks may have.
    old: Vec<State>,
}

impl Item {
    fn write(&mut self, value: Value, seen: &CausalContext) {
        self.needs_grace |= !value.is_tombstone() && ends_by_ms(&value).is_none();

        let dot = Dot::new(self.next_actor(), 1);
        join_states(&mut self.state, &State::delta(dot, value, seen));
        self.recent.push(self.state.clone());
    }

    fn next_actor(&self) -> ActorId {
        ActorId::new(1, Epoch((self.old.len() + self.recent.len()) as u64))
    }

    fn replace(&mut self, value: Value) {
        self.write(value, &self.state.context().clone());
    }

    fn remove(&mut self, now_ms: u64, goes: impl Fn(&Value) -> bool) {
        let gone = || self.state.values().filter(|(_, value)| goes(value));
        if gone().next().is_none() {
            return;
        }

        let tombstone = Value {
            content_type: replacing(None, gone().map(|(_, value)| value)).unwrap(),
            ..Value::tombstone(HybridTime::new(now_ms, 0))
        };
        let seen = self.state.context().only(gone().map(|(dot, _)| *dot));
        self.write(tombstone, &seen);
    }

    fn collect(&mut self) {
        if !self.needs_grace && siblings(&self.state).all(Value::is_tombstone) {
            self.state = State::new();
            self.old.append(&mut self.recent);
        }
    }

    fn receive_old(&mut self, number: usize) {
        if !self.old.is_empty() {
            join_states(&mut self.state, &self.old[number % self.old.len()]);
        }
    }
}

/// The items of a key, which are read and written as a node does it.
#[derive(Default)]
struct Key {
    now_ms: u64,
    lifetime: Item,
    counter: Item,
    field: Item,
    expected: Shown,
}

impl Key {
    fn run(&mut self, step: Step) {
        let before = self.expected;
        match step {
            Step::Set { ttl_ms } if !before.has_field => self.set(ttl_ms, 0),
            Step::Save { ttl_ms } if before.number.is_some() => {
                let shown = self.current().hide(self.counter.state.clone()).unwrap();
                self.set(Some(ttl_ms), Stamp::origin_of_save(&shown));
            }
            Step::Increment if !before.has_field => self.increment(),
            Step::PutField if before.number.is_none() => {
                self.renew();
                self.field.replace(self.value("", None));
                self.expected.has_field = true;
            }
            Step::Expire { ttl_ms } if before.exists() => self.end(End::At(self.now_ms + ttl_ms)),
            Step::Persist if before.exists() => self.end(End::Never),
            Step::Delete => self.delete(),
            Step::Sweep => self.sweep(),
            Step::Wait { time_ms } => self.wait(time_ms),
            Step::Retire => {
                self.wait(TTL_MAX_MS);
                self.sweep();
                self.lifetime.collect();
                self.counter.collect();
            }
            Step::OldLifetime(number) => self.lifetime.receive_old(number),
            Step::OldCounter(number) => self.counter.receive_old(number),
            _ => {}
        }
    }

    fn wait(&mut self, time_ms: u64) {
        self.now_ms += time_ms;
        if self.expected.expires_ms.is_some_and(|ms| ms <= self.now_ms) {
            self.expected = Shown::default();
        }
    }

    fn current(&self) -> Lifetime {
        let stored = Lifetime::of(&self.lifetime.state).at(self.now_ms);
        stored.with_counter(&self.counter.state, self.now_ms)
    }

    fn shown(&self) -> Shown {
        let lifetime = self.current();
        let content = |item: &Item| Content::of(&lifetime.hide(item.state.clone())?);
        let counter = content(&self.counter).unwrap();
        let string = counter.bytes.and_then(|bytes| parse_number(&bytes));

        let mut shown = Shown {
            number: counter.number.or(string.map(i128::from)),
            has_field: content(&self.field).unwrap().is_present(),
            expires_ms: None,
        };
        shown.expires_ms = lifetime.expires_ms().filter(|_| shown.exists());
        shown
    }

    fn value(&self, body: impl Into<Bytes>, content_type: Option<std::sync::Arc<str>>) -> Value {
        Value {
            content_type,
            ..Value::new(HybridTime::new(self.now_ms, 0), body)
        }
    }

    fn store(&mut self, lifetime: Lifetime) {
        let value = self.value("", Some(lifetime.content_type()));
        self.lifetime.replace(value);
    }

    /// Each string is a number that no other string with its additions has.
    fn set(&mut self, ttl_ms: Option<u64>, origin_ms: u64) {
        let end = ttl_ms.map_or(End::Unset, |ttl_ms| End::At(self.now_ms + ttl_ms));
        let mut after = self.current().ending(end);
        after = after.with_string(self.now_ms, origin_ms);
        after.is_brief = ttl_ms.is_some();
        self.store(after);

        let number = self.now_ms * 1_000;
        let stamp = Stamp {
            origin_ms,
            end,
            from_ms: 0,
        };
        let content_type = stamp.of_string(siblings(&self.counter.state)).unwrap();
        let string = self.value(number.to_string(), content_type);
        self.counter.replace(string);

        self.expected.number = Some(number.into());
        self.expected.expires_ms = after.expires_ms();
    }

    fn increment(&mut self) {
        self.renew();

        let lifetime = self.current();
        let stamp = Stamp {
            origin_ms: 0,
            end: lifetime.end,
            from_ms: lifetime.start_ms,
        };
        let record = &self.counter.state;
        let content_type = stamp.of_addition(siblings(record));
        let mut addition = self.value("1", content_type.unwrap());
        let seen = widen(
            record,
            &addition,
            &CausalContext::new(),
            &WriteOrder::default(),
        );
        count(record, self.counter.next_actor(), &mut addition).unwrap();
        self.counter.write(addition, &seen);

        *self.expected.number.get_or_insert(0) += 1;
    }

    /// Begins the next lifetime of an expired key. Its elements are left to the sweep.
    fn renew(&mut self) {
        let stored = Lifetime::of(&self.lifetime.state);
        let mut renewed = self.current();
        let lacks_grace = renewed.expires_ms().is_none()
            && !self.lifetime.state.is_empty()
            && !self.lifetime.needs_grace;

        if lacks_grace || stored.at(self.now_ms) != stored {
            renewed.is_brief = false;
            self.store(renewed);
        }
    }

    fn end(&mut self, end: End) {
        let before = self.current();
        let mut after = before.ending(end);
        if before.end == End::Unset {
            after.since_ms = self.now_ms;
        }
        self.store(after);
        self.expected.expires_ms = after.expires_ms();
    }

    fn delete(&mut self) {
        let before = self.current();
        let shown = before.hide(self.counter.state.clone()).unwrap();
        let string_ms = string_time(&shown).map_or(0, HybridTime::millis);
        self.counter.remove(self.now_ms, |_| true);
        self.field.remove(self.now_ms, |_| true);

        let after = before.without_strings_until(string_ms);
        if after.end != End::Unset || after != before {
            self.store(after.emptied());
        }
        self.expected = Shown::default();
    }

    fn sweep(&mut self) {
        if Lifetime::due_ms(&self.lifetime.state).is_none_or(|due_ms| due_ms > self.now_ms) {
            return;
        }

        let lifetime = self.current();
        self.counter.remove(self.now_ms, |it| lifetime.hides(it));
        self.field.remove(self.now_ms, |it| lifetime.hides(it));

        let mark = self.value("", Some(lifetime.swept().content_type()));
        if lifetime.expires_ms().is_some() {
            return self.lifetime.write(mark, &CausalContext::new());
        }

        let counter = &self.counter.state;
        if let Some(string) = lifetime.ending_string(counter) {
            let strings = counter.values().filter(|(_, value)| is_string(value));
            let seen = counter.context().only(strings.map(|(dot, _)| *dot));
            let stamp = Stamp {
                end: End::Unset,
                ..Stamp::of(string)
            };
            let endless = Value {
                content_type: stamp.of_string([string]).unwrap(),
                ..string.clone()
            };
            self.counter.write(endless, &seen);
        }
        self.lifetime.replace(Value { body: None, ..mark });
    }
}

/// Compares a key with the oracle after each step of its first life, and of those that follow.
fn check(first: &[Step], next: &[Step]) {
    let mut key = Key::default();
    for step in [first, &[Step::Retire], next].concat() {
        key.wait(STEP_MS);
        key.run(step);
        assert_eq!(key.shown(), key.expected, "after {step:?}");
    }
}

/// The steps of a life whose tombstones need no grace time.
fn brief_step() -> impl Strategy<Value = Step> {
    let ttl_ms = || 1..TTL_MAX_MS;
    prop_oneof![
        4 => ttl_ms().prop_map(|ttl_ms| Step::Set { ttl_ms: Some(ttl_ms) }),
        1 => ttl_ms().prop_map(|ttl_ms| Step::Save { ttl_ms }),
        2 => ttl_ms().prop_map(|ttl_ms| Step::Expire { ttl_ms }),
        1 => ttl_ms().prop_map(|time_ms| Step::Wait { time_ms }),
        1 => Just(Step::Delete),
        1 => Just(Step::Retire),
    ]
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => brief_step(),
        1 => Just(Step::Set { ttl_ms: None }),
        4 => Just(Step::Increment),
        2 => Just(Step::PutField),
        3 => (1..TTL_MAX_MS).prop_map(|ttl_ms| Step::Expire { ttl_ms }),
        1 => (1..TTL_MAX_MS).prop_map(|time_ms| Step::Wait { time_ms }),
        2 => Just(Step::Persist),
        2 => Just(Step::Sweep),
        3 => (0..60_usize).prop_map(Step::OldLifetime),
        3 => (0..60_usize).prop_map(Step::OldCounter),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn old_copies_change_nothing_in_the_next_life_of_a_key(
        first in vec(brief_step(), 1..6),
        next in vec(any_step(), 1..16),
    ) {
        check(&first, &next);
    }
}

#[test]
fn an_old_delete_gives_no_end_to_a_persisted_counter() {
    let expire = Step::Expire { ttl_ms: 20 };
    check(
        &[Step::Set { ttl_ms: Some(9) }, Step::Delete],
        &[
            Step::Increment,
            expire,
            Step::Increment,
            Step::Persist,
            Step::Sweep,
            Step::OldLifetime(1),
        ],
    );
}

#[test]
fn an_old_lifetime_does_not_bring_back_the_fields_of_a_later_life() {
    let expire = Step::Expire { ttl_ms: 1 };
    for old in 0..3 {
        check(
            &[Step::Set { ttl_ms: Some(9) }, Step::Delete],
            &[
                Step::PutField,
                expire,
                Step::Increment,
                Step::OldLifetime(old),
            ],
        );
    }
}

#[test]
fn a_counter_that_expires_again_and_again_keeps_few_siblings() {
    let mut key = Key::default();
    for _ in 0..30 {
        for step in [Step::Increment, Step::Increment, Step::Expire { ttl_ms: 1 }] {
            key.wait(STEP_MS);
            key.run(step);
            assert_eq!(key.shown(), key.expected);
        }
    }
    assert_eq!(key.counter.state.len(), 8);
}
