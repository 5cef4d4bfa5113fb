//! The full gRPC path keeps every promise, and a seed repeats to the last event.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use dynamokv_sim::{Fault, Plan, Report, wire};

/// A run spends a fifth of its time in the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn run(seed: u64) -> Report {
    let further = if seed.is_multiple_of(2) {
        Fault::Registers
    } else {
        Fault::Crdts
    };
    wire::run(Plan::new(seed, OPERATIONS).with(&[further]), true)
}

#[test]
fn promises_are_kept_over_grpc_and_a_seed_repeats() {
    let mut digests = BTreeSet::new();
    for seed in SEEDS {
        // Another thread differs in all that the seed does not decide, such as hash orders.
        let elsewhere = std::thread::spawn(move || run(seed));
        let report = run(seed);
        let again = elsewhere.join().unwrap();
        assert_eq!(report.violation, None, "{}", report.plan);
        let difference = report
            .trace
            .iter()
            .zip(&again.trace)
            .find(|(one, other)| one != other);
        assert_eq!(difference, None, "{}", report.plan);
        assert_eq!(report.digest, again.digest, "{}", report.plan);
        assert!(report.counts.get("writes acknowledged") > Some(&0));
        if report.plan.has(Fault::Registers) {
            for what in [
                "register writes applied",
                "increments applied",
                "leases granted",
            ] {
                assert!(report.counts.contains_key(what), "{what}: {}", report.plan);
            }
        }
        if report.plan.has(Fault::Crdts) {
            assert!(
                report.counts.contains_key("additions acknowledged"),
                "{}",
                report.plan
            );
        }
        digests.insert(report.digest);
    }
    assert_eq!(
        digests.len(),
        SEEDS.count(),
        "each seed is a run of its own"
    );
}

const OPERATIONS: usize = 150;
const SEEDS: std::ops::RangeInclusive<u64> = 5..=10;
