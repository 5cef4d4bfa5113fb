//! The replicated state of membership: the current ring, and at most one *open* change, which has
//! been proposed and is not finished yet.
//!
//! Nodes converge by sending each other their whole ring state, and keeping the greater one. Two
//! members may propose at the same time. A change takes effect only after *all* needed nodes have
//! acknowledged it, and until then the proposer with the lower id wins.
//!
//! Invariant: of the changes that compete for one ring number, at most one gets past the stage
//! `Announced`. [`RingState`] has the proof.
//!
//! A node's *mark* is the last stage of a change that it has entered; `Stage` lists the stages. A
//! member is *fenced* once this node has acknowledged a request to remove it.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use dynamokv_ring::{Member, NodeId, PartitionRing};
use xxhash_rust::xxh3::Xxh3;

use crate::node::TEXT_BYTES_MAX;
use crate::{Error, Result, Stage, StageMark};

/// The metadata that all nodes agree on: the identity of the cluster, the ring of the last finished
/// membership change, and the open change.
///
/// A ring state is sent as a whole, and a merge keeps the greater of two. The greater number of the
/// current ring wins; with equal numbers, an open change wins over none, and of two competing
/// changes the one whose proposer has the **lower** id. This is a total order, so merging is
/// commutative, associative and idempotent.
///
/// # Why a losing change never gets past the announcement
/// A change is past `Announced` once every needed node has acknowledged it. Suppose that all
/// acknowledged the change C of proposer P, and that a competing change of a proposer L with a
/// lower id exists. No needed member of the current ring had the competing change when it
/// acknowledged C, or it would have kept it. None accepts it afterwards:
/// - from L itself, if L is needed: L acknowledged C too, so it proposed nothing with that number;
/// - from L, if L is being removed: a node that acknowledged that accepts no open change from L;
/// - from a node outside the current ring: no node accepts an open change from those;
/// - from another needed member: that member would have had to accept it first.
///
/// Nodes outside the current ring do not decide. They hold the change that a member sent them last,
/// and acknowledge it after all needed members did, when it can no longer lose.
///
/// # Two changes with one id
/// A proposer that was restored from an old copy, or a clone of it, may propose another change with
/// a number that it has used. An acknowledgement counts for the change with the same
/// [fingerprint](Change::fingerprint) only. Of two such changes:
/// - The proposer accepts the one that a peer sends it: it may have acknowledged that one itself.
/// - All others refuse the one that they get from the proposer, and keep the greater one of those
///   that they get from each other. A member that holds a change has never acknowledged the other,
///   or has seen a member that did not, so the other cannot be past `Announced`.
///
/// [`adopt`](Self::adopt) implements these rules; the tests enumerate the interleavings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingState {
    /// Random number drawn when the cluster was created; never 0.
    pub cluster_id: u64,
    /// Name of the cluster, as in the configuration of each node.
    pub cluster_name: String,
    /// Number of partitions (Q): a power of two, fixed when the cluster was created.
    pub partitions: u32,
    /// Members of the current ring, to which the last finished change led.
    pub current: RingMembers,
    /// The open change, which leads to the next ring.
    pub open: Option<Change>,
}

impl RingState {
    /// Greatest number of members of a ring.
    pub const MEMBERS_MAX: usize = 65_536;

    /// Creates the ring state of a new cluster with one member, change number 0.
    ///
    /// # Errors
    /// [`Error::BadRingState`] for an id of 0, an empty or too long name, or a number of partitions
    /// or replicas that no ring allows.
    pub fn bootstrap(
        cluster_id: u64,
        cluster_name: impl Into<String>,
        partitions: u32,
        replicas: usize,
        first: Member,
    ) -> Result<Self> {
        let ring_state = RingState {
            cluster_id,
            cluster_name: cluster_name.into(),
            partitions,
            current: RingMembers {
                number: 0,
                replicas,
                members: vec![first],
            },
            open: None,
        };
        ring_state.validate()?;
        Ok(ring_state)
    }

    /// Checks that a ring state from a disk or a peer is consistent. O(members).
    ///
    /// # Errors
    /// [`Error::BadRingState`] with the inconsistency.
    pub fn validate(&self) -> Result<()> {
        let sane = |fits: bool, reason: &'static str| {
            if fits {
                Ok(())
            } else {
                Err(Error::BadRingState { reason })
            }
        };

