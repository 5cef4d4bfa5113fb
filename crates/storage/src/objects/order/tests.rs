use dynamokv_vclock::{ActorId, Epoch};
use proptest::prelude::*;

use super::*;
use crate::tier::by_tier;
use crate::{Part, decode_state, encode_state, keep_last_write, visible_values};

const REPLICAS: usize = 3;
const WINDOW_S: u64 = 120;

/// Replicas of one key, and all deltas that they have issued.
#[derive(Default)]
struct Replicas {
    states: [State; REPLICAS],
    deltas: Vec<State>,
}

impl Replicas {
    fn write(&mut self, at: usize, value: Value, seen: &CausalContext, order: WriteOrder) -> State {
        let actor = ActorId::new(at as u64, Epoch(1));
        let dot = Dot::new(actor, self.states[at].context().highest(&actor) + 1);
        let delta = order
            .place(&self.states[at], value, seen, true)
            .into_delta(dot);
        join_states(&mut self.states[at], &delta);
        self.deltas.push(delta.clone());
        delta
    }

    fn blind(&mut self, at: usize, value: Value, order: WriteOrder) -> State {
        self.write(at, value, &CausalContext::new(), order)
    }

    fn send(&mut self, from: usize, to: usize) -> bool {
        let state = self.states[from].clone();
        let before = self.states[to].clone();
        assert_eq!(decode_state(&encode_state(&state).into()).unwrap(), state);
        let changed = join_states(&mut self.states[to], &state);
        assert_eq!(changed, self.states[to] != before);
        changed
    }

    /// Exchanges states until none changes, and returns that state.
    fn converge(&mut self) -> State {
        let pairs = || (0..REPLICAS * REPLICAS).map(|pair| (pair / REPLICAS, pair % REPLICAS));
        let mut rounds = 0;
        while pairs().filter(|(from, to)| self.send(*from, *to)).count() > 0 {
            rounds += 1;
            assert!(rounds < 5);
        }
        assert!(self.states.iter().all(|state| *state == self.states[0]));
        self.states[0].clone()
    }

