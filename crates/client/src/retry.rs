//! Decides on the retries and hedges of one request. It is a state machine without I/O: events go
//! in, and the next step comes out.
//!
//! A *hedge* is a second attempt of a read, sent while the first one is still unanswered. A
//! *resend* sends an attempt again that a node has refused for its deadline, and counts as no
//! retry. A *token* is here a unit of a [`Budget`], not the hash of a key.

use std::time::{Duration, Instant};

use dynamokv_api::{Failure, Method};
use dynamokv_outbox::Backoff;
use dynamokv_quorum::{ErrorKind, Retry};
use dynamokv_ring::NodeId;

use crate::budget::Budget;
use crate::transport::{AttemptError, Cause};
use crate::{ClientConfig, Details, Error, Reason};

/// Whether a request may be retried when its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// May always be retried.
    Read,
    /// May be retried if `retryable`, or if it was not applied.
    Write { retryable: bool },
}

/// The next step of a request.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Send the request, then call [`RetryState::sent`], or [`RetryState::no_node_left`] if all
    /// nodes were tried.
    Send(Attempt),
    /// Wait until then, or until an attempt ends.
    Wait(Instant),
    /// The request has failed.
    Fail(Error),
}

/// An attempt to make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// The node to use; `None` for the best one that was not tried yet.
    pub(crate) node: Option<NodeId>,
    /// Its timeout.
    pub(crate) timeout: Duration,
}

/// The kind of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    First,
    Retry,
    Hedge,
    /// The last attempt once more; see [`RetryState::resend`].
    Again,
}

/// The state of one request.
pub(crate) struct RetryState {
    kind: Kind,
    deadline: Instant,
    attempt_timeout: Duration,
    /// Further time for an attempt, such as for sending a large request.
    sending: Duration,
    /// The timeout of the latest attempt.
    last_timeout: Duration,
    attempts_left: u32,
    pauses: Pauses,
    /// When to send next, and to which node; `None` while an attempt is in flight.
    due: Option<(Instant, Option<NodeId>)>,
    hedge_at: Option<Instant>,
    /// Whether the attempt that is about to be sent is a hedge.
    hedging: bool,
    /// Whether the attempt that is about to be sent is a resend.
    resending: bool,
    /// How often the last attempt was sent again.
    resends: u8,
    in_flight: u32,
    sent: u32,
    tried: Vec<NodeId>,
    /// Whether an attempt may have been applied.
    uncertain: bool,
    /// Whether the caller has sent this write before, with an unknown outcome.
    is_retry: bool,
    /// Whether the node that reports an unknown outcome gets the next attempt.
    stays: bool,
    /// Whether the next retry at another node takes no token.
    moves_freely: bool,
    finished: bool,
    /// The failure from which the error of the request is made.
    last: Option<AttemptError>,
}

impl RetryState {
    /// Creates the state of a request of `bytes` bytes. `timeout` covers all attempts; a read is
    /// hedged after `hedge_after`; `seed` is for the jitter.
    pub(crate) fn new(
        (kind, bytes): (Kind, usize),
        config: &ClientConfig,
        now: Instant,
        timeout: Duration,
        hedge_after: Option<Duration>,
        seed: u64,
    ) -> Self {
        Self {
            kind,
            deadline: now + timeout,
            attempt_timeout: config.attempt_timeout,
            sending: Duration::from_secs(bytes as u64) / SLOWEST_LINE,
            last_timeout: timeout,
            attempts_left: config.attempts_max,
            pauses: Pauses::new(config, seed),
            due: Some((now, None)),
            hedge_at: hedge_after.and_then(|after| now.checked_add(after)),
            hedging: false,
            resending: false,
            resends: 0,
            in_flight: 0,
            sent: 0,
            tried: Vec::new(),
            uncertain: false,
            is_retry: false,
            stays: true,
            moves_freely: true,
            finished: false,
            last: None,
        }
    }

    /// Returns the next step. A hedge takes a token from `hedges`.
    pub(crate) fn step(&mut self, now: Instant, hedges: &mut Budget) -> Step {
        let left = self.deadline.saturating_duration_since(now);
        if self.finished || left.is_zero() {
            return Step::Fail(self.error());
        }
        let timeout = self.timeout_of_attempt(left);
        if let Some((at, node)) = self.due {
            if now < at {
                return Step::Wait(at.min(self.deadline));
            }
            self.last_timeout = timeout;
            return Step::Send(Attempt { node, timeout });
        }
        if let Some(at) = self.hedge_at {
            if now < at {
                return Step::Wait(at.min(self.deadline));
            }
            self.hedge_at = None;
            if hedges.spend() {
                self.hedging = true;
                let node = None;
                self.last_timeout = timeout;
                return Step::Send(Attempt { node, timeout });
            }
        }
        Step::Wait(self.deadline)
    }

