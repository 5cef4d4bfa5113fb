//! The step between the two phases of CASPaxos: turns the value that phase 1 has found into the
//! value that phase 2 proposes. It sends and stores nothing.
//!
//! A *receipt* is the answer to a write, which the register keeps in the caller's *slot*. It
//! answers retries of the write, which may come for the time of a *window* (`Now::window_ms`).
//!
//! 1. [`Round::new`] forgets old receipts, and deletes the value if its ttl is over.
//! 2. [`Round::apply`] takes one command after another. A retry gets the answer from its receipt.
//!    Any other command runs its function on the value so far; a write leaves a receipt.
//! 3. [`Round::finish`] returns the value to propose.
//!
//! Invariant: each write gets a version that is at least the ballot, and above all earlier versions
//! of the key. Its receipt is part of the same value, so both are chosen or neither.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use bytes::Bytes;
use dynamokv_storage::planted;
use prost::DecodeError;

use crate::content::Content;
use crate::functions::{Call, Effect, Functions, Ttl};
use crate::lease::{Lease, LeaseState};
use crate::origin::Origin;
use crate::receipts::{Receipts, UNDATED};
use crate::{Command, Now, Outcome, Register, Verdict, Watch};

/// Applies commands in order, each with a version and an answer of its own. The answers hold once
/// a quorum has accepted the [result](Self::finish).
pub struct Round {
    /// The value from phase 1, which is proposed again if nothing changes.
    found: Register,
    /// The value after the commands so far.
    content: Content,
    now: Now,
    next_version: u64,
    /// Whether the ttl may be over, but the time of day is not confirmed. Reads are refused then.
    is_expiry_in_doubt: bool,
    is_changed: bool,
    /// Equal reads in a row share one answer, which may be as large as the value.
    last_read: Option<CachedRead>,
}

struct CachedRead {
    call: Call,
    outcome: Outcome,
}

/// What a function writes.
struct Update {
    /// `None` if only version and ttl change.
    value: Option<NewValue>,
    version: u64,
    ttl: Ttl,
    answer: Bytes,
}

struct NewValue {
    body: Option<Bytes>,
    content_type: Option<String>,
    time_ms: u64,
}

impl Round {
    /// Number of commands that a round may apply.
    pub const COMMANDS_MAX: usize = 256;

    /// Begins the round of `ballot`, and ends a ttl that is over. `watch` remembers since when this
    /// process has known the *lease* of the value: its ttl on a monotonic clock.
    ///
    /// # Errors
    /// The register is not of this format.
    pub fn new(
        found: Register,
        ballot: u64,
        now: Now,
        watch: &mut Watch,
    ) -> Result<Self, DecodeError> {
        // The stored body also has the receipts and the lease. A register without receipts starts
        // with an empty list, which notes up to which time it knows nothing.
        let first_receipts = |old: &Register| Receipts::after(forgotten_before(old, &now));
        let mut content = Content::unpack(found.clone(), first_receipts)?;
        let register = &mut content.register;

        // Forget the old receipts. `recent` lists the writes from before the register had receipts.
        // It answers their retries, so it stays for as long as their receipts would have.
        content.receipts.age(&now);
        if content.receipts.has_outlasted_retries(&now) {
            // Only the entries that mark a restored value stay.
            register.recent.retain(Origin::is_entry);
        }

        // Delete the value if its lease is over.
        let lease_state = register
            .expires_ms
            .map(|ms| watch.lease_state(ms, content.lease, &now));
        let is_changed = lease_state == Some(LeaseState::Over);
        if is_changed {
            // `u64::MAX` skips the check of the time, which `lease_state` has made.
            register.expire(u64::MAX);
            content.lease = None;
        }

        let next_version = match planted::is("versions-not-promised") {
            true => ballot,
            false => ballot.max(found.version.saturating_add(1)),
        };
        Ok(Self {
            found,
            content,
            now,
            next_version,
            is_expiry_in_doubt: lease_state == Some(LeaseState::InDoubt),
            is_changed,
            last_read: None,
        })
    }

