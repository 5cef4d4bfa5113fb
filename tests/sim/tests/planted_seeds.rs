//! The checkers can fail: each planted bug is caught by the seed that a search has found first.

use std::collections::BTreeSet;

use clap::ValueEnum;
use dynamokv_sim::planted::{self, Bug};
use dynamokv_sim::{EngineKind, Fault, Plan, Sites, platform, run};

/// A run spends a fifth of its time in the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Seeds that a search has found, the first ones of each bug: see docs/internals/testing.md.
const CATCHING: &[(Bug, [u64; 3])] = &[
    (Bug::HintLostBeforeAck, [1, 2, 3]),
    (Bug::NodeCountedTwice, [1, 2, 3]),
    (Bug::ContextIgnored, [1, 2, 3]),
    (Bug::EpochReused, [18, 31, 44]),
    (Bug::DeltaWithoutContext, [1, 2, 3]),
    (Bug::RepairOverwrites, [3, 5, 2]),
    (Bug::FallbackNotDurable, [2, 7, 10]),
    (Bug::ExchangeOverwrites, [1, 2, 3]),
    (Bug::TombstoneCollectedEarly, [4, 10, 60]),
    (Bug::MoveSkipsKey, [90, 47, 81]),
    (Bug::TransferConfirmedEarly, [18, 39, 46]),
    (Bug::AddresseeIgnored, [1, 2, 4]),
    (Bug::FormerSelfAdmitted, [1, 2, 3]),
    (Bug::ClusterIgnored, [1, 2, 3]),
    (Bug::PageCoversUnread, [1, 2, 3]),
    (Bug::HintsStartAgain, [1, 7, 10]),
    (Bug::ExpiredShown, [10, 13, 22]),
    (Bug::RenewalDeleted, [1, 2, 4]),
    (Bug::ClockNotCorrected, [1, 2, 3]),
    (Bug::UncertaintyIgnored, [1, 2, 3]),
    (Bug::LeapTrusted, [1, 2, 3]),
    (Bug::ExpiredTombstoneKept, [1, 2, 3]),
    (Bug::ExpiryNotAwaited, [1, 2, 3]),
    (Bug::LogSyncForgotten, [4, 7, 10]),
    (Bug::LogChecksumIgnored, [1, 3, 6]),
    (Bug::LogRemovedEarly, [36, 19, 20]),
    (Bug::VoteNotSynced, [13, 25, 26]),
    (Bug::LearnerCounted, [186, 63, 194]),
    (Bug::CatchUpSkipped, [15, 13, 19]),
    (Bug::NextRingIgnored, [2, 1, 3]),
    (Bug::UndecidedValueRead, [21, 15, 31]),
    (Bug::DigestIgnored, [4, 7, 10]),
    (Bug::OwnWriteOverlooked, [1, 3, 4]),
    (Bug::StartTrusted, [90, 230, 269]),
    (Bug::RegisterCopied, [1, 3, 4]),
    (Bug::LeaseEndedByClock, [1, 2, 3]),
    (Bug::SettlementNotKept, [1, 2, 3]),
    (Bug::VersionsNotPromised, [1, 2, 3]),
    (Bug::RefusedEarly, [1, 3, 4]),
    (Bug::PromiseOutlivesStage, [10, 11, 13]),
    (Bug::OrderConfirmedAlone, [1, 2, 3]),
    (Bug::RivalOrderIgnored, [1, 2, 3]),
    (Bug::OrderNotAwaited, [1, 2, 3]),
    (Bug::MajorityMigrates, [1, 2, 3]),
    (Bug::UnfinishedDropForgotten, [1, 2, 3]),
    (Bug::KeyspacesNotSearched, [3, 4, 5]),
    (Bug::ClearNotAwaited, [31, 17, 32]),
    (Bug::OldIncarnationTaken, [3, 2, 1]),
    (Bug::CutLeftOut, [4, 2, 7]),
    (Bug::ClockTrusted, [1, 2, 3]),
    (Bug::AttemptNotMarked, [3, 6, 15]),
    (Bug::DeadRunKept, [1, 2, 3]),
    (Bug::KeyNotIndexed, [1, 2, 3]),
    (Bug::WrittenSpanKept, [1, 2, 3]),
    (Bug::SpliceBaseIgnored, [13, 19, 25]),
    (Bug::LoneItemTrusted, [1, 2, 3]),
    (Bug::FailedDeletePassed, [3, 1, 2]),
    (Bug::HintsNotScanned, [1, 18, 27]),
    (Bug::ProgramRepeated, [11, 13, 20]),
    (Bug::WatchIgnored, [1, 2, 3]),
    (Bug::DeadlineIgnored, [3, 4, 6]),
    (Bug::ForwardedOnce, [1, 2, 5]),
    (Bug::EmptyFallbackIgnored, [1, 5, 7]),
    (Bug::RemovedTotalsDropped, [4, 2, 15]),
    (Bug::TotalsByNode, [4, 15, 20]),
    (Bug::AdditionSentTwice, [1, 2, 3]),
    (Bug::PresentMemberSkipped, [4, 2, 1]),
    (Bug::WakeUpLost, [1, 2, 3]),
    (Bug::LaterWriteExpired, [1, 2, 3]),
    (Bug::QuickestTakenForLocal, [7, 8, 10]),
    (Bug::LoneLocalCopy, [1, 2, 3]),
    (Bug::ForeignFallbackCounted, [1, 2, 3]),
    (Bug::SurvivalOverstated, [1, 2, 3]),
];

