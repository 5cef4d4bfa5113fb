//! Plans of single reads and writes: which nodes take part. They are pure functions of the request
//! and a `View`, this node's snapshot of the rings and the live members.
//!
//! The *owners* of a key are the N nodes that the ring names for it. All other live members are its
//! *fallbacks* ([`Fallbacks`]), in an order that the ring fixes, so that reads look for hints where
//! writes have left them. While a membership change sends writes to two rings, a write has two sets
//! of owners, and needs W copies in each. An owner in one set is a fallback for the other. A
//! joining node is a fallback for the current ring only once reads have moved to the next one. A
//! read always has one set.
//!
//! A *zone quorum* derives R or W from the zones of the owners: `local` asks for a majority in the
//! coordinator's zone, and `each-zone` for one in every zone.
//!
//! Invariant: a write gets a plan only if the live nodes could make up W in every set. So a write
//! without a plan has stored nothing, and fails as "not applied" instead of "unknown".
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use dynamokv_ring::{NodeId, Token, Zone};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;

use crate::zones::{ZoneQuorum, majority, missed_zone, owners_by_zone};
use crate::{Answer, AnswerKind, QuorumError, QuorumMode, View};

/// Role of the coordinating node's own copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalRole {
    /// The node holds no hint: it is a replica of the key, or stores nothing.
    Owner,
    /// The node is a fallback, and its copy is a hint for this replica.
    HoldsFor(NodeId),
}

/// The live nodes that are no owners, in the order of the sloppy quorum, without the coordinator.
///
/// They are ranked at the first use, which walks all members. An operation whose owners answer
/// never needs that. A caller may instead *give* the ranking, as a `Vec` of nodes.
#[derive(Clone)]
pub struct Fallbacks {
    /// `None` if the ranking was given.
    source: Option<RankingSource>,
    /// Whether the coordinating node is ranked too.
    with_coordinator: bool,
    /// With `local`, those of this node's zone come first. With `each-zone`, each replaces only
    /// owners of its own zone.
    zone_quorum: Option<ZoneQuorum>,
    ranked: OnceLock<Vec<NodeId>>,
}

/// What a ranking of fallbacks is computed from.
#[derive(Clone)]
struct RankingSource {
    view: Arc<View>,
    token: Token,
    owners: OwnersOf,
}

/// Returns the owners of a token, which the ranking leaves out.
type OwnersOf = fn(&View, Token) -> Vec<NodeId>;

impl Fallbacks {
    fn of(view: &Arc<View>, token: Token, owners: OwnersOf) -> Self {
        Self {
            source: Some(RankingSource {
                view: Arc::clone(view),
                token,
                owners,
            }),
            with_coordinator: false,
            zone_quorum: None,
            ranked: OnceLock::new(),
        }
    }

    /// Gives the coordinating node its place among the fallbacks, unless the ranking was given.
    pub fn include_coordinator(&mut self) {
        if self.source.is_some() {
            self.with_coordinator = true;
            self.ranked.take();
        }
    }

    /// Returns the ranking, computed at the first call. O(members x log members) then.
    pub fn ranked(&self) -> &[NodeId] {
        self.ranked.get_or_init(|| {
            let Some(RankingSource {
                view,
                token,
                owners,
            }) = &self.source
            else {
                return Vec::new();
            };

            let mut ranked = view.fallbacks(*token, &[&owners(view, *token)]);
            ranked.retain(|node| match *node == view.me {
                true => self.with_coordinator,
                false => view.live.contains(node),
            });
            if self.zone_quorum == Some(ZoneQuorum::Local) {
                ranked.sort_by_cached_key(|node| !view.shares_zone(*node));
            }
            ranked
        })
    }

    /// Returns the view of the plan, if the plan is for this quorum.
    pub(crate) fn view_if(&self, quorum: ZoneQuorum) -> Option<&View> {
        let source = self.source.as_ref()?;
        (self.zone_quorum == Some(quorum)).then_some(&source.view)
    }

    fn zone_of(&self, node: NodeId) -> Option<&Zone> {
        self.source.as_ref()?.view.zone_of(node)
    }

    /// Returns whether the copy of a fallback may count for this owner.
    pub(crate) fn may_replace(&self, node: NodeId, owner: NodeId) -> bool {
        #[cfg(feature = "planted-bugs")]
        if planted::is("foreign-fallback-counted") {
            return true;
        }
        self.zone_quorum != Some(ZoneQuorum::EachZone) || self.zone_of(node) == self.zone_of(owner)
    }

