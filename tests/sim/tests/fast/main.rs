//! The fast path: a seed repeats, each fault has its effect, and fixed bugs stay fixed.
#![allow(clippy::unwrap_used)]

mod regressions;
mod scripted;
mod situation;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::ValueEnum;
use dynamokv_sim::{EngineKind, Fault, Plan, Report, Sites, run};

/// A run spends a fifth of its time in the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Less than `cargo sim` does by default: this runs unoptimised too.
const OPERATIONS: usize = 300;

/// Returns the plan of a seed with no other faults than these.
fn plan_with(seed: u64, faults: &[Fault]) -> Plan {
    let mut plan = Plan::new(seed, OPERATIONS);
    plan.faults.clear();
    plan.with(faults)
}

/// Runs a plan, which must keep all promises.
fn run_checked(plan: Plan) -> Report {
    let report = run(plan, false);
    assert_eq!(report.violation, None, "{}", report.plan);
    report
}

fn count(report: &Report, what: &str) -> u64 {
    report.counts.get(what).copied().unwrap_or_default()
}

/// A new thread differs in all that the seed does not decide, such as hash orders.
fn trace_in_new_thread(plan: Plan) -> Report {
    std::thread::spawn(move || run(plan, true)).join().unwrap()
}

#[test]
fn the_same_seed_is_the_same_run_to_the_last_event() {
    check_that_seeds_repeat(1..=4);
}

#[test]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
fn sixteen_more_seeds_repeat_to_the_last_event() {
    check_that_seeds_repeat(5..=20);
}

fn check_that_seeds_repeat(seeds: RangeInclusive<u64>) {
    let mut digests = BTreeSet::new();
    for seed in seeds {
        let mut plan = Plan::new(seed, OPERATIONS);
        if seed % 4 == 0 {
            plan = plan.in_sites(Sites::new(seed));
        }

        let one = trace_in_new_thread(plan.clone());
        let other = trace_in_new_thread(plan.clone());

        let difference = one
            .trace
            .iter()
            .zip(&other.trace)
            .find(|(one, other)| one != other);
        assert_eq!(difference, None, "{plan}");
        assert_eq!((one.digest, one.events), (other.digest, other.events));
        assert_eq!(one.violation, None, "{plan}");
        assert!(digests.insert(one.digest), "each seed is a run of its own");
    }
}

#[test]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
fn every_fault_happens_and_work_is_done_under_it() {
    for &fault in Fault::value_variants() {
        for engine in [EngineKind::Memory, EngineKind::Log] {
            if engine == EngineKind::Memory && Fault::FILES.contains(&fault) {
                continue;
            }

            let mut plan = plan_with(1, &[fault]);
            plan.engine = engine;
            plan.calm_max = Duration::from_secs(2);
            let report = run_checked(plan);

            assert!(count(&report, &format!("fault {fault}")) > 0, "{fault}");
            assert!(count(&report, "writes acknowledged") > 50, "{fault}");
            assert!(count(&report, "reads answered") > 50, "{fault}");
        }
    }
}

#[test]
fn calls_of_applications_are_judged_during_faults() {
    for fault in [
        Fault::Crash,
        Fault::Partition,
        Fault::OneWayLinks,
        Fault::SlowDisk,
        Fault::HeldConnections,
    ] {
        let mut plan = plan_with(1, &[Fault::Applications, fault]);
        plan.clients = 2;
        let report = run_checked(plan);

        let count = |what| count(&report, what);
        assert!(
            count("checker available during a fault: judged") > 20,
            "{fault}"
        );
        assert!(count("writes judged for order") > 50, "{fault}");
        assert_eq!(
            count("attempts that arrived late") > 0,
            fault == Fault::HeldConnections
        );
    }
}

#[test]
fn requests_in_sites_are_judged_while_links_are_cut() {
    let sites = Sites {
        nodes: &[3, 3],
        replicas: 4,
        round_trip: Duration::from_millis(80),
    };
    let mut plan = plan_with(1, &[]).in_sites(sites);
    plan.clients = 2;
    let report = run_checked(plan);

    for checker in [
        "each_site_serves during a cut",
        "each_zone_has_its_copies",
        "local_reads_see_local_writes",
        "local_requests_stay_local",
        "safe_writes_are_elsewhere",
        "unstopped_requests_succeed",
    ] {
        let judged = count(&report, &format!("checker {checker}: judged"));
        assert!(judged > 0, "{checker}");
    }
}