/// The same for the bugs that need a platform, each with the promise that it breaks.
const CATCHING_ON_A_PLATFORM: &[(Bug, &str, [u64; 3])] = &[
    (Bug::ExpectedNumberIgnored, "one_cluster_forms", [4, 11, 14]),
    (Bug::ListedAddressSkipped, "one_cluster_forms", [4, 6, 8]),
    (Bug::SilenceSuffices, "only_safe_removals", [2, 6, 10]),
    (Bug::FailedLookupTrusted, "only_safe_removals", [2, 24, 58]),
    (Bug::PartialListTrusted, "only_safe_removals", [6, 34, 60]),
    (Bug::MinorityRemoves, "only_safe_removals", [1, 2, 3]),
    (Bug::ReplicasGivenUp, "only_safe_removals", [1, 4, 11]),
    (
        Bug::SidesRemoveEachOther,
        "only_safe_removals",
        [17, 34, 36],
    ),
    (Bug::RemovalNotConfirmed, "only_safe_removals", [44, 155, 2]),
    (
        Bug::ReadyBeforeRemoval,
        "new_copies_wait_for_removals",
        [3, 4, 5],
    ),
    (Bug::RemovedNodeStaysOut, "copies_keep_running", [2, 3, 5]),
];

/// Tests of the node or the store catch these, which need an older format, or an accident too rare
/// for a seed.
const CAUGHT_ELSEWHERE: [Bug; 13] = [
    Bug::EndedStringExtended,
    Bug::RemovalsCheckedApart,
    Bug::FloorNotRaised,
    Bug::MinorityCopied,
    Bug::CopyNotCompared,
    Bug::VoterCopies,
    Bug::CopyLowersPromise,
    Bug::CopyRevivesDelete,
    Bug::GenerationIgnored,
    Bug::LossAcceptedUnasked,
    Bug::TicketRedeemedTwice,
    Bug::MemberNotAsked,
    Bug::UnseenValuesIgnored,
];

/// The tests in `fast/scripted` catch these.
const CAUGHT_BY_SCRIPTS: [Bug; 40] = [
    Bug::FullReplicaCounted,
    Bug::FullOwnersBypassed,
    Bug::CopyTrusted,
    Bug::ProgressIgnored,
    Bug::FullReceiverAwaited,
    Bug::ReserveNotLent,
    Bug::ReplicasKept,
    Bug::MissedGainsCounted,
    Bug::LagNotTold,
    Bug::ChangeNotVotedOn,
    Bug::AbsentOwnerForgotten,
    Bug::CommitNotAwaited,
    Bug::CommitOverruled,
    Bug::OutcomeNeedsJoiners,
    Bug::LostJoinerAdmitted,
    Bug::JoinerIsFallback,
    Bug::FallbacksShared,
    Bug::AbortedGainsKept,
    Bug::OldCopiesHandedOver,
    Bug::WithdrawalIgnored,
    Bug::VacancyIgnored,
    Bug::LastCopyReleased,
    Bug::KeptCopiesIgnored,
    Bug::LateReadRemoved,
    Bug::EarliestExpiryWins,
    Bug::ExtensionNotAwaited,
    Bug::ExpiredTotalsRemoved,
    Bug::ExpiredTotalsCounted,
    Bug::EndedKeyExtended,
    Bug::UnseenRemovalSucceeds,
    Bug::ForwardedPutUnchecked,
    Bug::LatePutAccepted,
    Bug::LocalQuorumOverlooked,
    Bug::OtherSourcesSkipped,
    Bug::StringKeepsTotal,
    Bug::SaveOutlivesDelete,
    Bug::SurvivorEndless,
    Bug::OwnEndIgnored,
    Bug::AnyHashAccepted,
    Bug::FirstSumTrusted,
];

