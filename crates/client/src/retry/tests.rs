use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::Outcome;

fn causes() -> impl Strategy<Value = Cause> {
    prop::sample::select(vec![
        Cause::NotSent,
        Cause::Lost,
        Cause::Said(ErrorKind::Invalid),
        Cause::Said(ErrorKind::Precondition),
        Cause::Said(ErrorKind::NotApplied),
        Cause::Said(ErrorKind::Unknown),
        Cause::Said(ErrorKind::Overloaded),
        Cause::Said(ErrorKind::Damaged),
        Cause::Said(ErrorKind::Internal),
    ])
}

fn kinds() -> impl Strategy<Value = Kind> {
    prop::sample::select(vec![
        Kind::Read,
        Kind::Write { retryable: true },
        Kind::Write { retryable: false },
    ])
}

/// Whether a node may have applied a write that failed in this way.
fn may_be_applied(cause: Cause) -> bool {
    match cause {
        Cause::Lost => true,
        Cause::NotSent => false,
        Cause::Said(kind) => matches!(
            kind,
            ErrorKind::Unknown | ErrorKind::Damaged | ErrorKind::Internal
        ),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// For any failures at any times: the request ends in time, stays within its attempts, is only
    /// retried if that is safe, and reports "not applied" only if that is true.
    #[test]
    fn any_failures_end_in_time_with_a_true_outcome(
        kind in kinds(),
        failures in prop::collection::vec((causes(), 0..1_500_u64), 40),
        nodes in 1..5_u64,
        hedge_after in prop::option::of(0..300_u64),
        retries in 0..6_u32,
        hedges in 0..2_u32,
        seed in any::<u64>(),
    ) {
        let config = ClientConfig::default();
        let hedge_after = hedge_after.filter(|_| kind == Kind::Read).map(Duration::from_millis);
        let start = Instant::now();
        let timeout = Duration::from_secs(4);
        let mut operation = RetryState::new((kind, 0), &config, start, timeout, hedge_after, seed);
        let mut retries = Budget::new(0.0, retries);
        let mut hedges = Budget::new(0.0, hedges);
        let mut now = start;
        let mut failures = failures.into_iter();
        // Time, node and cause of failure of each attempt in flight.
        let mut in_flight: Vec<(Instant, NodeId, Cause)> = Vec::new();
        let mut failed: Vec<Cause> = Vec::new();
        let mut sent = 0_u32;
        let error = loop {
            match operation.step(now, &mut hedges) {
                Step::Fail(error) => break error,
                Step::Send(attempt) => {
                    prop_assert!(now + attempt.timeout <= start + timeout);
                    prop_assert!(attempt.timeout <= config.attempt_timeout);
                    let fresh = (1..=nodes).map(NodeId).find(|node| !operation.tried().contains(node));
                    let Some(node) = attempt.node.or(fresh) else {
                        operation.no_node_left(now);
                        continue;
                    };
                    if kind == (Kind::Write { retryable: false }) {
                        prop_assert!(!failed.iter().any(|cause| may_be_applied(*cause)), "sent again after {:?}", failed);
                    }
                    if kind != Kind::Read {
                        prop_assert!(in_flight.is_empty(), "two attempts of a write at once");
                    }
                    operation.sent(node);
                    sent += 1;
                    let (cause, after) = failures.next().unwrap();
                    let after = Duration::from_millis(after).min(attempt.timeout);
                    in_flight.push((now + after, node, cause));
                }
                Step::Wait(until) => {
                    prop_assert!(until > now, "waits for the past");
                    in_flight.sort();
                    match in_flight.first().copied() {
                        Some((at, node, cause)) if at <= until => {
                            in_flight.remove(0);
                            now = now.max(at);
                            failed.push(cause);
                            operation.failed(node, AttemptError::new(cause, "no"), now, &mut retries);
                        }
                        _ => now = until,
                    }
                }
            }
        };
        prop_assert!(now <= start + timeout);
        prop_assert!(sent <= config.attempts_max + 1);
        let possible = kind != Kind::Read
            && (failed.iter().any(|cause| may_be_applied(*cause)) || !in_flight.is_empty());
        prop_assert_eq!(error.outcome() == Outcome::Unknown, possible, "{:?} after {:?}", error, failed);
        prop_assert_eq!(error.details().unwrap().attempts, sent);
    }
}

impl PartialOrd for Cause {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Cause {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        format!("{self:?}").cmp(&format!("{other:?}"))
    }
}

/// A request to three nodes, driven by hand.
struct Driven {
    operation: RetryState,
    retries: Budget,
    hedges: Budget,
    now: Instant,
}

impl Driven {
    fn new(kind: Kind, hedge_after: Option<Duration>) -> Self {
        let config = ClientConfig::default();
        let now = Instant::now();
        let timeout = Duration::from_secs(4);
        Self {
            operation: RetryState::new((kind, 0), &config, now, timeout, hedge_after, 7),
            retries: Budget::new(0.0, 10),
            hedges: Budget::new(0.0, 10),
            now,
        }
    }

    fn step(&mut self) -> Step {
        self.operation.step(self.now, &mut self.hedges)
    }

    /// Sends to the required node, or to the first that was not tried. Returns the node.
    fn send(&mut self) -> NodeId {
        loop {
            match self.step() {
                Step::Wait(until) => self.now = until,
                Step::Send(attempt) => {
                    let tried: BTreeSet<NodeId> = self.operation.tried().iter().copied().collect();
                    let fresh = (1..=3).map(NodeId).find(|node| !tried.contains(node));
                    let node = attempt.node.or(fresh).unwrap();
                    self.operation.sent(node);
                    return node;
                }
                Step::Fail(error) => panic!("{error}"),
            }
        }
    }

    fn fail(&mut self, node: NodeId, cause: Cause) {
        self.operation.failed(
            node,
            AttemptError::new(cause, "no"),
            self.now,
            &mut self.retries,
        );
    }
}

#[test]
fn an_unreachable_node_costs_neither_time_nor_budget() {
    let mut driven = Driven::new(Kind::Write { retryable: false }, None);
    driven.retries = Budget::new(0.0, 0);
    let start = driven.now;
    for node in [1, 2, 3] {
        assert_eq!(driven.send(), NodeId(node));
        driven.fail(NodeId(node), Cause::NotSent);
    }
    assert_eq!(driven.now, start);
}

#[test]
fn a_write_with_unknown_outcome_is_retried_at_the_same_node() {
    let mut driven = Driven::new(Kind::Write { retryable: true }, None);
    let start = driven.now;
    let first = driven.send();
    driven.fail(first, Cause::Said(ErrorKind::Unknown));
    assert_eq!(driven.send(), first);
    assert!(driven.now >= start + Duration::from_millis(10));
    driven.fail(first, Cause::Lost);
    assert_ne!(
        driven.send(),
        first,
        "if it does not answer, another node is used"
    );
}

#[test]
fn a_write_leaves_a_node_that_keeps_reporting_an_unknown_outcome() {
    for (is_linearizable, expected) in [(false, [1, 1, 2]), (true, [1, 2, 3])] {
        let mut driven = Driven::new(Kind::Write { retryable: true }, None);
        if is_linearizable {
            driven.operation.retry_anywhere();
        }
        for node in expected.map(NodeId) {
            assert_eq!(driven.send(), node);
            driven.fail(node, Cause::Said(ErrorKind::Unknown));
        }
    }
}

#[test]
fn a_request_moves_to_another_node_once_without_budget() {
    let write = Kind::Write { retryable: true };
    for (kind, cause, attempts) in [
        (write, Cause::Lost, 2),
        (write, Cause::Said(ErrorKind::Unknown), 2),
        (write, Cause::Said(ErrorKind::Overloaded), 1),
        (Kind::Read, Cause::Lost, 2),
        (Kind::Read, Cause::Said(ErrorKind::NotApplied), 2),
    ] {
        let mut driven = Driven::new(kind, None);
        driven.retries = Budget::new(0.0, 0);
        for _ in 0..attempts {
            let node = driven.send();
            driven.fail(node, cause);
        }
        assert!(matches!(driven.step(), Step::Fail(_)), "{cause:?}");
    }
}

#[test]
fn only_a_final_refusal_ends_the_uncertainty() {
    use ErrorKind::{Invalid, Precondition, Unknown};
    // The refusal, and the error after a lost attempt and for a caller's retry.
    for (kind, reason, after_loss, of_retry) in [
        (Precondition, Reason::Settled, Precondition, Precondition),
        (
            Precondition,
            Reason::OutOfBounds,
            Precondition,
            Precondition,
        ),
        (Precondition, Reason::NotFound, Unknown, Unknown),
        (Precondition, Reason::FeatureOff, Unknown, Precondition),
        (Invalid, Reason::KeyspaceKind, Unknown, Invalid),
    ] {
        for (is_retry, expected) in [(false, after_loss), (true, of_retry)] {
            let mut driven = Driven::new(Kind::Write { retryable: true }, None);
            if is_retry {
                driven.operation.begin_as_retry();
            } else {
                let node = driven.send();
                driven.fail(node, Cause::Lost);
            }
            let node = driven.send();
            let refusal = AttemptError::said(Failure::new(kind, reason, "no"), None);
            let operation = &mut driven.operation;
            operation.failed(node, refusal, driven.now, &mut driven.retries);
            assert_eq!(operation.error().kind(), expected, "{reason:?}");
        }
    }
}

#[test]
fn a_slow_read_is_hedged_once() {
    let mut driven = Driven::new(Kind::Read, Some(Duration::from_millis(20)));
    let start = driven.now;
    let first = driven.send();
    let second = driven.send();
    assert_ne!(first, second);
    assert_eq!(driven.now, start + Duration::from_millis(20));
    // One failure does not cause a third attempt while the other is in flight.
    driven.fail(first, Cause::Lost);
    assert!(matches!(driven.step(), Step::Wait(_)));
    driven.fail(second, Cause::Lost);
    assert_eq!(driven.send(), NodeId(3));
}

#[test]
fn an_empty_budget_prevents_retries_and_hedges() {
    let mut driven = Driven::new(Kind::Read, Some(Duration::from_millis(20)));
    driven.retries = Budget::new(0.0, 0);
    driven.hedges = Budget::new(0.0, 0);
    let first = driven.send();
    driven.now += Duration::from_millis(30);
    assert!(matches!(driven.step(), Step::Wait(_)), "no hedge");
    driven.fail(first, Cause::Said(ErrorKind::Overloaded));
    let Step::Fail(error) = driven.step() else {
        panic!("no error");
    };
    assert!(matches!(error, Error::Overloaded(_)), "{error}");
}

#[test]
fn timeouts_grow_with_the_request_but_leave_time_for_another_attempt() {
    let first = |bytes, seconds| {
        let config = ClientConfig::default();
        let now = Instant::now();
        let timeout = Duration::from_secs(seconds);
        let size = (Kind::Write { retryable: true }, bytes);
        let mut operation = RetryState::new(size, &config, now, timeout, None, 7);
        match operation.step(now, &mut Budget::new(0.0, 0)) {
            Step::Send(attempt) => attempt.timeout.as_millis(),
            step => panic!("{step:?}"),
        }
    };
    for (bytes, seconds, millis) in [
        (0, 4, 1_000),
        (64 << 10, 4, 2_000),
        (4 << 20, 4, 3_000),
        (4 << 20, 60, 45_000),
        (4 << 20, 1, 1_000),
    ] {
        assert_eq!(first(bytes, seconds), millis, "{bytes} bytes, {seconds} s");
    }
}

#[test]
fn even_the_longest_pauses_are_random() {
    let config = ClientConfig::default();
    let pauses = |seed| {
        let mut pauses = Pauses::new(&config, seed);
        (0..12).map(|_| pauses.next()).collect::<Vec<_>>()
    };
    let one = pauses(1);
    let other = pauses(2);
    for (at, (one, other)) in one.iter().zip(&other).enumerate() {
        assert_ne!(one, other, "pause {at}");
        let greatest = (config.backoff_min * 2_u32.pow(at as u32 + 1)).min(config.backoff_max);
        for pause in [one, other] {
            assert!((greatest / 2..=greatest).contains(pause), "{at}: {pause:?}");
        }
    }
}

#[test]
fn the_error_has_the_answer_of_a_node_although_a_later_one_was_not_reached() {
    let config = ClientConfig::default();
    let now = Instant::now();
    let timeout = Duration::from_secs(4);
    let mut operation = RetryState::new((Kind::Read, 0), &config, now, timeout, None, 1);
    let mut retries = Budget::new(0.0, 5);
    let said = AttemptError::new(Cause::Said(ErrorKind::NotApplied), "no majority");
    for (node, failed) in [(1, said), (2, AttemptError::new(Cause::NotSent, "refused"))] {
        operation.sent(NodeId(node));
        operation.failed(NodeId(node), failed, now, &mut retries);
    }
    let error = operation.error().to_string();
    assert!(error.contains("no majority"), "{error}");
}

#[test]
fn a_read_names_the_owners_that_it_lacks_although_its_last_attempt_timed_out() {
    let config = ClientConfig::default();
    let now = Instant::now();
    let mut operation = RetryState::new((Kind::Read, 0), &config, now, config.timeout, None, 1);
    let mut retries = Budget::new(0.0, 5);

    let mut said = AttemptError::new(Cause::Said(ErrorKind::NotApplied), "n4 is down");
    said.failure.reason = Reason::Unreadable;
    for (node, failed) in [(1, said), (2, AttemptError::new(Cause::Lost, "no answer"))] {
        operation.sent(NodeId(node));
        operation.failed(NodeId(node), failed, now, &mut retries);
    }

    let error = operation.error().to_string();
    assert!(error.contains("n4 is down"), "{error}");
}
