//! Bugs that a seed once found. Each test names the faults and the situation that its bug needs.

use std::time::Duration;

use dynamokv_sim::{Fault, Plan};

use crate::plan_with;
use crate::situation::reach;

/// Returns a plan whose faults follow each other so fast that they overlap.
fn dense_plan(seed: u64, faults: &[Fault]) -> Plan {
    let mut plan = plan_with(seed, faults);
    plan.calm_max = Duration::from_millis(500);
    plan
}

#[test]
fn a_write_that_a_suspended_node_has_received_is_not_done_once_more() {
    let faults = [Fault::RepeatedRequests, Fault::Suspension];
    for first in [4, 6, 10] {
        reach("repeated requests", first, |seed| plan_with(seed, &faults));
    }
}

#[test]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
fn a_key_that_exceeds_a_message_gets_through() {
    let faults = [Fault::LargeValues, Fault::BlindWrites, Fault::LongAbsence];
    for first in [1, 8, 10] {
        reach("further pages", first, |seed| plan_with(seed, &faults));
    }
}

#[test]
fn more_partitions_than_a_message_lists_are_refilled() {
    let faults = [Fault::ManyPartitions, Fault::EmptiedDisk];
    reach("nodes recovered", 3, |seed| plan_with(seed, &faults));
}

/// The repair of a register waited for a lost message, and reads of the key for the repair.
#[test]
fn a_read_does_not_wait_for_a_slow_repair() {
    let faults = [Fault::Registers, Fault::Loss];
    reach("slow linearizable repair yields", 1, |seed| {
        plan_with(seed, &faults)
    });
}

/// A node lost a partition and gained it again between two counts, and its keys counted twice.
#[test]
fn a_quota_is_counted_anew_after_a_missed_ring() {
    let faults = [Fault::Orders, Fault::NewPlace, Fault::Join, Fault::Leave];
    reach("quotas recounted after a missed ring", 1, |seed| {
        dense_plan(seed, &faults)
    });
}

/// The cleanup left a key to the hint for its slice, whose delivery had passed the key already.
#[test]
fn the_cleanup_looks_again_after_the_last_slice_of_hints() {
    let faults = [Fault::Partition, Fault::Join, Fault::NewPlace];
    reach("last slice of hints delivered", 1, |seed| {
        let mut plan = dense_plan(seed, &faults);
        plan.hints_max = 1;
        plan
    });
}

// The remaining bugs were in the simulator itself.

/// The copied node is a learner, and cannot catch up without the dead one.
#[test]
fn the_operator_forces_a_removal_beside_a_copied_node() {
    let faults = [Fault::Registers, Fault::ForeignSnapshot, Fault::Crash];
    reach("removals forced", 3, |seed| plan_with(seed, &faults));
}

/// The check counted from the grant, but an owner with a wrong clock counts from its first sight.
#[test]
fn a_lease_is_timed_from_a_refusal_where_clocks_have_jumped() {
    let faults = [Fault::Registers, Fault::ClockJump];
    reach("leases timed from a refusal", 1, |seed| {
        dense_plan(seed, &faults)
    });
}

/// They waited for ever for a sync.
#[test]
fn the_operations_of_a_crashed_node_end() {
    let faults = [Fault::Crash, Fault::CrashInBatch, Fault::SlowNode];
    reach("crashes during operations", 1, |seed| {
        dense_plan(seed, &faults)
    });
}

/// The check allowed the items that a node deletes at once, but each item leaves late copies.
#[test]
fn the_delete_of_a_long_range_stays_within_the_bound_of_operations() {
    let faults = [Fault::Ranges, Fault::Partition, Fault::Removal];
    reach("long ranges deleted", 1, |seed| dense_plan(seed, &faults));
}
