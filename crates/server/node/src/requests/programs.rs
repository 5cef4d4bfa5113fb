//! Runs a *program*: a list of Redis commands for one key. The kind of the keyspace decides how.
//!
//! In a linearizable keyspace, a program that writes runs inside a round of Paxos, and so is
//! atomic. In a last-writer-wins keyspace, this node reads the key, runs the commands, and writes
//! the result. In a keyspace that keeps siblings, only the reads of a pipeline run as programs.
//!
//! A *register* is a linearizable key. A *stamp* identifies the state of a key, so that a later
//! request can tell whether it has changed. A command is *blind* if it needs no stored value.
//! A *degraded* read has reached too few replicas, and so may miss values.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Attempt, ErrorKind, Failure, KeyspaceSettings, Reason};
use dynamokv_coordinator::{Degrade, Error, GetRequest, Options, PutRequest};
use dynamokv_redis::heavy;
use dynamokv_redis_core::{Change, Command, Entry, Expiry, Outline, Program, Stamp};
use dynamokv_register::functions::Ttl;
use dynamokv_storage::{Keyspace, State, visible_values};
use dynamokv_vclock::CausalContext;
use xxhash_rust::xxh3::Xxh3Default;

use super::crdt::string_reads;
use super::time_left::TimeLeft;
use super::{amend, ordinary, quota};
use crate::base::relayed::reported;
use crate::cluster::settings::first_use;
use crate::objects::{ProgramCall, ProgramReply, WriteKind};
use crate::registers::programs::{self, Input, Runner};
use crate::repair::expiry;
use crate::requests::data_path::DataPath;

/// Checks that a keyspace with these settings can run a program.
pub(super) fn admit(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    name: &Keyspace,
) -> Result<(), Error> {
    // `is_due`: it is the keyspace of a Redis database, which the first write has yet to create.
    if keyspace.linearizable || keyspace.last_writer || first_use::is_due(&core.keyspaces, name) {
        Ok(())
    } else {
        Err(keeps_siblings(core, name))
    }
}

/// Returns the refusal of a program that a keyspace with siblings cannot run.
pub(super) fn keeps_siblings(core: &DataPath, name: &Keyspace) -> Error {
    let name = name.as_str();
    let message = format!(
        "keyspace {name} keeps siblings; this use of Redis needs one of `dynamokv keyspace create NAME` with `--kind linearizable` or `--kind last-writer`"
    );
    let failure = Failure::new(ErrorKind::Invalid, Reason::KeyspaceKind, message);
    reported(core.me, failure)
}

/// Returns whether a call is a read of a pipeline, in a keyspace with siblings.
pub(super) fn is_string_read(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    run: &ProgramCall,
) -> bool {
    keyspace.keeps_siblings()
        && run.write.is_none()
        && Outline::of(&run.program).is_pipeline()
        && !first_use::is_due(&core.keyspaces, run.key.keyspace())
}

/// Runs an admitted program in the way of its keyspace.
pub(super) async fn run(
    core: &DataPath,
    keyspace: KeyspaceSettings,
    run: ProgramCall,
) -> Result<ProgramReply, Error> {
    if keyspace.last_writer {
        return Box::pin(by_last_writer(core, &keyspace, run)).await;
    }
    if is_string_read(core, &keyspace, &run) {
        let mut replies = Box::pin(string_reads::run(core, &[(keyspace, run)])).await;
        return replies.swap_remove(0);
    }

    match (keyspace.linearizable, run.write.is_some()) {
        (true, true) => write_register(core, run).await,
        (true, false) => read_register(core, &keyspace, &run).await,
        // The keyspace of this Redis database is not created yet. A write creates it, and is itself
        // refused, so that its sender retries.
        (false, true) => {
            Err(Box::pin(first_use::create(core, &core.metadata, run.key.keyspace())).await)
        }
        // Likewise for a read. It must not answer "not found" for a value that another protocol has
        // written.
        (false, false) => {
            let time = TimeLeft::of(core, &run.options);
            let ordinary = Box::pin(read(core, &keyspace, &run, &time, Degrade::Never)).await?;
            if entry(&ordinary).is_some() {
                return Err(first_use::has_keys(core.me, run.key.keyspace().as_str()));
            }
            read_register(core, &keyspace, &run).await
        }
    }
}