/// `crates/storage/tests/log_disk.rs` catches these, which need no cluster.
const CAUGHT_BY_THE_ENGINE: [Bug; 5] = [
    Bug::LogEndTrusted,
    Bug::LogSyncFailureMissed,
    Bug::LogLossForgotten,
    Bug::LogDeletionDropped,
    Bug::ReserveRefused,
];

/// The bugs whose runs keep the membership changes of their seed.
const OF_CHANGES: [Bug; 3] = [
    Bug::MoveSkipsKey,
    Bug::TransferConfirmedEarly,
    Bug::TombstoneCollectedEarly,
];

/// The bugs of the log engine. The others were found on the memory engine.
const OF_THE_LOG: [Bug; 3] = [
    Bug::LogSyncForgotten,
    Bug::LogChecksumIgnored,
    Bug::LogRemovedEarly,
];

/// The bugs of ranges. An owner with a full disk misses deletes, and still answers reads.
const OF_RANGES: [Bug; 3] = [
    Bug::DeadRunKept,
    Bug::LoneItemTrusted,
    Bug::FailedDeletePassed,
];

/// Whether a run of the seed breaks a promise.
fn broken(plan: &Plan, bug: Option<Bug>) -> bool {
    let report = planted::with(bug, || run(plan.clone(), false));
    report.violation.is_some()
}

