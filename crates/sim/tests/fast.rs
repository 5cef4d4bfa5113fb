//! The fast path: a seed repeats, promises are kept, and the seeds that once broke one do so no more.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use clap::ValueEnum;
use dynamokv_sim::{EngineKind, Fault, Plan, Report, run};

/// Less than `cargo sim` does by default: this runs unoptimised too.
const OPERATIONS: usize = 300;

/// Runs a seed in a thread of its own: another thread has other luck with everything that does not come from the seed.
fn elsewhere(plan: Plan, keep_trace: bool) -> Report {
    std::thread::spawn(move || run(plan, keep_trace))
        .join()
        .unwrap()
}

#[test]
fn the_same_seed_is_the_same_run_to_the_last_event() {
    let mut digests = BTreeSet::new();
    for seed in 1..=20 {
        let plan = Plan::new(seed, OPERATIONS);
        let one = elsewhere(plan.clone(), true);
        let other = elsewhere(plan.clone(), true);
        let difference = one
            .trace
            .iter()
            .zip(&other.trace)
            .find(|(one, other)| one != other);
        assert_eq!(difference, None, "{plan}");
        assert_eq!((one.digest, one.events), (other.digest, other.events));
        assert_eq!(one.violation, None, "{plan}");
        digests.insert(one.digest);
    }
    assert_eq!(digests.len(), 20, "each seed is a run of its own");
}

#[test]
fn every_fault_happens_and_work_is_done_under_it() {
    let engines = [EngineKind::Memory, EngineKind::Log];
    for (fault, engine) in Fault::value_variants()
        .iter()
        .flat_map(|f| engines.map(|e| (f, e)))
    {
        let mut plan = Plan::new(1, OPERATIONS);
        plan.engine = engine;
        plan.faults = [(*fault, 1)].into();
        plan = plan.without(&[]);
        plan.calm_max = std::time::Duration::from_secs(2);
        let report = elsewhere(plan, false);
        assert_eq!(report.violation, None, "{}", report.plan);
        let count = |what: &str| report.counts.get(what).copied().unwrap_or_default();
        assert!(count(&format!("fault {fault}")) > 0, "{fault}");
        assert!(count("writes acknowledged") > 50, "{fault}");
        assert!(count("reads answered") > 50, "{fault}");
    }
}

