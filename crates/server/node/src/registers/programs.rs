//! Runs *programs*, which are lists of Redis commands for one key, on linearizable keys
//! (*registers*). One that only reads runs here, on the value that a read finds. One that writes
//! goes to the key's *proposer*, which applies it in a round of Paxos.
//!
//! Only the result tells whether a write keeps the limits of its keyspace, so they are checked here.
//!
//! A program first runs in place, with a small *allowance* of work. If it needs more, it runs again
//! in a *lane*, one of a few permits for heavy jobs. A *stamp* is the state of a key that `WATCH`
//! compares. `planted::is` enables a deliberate bug, in tests only.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Attempt, ErrorKind, Failure, KeyspaceSettings, NodeId, Reason};
use dynamokv_coordinator::{Error, Options};
use dynamokv_redis::heavy;
use dynamokv_redis_core::{
    Allowance, Change, Context, Entry, Exceeded, Expiry, Key, Outline, Program, SharedCollection,
    Stamp,
};
use dynamokv_register::functions::{Call, Effect, Ttl};
use dynamokv_register::{Now, Register, Verdict};
use dynamokv_rpc::pb;
use dynamokv_storage::{ObjectKey, Usage, planted};
use prost::Message;
use tokio::task::coop::consume_budget;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::requests::{self, Wanted, applied, check_copies, command, decide};
use super::{Registers, ahead};
use crate::base::relayed::reported;
use crate::base::{keyspaces, lost};
use crate::objects::ProgramReply;

/// The name under which a command calls a program as a function of its register.
pub(super) const NAME: &str = "redis";
/// About 1,000 years, which any date can show. A longer ttl is cut to this, so the key still has an
/// expiry.
pub(crate) const TTL_MS_MAX: u64 = 1_000 * 365 * 24 * 3_600_000;

/// What a program finds at its key.
#[derive(Clone)]
pub(crate) struct Input {
    /// The value; `None` if the key does not exist.
    pub(crate) entry: Option<Entry>,
    /// What `WATCH` compares. Only a register has one.
    pub(crate) stamp: Option<Stamp>,
    /// An index of the collection in the value, if it has one. Commands search it instead of
    /// decoding and scanning the value.
    pub(crate) shared: Option<Arc<SharedCollection>>,
}

/// Runs programs by the rules of a keyspace, at one time.
#[derive(Clone, Copy)]
pub(crate) struct Runner {
    context: Context,
    keyspace: KeyspaceSettings,
    /// Whether a pipeline may announce its writes, so that their keys are prepared ahead (see
    /// `ahead`). Each announcement would count against a quota.
    takes_announcements: bool,
}

impl Runner {
    pub(crate) fn new(registers: &Registers, keyspace: KeyspaceSettings) -> Self {
        Self::at(registers, keyspace, &registers.now())
    }

    fn at(registers: &Registers, keyspace: KeyspaceSettings, now: &Now) -> Self {
        let config = &registers.config;
        let mut context = Context::at(now.ms);
        // The true time lies within these bounds. The program takes the lower one as certainly
        // past, and counts from the upper one, so that no key expires early.
        context.past_ms = now.bounds_ms.map_or(0, |(earliest_ms, _)| earliest_ms);
        context.now_ms = now.bounds_ms.map_or(now.ms, |(_, latest_ms)| latest_ms);

        let limit = keyspace
            .value_bytes_max
            .map_or(usize::MAX, |it| it as usize);
        context.value_bytes_max = limit.min(config.value_bytes_max);
        context.stopwatch = Some(heavy::cpu_time);
        // *Agreement* means that no other command runs on the key meanwhile. Without it, commands
        // whose effect depends on the value are refused.
        context.has_agreement = !keyspace.last_writer;
        context.runs_scripts = config.redis_scripts;
        context.seed = registers.ballots.random();

        Self {
            context,
            keyspace,
            // Format 11 is on only when no member runs release 0.1.1 any more.
            takes_announcements: registers.has_format_11()
                && keyspace.requests_per_second.is_none(),
        }
    }

    /// Returns the encoded answer, and the change.
    ///
    /// # Errors
    /// Those of [`in_turn`].
    pub(crate) async fn run(
        self,
        registers: &Registers,
        program: Arc<Program>,
        key: &ObjectKey,
        found: Input,
    ) -> Result<(Bytes, Change), Error> {
        let name = key.key().clone();
        in_turn(registers, key, move |allowance, work| {
            self.run_within(&program, &name, found.clone(), allowance, work)
        })
        .await
    }

    /// Returns the answer to a read that is so cheap that it need not wait for a time slice; `None`
    /// for any other.
    fn try_at_once(&self, program: &Program, key: &ObjectKey, found: &Input) -> Option<Bytes> {
        let ran = self.run_within(program, key.key(), found.clone(), heavy::TRIVIAL, &mut 0);
        Some(ran.ok()?.0)
    }

