//! What the commands of one round do to the value that phase 1 has found.

use bytes::Bytes;
use dynamokv_storage::planted::{self, Bug};
use prost::DecodeError;

use crate::content::Content;
use crate::functions::{Call, Effect, Functions, Ttl};
use crate::lease::{Lease, Term};
use crate::receipts::{Receipts, UNDATED};
use crate::{Command, Decision, Now, Outcome, Register, Verdict, Watch, Write};

/// Applies commands in order, each with a version and an answer of its own. The answers hold once
/// a quorum has accepted the [result](Self::finish).
pub struct Round {
    found: Register,
    content: Content,
    now: Now,
    next_version: u64,
    is_expiry_in_doubt: bool,
    is_changed: bool,
    /// The last read, whose answer may be as large as the value.
    read: Option<(Call, Outcome)>,
}

impl Round {
    /// Begins the round of `ballot`, and ends a ttl that is over. With `has_receipts` the result
    /// needs owners that know them; a register that has receipts keeps them in any case.
    ///
    /// # Errors
    /// The register is not of this format.
    pub fn new(
        found: Register,
        ballot: u64,
        has_receipts: bool,
        now: Now,
        watch: &mut Watch,
    ) -> Result<Self, DecodeError> {
        let mut content = Content::unpack(found.clone())?;
        let register = &mut content.register;
        if has_receipts && content.receipts.is_none() {
            content.receipts = Some(Receipts::after(forgotten_before(register, &now)));
        }
        if let Some(receipts) = &mut content.receipts {
            receipts.age(&now);
            // The writes from before the first receipt are known for as long.
            if receipts.has_outlasted_repeats(&now) {
                register.recent.clear();
            }
        }
        let term = register
            .expires_ms
            .map(|ms| watch.term(ms, content.lease, &now));
        let is_changed = term == Some(Term::Over);
        if is_changed {
            register.expire(u64::MAX);
            content.lease = None;
        }
        let next_version = match planted::is(Bug::VersionsNotPromised) {
            true => ballot,
            false => ballot.max(found.version.saturating_add(1)),
        };
        Ok(Self {
            found,
            content,
            now,
            next_version,
            is_expiry_in_doubt: term == Some(Term::InDoubt),
            is_changed,
            read: None,
        })
    }

    /// Number of commands that the round may apply. Owners that know no receipts promise only one
    /// version.
    pub fn commands_max(&self) -> usize {
        self.content.receipts.as_ref().map_or(1, |_| 256)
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
            if self.is_expiry_in_doubt {
                return Outcome::new(Verdict::ExpiryInDoubt, 0);
            }
            let known = self.read.take().filter(|(call, _)| *call == command.call);
            let read =
                known.unwrap_or_else(|| (command.call.clone(), self.run(command, functions)));
            return self.read.insert(read).1.clone();
        };
        self.read = None;
        let mut recent = self.content.register.recent.iter();
        let earlier = recent.find(|write| write.id == command.id);
        let Some(receipts) = &mut self.content.receipts else {
            return self.apply_without_receipts(command, proposed, functions);
        };
        if let Some(earlier) = earlier {
            return Outcome::new(Verdict::Applied, earlier.version);
        }
        if let Some(known) = receipts.find(command, proposed.is_some(), &self.now)
            && !planted::is(Bug::OwnWriteOverlooked)
        {
            self.is_changed |= command.is_repeat && receipts.note_repeat(command);
            return known;
        }
        let outcome = self.run(command, functions);
        let is_kept = match outcome.verdict() {
            Verdict::Applied => true,
            verdict => command.keeps_refusal() && !verdict.is_of_proposer(),
        };
        if let Some(receipts) = self.content.receipts.as_mut().filter(|_| is_kept) {
            receipts.keep(slot, command, outcome.clone(), &self.now);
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
        if register.body.is_none() && self.content.receipts.is_some() {
            // It is forgotten two windows after this time, and its receipts with it.
            register.time_ms = self.now.ms;
        }
        self.content.pack()
    }

    fn apply_without_receipts(
        &mut self,
        command: &Command,
        proposed: Option<u64>,
        functions: &mut Functions<'_>,
    ) -> Outcome {
        let write = Write {
            id: command.id,
            if_version: command.call.if_version(),
            is_repeated: command.is_repeat,
            ..Write::default()
        };
        match write.decide(&self.content.register, self.next_version, proposed) {
            Decision::Applied(version) => Outcome::new(Verdict::Applied, version),
            Decision::Unknown => Outcome::new(Verdict::Unknown, 0),
            Decision::Refuse => self.run(command, functions),
            Decision::Apply(after) => {
                let outcome = self.run(command, functions);
                if outcome.verdict() == Verdict::Applied {
                    let register = &mut self.content.register;
                    register.recent = after.recent;
                    register.horizon = after.horizon;
                }
                outcome
            }
        }
    }

    fn run(&mut self, command: &Command, functions: &mut Functions<'_>) -> Outcome {
        let register = &self.content.register;
        let present = register.present_version();
        let unchanged = |verdict, answer| Outcome {
            answer,
            ..Outcome::new(verdict, present)
        };
        let mut time_ms = self.now.ms;
        let mut version = self.next_version;
        let (value, ttl, answer) = match functions(&command.call, register) {
            Effect::Refuse(verdict, answer) => return unchanged(verdict, answer),
            Effect::Answer(answer) => return unchanged(Verdict::Applied, answer),
            Effect::Renew(ttl) => (None, ttl, Bytes::new()),
            Effect::Write {
                body,
                content_type,
                ttl,
                answer,
            } => (Some((body, content_type)), ttl, answer),
            Effect::Restore(old, answer) => {
                time_ms = Some(old.time_ms).filter(|ms| *ms > 0).unwrap_or(time_ms);
                version = version.max(old.version.saturating_add(1));
                let ttl = old.expires_ms.map_or(Ttl::Never, Ttl::Until);
                (Some((old.body, old.content_type)), ttl, answer)
            }
        };
        let (expires_ms, lease) = match (ttl, self.now.bounds_ms) {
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
                return Outcome::new(Verdict::NoTime, present);
            }
        };
        let register = &mut self.content.register;
        if let Some(value) = value {
            (register.body, register.content_type) = value;
            register.time_ms = time_ms;
        }
        register.version = version;
        register.expires_ms = expires_ms;
        self.next_version = version.saturating_add(1);
        self.is_expiry_in_doubt &= ttl == Ttl::Keep;
        self.content.lease = lease;
        self.is_changed = true;
        Outcome {
            answer,
            expires_ms,
            ..Outcome::new(Verdict::Applied, register.version)
        }
    }
}

/// Returns the latest time of a write that a register without receipts may have had.
fn forgotten_before(register: &Register, now: &Now) -> u64 {
    match (register.version, register.horizon) {
        (0, 0) => 0,
        // Registers of its partition were forgotten, each over a window after its last answer.
        (0, _) => now.bounds_ms.map_or(UNDATED, |(_, latest_ms)| {
            latest_ms.saturating_sub(now.window_ms)
        }),
        // A touch has left no time.
        _ if register.expires_ms.is_some() => now.bounds_ms.map_or(UNDATED, |bounds| bounds.1),
        _ => register.time_ms.saturating_add(Now::SKEW_MS),
    }
}
