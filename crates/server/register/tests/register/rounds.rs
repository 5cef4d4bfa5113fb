//! What rounds answer to retries, and when they end a lease.

use std::collections::BTreeMap;

use dynamokv_register::functions::{
    Call, Function, IfVersion, Increment, Put, Read, Settle, Touch,
};
use dynamokv_register::{Command, Now, Outcome, RecentWrite, Register, Round, Verdict, Watch};
use proptest::prelude::*;

const START_MS: u64 = 1_000_000;
const WINDOW_MS: u64 = 120_000;

/// A register whose rounds are all decided.
#[derive(Default)]
struct Key {
    register: Register,
    ballot: u64,
    watch: Watch,
}

impl Key {
    fn round(&mut self, now: Now, commands: &[Command]) -> Vec<Outcome> {
        self.ballot = self.register.next_ballot(self.ballot);
        let found = self.register.clone();
        let mut round = Round::new(found, self.ballot, now, &mut self.watch).unwrap();
        let outcomes = commands
            .iter()
            .map(|command| round.apply(command, None))
            .collect();
        self.register = round.finish();
        outcomes
    }

    fn one(&mut self, now: Now, command: Command) -> Verdict {
        self.round(now, &[command])[0].verdict()
    }

    fn number(&self) -> i64 {
        self.register
            .value()
            .map_or(0, |text| Increment::parse(&text).unwrap())
    }
}

/// The time of a process with a right clock.
fn at(ms: u64) -> Now {
    let mut now = Now::default();
    now.ms = START_MS + ms;
    now.bounds_ms = Some((START_MS + ms, START_MS + ms));
    now.confirmed_ms = Some(START_MS + ms);
    now.window_ms = WINDOW_MS;
    now.process = 1;
    now.monotonic_us = ms * 1_000;
    now
}

fn write(call: Call, slot: u64, number: u64, first_ms: u64) -> Command {
    let mut command = Command::new(call);
    command.slot = Some(slot);
    command.number = number;
    command.id = slot << 32 | number;
    command.first_ms = START_MS + first_ms;
    command.is_retryable = true;
    command
}

fn retry(mut command: Command) -> Command {
    command.is_retry = true;
    command
}

fn add(by: i64) -> Call {
    Increment::new(by, i64::MIN..=i64::MAX, 0).call()
}

fn put(body: &'static str, ttl_ms: u64) -> Call {
    let mut put = Put::default();
    put.body = Some(body.into());
    put.ttl_ms = ttl_ms;
    put.call()
}

proptest! {
    /// Attempts and settlements of a few writes arrive in any order, in rounds of any size.
    #[test]
    fn all_attempts_of_a_write_get_one_answer_and_it_counts_once(
        rounds in prop::collection::vec(prop::collection::vec((0..12_u64, 0..3_u8), 1..6), 1..20),
    ) {
        let by = |slot| slot as i64 - 4;
        let mut key = Key::default();
        let mut answers = BTreeMap::new();
        let mut sum = 0;
        let mut version = 0;
        for (ms, attempts) in (0..).zip(rounds) {
            let commands: Vec<_> = attempts.iter().map(|&(slot, kind)| {
                let first = write(Increment::new(by(slot), -3..=9, 0).call(), slot, slot % 2, 0);
                match kind {
                    0 => first,
                    1 => retry(first),
                    _ => retry(write(Settle::default().call(), slot, slot % 2, 0)),
                }
            }).collect();
            for ((slot, kind), outcome) in attempts.into_iter().zip(key.round(at(ms), &commands)) {
                if let Some(first) = answers.insert(slot, outcome.clone()) {
                    let is_settled = outcome.verdict() == Verdict::Settled;
                    prop_assert!(first == outcome || is_settled && first.verdict() != Verdict::Applied);
                } else if kind == 2 {
                    prop_assert_eq!(outcome.verdict(), Verdict::Settled);
                } else if (-3..=9).contains(&(sum + by(slot))) {
                    sum += by(slot);
                    prop_assert_eq!(outcome.verdict(), Verdict::Applied);
                    prop_assert_eq!(Increment::parse(&outcome.answer), Some(sum));
                    prop_assert!(std::mem::replace(&mut version, outcome.version) < version);
                } else {
                    prop_assert_eq!(outcome.verdict(), Verdict::OutOfBounds);
                }
            }
            prop_assert_eq!(key.number(), sum);
        }
    }
}