        let name = self.cluster_name.len();
        sane(self.cluster_id != 0, "cluster_id is zero")?;
        sane(
            (1..=TEXT_BYTES_MAX).contains(&name),
            "cluster_name is not 1..=256 bytes",
        )?;
        // The ring crate knows the limits of these two numbers.
        PartitionRing::new(self.partitions, self.current.replicas, [])?;
        self.current.validate()?;

        let Some(open) = &self.open else {
            return Ok(());
        };
        PartitionRing::new(self.partitions, open.target.replicas, [])?;
        open.target.validate()?;
        let follows = self.current.number.checked_add(1) == Some(open.target.number);
        sane(follows, "the open change does not follow the current ring")?;
        let proposes = self.current.contains(open.proposer);
        sane(proposes, "the proposer is not a member of the current ring")?;
        let removable = |id: &NodeId| self.current.contains(*id) && !open.target.contains(*id);
        sane(
            open.removing.iter().all(removable),
            "a node being removed is in the target or not in the current ring",
        )
    }

    /// Keeps the greater of both, as defined above. Returns whether anything changed.
    ///
    /// This is the plain order, for a ring state from this node's disk or an operator. That of a
    /// peer goes through [`adopt`](Self::adopt).
    ///
    /// # Errors
    /// [`Error::RingStatesDisagree`] if they belong to different clusters; [`Error::BadRingState`]
    /// if the other ring state is inconsistent.
    pub fn merge(&mut self, other: &RingState) -> Result<bool> {
        if self == other {
            return Ok(false);
        }
        other.validate()?;
        self.agree(other)?;
        let taken = self.order(other) == Ordering::Less;
        if taken {
            self.clone_from(other);
        }
        Ok(taken)
    }

    /// Merges the ring state that the peer `from` sent to node `me`, as far as that peer is trusted
    /// with it. A finished change is accepted from any node; an open one only
    /// - from a member of the current ring that is not `fenced` (to be removed on request) and that
    ///   the change open here does not remove;
    /// - and not if `mark`, the stage of this node, is past `Announced` in a competing change.
    ///
    /// A node outside the current ring accepts any competing change until it has acknowledged one.
    ///
    /// Returns whether anything changed.
    ///
    /// # Errors
    /// As for [`merge`](Self::merge).
    pub fn adopt(
        &mut self,
        me: NodeId,
        other: &RingState,
        from: NodeId,
        fenced: &BTreeSet<NodeId>,
        mark: Option<StageMark>,
    ) -> Result<bool> {
        if self == other {
            return Ok(false);
        }

        // Take only the finished ring, without the open change, if the sender has no say in
        // changes, or if this node is committed to a competing one. A member is committed once it
        // is past `Announced`, any other node once it has announced.
        let removing = |id| {
            self.open
                .as_ref()
                .is_some_and(|open| open.removing.contains(&id))
        };
        let trusted = other.current.contains(from) && !fenced.contains(&from) && !removing(from);
        let member = self.current.contains(me);
        let entered = match (&self.open, mark) {
            (Some(open), Some(mark)) => mark.stage_of(open.id()),
            _ => None,
        };
        let committed = entered > member.then_some(Stage::Announced);
        let rival = other.current.number == self.current.number;
        if !trusted || (committed && rival) {
            return self.merge(&other.without_open());
        }

        // Two changes have one id if their proposer has lost its disk in between. A member keeps
        // the one that it has, rather than take the proposer's second one.
        let proposed_twice = rival && other.open.is_some() && self.open_id() == other.open_id();
        let proposer = other.open.as_ref().map(|open| open.proposer);
        if proposed_twice && member && proposer == Some(from) {
            return Ok(false);
        }

        // A node outside the ring, and the proposer of both such changes, follow the sender.
        let decides = member && !(proposed_twice && proposer == Some(me));
        if rival && other.open.is_some() && !decides {
            other.validate()?;
            self.agree(other)?;
            self.open.clone_from(&other.open);
            return Ok(true);
        }

        // In all other cases the greater ring state wins.
        self.merge(other)
    }

    /// Returns the same ring state without the open change.
    #[must_use]
    pub fn without_open(&self) -> Self {
        RingState {
            open: None,
            ..self.clone()
        }
    }

    /// Opens a change.
    ///
    /// # Errors
    /// [`Error::BadRingState`] if one is open already, or the change does not fit this ring state.
    pub fn open(&mut self, change: Change) -> Result<()> {
        if self.open.is_some() {
            return Err(Error::BadRingState {
                reason: "another change is open",
            });
        }
        let opened = RingState {
            open: Some(change),
            ..self.clone()
        };
        opened.validate()?;
        *self = opened;
        Ok(())
    }

    /// Finishes the open change: its target becomes the current ring.
    ///
    /// # Errors
    /// [`Error::ChangeNotOpen`] if another change or none is open.
    pub fn finish(&mut self, change: ChangeId) -> Result<()> {
        match self.open.take_if(|open| open.id() == change) {
            Some(open) => {
                self.current = open.target;
                Ok(())
            }
            None => Err(Error::ChangeNotOpen { change }),
        }
    }

    /// Returns the ring that places the data.
    ///
    /// # Errors
    /// [`Error::Ring`] for a ring state that was not validated.
    pub fn current_ring(&self) -> Result<PartitionRing> {
        self.ring_of(&self.current)
    }

    /// Returns the ring that the open change leads to, if one is open.
    ///
    /// # Errors
    /// [`Error::Ring`] for a ring state that was not validated.
    pub fn next_ring(&self) -> Result<Option<PartitionRing>> {
        let next = self.open.as_ref().map(|open| self.ring_of(&open.target));
        next.transpose()
    }

    /// Returns the id of the open change, if one is open.
    pub fn open_id(&self) -> Option<ChangeId> {
        self.open.as_ref().map(Change::id)
    }

    /// Returns whether the node is in the current or the next ring.
    pub fn in_a_ring(&self, id: NodeId) -> bool {
        self.current.contains(id)
            || self
                .open
                .as_ref()
                .is_some_and(|open| open.target.contains(id))
    }

    /// Returns the nodes whose acknowledgement each stage of the change needs: those in the current
    /// or the next ring, except those that the open change removes.
    pub fn needed(&self) -> BTreeSet<NodeId> {
        let mut needed: BTreeSet<NodeId> = self.current.ids().collect();
        if let Some(open) = &self.open {
            needed.extend(open.target.ids());
            for removed in &open.removing {
                needed.remove(removed);
            }
        }
        needed
    }

    /// Returns the digest, for comparing.
    pub fn digest(&self) -> RingStateDigest {
        RingStateDigest {
            number: self.current.number,
            open: self.open.as_ref().map(|open| open.proposer),
        }
    }

    /// Returns the ring with these members in this cluster, for a preview of a change.
    ///
    /// # Errors
    /// [`Error::Ring`] for members that were not validated.
    pub fn ring_of(&self, target: &RingMembers) -> Result<PartitionRing> {
        let members = target.members.iter().cloned();
        Ok(PartitionRing::new(
            self.partitions,
            target.replicas,
            members,
        )?)
    }

    /// Checks that both ring states belong to one cluster with one history.
    fn agree(&self, other: &RingState) -> Result<()> {
        let disagree = |field| Err(Error::RingStatesDisagree { field });
        if self.cluster_id != other.cluster_id {
            return disagree("cluster_id");
        }
        if self.cluster_name != other.cluster_name {
            return disagree("cluster_name");
        }
        if self.partitions != other.partitions {
            return disagree("partitions");
        }
        if self.current.number == other.current.number && self.current != other.current {
            return disagree("the target of one finished change");
        }
        Ok(())
    }

    /// Compares by the total order in which the greater ring state wins a merge.
    fn order(&self, other: &RingState) -> Ordering {
        let rank = |ring_state: &RingState| {
            (
                ring_state.current.number,
                ring_state.open.as_ref().map(|open| Reverse(open.proposer)),
            )
        };
        rank(self)
            .cmp(&rank(other))
            // One proposer, restored from an old copy, may use a number twice.
            .then_with(|| self.open.cmp(&other.open))
    }
}