    /// Returns whether the copy of a fallback may count in the owner set with this index.
    pub(crate) fn counts_in(&self, set: usize, node: NodeId) -> bool {
        let source = self.source.as_ref();
        // Set 0 is that of the current ring. A copy on a joining node must not count there while
        // the change can be aborted, since that node would then leave with it.
        set > 0 || source.is_none_or(|source| source.view.outlasts_abort(node))
    }

    /// Returns whether a node with a copy for one set may stand in for the other. A ranking that
    /// was given names all fallbacks.
    pub(crate) fn spans_sets(&self) -> bool {
        #[cfg(feature = "planted-bugs")]
        if planted::is("fallbacks-shared") {
            return false;
        }
        self.source.is_some()
    }
}

impl From<Vec<NodeId>> for Fallbacks {
    fn from(ranked: Vec<NodeId>) -> Self {
        Self {
            source: None,
            with_coordinator: false,
            zone_quorum: None,
            ranked: ranked.into(),
        }
    }
}

impl fmt::Debug for Fallbacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ranked.fmt(f)
    }
}

/// The nodes that take part in a write.
#[derive(Debug, Clone)]
pub struct WritePlan {
    /// The coordinating node.
    pub me: NodeId,
    /// Role of its own copy.
    pub local: LocalRole,
    /// The owner sets; each needs `quorum` copies, unless [`PutOp::needing`](crate::PutOp::needing)
    /// says otherwise.
    pub sets: Vec<Vec<NodeId>>,
    /// Nodes that stand in for owners that are not reachable.
    pub fallbacks: Fallbacks,
    /// The nodes that count as live.
    pub live: Arc<BTreeSet<NodeId>>,
    /// W.
    pub quorum: usize,
    /// Whose copies count.
    pub mode: QuorumMode,
}

impl WritePlan {
    /// Plans a write of `token`. `quorums` has a W for each ring to which writes go, in the order
    /// of [`View::copies_kept`]: one, unless the members are changing.
    ///
    /// # Errors
    /// [`QuorumError::Unavailable`] if too few live nodes are known to reach W in every set.
    /// Nothing was written then.
    pub fn of(
        view: &Arc<View>,
        token: Token,
        quorums: &[usize],
        mode: QuorumMode,
    ) -> Result<Self, QuorumError> {
        Self::by_zones(view, token, quorums, mode, None)
    }

    /// As [`of`](Self::of). With a `zone_quorum`, `quorums` are its
    /// [`write_quorums`](ZoneQuorum::write_quorums).
    ///
    /// # Errors
    /// As those of [`of`](Self::of).
    #[doc(hidden)]
    pub fn by_zones(
        view: &Arc<View>,
        token: Token,
        quorums: &[usize],
        mode: QuorumMode,
        zone_quorum: Option<ZoneQuorum>,
    ) -> Result<Self, QuorumError> {
        let mut fallbacks =
            Fallbacks::of(view, token, |view, token| view.write_sets(token).concat());
        fallbacks.zone_quorum = zone_quorum;
        let sets = view.write_sets(token);
        let sets: Vec<Vec<NodeId>> = sets.iter().map(|set| set.to_vec()).collect();

        // A coordinator that is no owner holds its copy as a hint: for an owner that is down, or
        // else for the first one. It prefers those for which its copy counts.
        let owners = || sets.iter().flatten();
        let local = if owners().any(|owner| *owner == view.me) {
            LocalRole::Owner
        } else {
            let target = owners().min_by_key(|owner| {
                let counts = fallbacks.may_replace(view.me, **owner);
                (!counts, view.live.contains(owner))
            });
            LocalRole::HoldsFor(*target.ok_or(QuorumError::NotMember)?)
        };

        let needed = needed(quorums, sets.len());
        let plan = Self {
            me: view.me,
            local,
            sets,
            fallbacks,
            live: Arc::clone(&view.live),
            quorum: needed.into_iter().max().unwrap_or_default(),
            mode,
        };
        plan.check_reachable(needed)?;
        Ok(plan)
    }

    /// Makes a coordinating node that is no owner a fallback like any other, which gets a copy only
    /// if an owner does not. For changes that need not be applied here first.
    #[must_use]
    pub fn without_own_hint(mut self) -> Self {
        if self.local != LocalRole::Owner {
            // This role also stands for a node that stores nothing.
            self.local = LocalRole::Owner;
            self.fallbacks.include_coordinator();
        }
        self
    }

    /// Returns whether the coordinating node stores a copy in any case.
    pub fn has_own_copy(&self) -> bool {
        self.local != LocalRole::Owner || self.sets.iter().any(|set| set.contains(&self.me))
    }

