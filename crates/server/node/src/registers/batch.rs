//! Applies the queued commands of a linearizable key to its value, in one attempt at a *round* of
//! Paxos. The result is what the proposer asks the replicas to accept.
//!
//! The commands run in order, until the round is full or its Redis programs have used up their
//! time. The rest wait for the next round. Nothing is stored here, so a batch can be discarded and
//! applied again.
//!
//! A *program* is a list of Redis commands for one key, and its *allowance* limits the work that it
//! may do. The *watch* is what the proposer has observed of the key's lease.

use dynamokv_api::Failure;
use dynamokv_coordinator::Error;
use dynamokv_redis_core::Allowance;
use dynamokv_register::functions::Call;
use dynamokv_register::{Command, Outcome, Register, Round, Watch};
use dynamokv_storage::ObjectKey;

use super::{Registers, programs};

/// After about so many nanoseconds of programs a round takes no more, so that other tasks can run.
const WORK_MAX: u64 = 5_000_000;

/// A command in the queue of its key.
#[derive(Clone)]
pub(super) struct Queued {
    /// Its place in the order of arrival at this queue.
    pub(super) number: u64,
    pub(super) command: Command,
    /// The first ballot at which it was sent in phase 2.
    pub(super) proposed: Option<u64>,
}

/// The outcome of a command in the queue.
#[derive(Clone)]
pub(super) struct QueuedOutcome {
    /// See [`Queued::number`].
    pub(super) number: u64,
    pub(super) outcome: Outcome,
}

/// The result of the first commands of a queue.
pub(super) struct AppliedBatch {
    /// In the order of the queue.
    pub(super) outcomes: Vec<QueuedOutcome>,
    pub(super) is_changed: bool,
    /// Whether the last command was refused because it has exceeded its allowance.
    pub(super) has_exceeded: bool,
    /// The value to propose.
    pub(super) register: Register,
}

impl AppliedBatch {
    /// Applies commands to what was found. Each program gets the allowance.
    pub(super) fn apply<'a>(
        registers: &Registers,
        key: &ObjectKey,
        found: Register,
        ballot: u64,
        watch: &mut Watch,
        commands: impl Iterator<Item = &'a Queued>,
        allowance: Allowance,
    ) -> Result<Self, Error> {
        let now = registers.now();
        let mut round = Round::new(found, ballot, now, watch).map_err(super::unreadable)?;

        let mut outcomes = Vec::new();
        let mut work = 0;
        let mut has_exceeded = false;
        for queued in commands.take(Round::COMMANDS_MAX) {
            let functions = &mut |call: &Call, found: &Register| {
                if call.name != programs::NAME {
                    return call.apply(found);
                }

                let applied = programs::apply(
                    registers,
                    key,
                    &now,
                    &call.argument,
                    found,
                    allowance,
                    &mut work,
                );
                applied.unwrap_or_else(|exceeded| {
                    has_exceeded = true;
                    programs::refusal(Failure::malformed(exceeded.to_string()))
                })
            };

            let outcome = round.apply_with(&queued.command, queued.proposed, functions);
            outcomes.push(QueuedOutcome {
                number: queued.number,
                outcome,
            });
            if has_exceeded || work > WORK_MAX {
                break;
            }
        }

        Ok(Self {
            outcomes,
            is_changed: round.is_changed(),
            has_exceeded,
            register: round.finish(),
        })
    }
}