/// The members of one ring.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RingMembers {
    /// Number of the change that leads to this ring; 0 for that of a new cluster.
    pub number: u64,
    /// Number of copies of each key (N). It stays the same if there are fewer members.
    pub replicas: usize,
    /// The members, sorted by id.
    pub members: Vec<Member>,
}

impl RingMembers {
    /// Returns whether the node is a member. O(log members).
    pub fn contains(&self, id: NodeId) -> bool {
        self.member(id).is_some()
    }

    /// Returns the member with this id. O(log members).
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        let index = self
            .members
            .binary_search_by_key(&id, |member| member.id)
            .ok()?;
        self.members.get(index)
    }

    /// Returns the ids of the members, ascending.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().map(|member| member.id)
    }

    /// Returns whether the members that remain without `removed` are a majority: more than half of
    /// all, or, of two equal halves, the one with the lowest id. Of two groups without a common
    /// member, at most one is a majority. O(members * log removed).
    pub fn keeps_majority_without(&self, removed: &BTreeSet<NodeId>) -> bool {
        let remaining = self.ids().filter(|id| !removed.contains(id)).count();
        let lowest_remains = self.ids().next().is_some_and(|id| !removed.contains(&id));
        match (remaining * 2).cmp(&self.members.len()) {
            Ordering::Greater => true,
            Ordering::Equal => lowest_remains,
            Ordering::Less => false,
        }
    }

    fn validate(&self) -> Result<()> {
        let reason = if self.members.is_empty() {
            "a ring without members"
        } else if self.members.len() > RingState::MEMBERS_MAX {
            "more than 65536 members"
        } else if !self.members.is_sorted_by(|a, b| a.id < b.id) {
            "members are not sorted by id, or one is duplicated"
        } else if self
            .members
            .iter()
            .any(|member| member.zone.as_str().len() > TEXT_BYTES_MAX)
        {
            "a zone of more than 256 bytes"
        } else {
            return Ok(());
        };
        Err(Error::BadRingState { reason })
    }
}