/// Runs a program that only reads. In a keyspace that is not created yet, it finds no value.
pub(super) async fn read_register(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    run: &ProgramCall,
) -> Result<ProgramReply, Error> {
    let options = keyspace.linearizable.then_some(&run.options);
    let program = decode(core, run).await?;
    programs::read(&core.registers, keyspace, &run.key, program, options).await
}

pub(super) async fn write_register(
    core: &DataPath,
    run: ProgramCall,
) -> Result<ProgramReply, Error> {
    let options = TimeLeft::of(core, &run.options).limit(run.options)?;
    let attempt = run.write.unwrap_or_default();
    programs::write(&core.registers, &run.key, run.program, attempt, options).await
}

/// Decodes the program of a call, and refuses one that writes although it was sent as a read.
pub(super) async fn decode(core: &DataPath, run: &ProgramCall) -> Result<Program, Error> {
    let encoded = run.program.clone();
    // A small program is decoded at once. A larger one waits for its keyspace's share of the CPU.
    let decoded = if Outline::of(&encoded).check(heavy::TRIVIAL).is_ok() {
        Program::decode(encoded)
    } else {
        let decoding = programs::in_turn(&core.registers, &run.key, move |allowance, _| {
            Outline::of(&encoded).check(allowance)?;
            Ok(Program::decode(encoded.clone()))
        });
        Box::pin(decoding).await?
    };

    let program = decoded.ok_or(Error::FunctionUnknown)?;
    match program.is_write() && run.write.is_none() {
        true => Err(Error::Malformed {
            field: "program",
            rule: "a read has commands that write",
        }),
        false => Ok(program),
    }
}

/// Reads the key unless the commands need no value, and then writes their result.
async fn by_last_writer(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    run: ProgramCall,
) -> Result<ProgramReply, Error> {
    let time = TimeLeft::of(core, &run.options);
    let program = Arc::new(decode(core, &run).await?);
    let all = |is: fn(&Command) -> bool| program.is_write() && program.commands.iter().all(is);
    // A value that this side of a network partition cannot read must be deleted too.
    // So the read before a delete may be degraded or fail, and the delete is still written.
    let deletes = all(is_delete);
    let degrade = if deletes {
        Degrade::Always
    } else if program.commands.iter().any(writes_what_it_reads) {
        Degrade::Never
    } else {
        Degrade::IfInformed
    };

    let state = match all(Command::is_blind) {
        true => None,
        false => match read(core, keyspace, &run, &time, degrade).await {
            Err(_) if deletes => None,
            state => Some(state?),
        },
    };
    let found = state.as_ref().and_then(entry);

    // Only the reads of pipelines get a stamp. `WATCH` and snapshots would take one for a promise
    // of atomicity, which this kind of keyspace cannot keep.
    let is_stamped = program.is_pipeline && run.write.is_none();
    let stamp = state
        .filter(|_| is_stamped)
        .map(|state| stamp(core, &run, &state));

    // Run the commands on what the read has found.
    let runner = Runner::new(&core.registers, *keyspace);
    let by = core.me;
    let end_ms = found.as_ref().and_then(|found| found.expires_ms);
    let run_on = |found| {
        runner.run(
            &core.registers,
            Arc::clone(&program),
            &run.key,
            Input {
                entry: found,
                stamp,
                shared: None,
            },
        )
    };
    let (answer, change) = run_on(found).await?;

    // Turn their change into one write.
    let (kind, value, content_type, expiry) = match change {
        Change::Write {
            body,
            media_type,
            expiry,
        } => (WriteKind::Replace, Some(body), media_type, Some(expiry)),
        Change::Expire(expiry) => (WriteKind::Touch, None, None, Some(expiry)),
        _ if deletes || change == Change::Delete => (WriteKind::Replace, None, None, None),
        _ => return Ok(ProgramReply { answer, by }),
    };

    let attempt = run.write.as_ref();
    let repeated = attempt.is_some_and(|it| it.repeated);
    let deadline_ms = attempt.and_then(|it| it.deadline_ms);
    let mut write_options = ordinary::write_options(keyspace, repeated, deadline_ms);

    let expiry = expiry.map(|expiry| match expiry {
        Expiry::Keep => end_ms.map_or(Expiry::Never, Expiry::At),
        stated => stated,
    });
    let ttl_ms = match expiry.map(|expiry| runner.ttl(expiry)).transpose()? {
        // A ttl of 0, below, means that the value never expires.
        Some(Ttl::Millis(ms)) => Some(ms),
        Some(Ttl::Until(end_ms)) => {
            write_options.expires_ms = Some(end_ms);
            Some(end_ms.saturating_sub(core.clock.now_ms()).max(1))
        }
        other => other.map(|_| 0),
    };

    let mut write = PutRequest {
        key: run.key.clone(),
        value,
        content_type: content_type.map(Into::into),
        context: CausalContext::new(),
        return_values: false,
        idempotency_key: attempt.and_then(Attempt::key),
        options: Options {
            ttl: ttl_ms.map(Duration::from_millis),
            ..time.limit(run.options)?
        },
    };

    // The gate could not apply these rules, since only the result tells ttl and size.
    expiry::check_clock(&core.clock, &mut write)?;
    if write.value.is_some() && quota::is_limited(keyspace) {
        let read = |read| ordinary::read(core, keyspace, read, Degrade::Never);
        quota::check(core, keyspace, &mut write, true, read).await?;
    }

    // Sends the write. One that only changes the expiry (`Touch`) fails if no value is left.
    let answer = match amend::object(core, keyspace, write, kind, write_options, None).await {
        // The value has gone since the read.
        Err(Error::NotFound) => run_on(None).await?.0,
        written => written.map(|_| answer)?,
    };
    Ok(ProgramReply { answer, by })
}

