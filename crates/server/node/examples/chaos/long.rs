//! Runs round after round.

use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};

use crate::harness::accident::Accident;
use crate::harness::run::{Report, run};
use dynamokv_testkit::seeded_rng::{SeededRng, fresh_seed};

/// Longest time from the end of a fault until the cluster has converged.
const REST_MAX: Duration = Duration::from_secs(30);

/// Injects faults into clusters of real node processes under load. Build the example `node` first.
#[derive(Debug, Parser)]
pub struct Options {
    /// Minutes after which no further round begins. There is always one.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Random seed. Drawn and printed if not given.
    #[arg(long)]
    seed: Option<u64>,
    /// Run only these faults, in turn. All by default.
    #[arg(long)]
    scenario: Vec<Accident>,
    /// Duration of a fault in seconds; or duration of the load before it, if the fault takes the
    /// time that it needs.
    #[arg(long, default_value_t = 30)]
    fault_seconds: u64,
    /// Measure the delivery of about this many hints instead of injecting faults.
    #[arg(long)]
    pub hints: Option<usize>,
}

async fn run_all(options: &Options) -> Vec<Report> {
    let accidents = match options.scenario.as_slice() {
        [] => Accident::value_variants(),
        chosen => chosen,
    };
    let until = Instant::now() + Duration::from_secs_f64(options.minutes * 60.0);
    let mut seed = options.seed.unwrap_or_else(fresh_seed);
    let mut reports = Vec::new();
    for accident in accidents.iter().cycle() {
        println!(
            "round {}: --scenario {} --seed {seed}",
            reports.len() + 1,
            accident.name()
        );
        let mut rng = SeededRng::seeded(seed);
        seed = rng.below(u64::MAX);
        let lasts = Duration::from_secs(options.fault_seconds);
        let report = run(*accident, lasts, REST_MAX, rng).await;
        println!("  {report}");
        reports.push(report);
        if Instant::now() >= until {
            break;
        }
    }
    reports
}

pub async fn report(options: Options) {
    let reports = run_all(&options).await;
    println!(
        "\n| accident | rounds | writes acknowledged | refused | unknown | reads | longest time to converge |"
    );
    println!("|---|---:|---:|---:|---:|---:|---:|");
    for accident in Accident::value_variants() {
        let of: Vec<&Report> = reports
            .iter()
            .filter(|report| report.accident == *accident)
            .collect();
        let sum =
            |count: fn(&Report) -> usize| of.iter().map(|report| count(report)).sum::<usize>();
        if let Some(longest) = of.iter().map(|report| report.rest).max() {
            println!(
                "| {} | {} | {} | {} | {} | {} | {:.1} s |",
                accident.name(),
                of.len(),
                sum(|report| report.counts.acknowledged),
                sum(|report| report.counts.refused),
                sum(|report| report.counts.unknown),
                sum(|report| report.counts.reads),
                longest.as_secs_f64(),
            );
        }
    }
}
