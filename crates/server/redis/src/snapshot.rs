//! Reads several linearizable keys as they were at one moment, for `MGET` and read-only
//! transactions. This is a *snapshot* here, not the copy of a data directory.
//!
//! The first pass fetches the *stamp* of each key, which identifies its state. The second reads
//! each key on the condition that its stamp is unchanged, as after `WATCH`. If none has changed,
//! all had their values between the two passes. One key can be read between the passes without a
//! condition. That is the key whose change has failed the last attempt, so one busy key fails no
//! transaction.
//!
//! A *program* is the commands for one key, which run as one request. The *width* is how many of
//! them are sent together; it adapts to the size of the replies. `by_size` runs a job whose work
//! grows with its input so that it holds up no other client.

use std::collections::BTreeMap;
use std::convert::identity;

use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_redis_core::{Answer, Command, Program, Protocol, Reply};
use futures_util::future::try_join_all;

use crate::batch::KeyProgram;
use crate::fault::Fault;
use crate::gathered::Gathered;
use crate::keyspace::Keyspace;
use crate::several::{FIRST_READS, Named, concatenate, decode, sum};
use crate::step::length;

const ATTEMPTS_MAX: usize = 6;

/// The commands for one key.
type Part = (Bytes, Program);

/// Returns whether a command can be part of a snapshot.
pub(crate) fn can_read(command: &Command) -> bool {
    match Named::of(command.keys()) {
        Named::None => true,
        Named::One(_) => !command.spec().is_write,
        Named::Several => matches!(command.spec().name, "mget" | "exists" | "touch"),
    }
}

impl Keyspace<'_> {
    /// Returns the encoded replies of commands with keys; `None` if the keys kept changing.
    pub(crate) async fn snapshot(
        &self,
        commands: &[&Command],
    ) -> Result<Option<Vec<Bytes>>, Fault> {
        let words = commands.iter().map(|it| it.words().len()).sum();
        let mut parts = self
            .by_size(words, || split(commands, self.protocol))
            .await??;

        let mut busy_keys = 0;
        for _ in 0..ATTEMPTS_MAX {
            let (busy, quiet) = parts.split_at_mut(busy_keys);
            self.stamp(quiet).await?;
            let mut answers = Vec::new();
            self.read(busy, &mut answers).await?;
            self.read(quiet, &mut answers).await?;

            let Some(changed) = answers.iter().position(|answer| answer.is_aborted) else {
                let joined = || join(commands, parts, answers, self.protocol);
                return self.by_size(words, joined).await?.map(Some);
            };
            // The next attempt reads the changed key between the passes, without a condition.
            parts.swap(0, changed);
            parts[0].1.watched = None;
            busy_keys = 1;
        }
        Ok(None)
    }

    /// Makes each part depend on the present state of its key.
    async fn stamp(&self, mut parts: &mut [Part]) -> Result<(), Fault> {
        // A program without commands is answered with the stamp of its key.
        let look = Program::default();
        while !parts.is_empty() {
            let answers = self.run_first(parts, Some(&look)).await?;
            let (stamped, rest) = parts.split_at_mut(answers.len());
            for ((_, program), answer) in stamped.iter_mut().zip(answers) {
                program.watched = Some(answer.stamp.ok_or_else(Failure::mismatch)?);
            }
            parts = rest;
        }
        Ok(())
    }

    /// Runs the parts, and appends their answers.
    async fn read(&self, mut parts: &[Part], answers: &mut Vec<Answer>) -> Result<(), Fault> {
        // Counts the replies so far against the memory budget.
        let mut gathered = Gathered::new(self.account);
        while !parts.is_empty() {
            let read = self.run_first(parts, None).await?;
            parts = &parts[read.len()..];

            let lengths = read.iter().map(|answer| length(&answer.replies));
            let bytes = lengths.inspect(|bytes| gathered.add_answer(*bytes)).sum();
            self.snapshot_width.lock().record_success(read.len(), bytes);
            answers.extend(read);
            gathered.reserve().await?;
        }
        Ok(())
    }

    /// Returns the answers of the first parts, at least one, to their programs or to one `instead`.
    /// Many go in one batch while the values of this connection have been small.
    async fn run_first(
        &self,
        parts: &[Part],
        instead: Option<&Program>,
    ) -> Result<Vec<Answer>, Fault> {
        let width = self.snapshot_width.lock().steps().max(FIRST_READS);
        let calls = parts.iter().take(width);
        let mut calls: Vec<_> = calls
            .map(|(key, own)| (key, instead.unwrap_or(own)))
            .collect();

        // The empty key and scripts are not sent in batches.
        let is_plain =
            |(key, program): &(&Bytes, &Program)| !key.is_empty() && !program.has_script();
        let mut answers = Vec::new();
        if calls.len() > FIRST_READS && calls.iter().all(is_plain) {
            answers = self.run_batch(&calls).await?;
            if answers.len() < calls.len() {
                self.snapshot_width.lock().record_setback(calls.len());
            }
        }

        // Without a batch, or if that had no answer, a few keys are read each with retries of its
        // own.
        if answers.is_empty() {
            calls.truncate(FIRST_READS);
            let alone = calls.iter().map(|(key, program)| self.run(key, program));
            answers = try_join_all(alone).await?;
        }

        // A node that has all replicas itself answers reads without waiting, so other tasks would
        // not run before the last key.
        if answers.len() < parts.len() {
            tokio::task::yield_now().await;
        }
        Ok(answers)
    }

    /// Returns the answers up to the first call that was refused, or had no room.
    async fn run_batch(&self, calls: &[(&Bytes, &Program)]) -> Result<Vec<Answer>, Fault> {
        // All connections share one limit of overlapping requests. The first call does not count
        // against it.
        let Ok(_permit) = self.front.overlapping.admit(calls.len() - 1) else {
            return Ok(Vec::new());
        };
        // Fails if the keyspace cannot serve the selected Redis database.
        self.confirm().await?;

        let commands = calls.iter().flat_map(|(_, program)| &program.commands);
        let words = commands.map(|command| command.words().len()).sum();
        let encode = || {
            let encoded = calls.iter().map(|(key, program)| KeyProgram {
                key,
                program: program.encode(),
                commands: program.commands.len(),
                ticket: None,
            });
            encoded.collect()
        };

        let results = self.run_all(self.by_size(words, encode).await?).await;
        results.into_iter().map_while(identity).collect()
    }
}

