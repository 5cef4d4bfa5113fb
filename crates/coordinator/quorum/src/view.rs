//! The cluster as one operation sees it: an immutable snapshot of rings, phases and liveness.
//!
//! A membership change moves from the *current* ring to the *next* one in stages: writes go to both
//! rings, the data is copied, reads move to the next ring, and then writes go only there. Nodes
//! learn of each stage at different times, so each request carries a [`Fence`]: what its sender
//! knows.
//!
//! Invariant: once writes go to both rings, a replica refuses senders that do not know of the
//! change. Their writes would miss the new owners.
//!
//! An *owner* is a replica of a key. A change is *open* until it has finished or was aborted.
//! `planted::is` switches on a deliberate bug, which tests must find.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use dynamokv_ring::{NodeId, PartitionId, Placement, ReadRing, Token, WriteRings, Zone};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use smallvec::SmallVec;

use crate::ReplicaError;

/// Error text for partitions that a restored node has not recovered yet.
pub const RECOVERING: &str =
    "this replica may lack writes: it has not yet compared the partition with enough other owners";

/// What the sender of a request knows of the cluster. A replica refuses a coordinator whose view is
/// too old to be safe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Fence {
    /// Random id of the cluster.
    pub cluster: u64,
    /// Number of the last finished membership change.
    pub number: u64,
    /// Fingerprint of the ring that this change created.
    pub fingerprint: u64,
    /// The greatest change number that the sender has acknowledged, finished or open. Its two
    /// highest bits are the [lag](Self::lagging).
    pub seen: u64,
}

/// Number of bits below the lag in [`Fence::seen`]. The lag has no field of its own, since other
/// programs build a `Fence` by naming all its fields, and a new one would break them. Only this
/// file knows the bits.
const CHANGE_BITS: u32 = 62;

/// Orders values of [`Fence::seen`]: by the change, and then by the lesser lag.
fn progress(seen: u64) -> (u64, Reverse<u8>) {
    let change = seen & ((1 << CHANGE_BITS) - 1);
    (change, Reverse((seen >> CHANGE_BITS) as u8))
}

impl Fence {
    /// Returns the value of [`seen`](Self::seen), or of [`View::required`], for a sender that knows
    /// `change` and has yet to take `lag` of its steps, at most 3.
    ///
    /// The steps are to write to the next ring, and to read from it. By the lag, replicas can
    /// refuse a node that the change has gone on without. A release that knows no lags takes these
    /// bits for a very high change number, and so admits the sender.
    pub fn lagging(change: u64, lag: u8) -> u64 {
        change | u64::from(lag) << CHANGE_BITS
    }

    /// Returns the change number in [`seen`](Self::seen).
    pub fn change(&self) -> u64 {
        progress(self.seen).0
    }

    /// Returns the [lag](Self::lagging) in [`seen`](Self::seen).
    pub fn lag(&self) -> u8 {
        let (_, Reverse(lag)) = progress(self.seen);
        lag
    }

    /// Checks whether a node with this fence may serve a request that carries `theirs`.
    ///
    /// `required` is the change number that every sender must have seen. From the stage on in which
    /// writes go to both rings, an unaware coordinator would miss one of them.
    ///
    /// # Errors
    /// [`Refusal::OtherCluster`] or [`Refusal::StaleRing`].
    pub fn admit(&self, theirs: &Fence, required: u64) -> Result<(), Refusal> {
        if self.cluster != theirs.cluster {
            return Err(Refusal::OtherCluster);
        }
        // Equal numbers with different fingerprints mean that the two nodes disagree on the ring.
        let rings_differ = self.number == theirs.number && self.fingerprint != theirs.fingerprint;
        if progress(theirs.seen) < progress(required) || rings_differ {
            let (required, _) = progress(required);
            return Err(Refusal::StaleRing { required });
        }
        Ok(())
    }
}

/// Why a replica refuses a request. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Refusal {
    /// The sender has not seen a membership change that it must know. It updates its view, then
    /// retries.
    #[error("stale ring: the sender has not seen membership change {required}; gossip, then retry")]
    StaleRing {
        /// The change number that the sender must have seen.
        required: u64,
    },
    /// The replica does not own the partition of the key. The sender updates its view, then
    /// retries.
    #[error("this node is not a replica of the key; gossip, then retry")]
    NotOwner,
    /// The sender belongs to another cluster. Its addresses or its members are wrong.
    #[error("this node belongs to another cluster; check the addresses and the members")]
    OtherCluster,
}

/// Immutable snapshot of the cluster: owners of each key, rings to write and read, live nodes.
/// Cheap to share; replaced as a whole when anything changes.
#[derive(Clone)]
pub struct View {
    /// The node that has this view.
    pub me: NodeId,
    /// The ring of the last finished change.
    pub current: Arc<dyn Placement>,
    /// The ring of the open change, if one is open.
    pub next: Option<Arc<dyn Placement>>,
    /// Whether this node has all data of the partitions that it gains in the next ring.
    pub next_complete: bool,
    /// Partitions whose data this node has not recovered yet, for example after a restore from a
    /// snapshot. Its copies there do not count in reads.
    pub forgotten: Arc<BTreeSet<PartitionId>>,
    /// The rings that writes go to.
    pub writes: WriteRings,
    /// The ring that reads go to.
    pub reads: ReadRing,
    /// Number of this view's phase. It grows with each stage of a membership change.
    /// A node enters the next one only after its operations of earlier ones have ended.
    pub phase: u64,
    /// What this node's requests tell about its knowledge.
    pub fence: Fence,
    /// The change number that the senders of requests to this node must have seen, with the
    /// greatest [lag](Fence::lagging) that they may have in it.
    pub required: u64,
    /// The nodes that count as live, including this one.
    pub live: Arc<BTreeSet<NodeId>>,
}