    /// Returns the live nodes that can stand in for the owners of a set.
    fn fallbacks(&self, set: usize) -> impl Iterator<Item = NodeId> {
        let own_hint = (self.local != LocalRole::Owner).then_some(&self.me);
        let of_other_set = self.sets.iter().flatten().filter(move |node| {
            self.fallbacks.spans_sets()
                && self.live.contains(node)
                && !self.sets[set].contains(node)
        });

        let nodes = self
            .fallbacks
            .ranked()
            .iter()
            .chain(own_hint)
            .chain(of_other_set);
        nodes
            .copied()
            .filter(move |node| self.fallbacks.counts_in(set, *node))
    }

    /// Checks that the live owners and fallbacks could make up W in each set, and the majority of
    /// each zone that needs one.
    fn check_reachable(&self, needed: [usize; 2]) -> Result<(), QuorumError> {
        for (set, (owners, needed)) in self.sets.iter().zip(needed).enumerate() {
            if let Some(view) = self.fallbacks.view_if(ZoneQuorum::EachZone) {
                for (zone, count) in owners_by_zone(view, owners.iter().copied()) {
                    self.check_copies(set, Some(zone), majority(count))?;
                }
            }
            self.check_copies(set, None, needed)?;
        }
        Ok(())
    }

    /// Checks that a set can get so many copies: in one zone, or in all together.
    fn check_copies(
        &self,
        set: usize,
        zone: Option<&Zone>,
        needed: usize,
    ) -> Result<(), QuorumError> {
        let is_inside = |node: &&NodeId| zone.is_none() || self.fallbacks.zone_of(**node) == zone;
        let owners = || self.sets[set].iter().filter(is_inside);
        let live = owners().filter(|owner| self.live.contains(owner)).count();
        if live >= needed {
            return Ok(());
        }

        // Each fallback can replace one owner that is down.
        let down = || owners().filter(|owner| !self.live.contains(owner));
        let is_useful = |node: &NodeId| down().any(|it| self.fallbacks.may_replace(*node, *it));
        let fallbacks = match self.mode {
            QuorumMode::Strict => 0,
            QuorumMode::Sloppy => self.fallbacks(set).filter(is_useful).count(),
        };
        let reachable = live + fallbacks.min(down().count());
        if reachable >= needed {
            return Ok(());
        }

        let answers = down().map(|owner| Answer {
            node: *owner,
            kind: AnswerKind::Down,
        });
        let missed = down()
            .next()
            .zip(zone)
            .map(|(owner, zone)| missed_zone(*owner, zone));
        Err(QuorumError::Unavailable {
            needed,
            reachable,
            answers: answers.chain(missed).collect(),
        })
    }
}

/// Returns the number of copies that each owner set needs. Two rings with the same owners have one
/// set, which needs enough for either.
pub(crate) fn needed(quorums: &[usize], sets: usize) -> [usize; 2] {
    let mut needed = [0; 2];
    for (at, quorum) in quorums.iter().enumerate().take(2) {
        let needed = &mut needed[at.min(sets.saturating_sub(1))];
        *needed = (*quorum).max(*needed);
    }
    needed
}

/// The nodes that take part in a read.
#[derive(Debug, Clone)]
pub struct ReadPlan {
    /// The coordinating node.
    pub me: NodeId,
    /// Nodes to ask first: this node if it is an owner, then the live owners in ring order.
    pub first: Vec<NodeId>,
    /// Nodes to ask if these are not enough; none in strict mode.
    pub fallbacks: Fallbacks,
    /// Owners that count as down. They are asked last, since the failure detector may be wrong.
    pub last: Vec<NodeId>,
    /// The owners, whose answers always count.
    pub owners: Vec<NodeId>,
    /// R.
    pub quorum: usize,
    /// Whether the answer of a fallback that holds the key for an owner counts.
    pub mode: QuorumMode,
}

impl ReadPlan {
    /// Plans a read of `token` with R = `quorum`.
    pub fn new(view: &Arc<View>, token: Token, quorum: usize, mode: QuorumMode) -> Self {
        let owners = view.read_ring().owners(token).to_vec();
        let mut first = owners.clone();
        let is_down = |owner: &mut NodeId| !view.live.contains(owner);
        let last = first.extract_if(.., is_down).collect();
        first.sort_by_key(|owner| *owner != view.me);

        let fallbacks = match mode {
            QuorumMode::Sloppy => Fallbacks::of(view, token, |view, token| {
                view.read_ring().owners(token).to_vec()
            }),
            QuorumMode::Strict => Vec::new().into(),
        };

        Self {
            me: view.me,
            first,
            fallbacks,
            last,
            owners,
            quorum,
            mode,
        }
    }