    fn run_within(
        &self,
        program: &Program,
        name: &Bytes,
        found: Input,
        allowance: Allowance,
        work: &mut u64,
    ) -> Result<(Bytes, Change), Exceeded> {
        let key = Key::new(name.clone(), found.entry, self.context).sharing(found.shared);
        let (mut answer, change) = program.run_within(key, found.stamp, allowance, work)?;
        // A program without commands also asks whether the keyspace accepts transactions over
        // several keys, which are not atomic.
        answer.is_non_atomic = self.keyspace.non_atomic && program.commands.is_empty();
        // The sender learns that it has created a key, since creating keys is quicker after an
        // announcement.
        let is_new = found.stamp.is_some_and(|stamp| stamp.version == 0);
        answer.is_new_key = is_new && change != Change::None && self.takes_announcements;
        Ok((answer.encode_to_vec().into(), change))
    }

    /// Returns the ttl that the keyspace makes of an expiry.
    ///
    /// # Errors
    /// The keyspace or the cluster does not allow it.
    pub(crate) fn ttl(&self, expiry: Expiry) -> Result<Ttl, Error> {
        let usual = keyspaces::ttl_or_default(&self.keyspace, None);
        let (ttl, ms) = match (expiry, usual.map(|ttl| ttl.as_millis() as u64)) {
            (Expiry::Keep, _) => return Ok(Ttl::Keep),
            (Expiry::After(ms), _) | (Expiry::Unstated, Some(ms)) => {
                (Ttl::Millis(ms.min(TTL_MS_MAX)), Some(ms))
            }
            (Expiry::At(ms), _) => {
                let now_ms = self.context.now_ms;
                (
                    Ttl::Until(ms.min(now_ms + TTL_MS_MAX)),
                    Some(ms.saturating_sub(now_ms)),
                )
            }
            _ => (Ttl::Never, None),
        };

        match (ms, self.keyspace.ttl_max_s.map(|limit| limit.get())) {
            (_, Some(limit_s)) if ms.is_none_or(|ms| ms > limit_s * 1_000) => {
                Err(Error::TtlTooLong { limit_s })
            }
            _ => Ok(ttl),
        }
    }
}

/// Returns what a program finds in a register.
fn found(registers: &Registers, key: &ObjectKey, register: &Register, now: &Now) -> Input {
    let entry = |body| Entry::new(body, register.content_type.clone(), register.expires_ms);
    let entry = register.value().map(entry);

    let mut stamp = Stamp::default();
    stamp.incarnation = key.keyspace().incarnation();
    stamp.version = register.version;
    stamp.exists = entry.is_some();
    stamp.at_ms = now.ms;
    // This is how long a delete is remembered: for the idempotency window.
    stamp.memory_ms = now.window_ms;

    let share = |entry| registers.collections.share(key.token(), entry);
    Input {
        shared: entry.as_ref().and_then(share),
        entry,
        stamp: Some(stamp),
    }
}

/// Runs a program on the value that a read finds. Without `options` there is no read, and no value.
pub(crate) async fn read(
    registers: &Arc<Registers>,
    keyspace: &KeyspaceSettings,
    key: &ObjectKey,
    program: Program,
    options: Option<&Options>,
) -> Result<ProgramReply, Error> {
    if !can_run(registers, &program) {
        return Err(no_scripts(registers.me));
    }

    // This lets other tasks run now and then. On a single node a read never waits, so an `MGET` of
    // many keys would otherwise keep the thread to itself.
    consume_budget().await;
    let register = match options {
        Some(options) => {
            requests::read(registers, key, options, Wanted::Value)
                .await?
                .register
        }
        None => Register::default(),
    };

    let by = registers.me;
    let ran = {
        let now = registers.now();
        let found = found(registers, key, &register, &now);
        let runner = Runner::at(registers, *keyspace, &now);
        if let Some(answer) = runner.try_at_once(&program, key, &found) {
            return Ok(ProgramReply { answer, by });
        }
        Box::pin(runner.run(registers, Arc::new(program), key, found))
    };
    let (answer, _) = ran.await?;
    Ok(ProgramReply { answer, by })
}

