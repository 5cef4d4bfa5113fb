//! Counts the work and memory of a *program*, the Redis commands for one key, against its limits,
//! the [`Allowance`].
//!
//! Work is an estimate of CPU time, and is *charged* before it is done. Memory is *held* from
//! before its allocation until it is released. The *risk* is work that may have gone uncounted: it
//! tells the [`Backstop`] when to read the stopwatch.

use std::time::Duration;

use crate::backstop::Backstop;
use crate::{Allowance, Exceeded, Reply};

/// The greatest factor by which counted work may take longer than its estimate.
const ESTIMATE_ERROR: u64 = 16;

/// What the commands on a key have taken. Once a limit is exceeded, every later call fails.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Meter {
    allowance: Allowance,
    work: u64,
    backstop: Option<Backstop>,
    held_bytes: usize,
    exceeded: Option<Exceeded>,
}

impl Meter {
    /// Creates a meter without limits.
    pub(crate) fn new(stopwatch: Option<fn() -> Duration>) -> Self {
        Self {
            allowance: Allowance::UNLIMITED,
            work: 0,
            backstop: stopwatch.map(Backstop::new),
            held_bytes: 0,
            exceeded: None,
        }
    }

    /// Replaces the allowance. What was taken so far counts against the new one.
    pub(crate) fn allow(&mut self, allowance: Allowance) {
        self.allowance = allowance;
        self.exceeded = None;
        if let Some(backstop) = &mut self.backstop {
            backstop.pause();
        }
    }

    pub(crate) fn allowance(&self) -> Allowance {
        self.allowance
    }

    pub(crate) fn work(&self) -> u64 {
        self.work
    }

    pub(crate) fn work_left(&self) -> u64 {
        self.allowance.work.saturating_sub(self.work)
    }

    pub(crate) fn memory_left(&self) -> usize {
        self.allowance.memory_bytes.saturating_sub(self.held_bytes)
    }

    /// Counts work that is about to be done.
    pub(crate) fn charge(&mut self, work: u64) -> Result<(), Exceeded> {
        self.risk(work.saturating_mul(ESTIMATE_ERROR));
        self.check()?;

        let outcome = self.require_work(work);
        // A charge that fails uses up the rest of the allowance, and no more.
        self.work += work.min(self.work_left());
        outcome
    }

    /// Fails unless there is room for work that is charged later.
    pub(crate) fn require_work(&mut self, work: u64) -> Result<(), Exceeded> {
        if work > self.work_left() {
            self.exceed(Exceeded::Work);
        }
        self.check()
    }

    /// Notes that up to this much work may go uncounted. If the stopwatch shows that too much has,
    /// the work is used up.
    pub(crate) fn risk(&mut self, work: u64) {
        if let Some(backstop) = &mut self.backstop
            && backstop.is_reached(work, self.allowance.work)
        {
            self.work += self.work_left();
            self.exceed(Exceeded::Work);
        }
    }

    /// Fails unless there is room for an allocation that is freed before the next one is counted.
    pub(crate) fn require_memory(&mut self, bytes: usize) -> Result<(), Exceeded> {
        if bytes > self.memory_left() {
            self.exceed(Exceeded::Memory);
        }
        self.check()
    }

    /// Counts memory that is about to be allocated, until it is released.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.require_memory(bytes)?;
        self.held_bytes += bytes;
        Ok(())
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        self.held_bytes -= bytes;
    }

    /// Notes that a limit is exceeded, and returns the first one that was.
    pub(crate) fn exceed(&mut self, limit: Exceeded) -> Exceeded {
        *self.exceeded.get_or_insert(limit)
    }

    pub(crate) fn check(&self) -> Result<(), Exceeded> {
        self.exceeded.map_or(Ok(()), Err)
    }
}

impl From<Exceeded> for Reply {
    fn from(limit: Exceeded) -> Self {
        Self::error(format!("ERR {limit}"))
    }
}
