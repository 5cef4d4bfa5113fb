//! Options of `dynamokv bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use dynamokv_loadgen::{Arrivals, Contexts, Pace, Pattern, Plan, ValueSize};

use super::data::Quorum;
use crate::error::{Error, Result};
use crate::node::Connect;

#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Workloads, separated by commas: YCSB's a, b, c, d or f, or one action: get, put, insert or
    /// delete
    #[arg(
        default_value = "a",
        value_delimiter = ',',
        value_name = "WORKLOAD,..."
    )]
    workloads: Vec<String>,
    /// Number of existing records; missing ones are written before the run
    #[arg(long, value_name = "NUMBER", default_value_t = 10_000)]
    pub(crate) records: u64,
    /// Size of a value in bytes, or a range MIN..MAX
    #[arg(long, value_name = "BYTES", default_value = "1024", value_parser = value_size)]
    pub(crate) value: ValueSize,
    /// Distribution of the keys [default: depends on the workload]
    #[arg(long, value_enum)]
    pattern: Option<KeyDistribution>,
    /// Exponent of the zipfian and latest distributions
    #[arg(long, value_name = "NUMBER", default_value_t = Pattern::YCSB_EXPONENT)]
    exponent: f64,
    /// Closed loop: number of requests in flight; several values make one run each
    #[arg(
        long,
        value_name = "NUMBER,...",
        value_delimiter = ',',
        default_value = "16",
        conflicts_with = "rate"
    )]
    in_flight: Vec<usize>,
    /// Open loop: requests per second, independent of the responses; several values make one run
    /// each
    #[arg(long, value_name = "NUMBER,...", value_delimiter = ',')]
    rate: Vec<f64>,
    /// Open loop: distribution of the times between requests
    #[arg(long, value_enum, default_value_t = ArrivalTimes::Poisson)]
    arrivals: ArrivalTimes,
    /// Open loop: maximum number of requests in flight; further requests wait, and their latency
    /// includes the wait
    #[arg(long, value_name = "NUMBER", default_value_t = 4_096)]
    in_flight_max: usize,
    /// Duration of each measurement in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0)]
    duration: f64,
    /// Seconds of load before each measurement
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    warm_up: f64,
    /// How requests are sent
    #[arg(long, value_enum, default_value_t)]
    pub(crate) mode: Mode,
    /// The causal context of a write
    #[arg(long, value_enum, default_value_t = WriteContext::Remembered)]
    contexts: WriteContext,
    /// Random seed; the same seed produces the same keys and values
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub(crate) seed: u64,
    /// Do not write missing records first
    #[arg(long)]
    pub(crate) no_fill: bool,
    #[command(flatten)]
    pub(crate) quorum: Quorum,
    /// Process ids of nodes on this machine whose CPU time is measured
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    pub(crate) watch_pids: Vec<u32>,
    /// Write the results to this file as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) save: Option<PathBuf>,
    /// Compare with the results in this file
    #[arg(long, value_name = "FILE")]
    pub(crate) compare: Option<PathBuf>,
    /// Write a page with latency curves to this file, as HTML
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
}

/// Distribution of the keys.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum KeyDistribution {
    /// All keys equally often
    Uniform,
    /// Few keys very often, spread over the key space
    Zipfian,
    /// The newest keys most often
    Latest,
    /// Each key once, in order; then the run ends
    Sequential,
}

/// Times between requests of an open loop.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum ArrivalTimes {
    /// Constant
    Even,
    /// Exponential, as from independent users
    Poisson,
}

/// How requests are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Mode {
    /// One client call per request; four or more concurrent calls share streams
    #[default]
    Unary,
    /// Many requests in the messages of long-lived streams
    Pipelined,
}

/// The causal context of a write.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum WriteContext {
    /// Use the context of the last response for the key, or read the key first if there is none
    Remembered,
    /// Read the key before each write; the read counts as a request
    Read,
    /// Send no context, so siblings accumulate until writes are refused
    Blind,
}

impl BenchArgs {
    /// Returns the runs with their names.
    pub(crate) fn plans(&self) -> Result<Vec<(String, Plan)>> {
        let of_each = self.workloads.iter().map(|workload| self.of(workload));
        Ok(of_each.collect::<Result<Vec<_>>>()?.concat())
    }