impl View {
    /// Creates the view of a cluster whose members never change. All of them count as live.
    pub fn fixed(me: NodeId, ring: Arc<dyn Placement>) -> Self {
        let fence = Fence {
            cluster: 1,
            number: 1,
            fingerprint: ring.fingerprint(),
            seen: 1,
        };
        Self {
            me,
            live: Arc::new(ring.members().iter().map(|member| member.id).collect()),
            current: ring,
            next: None,
            next_complete: false,
            forgotten: Arc::default(),
            writes: WriteRings::Current,
            reads: ReadRing::Current,
            phase: 0,
            fence,
            required: 1,
        }
    }

    /// The owner sets that must each have W copies: one, or two while the rings differ for the
    /// token.
    pub fn write_sets(&self, token: Token) -> impl Deref<Target = [&[NodeId]]> {
        let current = self.current.owners(token);
        let next = self.next.as_ref().map(|ring| ring.owners(token));
        match (self.writes, next) {
            (WriteRings::Both, Some(next)) if next != current => {
                SmallVec::<_, 2>::inline([current, next])
            }
            (WriteRings::Next, Some(next)) => SmallVec::inline([next]),
            _ => SmallVec::inline([current]),
        }
    }

    /// The number of copies (N) that each ring keeps to which writes go: one, or two while both get
    /// them. A membership change can alter it.
    pub fn copies_kept(&self) -> impl Iterator<Item = usize> + use<> {
        let current = self.current.replication_factor();
        let next = self.next.as_ref().map(|next| next.replication_factor());
        let kept = match (self.writes, next) {
            (WriteRings::Current, _) | (_, None) => [Some(current), None],
            (WriteRings::Both, next) => [Some(current), next],
            (WriteRings::Next, next) => [next, None],
        };
        kept.into_iter().flatten()
    }

    /// Returns whether `node` gets new writes as an owner. Narrower than [`stores`](Self::stores):
    /// a node that is about to give the partition up gets none.
    pub fn takes_writes(&self, node: NodeId, token: Token) -> bool {
        let sets = self.write_sets(token);
        sets.iter().any(|set| set.contains(&node))
    }

    /// The ring that reads go to.
    pub fn read_ring(&self) -> &dyn Placement {
        match (self.reads, &self.next) {
            (ReadRing::Next, Some(next)) => next.as_ref(),
            _ => self.current.as_ref(),
        }
    }

    /// Returns whether `node` must accept copies as an owner.
    pub fn stores(&self, node: NodeId, token: Token) -> bool {
        self.current.owners(token).contains(&node)
            || self
                .next
                .as_ref()
                .is_some_and(|ring| ring.owners(token).contains(&node))
    }

    /// Returns whether this node may answer reads as an owner. Its data of a partition that it
    /// gains must be complete first.
    pub fn answers(&self, token: Token) -> bool {
        let mine = |ring: &dyn Placement| ring.owners(token).contains(&self.me);
        mine(self.current.as_ref())
            || (self.next_complete && self.next.as_ref().is_some_and(|next| mine(next.as_ref())))
    }

    /// Returns whether this node has not recovered the partition of the token yet, so that
    /// acknowledged writes may be missing here.
    pub fn is_recovering(&self, token: Token) -> bool {
        !self.forgotten.is_empty() && self.forgotten.contains(&self.current.partition_of(token))
    }

    /// Checks that this node has recovered the partition, so that its copies count in reads.
    ///
    /// # Errors
    /// [`ReplicaError::Failed`] with the text [`RECOVERING`].
    pub fn check_recovered(&self, partition: PartitionId) -> Result<(), ReplicaError> {
        if self.forgotten.contains(&partition) {
            return Err(ReplicaError::Failed(RECOVERING.to_owned()));
        }
        Ok(())
    }

    /// Every member in the order of the sloppy quorum, without the owners in `sets`. Nodes that
    /// leave come last once writes go to the next ring.
    pub fn fallbacks(&self, token: Token, sets: &[&[NodeId]]) -> Vec<NodeId> {
        let mut ranking = self.current.ranking(token);
        if let Some(next) = self
            .next
            .as_ref()
            .filter(|_| self.writes != WriteRings::Current)
        {
            ranking.retain(|node| !next.contains(*node));
            ranking.splice(..0, next.ranking(token));
        }

        ranking.retain(|node| !sets.iter().any(|set| set.contains(node)));
        ranking
    }

    /// Returns whether a copy on `node` outlasts an abort of the open change. A change can be
    /// aborted until reads move to the next ring, and after an abort only the members of the
    /// current ring remain.
    #[doc(hidden)]
    pub fn outlasts_abort(&self, node: NodeId) -> bool {
        #[cfg(feature = "planted-bugs")]
        if planted::is("joiner-stands-in") {
            return true;
        }
        self.next.is_none() || self.reads == ReadRing::Next || self.current.contains(node)
    }

    /// Returns whether `node` is a member in the zone of this node.
    pub fn shares_zone(&self, node: NodeId) -> bool {
        self.zone_of(node)
            .is_some_and(|theirs| self.zone_of(self.me) == Some(theirs))
    }

    /// Returns the zone of a member. One that moves has its old zone until the change has ended.
    #[doc(hidden)]
    pub fn zone_of(&self, node: NodeId) -> Option<&Zone> {
        let joining = || self.next.as_ref()?.member(node);
        Some(&self.current.member(node).or_else(joining)?.zone)
    }

    /// Returns whether `node` is a member of the current or the next ring. Only members coordinate,
    /// since a membership change waits only for them.
    pub fn has_member(&self, node: NodeId) -> bool {
        self.current.contains(node) || self.next.as_ref().is_some_and(|ring| ring.contains(node))
    }
}
