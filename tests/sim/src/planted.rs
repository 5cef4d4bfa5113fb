//! The bugs that can be planted into the nodes, to prove that the checkers catch each of them.
//!
//! The place of a bug names it by [`planted::is`]. A misspelt name plants nothing, which fails the
//! test that the bug is caught.

use std::fmt;
use std::str::FromStr;

use dynamokv_storage::planted;

macro_rules! bugs {
    ($($(#[$about:meta])* $bug:ident = $name:literal,)*) => {
        /// A programming error that breaks a promise of the cluster.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $($(#[$about])* $bug,)*
        }

        impl Bug {
            /// All bugs, in the order of declaration.
            pub const ALL: [Self; [$($name,)*].len()] = [$(Self::$bug,)*];

            const fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }
        }
    };
}

bugs! {
    /// A hint and its state are deleted when they are sent, not when the target acknowledges them.
    HintLostBeforeAck = "hint-lost-before-ack",
    /// The coordinator's own copy counts twice towards W.
    NodeCountedTwice = "node-counted-twice",
    /// A put treats the client's context as empty.
    ContextIgnored = "context-ignored",
    /// A void position is still used, and a key without one gets the lowest epoch of the node that
    /// its context does not have.
    EpochReused = "epoch-reused",
    /// Other replicas get the value with its dot, but without the client's context.
    DeltaWithoutContext = "delta-without-context",
    /// A read repair replaces the state of the replica instead of joining it.
    RepairOverwrites = "repair-overwrites",
    /// The copy of a fallback counts before it is synced.
    FallbackNotDurable = "fallback-not-durable",
    /// Anti-entropy replaces the state of an owner instead of joining it.
    ExchangeOverwrites = "exchange-overwrites",
    /// Tombstones are deleted at once, from all owners that are reachable.
    TombstoneCollectedEarly = "tombstone-collected-early",
    /// A node that has missed membership changes takes its new partitions for complete.
    MissedGainsCounted = "missed-gains-counted",
    /// Requests do not tell how far their sender is with the open membership change.
    LagNotTold = "lag-not-told",
    /// A node takes its own membership change for chosen, without a vote.
    ChangeNotVotedOn = "change-not-voted-on",
    /// Reads move to the next ring before the change is committed.
    CommitNotAwaited = "commit-not-awaited",
    /// A node that has lost its disk joins beside the member whose address it has.
    FormerSelfAdmitted = "twin-admitted",
    /// A node serves the requests that name another cluster.
    ClusterIgnored = "cluster-ignored",
    /// A change is aborted although it was committed.
    CommitOverruled = "commit-overruled",
    /// The outcome of a change needs a majority of the next ring too.
    OutcomeNeedsJoiners = "outcome-needs-joiners",
    /// A change goes on without a joiner that is lost.
    LostJoinerAdmitted = "lost-joiner-admitted",
    /// A joiner stands in for a replica of the old ring before the commit.
    JoinerIsFallback = "joiner-stands-in",
    /// A replica in one ring is no fallback for the other.
    FallbacksShared = "fallbacks-shared",
    /// A node that has missed an abort takes the partitions that it had copied for its own.
    AbortedGainsKept = "aborted-gains-kept",
    /// A former joiner hands over its copies, however old they are.
    OldCopiesHandedOver = "old-copies-handed-over",
    /// A cancelled request is planned again.
    WithdrawalIgnored = "withdrawal-ignored",
    /// A member is removed although its replacement has failed.
    VacancyIgnored = "vacancy-ignored",
    /// Registers are deleted although most of their successors are being removed.
    LastCopyReleased = "last-copy-released",
    /// The successors of removed owners do not ask for the copies that other nodes have kept.
    KeptCopiesIgnored = "kept-copies-ignored",
    /// A copy for an absent owner is given up without a hint.
    AbsentOwnerForgotten = "absent-owner-forgotten",
    /// The remove of a counter does not keep the totals that it has seen.
    RemovedTotalsDropped = "removed-totals-dropped",
    /// All epochs of a node share one entry in the totals of a counter.
    TotalsByNode = "totals-by-node",
    /// An addition goes to the next owner although the last one may have it.
    AdditionSentTwice = "addition-sent-twice",
    /// Adding a member that is present writes nothing.
    PresentMemberSkipped = "present-member-skipped",
    /// A replica does not tell its subscribers of a change.
    WakeUpLost = "wake-up-lost",
    /// A node that gains a partition skips the last key of each page.
    MoveSkipsKey = "move-skips-key",
    /// A node that gains a partition considers it complete when its first page was requested.
    TransferConfirmedEarly = "transfer-confirmed-early",
    /// A node carries out requests for another node that had its address before.
    AddresseeIgnored = "addressee-ignored",
    /// The restart ticket of a clean stop is not deleted when it is used, so that an older copy of
    /// the data directory can use it again.
    TicketRedeemedTwice = "ticket-redeemed-twice",
    /// Tombstones are deleted after only the owners have confirmed them, whatever other members
    /// have.
    MemberNotAsked = "member-not-asked",
    /// The context of a page also covers the values of later pages, so that a write with it
    /// discards unread values.
    PageCoversUnread = "page-covers-unread",
    /// Hints are sent together, however large they are, and after a failure the next attempt begins
    /// with the same ones.
    HintsStartAgain = "hints-start-again",
    /// Readers get values that have expired.
    ExpiredShown = "expired-shown",
    /// The delete of an expired value also removes values that were written at the same time.
    RenewalDeleted = "renewal-deleted",
    /// Where the last writer wins, a write replaces only the values that its coordinator has.
    CutLeftOut = "cut-left-out",
    /// Where the last writer wins, a write has the time of the clock even if it has seen a later one.
    ClockTrusted = "clock-trusted",
    /// Where the last writer wins, an attempt begins after its sender has given it up.
    DeadlineIgnored = "deadline-ignored",
    /// A fallback without a copy never counts in a read.
    EmptyFallbackIgnored = "empty-fallback-ignored",
    /// A forwarded write without an idempotency key waits for one owner alone.
    ForwardedOnce = "forwarded-once",
    /// A record does not say which request has written a value.
    AttemptNotMarked = "attempt-not-marked",
    /// A node takes its own clock for the time of the cluster.
    ClockNotCorrected = "clock-not-corrected",
    /// A node takes the median of the clocks for exact, however late the responses are.
    UncertaintyIgnored = "uncertainty-ignored",
    /// Expired values are deleted at once after a leap of the time.
    LeapTrusted = "leap-trusted",
    /// The tombstone of values that have all expired stays for the whole grace time.
    ExpiredTombstoneKept = "expired-tombstone-kept",
    /// The tombstone of values that expire goes before they have expired.
    ExpiryNotAwaited = "expiry-not-awaited",
    /// Where the last writer wins, a tombstone goes without an absent member once the values that
    /// it has seen have expired.
    UnseenValuesIgnored = "unseen-values-ignored",
    /// A sync of the log engine skips all files but the newest.
    LogSyncForgotten = "log-sync-forgotten",
    /// The log engine does not verify the checksums of values.
    LogChecksumIgnored = "log-checksum-ignored",
    /// The log engine removes a compacted file before the copies of its values are durable.
    LogRemovedEarly = "log-removed-early",
    /// The log engine takes the end of a file that was cut short for the end of the log.
    LogEndTrusted = "log-end-trusted",
    /// A sync of the log engine does not look for the failure of an earlier one.
    LogSyncFailureMissed = "log-sync-failure-missed",
    /// The log engine forgets the keys of values that it cannot read, so older values take their
    /// place.
    LogLossForgotten = "log-loss-forgotten",
    /// The log engine removes a file with deletions, and does not note which older values they hid.
    LogDeletionDropped = "log-deletion-dropped",
    /// A nearly full disk refuses deletes like all other writes.
    ReserveRefused = "reserve-refused",
    /// An owner of a register answers before its promise or its accepted value is synced.
    VoteNotSynced = "vote-not-synced",
    /// An owner that may have lost promises or values counts towards a majority.
    LearnerCounted = "learner-counted",
    /// A learner becomes a voter without a round for each register that it lacks.
    CatchUpSkipped = "catch-up-skipped",
    /// While two rings differ, a register needs a majority in the older one only.
    NextRingIgnored = "next-ring-ignored",
    /// A read returns the latest value of a register although no majority has it.
    UndecidedValueRead = "undecided-value-read",
    /// An owner returns its copy of a register although another owner has not confirmed it.
    DigestIgnored = "digest-ignored",
    /// An owner applies the splices of an accept to whichever value it has.
    SpliceBaseIgnored = "splice-base-ignored",
    /// An interrupted write to a register does not notice that it was applied.
    OwnWriteOverlooked = "own-write-overlooked",
    /// A deleted register is forgotten together with its promise.
    FloorNotRaised = "floor-not-raised",
    /// A catch-up takes the latest value that any owner has for the chosen one.
    MinorityCopied = "minority-copied",
    /// A learner stores a copy whose ballots differ from those that the owners have listed.
    CopyNotCompared = "copy-not-compared",
    /// A voter stores a copy too, below the floor that it has promised.
    VoterCopies = "voter-copies",
    /// A copy replaces a higher promise.
    CopyLowersPromise = "copy-lowers-promise",
    /// A copy is stored although a delete was forgotten while it was on its way.
    CopyRevivesDelete = "copy-revives-delete",
    /// The vote of an owner counts although another one knows that it has lost its disk since.
    GenerationIgnored = "generation-ignored",
    /// A majority of a register's owners is removed although the order does not accept the loss.
    LossAcceptedUnasked = "loss-accepted-unasked",
    /// An owner of registers votes after a start without a comparison with the other owners.
    StartTrusted = "start-trusted",
    /// A repair copies this node's value of a register to the other owners, without phase 1.
    RegisterCopied = "register-copied",
    /// A node ends a lease by the time of day although it has granted it, and adds no skew.
    LeaseEndedByClock = "lease-ended-by-clock",
    /// A settled write leaves no receipt, so an attempt that is still on its way is applied.
    SettlementNotKept = "settlement-not-kept",
    /// The versions of a round begin at its ballot, and its acceptance promises only the next one.
    VersionsNotPromised = "versions-not-promised",
    /// A refusal is answered before its round is decided.
    RefusedEarly = "refused-early",
    /// The promise of the next ballot is used after the quorums have changed, or a catch-up has
    /// ended it.
    PromiseOutlivesStage = "promise-outlives-stage",
    /// An order is confirmed when the node that took it has it, without a majority.
    OrderConfirmedAlone = "order-confirmed-alone",
    /// An order goes on although a rival for the same entry has come in between.
    RivalOrderIgnored = "rival-order-ignored",
    /// An order ends without a wait for the live members beyond a majority.
    OrderNotAwaited = "order-not-awaited",
    /// The migration makes the catalog once a majority has the same record of settings.
    MajorityMigrates = "majority-migrates",
    /// An upgraded cluster refuses unknown keyspaces without having searched for their data.
    KeyspacesNotSearched = "keyspaces-not-searched",
    /// A clear or drop ends although the members that lack it can still acknowledge a write.
    ClearNotAwaited = "clear-not-awaited",
    /// The migration leaves an unfinished drop in the incarnation that has the data.
    UnfinishedDropForgotten = "unfinished-drop-forgotten",
    /// Records of an earlier incarnation of a keyspace are taken from other nodes.
    OldIncarnationTaken = "old-incarnation-taken",
    /// The guard of linearizable keys checks each removal alone, where it is ordered.
    RemovalsCheckedApart = "removals-checked-apart",
    /// Ranges go on skipping a run of deleted items after an item was written into it.
    DeadRunKept = "dead-run-kept",
    /// A write creates a key without its entry in the key index.
    KeyNotIndexed = "key-not-indexed",
    /// A range returns an item that only some owners list, without a question to the others.
    LoneItemTrusted = "lone-item-trusted",
    /// A replica goes on using the sum of a span of elements after one of them was written.
    WrittenSpanKept = "written-span-kept",
    /// The size of a set is the count of one owner, although the others have other hashes.
    FirstSumTrusted = "first-sum-trusted",
    /// The cursor of a range delete passes items whose delete has failed.
    FailedDeletePassed = "failed-delete-passed",
    /// A read of records asks only the owners.
    HintsNotScanned = "hints-not-scanned",
    /// Each attempt at commands of Redis counts as a new write.
    ProgramRepeated = "program-repeated",
    /// A transaction runs although the key that it watches has changed.
    WatchIgnored = "watch-ignored",
    /// A removal checks its deadline only before it reads.
    LateReadRemoved = "late-read-removed",
    /// Of the concurrent expiry times of a key, the earliest wins.
    EarliestExpiryWins = "earliest-expiry-wins",
    /// The expiry of a key also hides what was written after it.
    LaterWriteExpired = "later-write-expired",
    /// An expired key is removed without a question to the fallbacks.
    ExtensionNotAwaited = "extension-not-awaited",
    /// An addition to a key that seems expired removes the earlier totals.
    ExpiredTotalsRemoved = "expired-totals-removed",
    /// An addition counts on from the totals of an earlier lifetime.
    ExpiredTotalsCounted = "expired-totals-counted",
    /// A write that has read no lifetime extends a key that had expired before.
    EndedKeyExtended = "ended-key-extended",
    /// A write to a keyspace with siblings begins after its deadline.
    LatePutAccepted = "late-put-accepted",
    /// A removal succeeds although its degraded read has found nothing.
    UnseenRemovalSucceeds = "unseen-removal-succeeds",
    /// A node stores a forwarded put without a look at the counter, set or map of its key.
    ForwardedPutUnchecked = "forwarded-put-unchecked",
    /// A local quorum counts the quickest replicas, whatever their zone.
    QuickestTakenForLocal = "quickest-taken-for-local",
    /// A local quorum is a single copy where the zone has a single replica.
    LoneLocalCopy = "lone-local-copy",
    /// A fallback counts towards the quorum of another zone than its own.
    ForeignFallbackCounted = "foreign-fallback-counted",
    /// Transfers take the W of the nodes for the smallest, although a keyspace has a local quorum.
    LocalQuorumOverlooked = "local-quorum-overlooked",
    /// A node that gains a partition copies one source, and compares with no other.
    OtherSourcesSkipped = "other-sources-skipped",
    /// A zone that has exactly a write quorum is said to hold no write alone.
    SurvivalOverstated = "survival-overstated",
    /// A string of Redis replaces the bytes of a counter, but not its total.
    StringKeepsTotal = "string-keeps-total",
    /// A delete hides only the strings that it has seen, and not their concurrent saves.
    SaveOutlivesDelete = "save-outlives-delete",
    /// A counter that survives a concurrent delete has no end.
    SurvivorEndless = "survivor-endless",
    /// A string is shown after its own end if its key has no lifetime.
    OwnEndIgnored = "own-end-ignored",
    /// The old copy of an expired string takes the expiry of the next life of its key.
    EndedStringExtended = "ended-string-extended",
    /// A node that is offered a state by its hash declines it if it has any state of the key.
    AnyHashAccepted = "any-hash-accepted",
    /// Full replicas alone make up the quorum of a read.
    FullReplicaCounted = "full-replica-counted",
    /// A write that all owners have refused for lack of space goes to fallbacks.
    FullOwnersBypassed = "full-owners-bypassed",
    /// A node votes from a copy of its data directory as it does after a crash.
    CopyTrusted = "copy-trusted",
    /// Background work gives up after a fixed time, although its bytes move.
    ProgressIgnored = "progress-ignored",
    /// A join waits for a full member to copy the few partitions that it gains.
    FullReceiverAwaited = "full-receiver-awaited",
    /// A full member may not use its reserve for a change that relieves it.
    ReserveNotLent = "reserve-not-lent",
    /// The removal of a zone keeps the number of replicas.
    ReplicasKept = "replicas-kept",
    /// A node creates a cluster with fewer supporters than are expected.
    ExpectedNumberIgnored = "expected-number-ignored",
    /// A node creates a cluster although an address of its seeds has not answered.
    ListedAddressSkipped = "listed-address-skipped",
    /// Any number of silent members is removed without the word of the platform.
    SilenceSuffices = "silence-suffices",
    /// A failure of the resolver counts as a name that omits the silent members.
    FailedLookupTrusted = "failed-lookup-trusted",
    /// A name counts although it omits the remover, or another member that answers.
    PartialListTrusted = "partial-list-trusted",
    /// A minority removes the silent members.
    MinorityRemoves = "minority-removes",
    /// Automatic removals take most replicas of linearizable keys.
    ReplicasGivenUp = "replicas-given-up",
    /// With `remove-without-majority`, silence suffices to remove a member that the name lists.
    SidesRemoveEachOther = "sides-remove-each-other",
    /// A member is removed in the first round in which the guards agree.
    RemovalNotConfirmed = "removal-not-confirmed",
    /// A new node is ready while a dead one is still a member.
    ReadyBeforeRemoval = "ready-before-removal",
    /// A node that was removed automatically does not rejoin.
    RemovedNodeStaysOut = "removed-node-stays-out",
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Error for an unknown name of a [`Bug`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown bug {name:?}; known are {}", Bug::ALL.map(Bug::name).join(", "))]
pub struct UnknownBug {
    /// The name.
    pub name: String,
}

impl FromStr for Bug {
    type Err = UnknownBug;

    fn from_str(name: &str) -> Result<Self, UnknownBug> {
        Self::ALL
            .into_iter()
            .find(|bug| bug.name() == name)
            .ok_or_else(|| UnknownBug {
                name: name.to_owned(),
            })
    }
}

/// Runs `work` with `bug` planted on this thread.
pub fn with<R>(bug: Option<Bug>, work: impl FnOnce() -> R) -> R {
    planted::with(bug.map(Bug::name), work)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_bug_is_found_by_its_name_and_unknown_names_are_refused() {
        let names: BTreeSet<String> = Bug::ALL.map(|bug| bug.to_string()).into();
        assert_eq!(names.len(), Bug::ALL.len());
        for bug in Bug::ALL {
            assert_eq!(bug.to_string().parse(), Ok(bug));
        }
        let error = "epoch_reused".parse::<Bug>().unwrap_err().to_string();
        assert!(error.contains("epoch_reused") && error.contains("epoch-reused"));
    }
}