    /// Returns the timeout of an attempt: longer for more data, but a quarter of the time left is
    /// kept for another attempt.
    fn timeout_of_attempt(&self, left: Duration) -> Duration {
        let wanted = self.attempt_timeout.saturating_add(self.sending);
        let wanted = wanted.min(left * 3 / 4);
        left.min(wanted.max(self.attempt_timeout))
    }

    /// Records that an attempt was sent.
    pub(crate) fn sent(&mut self, node: NodeId) -> Sent {
        self.due = None;
        self.in_flight += 1;
        if std::mem::take(&mut self.resending) {
            return Sent::Again;
        }

        let sent = match (std::mem::take(&mut self.hedging), self.sent) {
            (true, _) => Sent::Hedge,
            (false, 0) => Sent::First,
            (false, _) => Sent::Retry,
        };
        if sent != Sent::Hedge {
            self.attempts_left = self.attempts_left.saturating_sub(1);
        }
        self.sent += 1;
        self.resends = 0;
        self.tried.push(node);
        sent
    }

    /// Makes an attempt due again at once, which `node` has refused only for its deadline. That
    /// counts as no retry. Returns `false` if it has happened too often.
    pub(crate) fn resend(&mut self, node: NodeId, now: Instant) -> bool {
        if self.resends == RESENDS_MAX {
            return false;
        }

        self.resends += 1;
        self.resending = true;
        self.in_flight = self.in_flight.saturating_sub(1);
        self.due = Some((now, Some(node)));
        true
    }

    /// Returns whether the next step is to send the first attempt, or to send it again.
    pub(crate) fn is_first_due(&self) -> bool {
        self.sent == u32::from(self.resending)
    }

    /// Ends the request with the refusal of its caller's deadline. That caller accounts for its own
    /// earlier attempts, and needs the refusal as it is.
    pub(crate) fn refuse(&mut self, refusal: AttemptError) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.is_retry = false;
        self.last = Some(refusal);
        self.finished = true;
    }

    /// Ends the request with this error. Attempts in flight may still be applied.
    pub(crate) fn abandon(&mut self, error: AttemptError) {
        self.last = Some(error);
        self.finished = true;
    }

    /// Gives each attempt three quarters of the time left, for a request that gains nothing if an
    /// attempt is ended early.
    pub(crate) fn prolong_attempts(&mut self) {
        self.sending = Method::TIMEOUT_MAX;
    }

    /// Records that the caller has sent the write before, with an unknown outcome.
    pub(crate) fn begin_as_retry(&mut self) {
        self.is_retry = true;
    }

    /// Lets a write with an unknown outcome be retried at another node, not at the one that has
    /// reported it. This is for a linearizable key, which recognizes a retry at any node, and for a
    /// node that the client avoids.
    pub(crate) fn retry_anywhere(&mut self) {
        self.stays = false;
    }

    /// Disables the hedge.
    pub(crate) fn disable_hedge(&mut self) {
        self.hedge_at = None;
    }

    /// All nodes were tried: start again after a pause, or skip the hedge.
    pub(crate) fn no_node_left(&mut self, now: Instant) {
        if !std::mem::take(&mut self.hedging) {
            self.tried.clear();
            self.due = Some((now + self.pauses.next(), None));
        }
    }

    /// Records a failed attempt. Another one takes a token from `retries`, unless this one never
    /// reached a node. A request also moves to another node once without a token: when a node
    /// fails, more requests fail at once than any budget could pay for.
    pub(crate) fn failed(
        &mut self,
        node: NodeId,
        failed: AttemptError,
        now: Instant,
        retries: &mut Budget,
    ) {
        self.in_flight = self.in_flight.saturating_sub(1);
        let cause = failed.cause;
        self.uncertain |= self.kind != Kind::Read && retry(cause) == Retry::IfIdempotent;

        // What a node has said tells more than that another one was not reached. The replicas that
        // a read lacks also tell more than an attempt that the deadline may have cut short.
        let tells_more = |last: &AttemptError| match cause {
            Cause::NotSent => matches!(last.cause, Cause::Said(_)),
            Cause::Lost => self.kind == Kind::Read && last.failure.reason == Reason::Unreadable,
            Cause::Said(_) => false,
        };
        if !self.last.as_ref().is_some_and(tells_more) {
            self.last = Some(failed);
        }
        let next = match after(self.kind, cause) {
            // The same node gets only one retry: if it is cut off from the others, it reports an
            // unknown outcome each time.
            Next::SameLater if !std::mem::take(&mut self.stays) => Next::ElsewhereLater,
            Next::SameLater if retries.is_empty() => Next::ElsewhereLater,
            next => next,
        };
        if next == Next::Fail {
            self.finished = true;
            return;
        }
        // The other attempt continues.
        if self.in_flight > 0 {
            return;
        }
        self.hedge_at = None;
        let moves = next != Next::SameLater && cause != Cause::Said(ErrorKind::Overloaded);
        // An attempt that was never sent has added no load to the cluster.
        let is_free = cause == Cause::NotSent || (moves && std::mem::take(&mut self.moves_freely));
        if self.attempts_left == 0 || !(is_free || retries.spend()) {
            self.finished = true;
            return;
        }
        self.due = Some(match next {
            Next::Elsewhere => (now, None),
            Next::ElsewhereLater => (now + self.pauses.next(), None),
            Next::SameLater | Next::Fail => (now + self.pauses.next(), Some(node)),
        });
    }

    /// Returns whether an attempt may have been applied.
    pub(crate) fn is_uncertain(&self) -> bool {
        self.uncertain || self.is_retry
    }

    /// The timeout of the latest attempt.
    pub(crate) fn last_timeout(&self) -> Duration {
        self.last_timeout
    }

    /// Returns whether two attempts are in flight.
    pub(crate) fn is_hedged(&self) -> bool {
        self.in_flight > 1
    }

    /// The nodes tried in this round.
    pub(crate) fn tried(&self) -> &[NodeId] {
        &self.tried
    }

    /// How often the request was sent.
    pub(crate) fn attempts(&self) -> u32 {
        self.sent
    }

    /// Returns the error of the whole request. Its kind accounts for all attempts, not only the
    /// last.
    fn error(&mut self) -> Error {
        let silent = self.in_flight > 0;
        let failed = self.last.take().unwrap_or_else(|| {
            let cause = if silent { Cause::Lost } else { Cause::NotSent };
            AttemptError::new(cause, "no answer within the timeout")
        });
        let is_write = self.kind != Kind::Read;
        // A linearizable key's final refusal holds for all attempts. Otherwise one attempt that may
        // have been applied makes the whole outcome unknown, whatever the last one says.
        let kind = match failed.cause {
            Cause::Said(kind) if failed.failure.is_final() => kind,
            _ if self.is_retry && !is_mistaken(&failed.failure) => ErrorKind::Unknown,
            _ if self.uncertain || (is_write && silent) => ErrorKind::Unknown,
            // A failed read has no effect that could be unknown.
            Cause::NotSent | Cause::Lost | Cause::Said(ErrorKind::Unknown) => ErrorKind::NotApplied,
            Cause::Said(kind) => kind,
        };
        let mut details = Details::of(failed.failure, self.sent);
        if kind == ErrorKind::Unknown && failed.cause != Cause::Said(kind) {
            match retry(failed.cause) {
                Retry::IfIdempotent => details.clear_cause(),
                Retry::Safe | Retry::Never => details.note_earlier_attempt(),
            }
        }
        Error::of(kind, details)
    }
}

