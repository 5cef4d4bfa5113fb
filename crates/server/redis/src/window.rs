//! Runs the next steps of a pipeline together, in rounds of two passes.
//!
//! A [step](crate::step) is a run of commands on one key, and the *window* holds the steps that are
//! not answered yet. A *stamp* identifies the state of a key, as a version does.
//!
//! The first pass runs the steps, and each read returns the stamp of its key. The second validates
//! the reads: it fetches the stamps again. A key with the same stamp had its value between the
//! passes, so the reads up to the first changed key take effect at that moment, in their order. The
//! first read needs no validation, since it has taken effect before. The next round reads the
//! changed keys again, and validates all that are left.
//!
//! Writes join a round only if they may overlap. Otherwise they run one by one, and once one has
//! created its key, the others are *announced*, so that the store can prepare their keys together.
//!
//! Invariant: the reads of a connection take effect in their order, and so do its steps on one key.

use std::collections::{BTreeMap, VecDeque};

use dynamokv_redis_core::Program;
use tokio::time::{Instant, timeout};

use crate::batch::KeyProgram;
use crate::keyspace::Keyspace;
use crate::step::{State, Step, length};
use crate::width::{STEPS_MAX, Width};

/// Least number of reads for a round. Its two passes cost as much as two reads one by one.
const READS_MIN: usize = 3;
/// A round is slow if it takes more than the timeout divided by this.
const ROUNDS_PER_TIMEOUT: u32 = 8;

/// The steps that were read from a connection, and are not answered yet.
pub(crate) struct Window {
    pub(crate) steps: VecDeque<Step>,
    pub(crate) width: Width,
    /// Whether the last write has created its key, and an announcement would have made it quicker.
    pub(crate) creates_keys: bool,
}

impl Window {
    pub(crate) fn new() -> Self {
        Self {
            steps: VecDeque::new(),
            width: Width::new(),
            creates_keys: false,
        }
    }

    /// Returns how many steps to read ahead from the connection.
    pub(crate) fn capacity(&self) -> usize {
        match self.creates_keys {
            true => STEPS_MAX,
            false => self.width.steps(),
        }
    }

    /// Returns whether several writes wait that are likely to create their keys, and the next of
    /// them is not announced.
    pub(crate) fn should_announce(&self) -> bool {
        let is_due = |step: &Step| step.is_write && !step.is_announced;
        self.creates_keys
            && self.steps.front().is_some_and(is_due)
            && self.steps.iter().skip(1).any(is_due)
    }

    /// Announces all writes.
    pub(crate) async fn announce(&mut self, keyspace: &Keyspace<'_>) {
        let mut keys = Vec::with_capacity(self.steps.len());
        for step in self.steps.iter_mut().filter(|step| step.is_write) {
            if !std::mem::replace(&mut step.is_announced, true) && !step.is_done() {
                keys.push(&step.key);
            }
        }

        // The writes do not depend on it, so it holds them up no longer than a quick round would.
        let max_wait = keyspace.front.config.timeout / ROUNDS_PER_TIMEOUT;
        let _ = timeout(max_wait, keyspace.announce(keys)).await;
    }

    /// Returns `false` if a round cannot help. A lone command pays only for this check.
    pub(crate) fn may_run_round(&self, overlaps_writes: bool) -> bool {
        self.steps.front().is_some_and(|first| match first.state {
            State::Waiting => self.steps.len() > 1 && (overlaps_writes || !first.is_write),
            State::Read(..) => true,
            State::Alone | State::Done(_) => false,
        })
    }