/// Sorts commands by their keys. One with several keys becomes a command for each.
fn split(commands: &[&Command], protocol: Protocol) -> Result<Vec<Part>, Reply> {
    let mut by_key = BTreeMap::<&Bytes, Vec<Command>>::new();
    for &command in commands {
        if let Named::One(key) = Named::of(command.keys()) {
            by_key.entry(key).or_default().push(command.clone());
            continue;
        }
        for key in command.keys() {
            let single = Command::parse(vec![command.spec().name.into(), key.clone()])?;
            by_key.entry(key).or_default().push(single);
        }
    }

    let part = |(key, commands): (&Bytes, _)| (key.clone(), Program::new(commands, protocol));
    Ok(by_key.into_iter().map(part).collect())
}

/// Reverses [`split`] for the replies.
fn join(
    commands: &[&Command],
    parts: Vec<Part>,
    answers: Vec<Answer>,
    protocol: Protocol,
) -> Result<Vec<Bytes>, Fault> {
    let keys = parts.into_iter().map(|(key, _)| key);
    let replies = answers.into_iter().map(|answer| answer.replies.into_iter());
    let mut by_key: BTreeMap<_, _> = keys.zip(replies).collect();
    let mut next = |key: &Bytes| {
        let reply = by_key.get_mut(key).and_then(Iterator::next);
        reply.ok_or_else(|| Fault::from(Failure::mismatch()))
    };

    let reply_to = |command: &&Command| {
        if let Named::One(key) = Named::of(command.keys()) {
            return next(key);
        }
        let singles = command.keys().map(|key| decode(next(key)?));
        let singles = singles.collect::<Result<_, _>>()?;
        let reply = match command.spec().name {
            "mget" => concatenate(singles),
            _ => sum(singles),
        };
        Ok(reply.encoded(protocol))
    };
    commands.iter().map(reply_to).collect()
}
