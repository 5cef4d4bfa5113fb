//! Receipts: the answers that a register keeps, so that a retried write is applied only once.
//!
//! A caller numbers its writes within a *slot* ([`Command::slot`]; not the acceptor's `Slot`), or
//! uses a plain idempotency key, which is a slot with the number 0. The register keeps the last
//! answer of each slot as part of its value, so every proposer finds it. Receipts are forgotten
//! after two idempotency windows, or when there are too many; the register notes up to which time.
//!
//! The *window* is the time for which a caller may retry. A *settlement* is a retry that fetches
//! the answer of a write, or else keeps the write from ever being applied.
//!
//! The proposer's clock is uncertain. `Now::bounds_ms` are the earliest and the latest that it may
//! be, and `Now::confirmed_ms` is a time that has certainly come. Either may be unknown.
//!
//! Invariant: an attempt that is known to be a retry, or that a retry has overtaken, is never
//! applied a second time. If its receipt may have been forgotten, its outcome is unknown.
//! A write with a plain key may come again without saying so, and its receipt is never evicted
//! within the window.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use bytes::Bytes;
use dynamokv_storage::planted;
use prost::Message;

use crate::{Command, Now, Outcome, Verdict};

/// Number of receipts that a register keeps, besides those that must stay.
const SLOTS_MAX: usize = 1_024;
/// Greatest number of writes with plain idempotency keys that a register takes within one window.
pub const NAMED_RECEIPTS_MAX: usize = 1_024;
/// Answers up to this size are always kept whole.
const SHORT_BYTES_MAX: usize = 64;
/// Limit of all longer answers together, since each round writes all answers again.
const LONG_BYTES_MAX: usize = 64 << 10;
/// The timestamp that a proposer uses if it does not know the time. It lies in the future, so
/// nothing is forgotten early, until [`Receipts::age`] replaces it.
pub(crate) const UNDATED: u64 = u64::MAX;

/// The receipts of one register.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Receipts {
    /// Oldest first.
    #[prost(message, repeated, tag = "1")]
    kept: Vec<Receipt>,
    /// No answer after this time was forgotten; 0 if none was.
    #[prost(uint64, tag = "2")]
    forgotten_ms: u64,
    /// The same time for the writes that were retried, whose first attempts may still arrive.
    #[prost(uint64, tag = "3")]
    forgotten_retry_ms: u64,
}

/// The answer to the last write of one slot.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Receipt {
    #[prost(fixed64, tag = "1")]
    slot: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(fixed64, tag = "3")]
    id: u64,
    /// An upper bound of the time at which the answer was given.
    #[prost(uint64, tag = "4")]
    time_ms: u64,
    /// Whether other attempts may still be on their way.
    #[prost(bool, tag = "5")]
    is_repeated: bool,
    #[prost(message, required, tag = "6")]
    outcome: Outcome,
}

impl Receipt {
    /// Returns whether only this receipt keeps its write from being applied again.
    fn must_stay(&self, now: &Now) -> bool {
        let has_ended = |ms| self.time_ms.saturating_add(now.window_ms) < ms;
        self.number == 0
            && matches!(self.outcome.verdict(), Verdict::Applied | Verdict::Settled)
            && !now.confirmed_ms.is_some_and(has_ended)
    }
}

impl Receipts {
    /// Creates receipts that know nothing of the writes up to this time.
    pub(crate) fn after(forgotten_ms: u64) -> Self {
        Self {
            forgotten_ms,
            ..Self::default()
        }
    }

    /// Returns whether the writes from before the first receipt need not be recognized any more.
    /// Had they left receipts, those would be gone by now: two windows have passed, or all slots
    /// are in use.
    pub(crate) fn has_outlasted_retries(&self, now: &Now) -> bool {
        let end_ms = self.forgotten_ms.saturating_add(now.kept_ms());
        Some(end_ms) < now.confirmed_ms || self.kept.len() >= SLOTS_MAX
    }

    /// Forgets what is older than two windows, and dates back what lies in the future.
    pub(crate) fn age(&mut self, now: &Now) {
        let (Some(confirmed_ms), Some((_, latest_ms))) = (now.confirmed_ms, now.bounds_ms) else {
            return;
        };

        self.forgotten_ms = self.forgotten_ms.min(latest_ms);
        self.forgotten_retry_ms = self.forgotten_retry_ms.min(latest_ms);
        for receipt in &mut self.kept {
            receipt.time_ms = receipt.time_ms.min(latest_ms);
        }

        let is_old = |at: &mut Receipt| Some(at.time_ms) < now.forgettable_ms();
        let old = self.kept.extract_if(.., is_old);
        if let Some(is_repeated) = old.map(|receipt| receipt.is_repeated).max() {
            self.forget(confirmed_ms.saturating_sub(now.window_ms), is_repeated);
        }
    }

    /// Notes that answers up to `until_ms` may have been forgotten.
    fn forget(&mut self, until_ms: u64, is_repeated: bool) {
        self.forgotten_ms = self.forgotten_ms.max(until_ms);
        if is_repeated {
            self.forgotten_retry_ms = self.forgotten_retry_ms.max(until_ms);
        }
    }