#[test]
fn a_named_write_counts_once_within_the_window_however_many_follow() {
    let job = |slot| write(add(1), slot, 0, 0);
    let mut key = Key::default();
    let named = key.round(at(1), &Vec::from_iter((0..1_100).map(job)));
    let verdicts = Vec::from_iter(named.iter().map(Outcome::verdict));
    assert_eq!(verdicts[..1_024], [Verdict::Applied; 1_024]);
    assert_eq!(verdicts[1_024..], [Verdict::Crowded; 76]);

    // The clients' slots are not limited, and evict only each other.
    let slots = Vec::from_iter((2_000..3_500).map(|slot| write(add(1), slot, 1, 2)));
    key.round(at(2), &slots);
    assert_eq!(key.one(at(WINDOW_MS), job(0)), Verdict::Applied);
    assert_eq!(key.number(), 1_024 + 1_500);

    let later = write(add(1), 1_099, 0, WINDOW_MS + 2);
    assert_eq!(key.one(at(WINDOW_MS + 2), later), Verdict::Applied);
}

#[test]
fn a_repeat_is_unknown_only_if_something_as_young_was_forgotten() {
    let lost = |first_ms| retry(write(add(1), 9_999, 0, first_ms));
    let mut key = Key::default();
    for number in 1..=3_000 {
        key.one(at(1), write(add(1), number % 4, number, 1));
    }
    assert_eq!(key.one(at(2), lost(0)), Verdict::Applied);
    for slot in 10..1_040 {
        key.one(at(3), write(add(1), slot, 1, 3));
    }
    assert_eq!(
        key.one(at(4), retry(write(add(1), 10, 1, 3))),
        Verdict::Unknown
    );
    assert_eq!(
        key.one(at(4), retry(write(add(1), 5_000, 0, 4))),
        Verdict::Applied
    );
    // The first attempt of the retry arrives at last.
    assert_eq!(key.one(at(5), write(add(1), 9_999, 0, 5)), Verdict::Applied);
    assert_eq!(key.number(), 3_000 + 1 + 1_030 + 1);

    assert_eq!(
        key.one(at(2 * WINDOW_MS + 9_000), lost(9)),
        Verdict::Unknown
    );
    assert_eq!(
        key.one(at(2 * WINDOW_MS + 9_000), lost(WINDOW_MS + 9_001)),
        Verdict::Applied
    );
    let late = write(add(1), 5_000, 0, 4);
    assert_eq!(key.one(at(2 * WINDOW_MS + 9_000), late), Verdict::Unknown);
    assert!(key.register.body.unwrap().len() < 100);
}

proptest! {
    /// A node cannot see the time on the way, so the first attempt seems that much younger.
    #[test]
    fn a_repeat_is_not_applied_again_however_it_is_delayed_within_a_window(
        sent in 0..=WINDOW_MS,
        way in 0..=WINDOW_MS,
    ) {
        let mut key = Key::default();
        key.one(at(0), write(add(1), 1, 0, 0));
        key.one(at(sent + way), retry(write(add(1), 1, 0, way)));
        prop_assert_eq!(key.number(), 1);
    }
}

#[test]
fn a_plain_key_is_used_up_by_a_write_and_not_by_a_refusal() {
    let create = |ms| write(IfVersion::new(0, put("mine", 0)).call(), 1, 0, ms);
    let mut key = Key::default();
    key.one(at(0), write(put("theirs", 0), 2, 0, 0));
    assert_eq!(key.one(at(1), create(1)), Verdict::VersionDiffers);
    key.one(at(2), write(Put::default().call(), 3, 0, 2));
    assert_eq!(key.one(at(3), create(1)), Verdict::VersionDiffers);
    assert_eq!(key.one(at(3), create(3)), Verdict::Applied);
    let mut other = create(4);
    other.id += 1;
    assert_eq!(key.one(at(4), other), Verdict::Reused);
}

#[test]
fn a_refused_increment_stays_refused_although_its_repeat_does_not_say_so() {
    let take = |ms| write(Increment::new(-1, 0..=9, 0).call(), 1, 0, ms);
    let mut key = Key::default();
    assert_eq!(key.one(at(0), take(0)), Verdict::OutOfBounds);
    key.one(at(1), write(add(5), 2, 0, 1));
    assert_eq!(key.one(at(2), take(2)), Verdict::OutOfBounds);
}

