//! Options of `dynamokv bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use dynamokv_loadgen::{Arrivals, Contexts, Pace, Pattern, Plan, ValueSize};

use super::data::Quorum;
use crate::error::{Error, Result};
use crate::node::Connect;

/// The default keyspace of the load, which overwrites and deletes keys.
pub(crate) const BENCH_KEYSPACE: &str = "bench";

#[derive(Debug, Args)]
#[command(mut_arg("name", |keyspace| keyspace.default_value(BENCH_KEYSPACE)))]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Workloads, separated by commas: YCSB's a, b, c, d or f, or one action: get, put, insert or
    /// delete
    ///
    /// a is 50 % reads and 50 % updates; b is 95 % reads and 5 % updates; c is only reads; d is 95
    /// % reads of recent keys and 5 % inserts; f is 50 % reads and 50 % read-modify-writes.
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
    /// Exponent of the zipfian and latest distributions [default: 0.99]
    #[arg(long, value_name = "NUMBER")]
    exponent: Option<f64>,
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
    /// Open loop: distribution of the times between requests [default: poisson]
    #[arg(long, value_enum)]
    arrivals: Option<ArrivalTimes>,
    /// Open loop: maximum number of requests in flight; further requests wait, and their latency
    /// includes the wait [default: 4096]
    #[arg(long, value_name = "NUMBER")]
    in_flight_max: Option<usize>,
    /// Duration of each measurement in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0)]
    duration: f64,
    /// Seconds of load before each measurement
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    warm_up: f64,
    /// How requests are sent
    #[arg(long, value_enum, default_value_t)]
    pub(crate) mode: Mode,
    /// The causal context of a write [default: remembered]
    #[arg(long, value_enum)]
    contexts: Option<WriteContext>,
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

    /// Returns a sentence for each option that none of the runs uses.
    pub(crate) fn unused(&self, plans: &[(String, Plan)]) -> Vec<&'static str> {
        let is_skewed = |plan: &Plan| {
            matches!(
                plan.pattern,
                Pattern::Zipfian { .. } | Pattern::Latest { .. }
            )
        };
        let only_reads = |workload: &String| workload == "c" || workload == "get";

        let mut unused = Vec::new();
        if self.arrivals.is_some() && self.rate.is_empty() {
            unused.push("--arrivals has no effect without --rate");
        }
        if self.in_flight_max.is_some() && self.rate.is_empty() {
            unused.push("--in-flight-max has no effect without --rate; use --in-flight");
        }
        if self.exponent.is_some() && !plans.iter().any(|(_, plan)| is_skewed(plan)) {
            unused.push("--exponent has no effect without --pattern zipfian or latest");
        }
        if self.contexts.is_some() && self.workloads.iter().all(only_reads) {
            unused.push("--contexts has no effect on reads");
        }
        unused
    }

    /// Returns the runs of one workload.
    fn of(&self, workload: &str) -> Result<Vec<(String, Plan)>> {
        let invalid = |error: dynamokv_loadgen::Error| Error::Usage(error.to_string());
        let (mix, usual) = Plan::workload(workload).map_err(invalid)?;
        let pattern = self.key_pattern(usual);

        let plan = |pace| -> Result<Plan> {
            Ok(Plan {
                mix: mix.clone(),
                pattern,
                records: self.records,
                value: self.value,
                pace,
                warm_up: seconds("warm-up", self.warm_up)?,
                duration: seconds("duration", self.duration)?,
                contexts: match self.contexts.unwrap_or(WriteContext::Remembered) {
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
        let open = (!self.rate.is_empty()).then_some(self.in_flight_max());
        closed.max(open).unwrap_or(1).max(FILL_IN_FLIGHT)
    }

    /// Returns how many records to write concurrently before the runs.
    pub(crate) fn fill_in_flight(&self) -> usize {
        (FILL_BYTES / self.value.max.max(1)).clamp(1, FILL_IN_FLIGHT)
    }

    fn in_flight_max(&self) -> usize {
        self.in_flight_max.unwrap_or(IN_FLIGHT_MAX)
    }

    fn paces(&self) -> impl Iterator<Item = (String, Pace)> {
        let open = self.rate.iter().map(|rate| {
            let pace = Pace::Open {
                rate: *rate,
                arrivals: match self.arrivals.unwrap_or(ArrivalTimes::Poisson) {
                    ArrivalTimes::Even => Arrivals::Even,
                    ArrivalTimes::Poisson => Arrivals::Poisson,
                },
                in_flight_max: self.in_flight_max(),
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

    /// Applies the options to the usual pattern of a workload.
    fn key_pattern(&self, usual: Pattern) -> Pattern {
        use KeyDistribution::{Latest, Sequential, Uniform, Zipfian};

        let exponent = self.exponent.unwrap_or(Pattern::YCSB_EXPONENT);
        match (self.pattern, usual) {
            (Some(Zipfian), _) | (None, Pattern::Zipfian { .. }) => Pattern::Zipfian { exponent },
            (Some(Latest), _) | (None, Pattern::Latest { .. }) => Pattern::Latest { exponent },
            (Some(Uniform), _) => Pattern::Uniform,
            (Some(Sequential), _) => Pattern::Sequential,
            (None, _) => usual,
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
const IN_FLIGHT_MAX: usize = 4_096;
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