    /// Returns the answer that an earlier attempt has fixed. `was_proposed` if this proposer has
    /// sent the command in a round that it could not finish.
    pub(crate) fn find(&self, command: &Command, was_proposed: bool, now: &Now) -> Option<Outcome> {
        let unknown = || Outcome::new(Verdict::Unknown, 0);
        let Some(receipt) = self.kept.iter().find(|at| Some(at.slot) == command.slot) else {
            return self
                .may_have_forgotten(command, was_proposed, now)
                .then(unknown);
        };

        // A higher number is a new write. The answer to a lower one was overwritten.
        if receipt.number != command.number {
            return (receipt.number > command.number).then(unknown);
        }

        let is_same = receipt.id == command.id || command.call.is_settle();
        match receipt.outcome.verdict() {
            Verdict::Applied if !is_same => Some(Outcome::new(Verdict::Reused, 0)),
            Verdict::Applied | Verdict::Settled => Some(receipt.outcome.clone()),
            // A refusal does not use up a plain key, so a write with it could still be applied. The
            // settlement must run, and leave its own receipt.
            _ if command.number == 0 && command.call.is_settle() => None,
            // A program that waits for a lock sends the same put with the same plain key until it
            // succeeds. So the refusal binds only what may be an attempt of the refused request.
            Verdict::VersionDiffers | Verdict::NoValue => {
                let is_attempt = command.number > 0
                    || command.is_retry
                    || receipt.is_repeated
                    || command.first_ms <= receipt.time_ms;
                (is_same && is_attempt).then(|| receipt.outcome.clone())
            }
            _ => is_same.then(|| receipt.outcome.clone()),
        }
    }

    /// Returns whether another attempt of a command without a receipt may have had one.
    fn may_have_forgotten(&self, command: &Command, was_proposed: bool, now: &Now) -> bool {
        if !command.is_retry && !was_proposed {
            // A first attempt can only have been overtaken by its own retry.
            return (1..=self.forgotten_retry_ms).contains(&command.first_ms);
        }

        let is_beyond_window = command.first_ms.saturating_add(now.window_ms) < now.ms;
        // After the clock has leapt ahead, the first attempt seems younger than the receipts that
        // were evicted, even if its own is among them.
        let may_have_leapt = now.confirmed_ms.is_none() && self.kept.len() >= SLOTS_MAX;
        self.forgotten_ms > 0
            && (command.first_ms <= self.forgotten_ms || is_beyond_window || may_have_leapt)
    }

    /// Marks the receipt of a command as retried. Returns whether that has changed it.
    pub(crate) fn note_retry(&mut self, command: &Command) -> bool {
        let is_own =
            |at: &&mut Receipt| (Some(at.slot), at.number) == (command.slot, command.number);
        let receipt = self.kept.iter_mut().find(is_own);
        receipt.is_some_and(|receipt| !std::mem::replace(&mut receipt.is_repeated, true))
    }

    /// Returns whether the receipt of a command could be kept for as long as it must. Only plain
    /// idempotency keys are limited, since only their receipts cannot be evicted.
    pub(crate) fn has_room_for(&self, command: &Command, now: &Now) -> bool {
        command.number > 0
            || self.kept.len() < NAMED_RECEIPTS_MAX
            || self.count_staying(now) < NAMED_RECEIPTS_MAX
    }

    fn count_staying(&self, now: &Now) -> usize {
        self.kept.iter().filter(|it| it.must_stay(now)).count()
    }

    /// Stores the answer to a command, in place of the last one of its slot.
    pub(crate) fn keep(&mut self, slot: u64, command: &Command, outcome: Outcome, now: &Now) {
        if outcome.verdict() == Verdict::Settled && planted::is("settlement-not-kept") {
            return;
        }

        // The new receipt inherits `is_repeated`: late attempts of the slot's previous write are
        // recognized only by its higher number.
        let last = self.kept.iter().position(|receipt| receipt.slot == slot);
        let last = last.map(|at| self.kept.remove(at));
        let follows_retry = last.is_some_and(|last| last.is_repeated && last.number > 0);

        while self.kept.len() >= SLOTS_MAX && self.kept.len() >= SLOTS_MAX + self.count_staying(now)
        {
            self.evict(now);
        }

        let is_long = outcome.answer.len() > SHORT_BYTES_MAX;
        self.kept.push(Receipt {
            slot,
            number: command.number,
            id: command.id,
            time_ms: now.bounds_ms.map_or(UNDATED, |(_, latest_ms)| latest_ms),
            is_repeated: command.is_retry || follows_retry,
            outcome,
        });
        if is_long {
            self.shorten();
        }
    }

    /// Forgets the oldest receipt that need not stay. Those of retries are spared, in up to half of
    /// the slots, since a first attempt that arrives after its retry must still find the answer.
    fn evict(&mut self, now: &Now) {
        let evictable = self.kept.iter().enumerate();
        let evictable = evictable.filter(|(_, receipt)| !receipt.must_stay(now));

        let mut older_half = evictable.take(SLOTS_MAX / 2);
        let oldest = older_half.clone().find(|(_, receipt)| !receipt.is_repeated);
        if let Some((at, _)) = oldest.or_else(|| older_half.next()) {
            let gone = self.kept.remove(at);
            self.forget(gone.time_ms, gone.is_repeated);
        }
    }

    /// Empties the long answers for which the younger ones leave no room.
    fn shorten(&mut self) {
        let mut room = LONG_BYTES_MAX;
        let answers = self.kept.iter_mut().rev().map(|at| &mut at.outcome.answer);
        for answer in answers.filter(|answer| answer.len() > SHORT_BYTES_MAX) {
            match room.checked_sub(answer.len()) {
                Some(left) => room = left,
                None => *answer = Bytes::new(),
            }
        }
    }
}