#[test]
fn settling_ends_every_write_under_a_plain_key() {
    let mut key = Key::default();
    let refused = write(IfVersion::new(5, add(1)).call(), 1, 0, 0);
    assert_eq!(key.one(at(0), refused), Verdict::VersionDiffers);
    let settle = retry(write(Settle::default().call(), 1, 0, 1));
    assert_eq!(key.one(at(2), settle), Verdict::Settled);
    let mut delayed = write(add(1), 1, 0, 1);
    delayed.id += 1;
    assert_eq!(key.one(at(3), delayed), Verdict::Settled);
}

#[test]
fn a_write_from_before_the_receipts_is_not_applied_again() {
    let id = write(put("1", 0), 1, 0, 0).id;
    let register = Register {
        version: 1,
        body: Some("1".into()),
        time_ms: START_MS,
        recent: vec![RecentWrite { id, version: 1 }],
        ..Register::default()
    };
    let mut key = Key {
        register,
        ..Key::default()
    };

    key.one(at(1), write(add(1), 2, 0, 1));
    assert_eq!(
        key.one(at(2), retry(write(put("1", 0), 1, 0, 0))),
        Verdict::Applied
    );
    assert_eq!(
        key.one(at(2), retry(write(put("7", 0), 3, 0, 0))),
        Verdict::Unknown
    );
    assert_eq!(key.number(), 2);
}

#[test]
fn functions_refuse_what_they_cannot_do() {
    let mut unknown = add(1);
    unknown.name = "later".into();
    let bounded = |by| Increment::new(by, 0..=50, 0).call();
    for (value, call, verdict) in [
        (" 41\n", add(1), Verdict::Applied),
        ("1.5", add(1), Verdict::NotANumber),
        ("", add(1), Verdict::NotANumber),
        ("9223372036854775807", add(1), Verdict::OutOfBounds),
        ("80", bounded(-1), Verdict::Applied),
        ("80", bounded(1), Verdict::OutOfBounds),
        ("80", bounded(-81), Verdict::OutOfBounds),
        ("-5", bounded(1), Verdict::Applied),
        ("-5", bounded(-1), Verdict::OutOfBounds),
        ("-5", bounded(56), Verdict::OutOfBounds),
        (
            "1",
            IfVersion::new(7, add(1)).call(),
            Verdict::VersionDiffers,
        ),
        ("1", unknown, Verdict::Unsupported),
    ] {
        let mut key = Key::default();
        key.one(at(0), write(put(value, 0), 1, 0, 0));
        assert_eq!(key.one(at(0), write(call, 2, 0, 0)), verdict, "{value}");
    }
    let touch = write(Touch::new(5).call(), 1, 0, 0);
    assert_eq!(Key::default().one(at(0), touch), Verdict::NoValue);
}

#[test]
fn only_a_new_counter_gets_the_ttl() {
    let count = |slot| write(Increment::new(1, 0..=9, 100).call(), slot, 0, 0);
    let mut key = Key::default();
    for (ms, number) in [(0, 1), (100, 2), (101, 1)] {
        key.one(at(ms), count(ms));
        assert_eq!(key.number(), number);
    }
}

#[test]
fn a_lease_ends_by_the_clock_that_can_be_trusted() {
    // The process, its time of day, whether that is confirmed, and its monotonic time.
    let after = |looks: &[(u64, u64, bool, u64)]| {
        let mut key = Key::default();
        key.one(at(0), write(put("holder", 5_000), 1, 0, 0));
        let mut verdict = Verdict::Unknown;
        for &(process, ms, is_confirmed, monotonic_ms) in looks {
            let mut now = at(ms);
            now.process = process;
            now.monotonic_us = monotonic_ms * 1_000;
            now.confirmed_ms = now.confirmed_ms.filter(|_| is_confirmed);
            verdict = key.one(now, Command::new(Read::default().call()));
        }
        (verdict == Verdict::Applied).then(|| key.register.value().is_some())
    };
    let held = Some(true);
    let over = Some(false);
    let in_doubt = None;
    assert_eq!(after(&[(1, 900_000, true, 5_000)]), held);
    assert_eq!(after(&[(1, 0, false, 5_001)]), over);
    assert_eq!(after(&[(2, 5_999, true, 900_000)]), held);
    assert_eq!(after(&[(2, 6_000, true, 0)]), over);
    assert_eq!(after(&[(2, 4_999, false, 0)]), held);
    let seen = (2, 900_000, false, 70);
    assert_eq!(after(&[seen, (2, 900_000, false, 5_070)]), in_doubt);
    assert_eq!(after(&[seen, (2, 900_000, false, 5_071)]), over);
}