#[test]
fn carts_are_judged_during_faults_and_freed_after_them() {
    for fault in [Fault::Partition, Fault::ClockLeap, Fault::Join] {
        let mut plan = plan_with(1, &[Fault::KeyExpiry, fault]);
        plan.clients = 2;
        let report = run_checked(plan);

        for what in [
            "writes to carts that must stay",
            "writes to carts that must expire",
            "carts freed",
        ] {
            assert!(count(&report, what) > 0, "{fault}: {what}");
        }
    }
}

#[test]
fn keys_are_used_again_beside_each_kind_of_old_disk() {
    for (fault, disk) in [
        (Fault::RestoredSnapshot, "Snapshot"),
        (Fault::RolledBackDisk, "ColdCopy"),
        (Fault::LostJoiners, "Joiner"),
    ] {
        let mut plan = plan_with(1, &[Fault::KeyExpiry, fault]);
        // Without calls, the faults have no time to take the free places.
        plan.operations = 0;
        plan.grace = None;

        let what = format!("keys reused beside an old disk: {disk}");
        assert!(count(&run_checked(plan), &what) > 0, "{what}");
    }
}

#[test]
fn removals_arrive_after_the_next_write_has_begun() {
    situation::reach("writes right after a retried removal", 1, |seed| {
        plan_with(
            seed,
            &[
                Fault::Crdts,
                Fault::Ranges,
                Fault::Applications,
                Fault::Delay,
            ],
        )
    });
}

#[test]
fn a_third_of_the_seeds_have_an_absent_member() {
    let has_one = |seed: &u64| Plan::new(*seed, OPERATIONS).has(Fault::AbsentMember);
    assert!((300..370).contains(&(1..=1_000).filter(has_one).count()));
}

#[test]
fn changes_of_each_kind_finish_without_a_member() {
    let mut missing = vec![
        "absences begun by two members",
        "absences begun during a change",
        "absences through a join",
        "absences through a leave",
        "absences through a new weight or zone",
        "absences through a removal or replacement",
        "returns during a change",
        "returns two or more changes late",
        "writes acknowledged while cut off",
    ];
    for seed in 1..=situation::SEEDS_MAX {
        let mut plan = plan_with(seed, &[Fault::AbsentMember, Fault::Removal]);
        // A node can be removed only if it shares no partition with the absent one.
        plan.nodes = 6;
        plan.partitions = 4;

        let report = run_checked(plan);
        missing.retain(|what| count(&report, what) == 0);
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed has {missing:?}");
}

#[test]
fn each_setback_of_a_change_takes_effect_and_is_judged() {
    for (fault, effect) in [
        (Fault::LostJoiners, "joiners that must stay out"),
        (Fault::FailedReplacement, "joiners that must stay out"),
        (
            Fault::SplitChange,
            "checker available during a change: judged",
        ),
        (
            Fault::OverfullChange,
            "checker overfull_changes_end: judged",
        ),
        (Fault::Cancel, "changes cancelled"),
    ] {
        situation::reach(effect, 1, |seed| {
            plan_with(seed, &[Fault::Applications, fault])
        });
    }
}

#[test]
fn the_accidents_of_a_platform_take_effect() {
    for (fault, effect) in [
        (
            Fault::LostVolume,
            "moments in which a former self was replaced",
        ),
        (Fault::ForeignNode, "foreign nodes"),
    ] {
        situation::reach(effect, 1, |seed| {
            plan_with(seed, &[Fault::Applications, fault])
        });
    }
}

#[test]
fn faults_of_files_take_effect_on_the_log_engine() {
    for (fault, effect) in [
        (Fault::CutFile, "files damaged"),
        (Fault::MissingFile, "files damaged"),
        (Fault::FailingUpkeep, "nodes that ended by themselves"),
        (Fault::SlowReads, "slow reads"),
        (Fault::SmallDisks, "values that filled the disks"),
    ] {
        let mut plan = plan_with(2, &[fault]);
        plan.engine = EngineKind::Log;
        assert!(count(&run_checked(plan), effect) > 0, "{fault}");
    }
}