/// Has a program run once, by the proposer of its key.
pub(crate) async fn write(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    program: Bytes,
    attempt: Attempt,
    options: Options,
) -> Result<ProgramReply, Error> {
    let (deadline, _permit) = registers.coordinator.reserve(options.timeout)?;
    // A write needs at least as many members as a majority of N.
    check_copies(registers)?;

    // This is no write: a pipeline only announces one, so that phase 1 of Paxos can run ahead.
    if program == Program::ANNOUNCEMENT && registers.has_format_11() {
        ahead::announce(registers, key.clone());
        let answer = Bytes::new();
        let by = registers.me;
        return Ok(ProgramReply { answer, by });
    }

    let hash = xxh3_64(&program);
    let mut call = Call::default();
    call.name = Bytes::from_static(NAME.as_bytes());
    call.argument = program.clone();
    let mut command = command(call, attempt.repeated, attempt.age, &registers.now());
    command.deadline_ms = attempt.deadline_ms.unwrap_or(0);
    // The *slot* is the name under which the register remembers this write, so that a retry is not
    // applied twice. It is the idempotency key; without one, `decide` picks a slot. The id also
    // covers the program, which tells a retry from another write in that slot.
    let id = |slot: &Bytes| xxh3_64_with_seed(slot, hash);
    let slot = attempt.key().filter(|_| !planted::is("program-repeated"));
    let decided = decide(registers, key, command, slot, id, deadline).await;
    // If all copies of the key are damaged, a first attempt is refused. A retry is not, since an
    // earlier attempt may have been applied.
    let decided = match attempt.repeated {
        true => decided?,
        false => decided.map_err(lost::refusal)?,
    };

    let by = decided.proposer;
    let is_script = || Program::decode(program).is_some_and(|program| program.has_script());
    if decided.outcome.verdict() == Verdict::Unsupported && is_script() {
        return Err(no_scripts(by));
    } else if decided.outcome.verdict() == Verdict::Refused {
        let failure = pb::Failure::decode(decided.outcome.answer).map_err(super::unreadable)?;
        return Err(reported(by, failure));
    }

    let answer = applied(decided.outcome, None)?.answer;
    Ok(ProgramReply { answer, by })
}

/// Returns whether this node can run the program. Another owner may have other settings.
fn can_run(registers: &Registers, program: &Program) -> bool {
    Program::CAN_RUN_SCRIPTS && registers.config.redis_scripts || !program.has_script()
}

fn no_scripts(node: NodeId) -> Error {
    let message = "the node runs no scripts: `redis-scripts` is off, or its program lacks the feature `scripts`";
    reported(
        node,
        Failure::new(ErrorKind::NotApplied, Reason::FeatureOff, message),
    )
}

/// Runs an encoded program as a function of the register. Adds its cost to `work`.
///
/// # Errors
/// The program needs more than the allowance.
pub(super) fn apply(
    registers: &Registers,
    key: &ObjectKey,
    now: &Now,
    argument: &Bytes,
    register: &Register,
    allowance: Allowance,
    work: &mut u64,
) -> Result<Effect, Exceeded> {
    Outline::of(argument).check(allowance)?;
    let program = Program::decode(argument.clone());
    let Some(mut program) = program.filter(|program| can_run(registers, program)) else {
        return Ok(Effect::Refuse(Verdict::Unsupported, Bytes::new()));
    };
    program.watched.take_if(|_| planted::is("watch-ignored"));

    let keyspace = registers.keyspaces.get(key.keyspace());
    let runner = Runner::at(registers, keyspace, now);
    let found = found(registers, key, register, now);
    let (answer, change) = runner.run_within(&program, key.key(), found, allowance, work)?;

    // Turn the change into an effect, if the keyspace allows its ttl and has room for it.
    let effect = || -> Result<Effect, Error> {
        let (body, content_type, ttl) = match change {
            Change::Delete => (None, None, Ttl::Never),
            Change::Write {
                body,
                media_type,
                expiry,
            } => (Some(body), media_type, runner.ttl(expiry)?),
            Change::Expire(expiry) => {
                let body = register.body.clone();
                let media_type = register.content_type.clone();
                (body, media_type, runner.ttl(expiry)?)
            }
            _ => return Ok(Effect::Answer(answer)),
        };

        let growth = Usage::of_values(key, &body) - Usage::of_values(key, &register.body);
        let quotas = &registers.metadata.quotas;
        quotas.check_quota(&keyspace, key.keyspace(), growth)?;

        Ok(Effect::Write {
            body,
            content_type,
            ttl,
            answer,
        })
    };
    Ok(effect().unwrap_or_else(|error| refusal(error.into())))
}

/// Returns the effect of a program that fails.
pub(super) fn refusal(failure: Failure) -> Effect {
    let failure = pb::Failure::from(failure);
    Effect::Refuse(Verdict::Refused, failure.encode_to_vec().into())
}

/// Does work for a key in place if it is light, and else in a lane of its keyspace.
///
/// # Errors
/// The work exceeds the limits of a program, or gets no lane in time.
pub(crate) async fn in_turn<R: Send + 'static>(
    registers: &Registers,
    key: &ObjectKey,
    job: impl Fn(Allowance, &mut u64) -> Result<R, Exceeded> + Send + 'static,
) -> Result<R, Error> {
    let timeout = Duration::from_millis(registers.config.timeout_ms);
    let keyspace = key.keyspace().as_str();
    let failure = match heavy::run(&registers.slices, keyspace, timeout, job).await {
        Some(Ok(result)) => return Ok(result),
        Some(Err(exceeded)) => Failure::malformed(exceeded.to_string()),
        None => Failure::new(ErrorKind::Overloaded, Reason::Overloaded, heavy::NO_LANE),
    };
    Err(reported(registers.me, failure))
}