    /// Plans a read with R = [`ZoneQuorum::Local`]. A read asks only R nodes until one fails or is
    /// slow, so their order keeps it in this node's zone.
    #[doc(hidden)]
    pub fn local(view: &Arc<View>, token: Token, mode: QuorumMode) -> Self {
        let quorum = ZoneQuorum::Local.read_quorum(view, view.read_ring().owners(token));
        let mut plan = Self::new(view, token, quorum, mode);

        plan.first.sort_by_key(|owner| !view.shares_zone(*owner));
        plan.last.sort_by_key(|owner| !view.shares_zone(*owner));
        plan.fallbacks.zone_quorum = Some(ZoneQuorum::Local);
        plan
    }
}

#[cfg(all(test, feature = "storage"))]
#[allow(clippy::unwrap_used)]
mod tests {
    use dynamokv_ring::{Member, PartitionId, PartitionRing, Placement, TokenRange};

    use super::*;

    /// A ring that panics when it is ranked.
    struct Unranked(PartitionRing);

    impl Placement for Unranked {
        fn replication_factor(&self) -> usize {
            self.0.replication_factor()
        }
        fn partitions(&self) -> u32 {
            self.0.partitions()
        }
        fn partition_of(&self, token: Token) -> PartitionId {
            self.0.partition_of(token)
        }
        fn range_of(&self, partition: PartitionId) -> TokenRange {
            self.0.range_of(partition)
        }
        fn owners_of(&self, partition: PartitionId) -> &[NodeId] {
            self.0.owners_of(partition)
        }
        fn ranking_of(&self, _: PartitionId) -> Vec<NodeId> {
            panic!("the whole ring is walked")
        }
        fn members(&self) -> &[Member] {
            self.0.members()
        }
        fn fingerprint(&self) -> u64 {
            self.0.fingerprint()
        }
    }

    #[test]
    fn the_ring_is_not_ranked_while_the_owners_answer() {
        // Ranking walks the whole ring, which would be felt in every request.
        let ring =
            PartitionRing::new(64, 3, (1..=1_000).map(|id| Member::new(NodeId(id)))).unwrap();
        let token = Token(7);
        let owners = ring.owners(token).to_vec();
        let view = Arc::new(View::fixed(owners[0], Arc::new(Unranked(ring))));
        let plan = WritePlan::of(&view, token, &[2; 2], QuorumMode::Sloppy).unwrap();
        let mut put = crate::PutOp::new(plan);
        put.start();
        put.on_local(Ok(()));
        put.on_reply(owners[1], Ok(()));
        put.on_reply(owners[2], Ok(()));
        assert!(put.is_finished());
        let mut get = crate::GetOp::new(ReadPlan::new(&view, token, 2, QuorumMode::Sloppy));
        get.start();
        let nothing = crate::ReplicaAnswer::Copy(crate::ReplicaState::default());
        get.on_reply(owners[0], Ok(nothing.clone()));
        get.on_reply(owners[1], Ok(nothing));
        assert!(get.is_finished());
    }

    #[test]
    fn while_copies_are_added_each_ring_needs_its_own_majority() {
        let ring = |replicas| {
            let members = (1..=5).map(|id| Member::new(NodeId(id)));
            Arc::new(PartitionRing::new(8, replicas, members).unwrap())
        };
        let current = ring(3);
        let next = ring(5);
        let token = Token(7);
        let owners = current.owners(token).to_vec();
        let mut view = View::fixed(owners[0], current);
        view.next = Some(next);
        view.writes = dynamokv_ring::WriteRings::Both;
        assert_eq!(view.copies_kept().collect::<Vec<_>>(), [3, 5]);
        view.live = Arc::new(
            view.live
                .iter()
                .copied()
                .filter(|id| *id != owners[2])
                .collect(),
        );
        let view = Arc::new(view);
        let strict = QuorumMode::Strict;
        let plan = WritePlan::of(&view, token, &[2, 3], strict).unwrap();
        let mut put = crate::PutOp::new(plan).needing(&[2, 3]);
        put.start();
        put.on_local(Ok(()));
        put.on_reply(owners[1], Ok(()));
        assert!(!put.responded(), "two of five");
        let added = (1..=5).map(NodeId).find(|id| !owners.contains(id)).unwrap();
        put.on_reply(added, Ok(()));
        assert!(put.responded());
        // One W for both would need all owners of the current ring.
        assert!(WritePlan::of(&view, token, &[3; 2], strict).is_err());
    }
}