    fn run(&mut self, steps: &[Step], order_of: impl Fn(&Step) -> WriteOrder) {
        for step in steps {
            let Step { at, other, .. } = *step;
            match step.kind {
                0 if !self.deltas.is_empty() => {
                    let delta = &self.deltas[step.clock_ms as usize % self.deltas.len()];
                    join_states(&mut self.states[at], delta);
                }
                1 => drop(self.send(other, at)),
                2 => {
                    let mut whole = self.states[other].clone();
                    join_states(&mut whole, &self.states[at]);
                    let repair = whole.missing_in(&self.states[at]);
                    join_states(&mut self.states[at], &repair);
                }
                kind => {
                    let seen = self.states[other].context().clone();
                    let seen = if kind == 3 {
                        seen
                    } else {
                        CausalContext::new()
                    };
                    let value = match step.request {
                        0 => Value::tombstone(HybridTime::new(step.clock_ms, 0)),
                        request => put(step.clock_ms, &request.to_string()),
                    };
                    self.write(at, value, &seen, order_of(step));
                }
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Step {
    kind: u8,
    at: usize,
    other: usize,
    clock_ms: u64,
    request: u64,
    is_retry: bool,
}

/// Writes with any clock and context, and messages in any order.
fn steps() -> impl Strategy<Value = Vec<Step>> {
    let places = (0..REPLICAS, 0..REPLICAS);
    let step = (0..5_u8, places, 1..30_u64, 0..8_u64, any::<bool>());
    let step = step.prop_map(|(kind, (at, other), clock_ms, request, is_retry)| Step {
        kind,
        at,
        other,
        clock_ms,
        request,
        is_retry,
    });
    prop::collection::vec(step, 1..40)
}

fn put(clock_ms: u64, body: &str) -> Value {
    Value::new(HybridTime::new(clock_ms, 0), body.to_owned())
}

fn expiring(clock_ms: u64, body: &str, expires_ms: u64) -> Value {
    let expires_ms = Some(expires_ms);
    Value {
        expires_ms,
        ..put(clock_ms, body)
    }
}

fn last_writer() -> WriteOrder {
    WriteOrder {
        last_writer: true,
        ..WriteOrder::default()
    }
}

fn attempt(id: u64, is_retry: bool, order: WriteOrder) -> WriteOrder {
    let mut attempt = Attempt::new(id, HybridTime(0), WINDOW_S);
    attempt.is_retry = is_retry;
    let attempt = Some(attempt);
    WriteOrder { attempt, ..order }
}

fn first(id: u64) -> WriteOrder {
    attempt(id, false, WriteOrder::default())
}

fn retry(id: u64) -> WriteOrder {
    attempt(id, true, WriteOrder::default())
}

fn shown(state: &State) -> Vec<&str> {
    let bodies = visible_values(state)
        .into_iter()
        .flat_map(|value| &value.body);
    let mut shown: Vec<_> = bodies.map(|body| str::from_utf8(body).unwrap()).collect();
    shown.sort_unstable();
    shown
}

fn only_value(state: &State) -> (HybridTime, Dot) {
    let [(dot, value)] = state.values().collect::<Vec<_>>()[..] else {
        panic!("{state:?}");
    };
    (value.time, *dot)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_tier(200, 2_000)))]

    #[test]
    fn the_last_writer_is_the_only_value_and_is_later_than_all_that_it_has_seen(steps in steps()) {
        let mut replicas = Replicas::default();
        replicas.run(&steps, |_| last_writer());
        prop_assume!(!replicas.deltas.is_empty());
        prop_assert!(replicas.states.iter().all(|state| state.len() <= 1));
        let written: Vec<_> = replicas.deltas.iter().map(only_value).collect();
        for (delta, own) in replicas.deltas.iter().zip(&written) {
            let mut seen = written.iter().filter(|(_, dot)| delta.context().covers(dot));
            prop_assert!(seen.all(|seen| seen == own || seen.0 < own.0));
        }
        prop_assert_eq!(Some(only_value(&replicas.converge())), written.into_iter().max());
    }

    /// The setting changes at any time, and ids are used again with any context.
    #[test]
    fn any_mixture_of_writes_converges_and_leaves_a_value(steps in steps(), setting in 0..3_u64) {
        let mut replicas = Replicas::default();
        replicas.run(&steps, |step| {
            let last_writer = [false, true, step.clock_ms % 2 == 0][setting as usize];
            let order = WriteOrder { last_writer, ..WriteOrder::default() };
            attempt(step.request, step.is_retry, order)
        });
        prop_assume!(!replicas.deltas.is_empty());
        let state = replicas.converge();
        prop_assert!(!state.is_empty());

        let mut joined = State::new();
        let mut seen = CausalContext::new();
        while seen != *state.context() {
            let part = Part::after(state.clone(), &seen, 1);
            joined.join(decode_state(&encode_state(&part.state).into()).unwrap());
            seen = part.seen;
        }
        prop_assert_eq!(joined, state);
    }

    #[test]
    fn marks_change_nothing_for_writes_that_are_sent_once(steps in steps()) {
        let mut replicas = Replicas::default();
        let ids = std::cell::Cell::new(0);
        replicas.run(&steps, |_| first(ids.replace(ids.get() + 1)));
        let dots = |state: &State| state.values().map(|(dot, _)| *dot).collect::<Vec<_>>();
        let mut plain = State::new();
        for delta in &replicas.deltas {
            plain.join_ref(delta);
        }
        prop_assert_eq!(dots(&replicas.converge()), dots(&plain));
    }
}

#[test]
fn a_record_does_not_grow_with_its_writes() {
    let mut replicas = Replicas::default();
    let mut bytes_after = |ids: std::ops::Range<u64>| {
        for id in ids {
            let order = attempt(id, false, last_writer());
            replicas.blind(0, put(1_000, "session"), order);
        }
        encode_state(&replicas.states[0]).len()
    };
    assert_eq!(bytes_after(0..200), bytes_after(200..5_000));
}

#[test]
fn a_write_removes_the_values_that_were_hidden_before_there_were_marks() {
    let mut replicas = Replicas::default();
    for counter in 1..300 {
        let dot = Dot::new(ActorId::new(9, Epoch(1)), counter);
        let delta = State::delta(dot, put(5_000 + counter, "old"), &CausalContext::new());
        replicas.states[counter as usize % 2].join(delta);
    }
    replicas.blind(1, put(1, "new"), last_writer());
    let state = replicas.converge();
    assert_eq!((state.len(), shown(&state)), (1, vec!["new"]));
}

#[test]
fn a_renewal_and_an_expiry_keep_the_place_of_their_value() {
    let in_place = |of: &State| WriteOrder {
        place_of: Some(only_value(of).0),
        ..last_writer()
    };
    let mut replicas = Replicas::default();
    let old = replicas.blind(0, expiring(10, "old", 50), last_writer());
    replicas.send(0, 1);
    replicas.write(0, expiring(40, "old", 90), old.context(), in_place(&old));
    let tombstone = Value::tombstone(HybridTime::new(50, 0));
    replicas.write(1, tombstone, old.context(), in_place(&old));
    replicas.send(0, 1);
    assert_eq!(shown(&keep_last_write(replicas.states[1].clone())), ["old"]);

    replicas.blind(2, put(11, "later"), last_writer());
    let state = replicas.converge();
    assert_eq!((state.len(), shown(&state)), (1, vec!["later"]));
}

#[test]
fn an_attempt_goes_with_another_one_whenever_it_arrives() {
    for order in [WriteOrder::default(), last_writer()] {
        // Either attempt is the one that is seen and replaced.
        for (seen_at, clock_ms) in [(0, 1_500), (1, 2_500)] {
            let mut replicas = Replicas::default();
            replicas.blind(0, put(1_000, "tea"), attempt(7, false, order));
            replicas.blind(1, put(2_000, "tea"), attempt(7, true, order));
            let seen = replicas.states[seen_at].context().clone();
            replicas.write(2, put(clock_ms, "milk"), &seen, order);
            assert_eq!(shown(&replicas.converge()), ["milk"]);
        }
    }
}

#[test]
fn attempts_that_have_read_each_other_or_their_successor_remove_nothing() {
    let mut replicas = Replicas::default();
    let tea = replicas.blind(0, put(1, "tea"), first(7));
    let again = replicas.write(1, put(2, "tea"), tea.context(), first(7));
    assert_eq!(shown(&replicas.converge()), ["tea"]);

    let milk = replicas.write(0, put(3, "milk"), again.context(), first(8));
    replicas.write(2, put(4, "tea"), milk.context(), first(7));
    assert_eq!(shown(&replicas.converge()), ["milk"]);
}

#[test]
fn an_id_is_free_again_after_the_window() {
    let mut replicas = Replicas::default();
    let tea = replicas.blind(0, put(1, "tea"), first(7));
    let milk = replicas.write(0, put(2, "milk"), tea.context(), first(8));
    let later_ms = 2 + WINDOW_S * 1_000;
    replicas.write(0, put(later_ms, "tea"), milk.context(), first(7));
    assert_eq!(shown(&replicas.converge()), ["tea"]);
}

#[test]
fn a_record_remembers_the_stated_number_of_requests() {
    let comes_back = |own: fn(u64) -> WriteOrder, others: fn(u64) -> WriteOrder, later: usize| {
        let mut replicas = Replicas::default();
        replicas.blind(0, put(1, "tea"), first(0));
        let mut last = replicas.blind(1, put(2, "tea"), own(0));
        // The last of them is not replaced.
        for id in 1..=later as u64 + 1 {
            last = replicas.write(1, put(2 + id, "milk"), last.context(), others(id));
        }
        shown(&replicas.converge()).contains(&"tea")
    };
    assert!(!comes_back(first, first, Attempt::LATEST_MAX - 1));
    assert!(comes_back(first, first, Attempt::LATEST_MAX));
    assert!(!comes_back(retry, first, 1_000));
    assert!(!comes_back(retry, retry, Attempt::RETRIES_MAX - 1));
    assert!(comes_back(retry, retry, Attempt::RETRIES_MAX));
}

#[test]
fn a_context_knows_whether_all_its_values_have_had_an_expiry() {
    let plain = WriteOrder::default();
    let mut replicas = Replicas::default();
    let long = replicas.blind(0, expiring(1, "a", 900), plain);
    replicas.write(1, expiring(2, "b", 50), long.context(), plain);
    assert_eq!(replicas.states[1].context().expires_by_ms(), Some(900));

    let unmarked = State::delta(
        Dot::new(ActorId::new(9, Epoch(1)), 1),
        expiring(1, "c", 5),
        &CausalContext::new(),
    );
    let lasting = replicas.blind(2, put(3, "d"), plain);
    for other in [unmarked, lasting] {
        let tombstone = Value::tombstone(HybridTime(1));
        let deleted = replicas.write(0, tombstone, other.context(), plain);
        let mut state = replicas.states[1].clone();
        join_states(&mut state, &deleted);
        assert_eq!(state.context().expires_by_ms(), None);
    }
}