fn is_delete(command: &Command) -> bool {
    matches!(command.spec().name, "del" | "unlink")
}

/// Returns whether a command writes something that depends on the value. After a degraded read, it
/// could replace a value by one made from an older value. `RENAME` and `COPY` write what their
/// `DUMP` has read.
fn writes_what_it_reads(command: &Command) -> bool {
    let spec = command.spec();
    spec.name == "dump" || spec.is_write && !command.is_blind() && !is_delete(command)
}

/// Reads the key of a program. If a write follows, the read gets only half of the time.
async fn read(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    run: &ProgramCall,
    time: &TimeLeft<'_>,
    degrade: Degrade,
) -> Result<State, Error> {
    let mut options = time.limit(run.options)?;
    if run.write.is_some() {
        // The quorum of the request is meant for the write.
        options.quorum = None;
        options.timeout = options.timeout.map(|left| left / 2);
    }
    let key = run.key.clone();
    let found =
        ordinary::read_visible(core, keyspace, GetRequest { key, options }, degrade).await?;
    Ok(found.state)
}

/// Returns a stamp whose version is a hash of the writes in a state, the deletes too.
pub(super) fn stamp(core: &DataPath, run: &ProgramCall, state: &State) -> Stamp {
    let mut stamp = Stamp::default();
    stamp.incarnation = run.key.keyspace().incarnation();
    stamp.at_ms = core.clock.now_ms();
    // How long a delete is certain to show in the stamp: its tombstone outlasts a request.
    stamp.memory_ms = core.config.timeout_ms;

    for (dot, value) in state.values() {
        let mut hasher = Xxh3Default::new();
        (dot, value.time.0, value.expires_ms).hash(&mut hasher);
        stamp.version ^= hasher.finish();
        stamp.exists |= !value.is_tombstone();
    }
    stamp
}

fn entry(state: &State) -> Option<Entry> {
    visible_values(state).pop().and_then(|value| {
        let media_type = value.content_type.as_deref().map(str::to_owned);
        Some(Entry::new(
            value.body.clone()?,
            media_type,
            value.expires_ms,
        ))
    })
}
