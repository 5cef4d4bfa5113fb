//! Runs one fault on a fresh cluster until that has converged, and checks all promises.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::accident::Accident;
use super::checker::check;
use super::cluster::{Cluster, Setting};
use super::history::History;
use super::load::{Counts, Load};
use super::rest::{Agreed, rest};
use dynamokv_testkit::process::await_members;
use dynamokv_testkit::seeded_rng::SeededRng;

/// Writes that are acknowledged before the fault, at least.
const WRITES_BEFORE: usize = 100;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub accident: Accident,
    pub counts: Counts,
    pub keys: usize,
    pub siblings_max: usize,
    /// Duration of the fault.
    pub fault: Duration,
    /// Time from the end of the fault until the cluster has converged.
    pub rest: Duration,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            acknowledged,
            refused,
            unknown,
            reads,
            failed_reads,
        } = self.counts;
        write!(
            f,
            "{:18} fault {:5.1} s, at rest {:4.1} s later; {acknowledged} writes acknowledged, {refused} refused, {unknown} \
             unknown, {reads} reads ({failed_reads} failed), {} keys, {} siblings at most",
            self.accident.name(),
            self.fault.as_secs_f64(),
            self.rest.as_secs_f64(),
            self.keys,
            self.siblings_max,
        )
    }
}

/// Injects the fault and checks all promises. `lasts` is the duration of the fault, or that of the
/// load before it if the fault takes the time that it needs. `rest_max` is the longest time from
/// the end of the fault until all replicas are equal and nothing is left over.
///
/// # Panics
/// If a promise was broken.
pub async fn run(
    accident: Accident,
    lasts: Duration,
    rest_max: Duration,
    mut rng: SeededRng,
) -> Report {
    let mut options = OPTIONS.map(str::to_owned).to_vec();
    if rng.one_in(2) {
        options.push(FEW_HINTS.to_owned());
    }
    let setting = Setting {
        gates: accident == Accident::Partition,
        options,
    };
    let mut cluster = Cluster::start(accident.size(), setting).await;
    let load = Load::start(&cluster.directory(), &mut rng);
    load.await_writes(WRITES_BEFORE).await;
    tokio::time::sleep(Duration::from_millis(500) + rng.moment(500)).await;
    if !accident.has_length() {
        tokio::time::sleep(lasts).await;
    }
    let began = Instant::now();
    accident.strike(&mut cluster, lasts, &mut rng).await;
    let ended = Instant::now();
    // Separates the writes after the fault from those before it.
    tokio::time::sleep(rng.moment(1_000)).await;
    let (history, counts) = load.stop().await;
    await_members(&cluster.nodes).await;
    let keys: BTreeSet<String> = history.keys().keys().cloned().collect();
    let agreed = rest(&cluster, &keys, ended + rest_max).await;
    let report = Report {
        accident,
        counts,
        keys: keys.len(),
        siblings_max: agreed.values().map(BTreeSet::len).max().unwrap_or(0),
        fault: ended - began,
        rest: ended.elapsed(),
    };
    judge(&history, &agreed);
    for node in cluster.running() {
        assert_eq!(
            strange_files(&cluster.data_directory(node)),
            Vec::<String>::new()
        );
    }
    report
}

const OPTIONS: [&str; 2] = ["--gossip-interval-ms=200", "--partitions=64"];
/// Few enough hints that whole ranges of keys are used.
const FEW_HINTS: &str = "--hints-max=20";

fn judge(history: &History, agreed: &Agreed) {
    let violations: Vec<String> = history
        .keys()
        .iter()
        .flat_map(|(key, history)| {
            let violations = check(history, &agreed[key]);
            let told = move |violation| {
                format!(
                    "{key}: {violation}; {:?} are there of {history:?}",
                    agreed[key]
                )
            };
            violations.into_iter().map(told)
        })
        .collect();
    assert!(
        violations.is_empty(),
        "{} broken promises: {:#?}",
        violations.len(),
        &violations[..violations.len().min(3)]
    );
}

/// Returns files in a data directory that do not belong to the store.
fn strange_files(directory: &Path) -> Vec<String> {
    let names = std::fs::read_dir(directory).unwrap();
    let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !is_of_store(name)).collect()
}

fn is_of_store(name: &str) -> bool {
    let ends = [".sst", ".log"].iter().any(|end| name.ends_with(end));
    let begins = ["MANIFEST-", "OPTIONS-", "LOG", "log-", "index-"];
    let temporary = name.ends_with("dbtmp") || name.ends_with(".new");
    let begins = begins.iter().any(|begin| name.starts_with(begin)) && !temporary;
    ends || begins || ["CURRENT", "IDENTITY", "LOCK", "ORIGINAL", "SYNCED"].contains(&name)
}