    /// Returns the runs of one workload.
    fn of(&self, workload: &str) -> Result<Vec<(String, Plan)>> {
        let invalid = |error: dynamokv_loadgen::Error| Error::Usage(error.to_string());
        let (mix, usual) = Plan::workload(workload).map_err(invalid)?;
        let pattern = self
            .pattern
            .map_or(usual, |pattern| self.key_pattern(pattern));

        let plan = |pace| -> Result<Plan> {
            Ok(Plan {
                mix: mix.clone(),
                pattern,
                records: self.records,
                value: self.value,
                pace,
                warm_up: seconds("warm-up", self.warm_up)?,
                duration: seconds("duration", self.duration)?,
                contexts: match self.contexts {
                    WriteContext::Remembered => Contexts::Remembered,
                    WriteContext::Read => Contexts::Read,
                    WriteContext::Blind => Contexts::Blind,
                },
                seed: self.seed,
            })
        };

        let plans: Result<Vec<(String, Plan)>> = self
            .paces()
            .map(|(name, pace)| Ok((format!("{workload}, {name}"), plan(pace)?)))
            .collect();
        let plans = plans?;

        for (_, plan) in &plans {
            plan.validate().map_err(invalid)?;
        }
        Ok(plans)
    }

    /// Greatest number of requests in flight in any run.
    pub(crate) fn in_flight_limit(&self) -> usize {
        let closed = self.in_flight.iter().copied().max();
        let open = (!self.rate.is_empty()).then_some(self.in_flight_max);
        closed.max(open).unwrap_or(1).max(FILL_IN_FLIGHT)
    }

    /// Returns how many records to write concurrently before the runs.
    pub(crate) fn fill_in_flight(&self) -> usize {
        (FILL_BYTES / self.value.max.max(1)).clamp(1, FILL_IN_FLIGHT)
    }

    fn paces(&self) -> impl Iterator<Item = (String, Pace)> {
        let open = self.rate.iter().map(|rate| {
            let pace = Pace::Open {
                rate: *rate,
                arrivals: match self.arrivals {
                    ArrivalTimes::Even => Arrivals::Even,
                    ArrivalTimes::Poisson => Arrivals::Poisson,
                },
                in_flight_max: self.in_flight_max,
            };
            (format!("{rate} a second"), pace)
        });
        let closed = self.in_flight.iter().map(|in_flight| {
            let pace = Pace::Closed {
                in_flight: *in_flight,
            };
            (format!("{in_flight} in flight"), pace)
        });
        let is_open = !self.rate.is_empty();
        open.chain(closed.filter(move |_| !is_open))
    }

    fn key_pattern(&self, pattern: KeyDistribution) -> Pattern {
        let exponent = self.exponent;
        match pattern {
            KeyDistribution::Uniform => Pattern::Uniform,
            KeyDistribution::Zipfian => Pattern::Zipfian { exponent },
            KeyDistribution::Latest => Pattern::Latest { exponent },
            KeyDistribution::Sequential => Pattern::Sequential,
        }
    }
}

fn seconds(field: &str, value: f64) -> Result<Duration> {
    let limited = Some(value).filter(|value| *value <= SECONDS_MAX);
    let time = limited.and_then(|value| Duration::try_from_secs_f64(value).ok());
    time.ok_or_else(|| {
        Error::Usage(format!(
            "{field}: {value}, but must be 0 to {SECONDS_MAX} seconds"
        ))
    })
}

fn value_size(text: &str) -> Result<ValueSize, String> {
    let number = |text: &str| -> Result<usize, String> {
        let bytes = text.parse().map_err(|error| format!("{text:?}: {error}"))?;
        match bytes {
            0..=VALUE_BYTES_MAX => Ok(bytes),
            _ => Err(format!("{bytes} bytes; the limit is {VALUE_BYTES_MAX}")),
        }
    };
    let (min, max) = match text.split_once("..") {
        Some((min, max)) => (number(min)?, number(max)?),
        None => (number(text)?, number(text)?),
    };
    Ok(ValueSize { min, max })
}

/// Greatest number of records written concurrently before the runs.
const FILL_IN_FLIGHT: usize = 64;
/// Their greatest size together, in bytes. More would wait for the disks until they time out.
const FILL_BYTES: usize = 16 << 20;
const SECONDS_MAX: f64 = 86_400.0;
const VALUE_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_sizes_are_numbers_or_ranges() {
        assert_eq!(value_size("7"), Ok(ValueSize { min: 7, max: 7 }));
        assert_eq!(value_size("10..20"), Ok(ValueSize { min: 10, max: 20 }));
        for invalid in ["", "a", "1..", "-1", "99999999999"] {
            assert!(value_size(invalid).is_err(), "{invalid:?}");
        }
    }
}