    /// Applies a command. `proposed` is the first ballot at which this proposer has sent it in phase
    /// 2: another proposer may have completed that round.
    pub fn apply(&mut self, command: &Command, proposed: Option<u64>) -> Outcome {
        self.apply_with(command, proposed, &mut Call::apply)
    }

    /// As [`apply`](Self::apply), for a caller that has functions of its own. It leaves all others
    /// to [`Call::apply`].
    pub fn apply_with(
        &mut self,
        command: &Command,
        proposed: Option<u64>,
        functions: &mut Functions<'_>,
    ) -> Outcome {
        let Some(slot) = command.slot else {
            return self.read(command, functions);
        };
        self.last_read = None;

        // If an earlier attempt has fixed the answer, return that.
        let mut recent = self.content.register.recent.iter();
        let earlier = recent.find(|write| write.id == command.id);
        let receipts = &mut self.content.receipts;
        if let Some(earlier) = earlier {
            return Outcome::new(Verdict::Applied, earlier.version);
        }
        if let Some(known) = receipts.find(command, proposed.is_some(), &self.now)
            && !planted::is("own-write-overlooked")
        {
            // Mark the receipt, so that eviction spares it: the first attempt may still arrive.
            self.is_changed |= command.is_retry && receipts.note_retry(command);
            return known;
        }

        // An attempt after its deadline is refused: the receipt of an earlier one may be gone.
        if (1..=self.now.ms).contains(&command.deadline_ms) {
            return Outcome::new(Verdict::TooLate, 0);
        }
        if !receipts.has_room_for(command, &self.now) {
            return Outcome::new(Verdict::Crowded, 0);
        }

        // Run the function. A refusal needs a receipt only if another attempt may arrive, which
        // could otherwise be applied after the caller was told "not applied". A refusal that is due
        // to this proposer, such as `NoTime`, gets none: another proposer may succeed.
        let outcome = self.run(command, functions);
        let is_kept = match outcome.verdict() {
            Verdict::Applied => true,
            verdict => command.keeps_refusal() && !verdict.is_of_proposer(),
        };
        if is_kept {
            self.content
                .receipts
                .keep(slot, command, outcome.clone(), &self.now);
            self.is_changed = true;
        }
        outcome
    }

    /// Returns whether the result differs from what was found. If not, the answers also hold if
    /// that is known to be chosen, and no command was proposed before.
    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Returns the value for phase 2.
    pub fn finish(mut self) -> Register {
        if !self.is_changed {
            return self.found;
        }

        let register = &mut self.content.register;
        if register.body.is_none() {
            // A deleted register is forgotten two windows after `time_ms`. An older time would take
            // the receipts of this round with it too early.
            register.time_ms = self.now.ms;
        }
        self.content.pack()
    }

    /// Answers a read, which has no slot and leaves no receipt.
    fn read(&mut self, command: &Command, functions: &mut Functions<'_>) -> Outcome {
        if self.is_expiry_in_doubt {
            return Outcome::new(Verdict::ExpiryInDoubt, 0);
        }

        let cached = self
            .last_read
            .take()
            .filter(|read| read.call == command.call);
        let read = cached.unwrap_or_else(|| CachedRead {
            call: command.call.clone(),
            outcome: self.run(command, functions),
        });
        self.last_read.insert(read).outcome.clone()
    }