#[test]
fn a_write_that_a_suspended_node_has_received_is_not_done_once_more() {
    for seed in [4, 6, 10] {
        let mut plan = Plan::new(seed, OPERATIONS);
        plan.faults.clear();
        let plan = plan.with(&[Fault::RepeatedRequests, Fault::Suspension]);
        let report = elsewhere(plan, false);
        assert_eq!(report.violation, None, "{}", report.plan);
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
        let mut plan = Plan::new(1, OPERATIONS);
        plan.faults.clear();
        plan.clients = 2;
        let report = elsewhere(plan.with(&[Fault::Applications, fault]), false);
        assert_eq!(report.violation, None, "{}", report.plan);

        let count = |what: &str| report.counts.get(what).copied().unwrap_or_default();
        assert!(
            count("calls judged for availability during a fault") > 20,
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
fn faults_of_files_take_effect_on_the_log_engine() {
    for (fault, effect) in [
        (Fault::CutFile, "files damaged"),
        (Fault::MissingFile, "files damaged"),
        (Fault::FailingUpkeep, "nodes that ended by themselves"),
        (Fault::SlowReads, "slow reads"),
        (Fault::SmallDisks, "values that filled the disks"),
    ] {
        let mut plan = Plan::new(2, OPERATIONS);
        plan.faults.clear();
        plan.engine = EngineKind::Log;
        let report = elsewhere(plan.with(&[fault]), false);
        assert_eq!(report.violation, None, "{}", report.plan);
        assert!(report.counts.get(effect) > Some(&0), "{fault}");
    }
}

/// A key that exceeds a message, and more partitions than one lists, hold up nothing else and are not held up.
#[test]
fn what_is_too_much_for_a_message_gets_through_in_the_end() {
    let cases: [(&[Fault], [u64; 3]); 2] = [
        (
            &[Fault::LargeValues, Fault::BlindWrites, Fault::LongAbsence],
            [1, 7, 10],
        ),
        (&[Fault::ManyPartitions, Fault::EmptiedDisk], [1, 2, 3]),
    ];
    for (faults, seeds) in cases {
        for seed in seeds {
            let mut plan = Plan::new(seed, OPERATIONS);
            plan.faults.clear();
            let report = elsewhere(plan.with(faults), false);
            assert_eq!(report.violation, None, "{}", report.plan);
        }
    }
}

/// The plan of a seed that was found before the faults of files were there.
fn as_found(seed: u64, operations: usize) -> Plan {
    Plan::without_applications(seed, operations)
        .without(&Fault::FILES)
        .without(&[Fault::Backups, Fault::Redis])
}

/// Seeds that once broke a promise, each with what was wrong.
#[test]
fn what_was_wrong_once_is_right() {
    let regressions = [
        // A node that was removed counted as live for ever where it was known only from before a restart.
        ("removed_node_counted_as_live", 3),
    ];
    for (name, seed) in regressions {
        // As they were found: nobody came or left then.
        let mut plan = as_found(seed, 500)
            .without(&Fault::EXTREMES)
            .without(&Fault::MEMBERSHIP)
            .without(&Fault::IDENTITY);
        plan.engine = EngineKind::Memory;
        let report = elsewhere(plan, false);
        assert_eq!(report.violation, None, "{name}: {}", report.plan);
    }
    let with_members_that_change = [
        // A node to which not all had come yet showed the values that it had in the reply of a write.
        ("heir_shows_values", 28),
        ("heir_shows_values", 249),
        // What a node owned no longer counted as young again after each further change of the ring: handed over late, it brought
        // back what had been deleted and forgotten.
        ("strays_grow_young", 1753975213982910),
        // A copy of the disk made since the last start counted one start more than the cluster had seen, as any restart does: it brought back
        // what had been deleted and forgotten.
        ("copy_of_the_last_life", 1753975720450811),
        // A hint whose target lived but took nothing waited for it, by longer and longer pauses, until the delete was forgotten.
        ("hint_waits_too_long", 1753980960652256),
        // Numbers of heartbeats that came late counted as a whole turn of 65,536 more: a node that restarted seemed to have forgotten.
        ("heartbeats_made_up", 1753981696862974),
        ("heartbeats_made_up", 1753981732991412),
        // The one to ask for the removal of the dead node whose place another wanted was streaming from that node, and asked nobody.
        ("streams_from_the_dead", 1753982695929702),
        // The simulator's own: a node that was in no ring yet when it lost its disk came into one after, and was removed by nobody.
        ("dead_before_it_was_in_a_ring", 1753989504366769),
        // Who had met a copy of a disk before it was turned away went on believing in it: its view and the others' never agreed, and a node
        // that waited to be taken up by all waited for ever.
        ("believed_in_a_copy", 1754004883695643),
        // The simulator's own: what confirms tombstones every second was under way at the end.
        ("confirms_at_the_end", 1753982480188949),
        // The simulator's own: a node was to take the place of one that had been leaving, and nobody told it that the place was gone.
        ("place_of_nobody", 1753981216058320),
        // The simulator's own: who had said the last stage of its leave was held to read from owners that have everything, changes later.
        ("left_without_knowing", 1753968044165957),
        // The simulator's own: what went on of a process that had crashed waited for a sync that nobody would make.
        ("dead_process_waits", 1753966096536836),
    ];
    for (name, seed) in with_members_that_change {
        // As they were found: everybody knew who was who.
        let mut plan = as_found(seed, 500)
            .without(&Fault::EXTREMES)
            .without(&Fault::IDENTITY)
            .without(&[Fault::MoreReplicas, Fault::KeyspaceDrop, Fault::Registers]);
        plan.engine = EngineKind::Memory;
        let report = elsewhere(plan, false);
        assert_eq!(report.violation, None, "{name}: {}", report.plan);
    }
    let with_copied_disks = [
        // A node whose copy had gone on in its name and moved away never heard how late it was: it waited for ever to be turned away.
        ("never_hears_how_late_it_is", 601018),
        // The simulator's own: a node stayed away so long that its copy had taken its place, while the disk that the copy was on was lost.
        ("away_while_copied", 601773),
        ("away_while_copied", 604224),
        // A hint for a new owner was kept until another one had it too, which had lost its disk. The change waited for the hint, and the
        // removal of the lost node for the change.
        ("hint_waits_for_the_dead", 1001014),
        // A newcomer that no member had accepted saved a lower limit for its heartbeats than it had reached. The others took its next start
        // for an older copy.
        ("newcomer_falls_back", 5000222),
        // After a restart of all, a disk that was rolled back repeated the generation of its lost start, and counted as the newest.
        ("second_process_of_a_start", 6000469),
        // A member had replaced a ticket, but its response came too late. The node expected the former one there, and took itself for an
        // older copy.
        ("replaced_ticket_is_expected", 8000223),
        // A damaged record of a partition that the node had just given up was replaced and deleted by nobody.
        ("damaged_and_given_up", 9000934),
    ];
    for (name, seed) in with_copied_disks {
        let plan = as_found(seed, 500).without(&Fault::EXTREMES).without(&[
            Fault::MoreReplicas,
            Fault::Expiry,
            Fault::KeyspaceDrop,
            Fault::Registers,
        ]);
        let report = elsewhere(plan, false);
        assert_eq!(report.violation, None, "{name}: {}", report.plan);
    }
    let with_all_faults = [
        // A node that had lost its disk, and with it its own proposal, made another change with the same id.
        ("proposes_again", 10000298),
        // A write replaced a damaged record, and the copy counted in reads without the writes that the record had.
        ("damaged_and_replaced", 11000553),
    ];
    for (name, seed) in with_all_faults {
        let plan =
            as_found(seed, 500).without(&[Fault::Expiry, Fault::KeyspaceDrop, Fault::Registers]);
        let report = elsewhere(plan, false);
        assert_eq!(report.violation, None, "{name}: {}", report.plan);
    }
    // After a restart, a node did not complete a key at once whose damaged record it had replaced before.
    let report = elsewhere(as_found(61000230, 500), false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

#[test]
fn an_emptied_disk_is_not_taken_for_an_old_one_when_the_clock_is_corrected() {
    let report = elsewhere(as_found(62013320, 500).with(&[Fault::Registers]), false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

#[test]
fn a_drop_of_a_keyspace_waits_for_no_node_that_has_left_and_is_down() {
    let report = elsewhere(
        as_found(1013, 500)
            .with(&[Fault::KeyspaceDrop, Fault::Upgrade])
            .without(&[Fault::Registers]),
        false,
    );
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The call is cancelled during its sync, or fails because the node stops, and the drop begins at the
/// node's next start.
#[test]
fn a_drop_whose_order_has_no_answer_may_be_carried_out() {
    for operations in [142, 500] {
        let report = elsewhere(as_found(43006353, operations), false);
        assert_eq!(report.violation, None, "{}", report.plan);
    }
}

/// A delivery of hints waited for a lost message during the whole drop, and then sent what it had read
/// before.
#[test]
fn a_drop_waits_for_deliveries_that_are_in_progress() {
    let report = elsewhere(as_found(43011778, 500), false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The repair of a register waited for a lost message, and reads of that key waited for the repair.
#[test]
fn a_read_does_not_wait_for_a_slow_repair() {
    let mut plan = as_found(47019937, 437).with(&[Fault::Registers]);
    plan.keys = 18;
    let report = elsewhere(plan, false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The simulator's own: its operator left a member alone whose disk was refused after a copy of it had
/// run, and a membership change waited for that member.
#[test]
fn a_node_that_its_copy_has_outdated_is_replaced() {
    let mut plan = as_found(50000562, 178)
        .with(&[Fault::Registers])
        .without(&[Fault::Crash]);
    plan.keys = 13;
    plan.engine = EngineKind::Log;
    let report = elsewhere(plan, false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// A node lost a partition and gained it again between two counts, and its keys counted twice.
#[test]
fn a_quota_counts_a_partition_anew_that_was_away() {
    let report = elsewhere(
        as_found(71, 500).with(&[Fault::Orders, Fault::KeyspaceDrop]),
        false,
    );
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The copied node is a learner, and cannot catch up without the dead one. Their removal is refused
/// until the operator insists.
#[test]
fn a_dead_owner_is_removed_beside_one_whose_snapshot_ran_elsewhere() {
    let report = elsewhere(as_found(1756165498487709, 500), false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// A write of an ended incarnation was retried, and stored its own copy again after the deletion.
#[test]
fn a_write_in_progress_leaves_no_data_of_an_ended_incarnation() {
    let report = elsewhere(as_found(1756165498488319, 328), false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The scrub left out registers, so a damaged one that no request met stayed for an hour.
#[test]
fn a_damaged_register_that_is_not_used_is_repaired() {
    let mut plan =
        Plan::without_applications(1756217586423278, 468).without(&[Fault::Backups, Fault::Redis]);
    plan.keys = 9;
    let report = elsewhere(plan, false);
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The check counted from the grant, but an owner with a wrong clock counts from its first sight.
#[test]
fn a_lease_that_another_owner_granted_ends_a_ttl_after_it_was_seen() {
    let report = elsewhere(
        Plan::without_applications(1756229464496510, 500).without(&[Fault::Backups, Fault::Redis]),
        false,
    );
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The missing file had the ring but not the mark of a member, so the node took itself for removed.
#[test]
fn a_member_that_has_lost_its_ring_with_a_file_starts() {
    let report = elsewhere(
        Plan::without_applications(1756252476070558, 500).without(&[Fault::Backups, Fault::Redis]),
        false,
    );
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// A repeat was on its way for longer than its receipt outlasted the window.
#[test]
fn a_slow_repeat_of_an_increment_is_applied_once() {
    let report = elsewhere(
        Plan::without_applications(1756252476072924, 409).without(&[Fault::Backups, Fault::Redis]),
        false,
    );
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// Two nodes went on avoiding an owner after a partition, and chose a proposer that had not granted
/// the lease.
#[test]
fn an_owner_that_is_back_ends_its_leases_for_all_nodes() {
    let report = elsewhere(
        Plan::without_applications(1756252476072037, 500).without(&[Fault::Backups, Fault::Redis]),
        false,
    );
    assert_eq!(report.violation, None, "{}", report.plan);
}

/// The timeout of a client ended after 9 ms. Two healthy replicas got hints, and counted as down.
#[test]
fn a_short_timeout_leaves_no_hints() {
    let report = elsewhere(Plan::without_applications(1756377966884049, 500), false);
    assert_eq!(report.violation, None, "{}", report.plan);
}
