//! The cases that checkers excuse and that faults avoid, each with the sentence of the manual that
//! tells users of the limit. A case without such a sentence must be judged.

macro_rules! limits {
    ($($(#[$case:meta])+ $name:ident: $page:literal, $sentence:literal;)+) => {
        /// A documented limit of the guarantees.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Limit {
            $($(#[$case])+ $name,)+
        }

        #[cfg(test)]
        const QUOTES: &[(Limit, &str, &str)] = &[$((Limit::$name, $page, $sentence),)+];
    };
}

limits! {
    // Availability

    /// A call whose node is down or sick, or reaches too few healthy members.
    TooFewNodes: "reference/data-model.md",
        "A plain `put` succeeds as long as any W nodes can reach each other";

    /// A call that reads, and reaches too few replicas.
    TooFewReplicas: "guides/failures.md",
        "it works for a key only if the node you are connected to can reach two of that key's \
         replicas";

    /// A replica that is refilled: it serves no reads, and may lack writes.
    Refill: "guides/recovery.md",
        "does not count towards read quorums for a partition until that is done";

    /// A call that needs a node or link that has been healthy for less than 4 s.
    FaultJustEnded: "guides/failures.md",
        "Calls that need a node can still fail for a few seconds after it has recovered or joined";

    /// A call of a client that may choose more bad nodes than it has attempts.
    ClientAttempts: "guides/failures.md",
        "A client gives up when it has used all its attempts, even if a node that it has not \
         tried could serve the call.";

    // Reads

    /// A read or write whose quorum is sloppy.
    WeakQuorums: "reference/data-model.md",
        "With sloppy quorums, a read can miss a write that is still on a fallback.";

    /// A read whose quorum does not overlap that of a write.
    SmallQuorums: "reference/data-model.md",
        "with R + W <= N you may not read your own writes";

    /// Strict reads while a lost disk is replaced. Quorums below a majority, and the ring of a
    /// node, once a change has left that node behind.
    ChangedMembers: "reference/data-model.md",
        "provided that the cluster's membership does not change and no node starts from an old \
         copy of its disk";

    /// A write with a fallback, while a zone has more nodes than either ring gives it.
    TwoRingsInZone: "reference/cli.md",
        "While one member of the zone replaces another, both count as its members, and one may \
         stand in beside the other.";

    /// A degraded read of a range, counter, set or map.
    DegradedRead: "reference/data-model.md",
        "It may miss an acknowledged write or include a deleted value.";

    /// The order in which the watcher of a range sees its states.
    WatchedRange: "guides/watching.md",
        "Yes, just as two successive reads can.";

    /// The values of a member that has not answered throughout a backup.
    BackupWithoutMember: "guides/backup.md",
        "The backup records which members were missing.";

    /// A read with `local` that had no local majority, or whose members were changing.
    NoLocalMajority: "reference/keyspaces.md",
        "That holds if both requests had a majority of that zone's replicas, and the members have \
         not changed.";

    /// The latency of a request with `local` whose zone has too few healthy replicas, or whose
    /// members are changing.
    RemoteFillsIn: "reference/keyspaces.md",
        "Replicas of other zones fill in, and the read is not degraded.";

    /// The latency of a request with `local` while a near replica is avoided, if a node or link
    /// inside that zone has had a fault.
    AvoidedAtHome: "reference/keyspaces.md",
        "During a fault inside a zone, and for up to 20 s after it, that can affect its healthy \
         replicas too.";

    // Writes

    /// A write without an answer, which need not last.
    UnknownOutcome: "guides/failures.md",
        "A write that was in progress on a failing node may or may not have been applied.";

    /// One copy may be missing after the loss of a disk. Runs lose one disk at a time, and none
    /// that may have the only copy of a write. A snapshot that has served in place of its original
    /// is a second one.
    LostDisks: "reference/data-model.md",
        "An acknowledged write survives the loss of fewer than W of the disks that store it.";

    /// Runs with another durability end processes, and cut no power.
    UnsyncedWrites: "reference/data-model.md",
        "If `durability` is not `sync`, count a power failure as a lost disk.";

    /// The content of an engine that reports a loss without its keys.
    UnnamedLoss: "guides/recovery.md",
        "A faulty disk can lose synced writes together with their keys or the node's metadata.";

    /// The third copy of a write, in runs in which hints grow old.
    OldHint: "internals/repair.md",
        "only the other replicas' copies remain, even if the write asked for a higher W";

    /// A delete, and what it replaced, after the grace time.
    CollectedTombstone: "reference/data-model.md",
        "A delete leaves a small record, called a tombstone, which is cleaned up later.";

    /// A repeated write without an idempotency key, or one that many others have followed.
    ForgottenRetry: "guides/retries.md",
        "If an attempt of a forgotten write arrives, its value reappears as a sibling.";

    /// The values on disk beside a last write that was forwarded.
    HiddenValues: "guides/retries.md",
        "it hides them from reads but leaves them on disk";

    /// A read of a key that has expired, unless a call that it may not have seen has extended it.
    UnseenExtension: "reference/data-model.md",
        "an expired key comes back if the other side of a network partition has extended it";

    // Clocks

    /// Times of expiry and the window of retries, if clocks jump. Clocks leap by years one at a
    /// time, and do not jump if the grace time is short.
    WrongClocks: "reference/deployment.md",
        "One wrong clock is therefore outvoted, but if most members have the same wrong time, so \
         does the cluster.";

    /// A value that is shown for up to 20 s after its end, while messages are late.
    LateExpiry: "reference/data-model.md",
        "The delay is at most the clock uncertainty of the writing and the reading node";

    /// The order of writes without a context, if clocks jump.
    OrderByClocks: "reference/data-model.md",
        "If the clocks disagree, an earlier write can win";

    /// What the late attempt of a removal takes, if clocks move.
    LateRemoval: "guides/retries.md",
        "With correct clocks, a late attempt removes nothing that was written after its call was \
         acknowledged.";

    /// A lease that ends early, if a node has started around a jump of most clocks.
    EarlyLease: "internals/registers.md",
        "A lease can end early if most clocks jump forward while the node that granted it is \
         unreachable.";

    /// A lease that ends late, or does not begin, after clocks have jumped.
    LateLease: "reference/data-model.md",
        "Otherwise it ends about 1 s late, or later if the nodes cannot agree on the time.";

    // Operation

    /// A change that lacks a majority or a leaver while a member is away.
    ChangeWaits: "guides/failures.md",
        "a majority of the nodes, a majority of the replicas of the data that moves, and any node \
         that is leaving";

    /// A change of N while a member is away.
    NewReplicasWait: "guides/failures.md",
        "An unreachable node would keep using the old quorums.";

    /// A change while one member is away and another one is refilled.
    RefillWaits: "guides/recovery.md",
        "The refill waits if one of those replicas is down.";

    /// A change while one member is away and another one must catch up.
    CatchUpWaits: "guides/recovery.md",
        "`true` costs availability, because more operations wait for nodes that are down.";

    /// The collection of tombstones while a dead leaver is not removed.
    CollectionWaits: "internals/deletes.md",
        "While a member is down or a membership change is in progress, most tombstones wait.";

    /// The operator takes no member out if fewer than N would remain.
    FewMembers: "guides/scaling.md",
        "Keep at least N members, or each key has fewer than N copies.";

    /// What a node knows that has an old disk or a running copy. Runs that roll a block device
    /// back set `require-catch-up`.
    OldDisk: "guides/recovery.md",
        "A node that starts on an old copy of its disk cannot tell which writes are missing";

    /// A node does not stay away for long while a copy of it has run.
    OutdatedDisk: "guides/recovery.md",
        "The node stops, because it would bring deleted keys back.";

    /// A node that returns to the ring, since it lost its disk before it had finished leaving.
    ForgottenLeave: "guides/scaling.md",
        "If a node loses its data before it has finished leaving, it can forget the request and \
         join again under the same `id`.";

    /// An admin command that is unknown, or lacks a member, in a run with faults.
    UnconfirmedOrder: "internals/catalog.md",
        "The change was not confirmed within `--wait-ms`, but may already be in force.";

    /// A cancel on disks that take no write at all.
    NoReserve: "guides/recovery.md",
        "you must free space outside DynamoKV";
}

impl Limit {
    /// Returns the limit if it applies.
    pub(crate) fn when(self, applies: bool) -> Option<Self> {
        applies.then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::QUOTES;

    /// Returns a page of the manual in one line, without emphasis and the targets of links.
    fn text_of(page: &str) -> String {
        let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        let mut text = std::fs::read_to_string(manual.join(page)).unwrap();
        while let Some(start) = text.find("](") {
            let length = text[start..].find(')').unwrap();
            text.replace_range(start..=start + length, "");
        }

        let text = text.replace(['[', '*'], "");
        Vec::from_iter(text.split_whitespace()).join(" ")
    }

    #[test]
    fn the_manual_tells_of_each_limit() {
        let mut missing = QUOTES.to_vec();
        missing.retain(|(_, page, sentence)| !text_of(page).contains(sentence));
        assert_eq!(missing, [], "quote the new sentence, or judge the case");
    }
}