/// Returns the only faults of a bug's runs, or none if the seed chooses them.
fn faults_of(bug: Bug) -> &'static [Fault] {
    match bug {
        Bug::AddresseeIgnored => &[Fault::ReusedAddress, Fault::PermutedAddresses],
        Bug::FormerSelfAdmitted => &[Fault::LostVolume],
        Bug::ClusterIgnored => &[Fault::Applications, Fault::ForeignNode],
        Bug::EpochReused => &[Fault::Crash, Fault::Restart, Fault::RolledBackDisk],
        Bug::PageCoversUnread | Bug::HintsStartAgain => {
            &[Fault::LongAbsence, Fault::LargeValues, Fault::BlindWrites]
        }
        Bug::ExpiredShown
        | Bug::RenewalDeleted
        | Bug::ClockNotCorrected
        | Bug::UncertaintyIgnored
        | Bug::LeapTrusted
        | Bug::ExpiredTombstoneKept
        | Bug::ExpiryNotAwaited => &[Fault::Expiry],
        Bug::VoteNotSynced => &[Fault::Registers, Fault::ClusterRestart, Fault::SlowNode],
        Bug::LearnerCounted => &[
            Fault::Registers,
            Fault::EmptiedDisk,
            Fault::ClusterRestartWithLoss,
            Fault::OneWayLoss,
            Fault::FullDisk,
        ],
        Bug::CatchUpSkipped | Bug::NextRingIgnored => {
            &[Fault::Registers, Fault::Join, Fault::Leave, Fault::NewPlace]
        }
        Bug::WrittenSpanKept => &[Fault::Crdts],
        Bug::UndecidedValueRead | Bug::DigestIgnored | Bug::SpliceBaseIgnored => &[
            Fault::Registers,
            Fault::FullDisk,
            Fault::OneWayLoss,
            Fault::Reordering,
        ],
        Bug::StartTrusted => &[
            Fault::Registers,
            Fault::OlderDisk,
            Fault::OneWayLoss,
            Fault::Partition,
        ],
        Bug::LeaseEndedByClock | Bug::SettlementNotKept | Bug::VersionsNotPromised => {
            &[Fault::Registers]
        }
        Bug::PromiseOutlivesStage => &[
            Fault::Registers,
            Fault::Join,
            Fault::Leave,
            Fault::NewPlace,
            Fault::Partition,
        ],
        Bug::OrderConfirmedAlone => &[Fault::Orders, Fault::Partition],
        Bug::RivalOrderIgnored | Bug::OrderNotAwaited => &[Fault::Orders],
        Bug::MajorityMigrates | Bug::UnfinishedDropForgotten | Bug::KeyspacesNotSearched => {
            &[Fault::Upgrade]
        }
        Bug::ClearNotAwaited => &[Fault::KeyspaceDrop, Fault::Partition],
        Bug::OldIncarnationTaken => &[Fault::KeyspaceDrop, Fault::Partition, Fault::Crash],
        bug if OF_RANGES.contains(&bug) => &[Fault::Ranges, Fault::FullDisk],
        Bug::RemovedTotalsDropped | Bug::PresentMemberSkipped => &[Fault::Crdts, Fault::Partition],
        Bug::LaterWriteExpired => &[Fault::KeyExpiry],
        Bug::QuickestTakenForLocal
        | Bug::LoneLocalCopy
        | Bug::ForeignFallbackCounted
        | Bug::SurvivalOverstated => &[Fault::CutLink],
        Bug::WakeUpLost => &[Fault::Watches],
        Bug::TotalsByNode => &[Fault::Crdts, Fault::EmptiedDisk],
        Bug::AdditionSentTwice => &[Fault::Crdts, Fault::Partition, Fault::Loss],
        Bug::HintsNotScanned => &[Fault::Backups, Fault::Partition, Fault::Delay],
        Bug::ProgramRepeated => &[Fault::Registers, Fault::Redis, Fault::Loss, Fault::Crash],
        Bug::WatchIgnored => &[Fault::Registers, Fault::Redis],
        Bug::ForwardedOnce => &[Fault::Applications, Fault::OneWayLinks],
        Bug::DeadlineIgnored => &[Fault::Applications, Fault::HeldConnections],
        Bug::EmptyFallbackIgnored => &[Fault::Applications, Fault::Partition],
        Bug::CutLeftOut => &[Fault::LastWriter, Fault::OneWayLoss, Fault::FullDisk],
        Bug::ClockTrusted => &[Fault::LastWriter, Fault::ClockJump, Fault::ClockLeap],
        Bug::AttemptNotMarked => &[Fault::RepeatedRequests, Fault::Partition],
        Bug::RegisterCopied | Bug::RefusedEarly => &[Fault::Registers, Fault::Partition],
        Bug::OwnWriteOverlooked => &[Fault::Registers, Fault::Loss, Fault::Delay],
        bug if OF_THE_LOG.contains(&bug) => &[Fault::Crash, Fault::CrashInBatch],
        _ => &[],
    }
}

fn plan(seed: u64, bug: Bug) -> Plan {
    let alone = faults_of(bug);
    let whole = if alone.contains(&Fault::Applications) {
        Plan::new(seed, 500)
    } else {
        Plan::without_applications(seed, 500)
    };
    let mut plan = whole
        .without(&[
            Fault::KeyspaceDrop,
            Fault::Orders,
            Fault::Upgrade,
            Fault::Backups,
            Fault::Crdts,
            Fault::KeyExpiry,
            Fault::Watches,
            Fault::AbsentMember,
        ])
        .without(&Fault::FILES)
        .without(&Fault::SETBACKS);

    plan.engine = if OF_THE_LOG.contains(&bug) {
        EngineKind::Log
    } else {
        EngineKind::Memory
    };
    let further_clients = [
        Fault::Ranges,
        Fault::Crdts,
        Fault::KeyExpiry,
        Fault::Applications,
    ];
    if further_clients.iter().any(|fault| alone.contains(fault)) || bug == Bug::CutLeftOut {
        // These clients work for as long as the others, and few take long.
        plan.clients = 2;
    }
    if matches!(
        bug,
        Bug::ExpiredTombstoneKept | Bug::ExpiryNotAwaited | Bug::LeaseEndedByClock
    ) {
        plan.grace = None;
    }

    if alone.contains(&Fault::CutLink) {
        plan = plan.in_sites(Sites::new(seed));
    }

    if !alone.is_empty() {
        let mut others = Fault::value_variants().to_vec();
        others.retain(|fault| !alone.contains(fault));
        return plan.with(alone).without(&others);
    }

    let plan = plan
        .without(&[Fault::Registers, Fault::Ranges, Fault::LastWriter])
        .without(&Fault::EXTREMES)
        .without(&Fault::IDENTITY);
    if OF_CHANGES.contains(&bug) {
        plan
    } else {
        plan.without(&Fault::MEMBERSHIP)
    }
}

