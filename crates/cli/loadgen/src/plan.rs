//! The plan of a benchmark run: which operations it sends, to which keys, how fast and for how
//! long.
//!
//! An *action* is one operation of the workload. As in YCSB, a *record* is a key with its value.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::keys::Pattern;
use crate::mix::{Action, Mix};
use crate::{Error, Result};

/// A run. Equal plans produce the same keys and values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The actions.
    pub mix: Mix,
    /// The distribution of keys.
    pub pattern: Pattern,
    /// Records that exist before the run.
    pub records: u64,
    /// Size of the values.
    pub value: ValueSize,
    /// When actions start.
    pub pace: Pace,
    /// Time before the measurement.
    pub warm_up: Duration,
    /// Measured time.
    pub duration: Duration,
    /// The causal context of writes.
    pub contexts: Contexts,
    /// Random seed.
    pub seed: u64,
}

/// Size of a value in bytes, uniformly distributed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueSize {
    /// Least size.
    pub min: usize,
    /// Greatest size.
    pub max: usize,
}

/// When actions start.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "loop")]
pub enum Pace {
    /// When an earlier one has finished, so that a fixed number is in progress. A slow store gets
    /// fewer requests, so the latencies are those of that many users that wait, and tell nothing
    /// about others.
    Closed {
        /// Actions in progress.
        in_flight: usize,
    },
    /// At a planned time, independent of the store. Latency counts from that time, so a stall
    /// affects all actions that should have started during it (no coordinated omission).
    Open {
        /// Actions per second.
        rate: f64,
        /// Distribution of the times between them.
        arrivals: Arrivals,
        /// Greatest number of actions in progress. Further ones wait, and their latency includes
        /// the wait.
        in_flight_max: usize,
    },
}

/// Distribution of the times between starts of actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Arrivals {
    /// Constant.
    Even,
    /// Exponential, as from independent users.
    Poisson,
}

/// The causal context of a write or delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Contexts {
    /// The context of the last response for the key. Without one, the key is read first, and the
    /// latency includes that read.
    Remembered,
    /// The context of a read before each write. The latency includes that read.
    Read,
    /// None: each write is concurrent with all others, so siblings accumulate until writes are
    /// refused.
    Blind,
}

impl Plan {
    /// Returns the mix and pattern of a YCSB core workload (`a`, `b`, `c`, `d`, `f`) or of a single
    /// action (`get`, `put`, `insert`, `delete`).
    ///
    /// # Errors
    /// [`Error::Plan`] if the workload is unknown. `e` is not supported, because the keys of the
    /// replicated store are not sorted.
    pub fn workload(name: &str) -> Result<(Mix, Pattern)> {
        let zipfian = Pattern::Zipfian {
            exponent: Pattern::YCSB_EXPONENT,
        };
        let latest = Pattern::Latest {
            exponent: Pattern::YCSB_EXPONENT,
        };
        let (weights, pattern): (&[(Action, u32)], Pattern) = match name {
            "a" => (&[(Action::Read, 50), (Action::Update, 50)], zipfian),
            "b" => (&[(Action::Read, 95), (Action::Update, 5)], zipfian),
            "c" => (&[(Action::Read, 100)], zipfian),
            "d" => (&[(Action::Read, 95), (Action::Insert, 5)], latest),
            "f" => (
                &[(Action::Read, 50), (Action::ReadModifyWrite, 50)],
                zipfian,
            ),
            "get" => (&[(Action::Read, 1)], Pattern::Uniform),
            "put" => (&[(Action::Update, 1)], Pattern::Uniform),
            "insert" => (&[(Action::Insert, 1)], Pattern::Uniform),
            "delete" => (&[(Action::Delete, 1)], Pattern::Sequential),
            other => {
                return Err(Error::plan(
                    "workload",
                    format!("{other:?} is unknown; use a, b, c, d, f, get, put, insert or delete"),
                ));
            }
        };
        Ok((Mix::new(weights)?, pattern))
    }

    /// The start time of the last action.
    pub(crate) fn end(&self) -> Duration {
        self.warm_up + self.duration
    }

    /// Checks all fields.
    ///
    /// # Errors
    /// [`Error::Plan`] names the field and its limit.
    pub fn validate(&self) -> Result<()> {
        self.pattern.validate()?;
        Mix::new(self.mix.weights.clone())?;
        let invalid = |field, reason: String| Err(Error::plan(field, reason));
        let inserts = self
            .mix
            .weights
            .iter()
            .all(|(action, weight)| *action == Action::Insert || *weight == 0);
        if self.records == 0 && !inserts {
            return invalid(
                "records",
                "0, but must be at least 1 if actions read or change records".into(),
            );
        }
        if self.value.min > self.value.max {
            return invalid(
                "value",
                format!(
                    "{} to {} bytes, but the minimum must not exceed the maximum",
                    self.value.min, self.value.max
                ),
            );
        }
        if self.duration.is_zero() {
            return invalid("duration", "0, but must be greater than 0".into());
        }
        match self.pace {
            Pace::Closed { in_flight }
            | Pace::Open {
                in_flight_max: in_flight,
                ..
            } if !(1..=IN_FLIGHT_MAX).contains(&in_flight) => invalid(
                "in-flight",
                format!("{in_flight}, but must be 1 to {IN_FLIGHT_MAX}"),
            ),
            Pace::Open { rate, .. } if !(RATE_MIN..=RATE_MAX).contains(&rate) => invalid(
                "rate",
                format!("{rate}, but must be {RATE_MIN} to {RATE_MAX} per second"),
            ),
            _ => Ok(()),
        }
    }
}

const IN_FLIGHT_MAX: usize = 100_000;
const RATE_MIN: f64 = 0.001;
const RATE_MAX: f64 = 10_000_000.0;