/// A membership change: the members that it leads to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The member that proposed it.
    pub proposer: NodeId,
    /// The members that it leads to. The number is one more than that of the current ring.
    pub target: RingMembers,
    /// Dead members that it removes, and that no node waits for. Members that leave by themselves
    /// are not included.
    pub removing: Vec<NodeId>,
}

impl Change {
    /// Returns what identifies the change.
    pub fn id(&self) -> ChangeId {
        ChangeId {
            number: self.target.number,
            proposer: self.proposer,
        }
    }

    /// Returns a stable hash of the whole change. It tells changes with the same id apart.
    /// O(members).
    pub fn fingerprint(&self) -> u64 {
        let mut hash = Xxh3::new();
        let mut number = |value: u64| hash.update(&value.to_le_bytes());
        number(self.proposer.0);
        number(self.target.number);
        number(self.target.replicas as u64);
        number(self.removing.len() as u64);
        self.removing.iter().for_each(|id| number(id.0));

        for member in &self.target.members {
            let zone = member.zone.as_str().as_bytes();
            hash.update(&member.id.0.to_le_bytes());
            hash.update(&member.weight.get().to_le_bytes());
            hash.update(&(zone.len() as u64).to_le_bytes());
            hash.update(zone);
        }
        hash.digest()
    }
}

/// Identifies a change by its number and proposer. The text form is `number/proposer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangeId {
    /// The number of the ring that it leads to.
    pub number: u64,
    /// The node that proposed it.
    pub proposer: NodeId,
}

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.proposer)
    }
}

impl FromStr for ChangeId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let malformed = || Error::malformed("change id (number/proposer)", text);
        let (number, proposer) = text.split_once('/').ok_or_else(malformed)?;
        Ok(ChangeId {
            number: number.parse().map_err(|_| malformed())?,
            proposer: proposer.parse().map_err(|_| malformed())?,
        })
    }
}

/// Digest of the ring state of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingStateDigest {
    /// The number of the current ring.
    pub number: u64,
    /// The proposer of the open change, if one is open.
    pub open: Option<NodeId>,
}

impl RingStateDigest {
    /// Returns whether a ring state with this digest may be news for a peer with `theirs`. Two
    /// competing changes may be news for each other: members keep that of the lower proposer, nodes
    /// outside the ring accept either.
    pub fn is_news_for(self, theirs: Option<RingStateDigest>) -> bool {
        theirs.is_none_or(|theirs| {
            self.number > theirs.number
                || (self.number == theirs.number && self.open.is_some() && self.open != theirs.open)
        })
    }
}