/// Prints seeds for the bugs that their present ones do not catch.
#[test]
#[ignore = "a tool for when the test says to search anew"]
fn search_anew() {
    for &(bug, seeds) in CATCHING {
        let catches = |seed: &u64| broken(&plan(*seed, bug), Some(bug));
        if !seeds.iter().any(catches) {
            let found: Vec<u64> = (1..=SEARCHED_MAX).filter(catches).take(3).collect();
            println!("(Bug::{bug:?}, {found:?}),");
        }
    }

    for &(bug, promise, seeds) in CATCHING_ON_A_PLATFORM {
        let catches = |seed: &u64| broken_on_a_platform(*seed, Some(bug)) == Some(promise);
        if !seeds.iter().any(catches) {
            let found: Vec<u64> = (1..=SEARCHED_MAX).filter(catches).take(3).collect();
            println!("(Bug::{bug:?}, {promise:?}, {found:?}),");
        }
    }
}

const SEARCHED_MAX: u64 = 400;

fn check(bugs: &[(Bug, [u64; 3])]) {
    // Many bugs share a plan, which needs to run only once without a bug.
    let mut clean_plans = BTreeSet::new();
    let mut missed = Vec::new();

    for &(bug, seeds) in bugs {
        // A change of the nodes shifts every run, so the later seeds are spares.
        let mut plans = seeds.into_iter().map(|seed| plan(seed, bug));
        let Some(catching) = plans.find(|plan| broken(plan, Some(bug))) else {
            missed.push(bug);
            continue;
        };
        if catching.seed != seeds[0] {
            println!("{bug:?} needs the spare seed {}", catching.seed);
        }

        if clean_plans.insert(format!("{catching:?}")) {
            assert!(!broken(&catching, None), "without {bug}: {catching}");
        }
    }
    assert!(missed.is_empty(), "{missed:?} are not caught: search anew");
}

#[test]
fn each_planted_bug_is_caught_and_only_with_the_bug() {
    std::thread::scope(|threads| {
        for half in CATCHING.chunks(CATCHING.len().div_ceil(2)) {
            threads.spawn(|| check(half));
        }
    });
    assert!(
        Bug::ALL
            .iter()
            .filter(|bug| !CAUGHT_ELSEWHERE.contains(bug) && !CAUGHT_BY_THE_ENGINE.contains(bug))
            .filter(|bug| !CAUGHT_BY_SCRIPTS.contains(bug))
            .filter(|bug| CATCHING_ON_A_PLATFORM
                .iter()
                .all(|(caught, ..)| caught != *bug))
            .all(|bug| CATCHING.iter().any(|(caught, _)| caught == bug)),
        "every bug is looked for"
    );
}

/// Returns the promise that a run of the seed on a platform breaks.
fn broken_on_a_platform(seed: u64, bug: Option<Bug>) -> Option<&'static str> {
    let report = planted::with(bug, || platform::run(Plan::new(seed, 0), false));
    Some(report.violation?.invariant)
}

#[test]
fn each_guard_of_a_cluster_without_an_operator_is_needed() {
    for &(bug, promise, seeds) in CATCHING_ON_A_PLATFORM {
        let catches = |seed: &u64| broken_on_a_platform(*seed, Some(bug)) == Some(promise);
        let Some(seed) = seeds.into_iter().find(catches) else {
            panic!("{bug:?} is not caught: search anew");
        };
        assert_eq!(
            broken_on_a_platform(seed, None),
            None,
            "without {bug}: {seed}"
        );
    }
}