    /// Runs a round. Returns `false` if the first step should run alone instead.
    pub(crate) async fn run_round(&mut self, keyspace: &Keyspace<'_>) -> bool {
        let front = keyspace.front;
        // All connections share one limit of overlapping requests. The first step of a round does
        // not count against it.
        let shared = front.overlapping.usage();
        let width = self.width.steps().min(1 + shared.max - shared.in_use);
        let mut round = choose(
            self.steps.iter_mut().take(width),
            front.config.overlaps_writes,
        );

        let is_worthwhile = match &round[..] {
            [] => false,
            [first, ..] if matches!(first.state, State::Read(..)) => true,
            [_] => false,
            all => all.len() >= READS_MIN || all.iter().any(|step| step.is_write),
        };
        if !is_worthwhile {
            return false;
        }
        let Ok(_permit) = front.overlapping.admit(round.len() - 1) else {
            return false;
        };

        let began = Instant::now();
        run(keyspace, &mut round).await;
        validate(keyspace, &mut round).await;

        let is_quick = began.elapsed() <= front.config.timeout / ROUNDS_PER_TIMEOUT;
        // The sum is `None` if any step has failed or is not done yet.
        let lengths = round.iter().map(|step| match &step.state {
            State::Done(Ok(replies)) => Some(length(replies)),
            _ => None,
        });
        match lengths.sum() {
            Some(bytes) if is_quick => self.width.record_success(round.len(), bytes),
            _ => self.width.record_setback(round.len()),
        }
        true
    }
}

/// Returns the steps that need not wait for an earlier one.
fn choose<'a>(
    steps: impl Iterator<Item = &'a mut Step>,
    overlaps_writes: bool,
) -> Vec<&'a mut Step> {
    let mut round = Vec::new();
    // For each key so far: whether a step writes it.
    let mut written = BTreeMap::new();
    let mut has_skipped_read = false;
    for step in steps {
        match &step.state {
            State::Alone => break,
            // This step may still take effect, so the connection refuses the ones behind it.
            State::Done(Err(fault)) if fault.is_unknown() => break,
            State::Done(_) => continue,
            _ if step.is_write && !overlaps_writes => break,
            _ => {}
        }

        // A step waits for an earlier one on its key, unless all of them only read.
        let mut must_wait = false;
        if overlaps_writes {
            let earlier = written.entry(step.key.clone()).and_modify(|is_written| {
                *is_written |= step.is_write;
                must_wait = *is_written;
            });
            earlier.or_insert(step.is_write);
        }
        if !step.is_write {
            // Reads take effect in their order, so none may overtake a read that waits.
            must_wait |= has_skipped_read;
            has_skipped_read = must_wait;
        }
        if !must_wait {
            round.push(step);
        }
    }
    round
}

/// Runs the steps that have no replies.
async fn run(keyspace: &Keyspace<'_>, round: &mut [&mut Step]) {
    let is_waiting = |step: &Step| matches!(step.state, State::Waiting);
    let mut calls = Vec::with_capacity(round.len());
    for step in round.iter_mut().filter(|step| is_waiting(step)) {
        // With this flag, the answer to a read has the stamp of its key.
        step.program.is_pipeline = true;
        calls.push(KeyProgram {
            key: &step.key,
            program: step.program.encode(),
            commands: step.program.commands.len(),
            // A write gets an idempotency key, so that it can be retried.
            ticket: step.is_write.then(|| keyspace.front.slots.take()),
        });
    }
    let results = keyspace.run_all(calls).await;

    let first_read = round.iter().position(|step| !step.is_write);
    let steps = round.iter_mut().enumerate();
    for ((at, step), result) in steps.filter(|(_, step)| is_waiting(step)).zip(results) {
        // Writes and the first read need no validation, so their results are final.
        step.record_run(result, step.is_write || Some(at) == first_read);
    }
}

/// Completes the reads up to the first whose key has changed, or that has no replies.
async fn validate(keyspace: &Keyspace<'_>, round: &mut [&mut Step]) {
    let reads: Vec<_> = round
        .iter_mut()
        .filter(|step| !step.is_write && !step.is_done())
        .take_while(|step| matches!(step.state, State::Read(..)))
        .collect();

    let program = Program::validation().encode();
    let mut calls = Vec::with_capacity(reads.len());
    for step in &reads {
        calls.push(KeyProgram {
            key: &step.key,
            program: program.clone(),
            commands: 0,
            ticket: None,
        });
    }
    let results = keyspace.run_all(calls).await;

    let mut is_next = true;
    for (step, result) in reads.into_iter().zip(results) {
        step.record_validation(result, is_next);
        is_next &= step.is_done();
    }
}