/// Returns whether the caller must correct the request or its setup. A caller that retries what is
/// unknown would never stop if it were not told so.
fn is_mistaken(failure: &Failure) -> bool {
    matches!(
        (failure.kind, failure.reason),
        (ErrorKind::Invalid | ErrorKind::Denied, _)
            | (
                ErrorKind::Precondition,
                Reason::FeatureOff | Reason::KeyspaceUnknown
            )
    )
}

/// Pauses between attempts: exponential backoff. Half of each pause is random, the longest ones
/// too, so that clients that failed together do not return together.
pub(crate) struct Pauses {
    limits: Backoff,
    failures: u32,
    random: fastrand::Rng,
}

impl Pauses {
    pub(crate) fn new(config: &ClientConfig, seed: u64) -> Self {
        Self {
            limits: Backoff {
                min: config.backoff_min * 2,
                max: config.backoff_max,
            },
            failures: 0,
            random: fastrand::Rng::with_seed(seed),
        }
    }

    pub(crate) fn next(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let max = self.limits.after(self.failures);
        max.mul_f64((1.0 + self.random.f64()) / 2.0)
    }
}

/// Where and when a request goes after a failed attempt. "Later" means after a backoff pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Fail,
    Elsewhere,
    ElsewhereLater,
    /// The same node: it remembers the first attempt.
    SameLater,
}

/// Returns where a request goes after an attempt has failed with `cause`.
fn after(kind: Kind, cause: Cause) -> Next {
    match (kind, retry(cause)) {
        (_, Retry::Never) => Next::Fail,
        (_, Retry::Safe) if cause == Cause::NotSent => Next::Elsewhere,
        (_, Retry::Safe) => Next::ElsewhereLater,
        (Kind::Write { retryable: false }, Retry::IfIdempotent) => Next::Fail,
        (Kind::Write { retryable: true }, _) if cause == Cause::Said(ErrorKind::Unknown) => {
            Next::SameLater
        }
        (_, Retry::IfIdempotent) => Next::Elsewhere,
    }
}

/// Returns whether it is safe to retry after a failure with this cause.
pub(crate) fn retry(cause: Cause) -> Retry {
    match cause {
        Cause::NotSent => Retry::Safe,
        Cause::Lost => Retry::IfIdempotent,
        Cause::Said(kind) => kind.retry(),
    }
}

/// How often one attempt is sent again.
const RESENDS_MAX: u8 = 3;
/// Least throughput that is assumed, in bytes per second.
const SLOWEST_LINE: u32 = 64 << 10;

#[cfg(test)]
mod tests;