    /// Runs the function of a command, and carries out its effect.
    fn run(&mut self, command: &Command, functions: &mut Functions<'_>) -> Outcome {
        let register = &self.content.register;
        let present = register.present_version();
        let unchanged = |verdict, answer| Outcome {
            answer,
            ..Outcome::new(verdict, present)
        };

        let update = match functions(&command.call, register) {
            Effect::Refuse(verdict, answer) => return unchanged(verdict, answer),
            Effect::Answer(answer) => return unchanged(Verdict::Applied, answer),
            Effect::Renew(ttl) => Update {
                value: None,
                version: self.next_version,
                ttl,
                answer: Bytes::new(),
            },
            Effect::Write {
                body,
                content_type,
                ttl,
                answer,
            } => Update {
                value: Some(NewValue {
                    body,
                    content_type,
                    time_ms: self.now.ms,
                }),
                version: self.next_version,
                ttl,
                answer,
            },
            Effect::Restore(old, answer) => return self.restore(old, answer),
            Effect::Copy(old, answer) => return self.copy(old, answer),
        };
        self.write(update)
    }

    /// Writes an old value with its times, and with a version above its old one.
    fn restore(&mut self, old: Register, answer: Bytes) -> Outcome {
        self.write(Update {
            value: Some(NewValue {
                body: old.body,
                content_type: old.content_type,
                time_ms: match old.time_ms {
                    0 => self.now.ms,
                    time_ms => time_ms,
                },
            }),
            version: self.next_version.max(old.version.saturating_add(1)),
            ttl: old.expires_ms.map_or(Ttl::Never, Ttl::Until),
            answer,
        })
    }

    /// As `restore`, and remembers which version was copied.
    fn copy(&mut self, old: Register, answer: Bytes) -> Outcome {
        let source_version = old.version;
        let outcome = self.restore(old, answer);

        if outcome.verdict() == Verdict::Applied {
            let origin = Origin {
                source_version,
                copy_version: outcome.version,
            };
            origin.save(&mut self.content.register);
        }
        outcome
    }

    /// Gives the register a new version, unless that has a ttl and the time is not known.
    fn write(&mut self, update: Update) -> Outcome {
        let register = &mut self.content.register;

        // Of the bounds of the present time, take the one that makes the lease longer.
        let (expires_ms, lease) = match (update.ttl, self.now.bounds_ms) {
            (Ttl::Keep, _) => (register.expires_ms, self.content.lease),
            (Ttl::Never, _) => (None, None),
            (Ttl::Millis(ms), Some((_, latest_ms))) => (
                Some(latest_ms.saturating_add(ms)),
                Some(Lease::grant(ms, &self.now)),
            ),
            (Ttl::Until(end_ms), Some((earliest_ms, _))) => (
                Some(end_ms),
                Some(Lease::grant(end_ms.saturating_sub(earliest_ms), &self.now)),
            ),
            (Ttl::Millis(_) | Ttl::Until(_), None) => {
                return Outcome::new(Verdict::NoTime, register.present_version());
            }
        };

        if let Some(value) = update.value {
            register.body = value.body;
            register.content_type = value.content_type;
            register.time_ms = value.time_ms;
        }
        register.version = update.version;
        register.expires_ms = expires_ms;
        self.content.lease = lease;

        self.next_version = update.version.saturating_add(1);
        self.is_expiry_in_doubt &= update.ttl == Ttl::Keep;
        self.is_changed = true;

        Outcome {
            answer: update.answer,
            expires_ms,
            ..Outcome::new(Verdict::Applied, register.version)
        }
    }
}

/// Returns an upper bound of the time of the last write to a register without receipts. Retries of
/// writes up to that time cannot rely on a missing receipt.
fn forgotten_before(register: &Register, now: &Now) -> u64 {
    match (register.version, register.horizon) {
        // The key was never written.
        (0, 0) => 0,
        // The key has no record, but its partition has a floor (a ballot above those of all
        // forgotten registers), so the key may have been deleted and forgotten. That happens more
        // than a window after its last write.
        (0, _) => now.bounds_ms.map_or(UNDATED, |(_, latest_ms)| {
            latest_ms.saturating_sub(now.window_ms)
        }),
        // A touch renews the ttl without changing `time_ms`, so one may have happened just now.
        _ if register.expires_ms.is_some() => now.bounds_ms.map_or(UNDATED, |bounds| bounds.1),
        _ => register.time_ms.saturating_add(Now::SKEW_MS),
    }
}
