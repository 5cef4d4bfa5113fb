//! Notices that most replicas (*owners*) of a partition have lost their disks, and with them their
//! Paxos votes on linearizable keys. A *learner* is an owner whose votes do not count until it has
//! caught up, which it does by a *scan* of the others' keys.
//!
//! All owners together are a quorum, so the keys would go on from what is left. A node has *lost* a
//! partition if it has started on an empty or old disk, and has not caught up there since. A learner
//! whose disk is intact has lost nothing.
//!
//! 1. The node asks the other owners whether they have lost the partition too.
//! 2. If a majority has, it [reports](majority_loss) that in the catalog.
//! 3. It gives no vote before that, nor until an operator has accepted the loss or removed an owner.
//!    The keys have no quorum without it.
//!
//! Invariant: the node answers no scan before it has the result of steps 1 and 2, so no owner
//! catches up with it meanwhile. The last node of a majority to lose its disk therefore finds all
//! the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_ring::{NodeId, PartitionId};
use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::time::Instant;

use super::acceptors::Acceptors;
use super::message::{Compare, Subject};
use super::scan::{TIMEOUT, groups};
use super::{Registers, answer};
use crate::Error;
use crate::base::{Base, saved_state};
use crate::cluster::settings::majority_loss;
use crate::local::problems::Kind;

const UNDECIDED: &str = "it has lost its disk, and has not heard enough other replicas yet";
const UNACCEPTED: &str = "most replicas have lost their disks, or run on copies of them; `dynamokv \
                          settings linearizable-loss=accepted` goes on with what is left";
const NO_CATALOG: &str =
    "before the migration has ended no key waits, and only a restart ends this report";

/// The loss of this node's disk; `None` if there was none, or the node has caught up since.
pub(super) struct LostVotes(RwLock<Option<Loss>>);

#[derive(Default)]
struct Loss {
    decisions: BTreeMap<PartitionId, Decision>,
    /// The removals that were requested before this node returned. They count as lost disks. A later
    /// one that takes a majority must be forced, which is consent.
    earlier_removals: Option<BTreeSet<NodeId>>,
}

/// What the loss means for one partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Decision {
    /// Every majority has an owner that remembers its votes.
    Harmless,
    /// A majority has lost the partition. This node gives no vote there.
    Reported,
    /// An operator has accepted that loss, or has removed an owner.
    Accepted,
}

impl LostVotes {
    pub(super) fn open(base: &Base) -> Result<Self, Error> {
        // A node that knows no cluster may turn out to be a member, before any other notices that.
        let is_empty = base.cluster.view().fence.cluster == 0;
        let is_lost = is_empty || saved_state::has_disk_loss(&base.store)?;
        Ok(Self(RwLock::new(is_lost.then(Loss::default))))
    }

    pub(super) fn is_over(&self) -> bool {
        self.0.read().is_none()
    }

    fn decision(&self, id: PartitionId) -> Option<Decision> {
        self.0.read().as_ref()?.decisions.get(&id).copied()
    }
}

/// Gives up all votes of this node, whose disk has turned out to be empty or old. Not synced.
pub(crate) fn begin(registers: &Registers) -> Result<(), Error> {
    let mut loss = registers.lost_votes.0.write();
    *loss = Some(Loss::default());
    registers.acceptor.demote_all();
    saved_state::save_disk_loss(&registers.store, true)
}

/// Checks that this node may take part in a round or a scan. Takes the lock of the partition.
pub(super) fn admit(registers: &Registers, id: PartitionId) -> Result<(), ReplicaError> {
    if !has_lost(registers, id) {
        return Ok(());
    }

    match registers.lost_votes.decision(id) {
        None => Err(ReplicaError::Failed(UNDECIDED.to_owned())),
        Some(Decision::Reported) => Err(ReplicaError::Failed(UNACCEPTED.to_owned())),
        Some(Decision::Harmless | Decision::Accepted) => Ok(()),
    }
}

/// Returns whether this node has lost a partition, and no operator has accepted that.
pub(super) fn has_lost(registers: &Registers, id: PartitionId) -> bool {
    !registers.lost_votes.is_over()
        && registers.lost_votes.decision(id) != Some(Decision::Accepted)
        && may_have_keys(registers)
        && is_learner(registers, &registers.cluster.view(), id)
}

fn may_have_keys(registers: &Registers) -> bool {
    registers.keyspaces.serves_linearizable() || !registers.keyspaces.is_known()
}

/// In a membership change, the ring of the reads is the one that is sure to have all values.
fn is_learner(registers: &Registers, view: &View, id: PartitionId) -> bool {
    view.read_ring().owns(registers.me, id) && !registers.acceptor.is_voter(id).unwrap_or(false)
}

/// Takes the steps that are due. O(1) without a loss.
pub(super) async fn review(registers: &Registers) -> Result<(), Error> {
    // Counts how often this node has become a learner. It is compared again at the end.
    let demotions = registers.acceptor.losses();
    let view = registers.cluster.view();
    if registers.lost_votes.is_over() || view.fence.cluster == 0 {
        return Ok(());
    }

    let removed = earlier_removals(registers);
    if !registers.keyspaces.is_known() || registers.cluster.is_quarantined() {
        return Ok(());
    }

    // The disk may have had votes in partitions that this node is gaining. It must not pass for a
    // newcomer there.
    let may_gain = view.next.is_some() || !view.current.contains(registers.me);
    let is_over = !(may_gain && saved_state::has_disk_loss(&registers.store)?)
        && has_nothing_to_regain(registers, &view).await;
    let decisions = match is_over {
        true => BTreeMap::new(),
        false => judge(registers, &view, &removed).await?,
    };

    // A further loss meanwhile voids the result.
    let mut loss = registers.lost_votes.0.write();
    if registers.acceptor.losses() != demotions {
        return Ok(());
    }

    if is_over {
        saved_state::save_disk_loss(&registers.store, false)?;
        *loss = None;
    } else if let Some(loss) = loss.as_mut() {
        loss.decisions.extend(decisions);
    }
    Ok(())
}

/// Returns whether the loss is over: there is no partition with linearizable keys in which this
/// node must still catch up.
async fn has_nothing_to_regain(registers: &Registers, view: &View) -> bool {
    // The only member of a cluster goes back only by a command of its operator.
    let is_alone = view.current.members().len() == 1;
    let mut partitions = view.current.partition_ids();
    if is_alone || !partitions.any(|id| is_learner(registers, view, id)) {
        return true;
    }

    // The catalog of an old disk may lack the first linearizable keyspace.
    !may_have_keys(registers)
        && registers.metadata.fetch_catalog(registers).await
        && !may_have_keys(registers)
}

/// Returns the decisions that are new, once the lost majorities among them are reported.
async fn judge(
    registers: &Registers,
    view: &Arc<View>,
    removed: &BTreeSet<NodeId>,
) -> Result<BTreeMap<PartitionId, Decision>, Error> {
    let given_up = registers.cluster.given_up();
    let is_accepted = majority_loss::unaccepted(&registers.metadata).is_none();
    let mut decisions = BTreeMap::new();
    let mut undecided = Vec::new();

    for id in view
        .current
        .partition_ids()
        .filter(|id| has_lost(registers, *id))
    {
        let owners = view.read_ring().owners_of(id);
        let has_consent = is_accepted || owners.iter().any(|owner| given_up.contains(owner));
        match registers.lost_votes.decision(id) {
            None => undecided.push(id),
            Some(Decision::Reported) if has_consent => {
                decisions.insert(id, Decision::Accepted);
            }
            Some(_) => {}
        }
    }

    let groups = groups(view, undecided);
    let polls = groups.iter().map(|group| poll(registers, view, group));
    let mut lost_nodes = BTreeSet::new();

    for mut tally in join_all(polls).await.into_iter().flatten() {
        // An owner that was removed before this node returned counts as a lost disk.
        tally.lost.extend(tally.silent.intersection(removed));
        tally
            .silent
            .retain(|node| !removed.contains(node) && !given_up.contains(node));

        // The partition stays undecided while its silent owners could still tip the balance.
        let half = view.read_ring().owners_of(tally.partition).len() / 2;
        if tally.lost.len() > half {
            decisions.insert(tally.partition, Decision::Reported);
            lost_nodes.extend(tally.lost);
        } else if tally.lost.len() + tally.silent.len() <= half {
            decisions.insert(tally.partition, Decision::Harmless);
        }
    }

    if !lost_nodes.is_empty() {
        report(registers, lost_nodes).await?;
    }
    Ok(decisions)
}

/// Returns the removals that were requested by the first call after the loss.
fn earlier_removals(registers: &Registers) -> BTreeSet<NodeId> {
    let present = registers.cluster.gossip().with(|gossip| gossip.removals());
    match registers.lost_votes.0.write().as_mut() {
        Some(loss) => loss.earlier_removals.get_or_insert(present).clone(),
        None => present,
    }
}

/// Reports the requested removals that together take most owners of a partition. O(partitions).
pub(crate) async fn report_removals(registers: &Registers) -> Result<(), Error> {
    let removed = registers.cluster.gossip().with(|gossip| gossip.removals());
    let view = registers.cluster.view();
    let ring = view.read_ring();

    let mut lost_nodes = BTreeSet::new();
    for owners in ring.partition_ids().map(|id| ring.owners_of(id)) {
        let lost = owners.iter().filter(|owner| removed.contains(owner));
        if lost.clone().count() > owners.len() / 2 {
            lost_nodes.extend(lost);
        }
    }

    if lost_nodes.is_empty() || !registers.keyspaces.serves_linearizable() {
        return Ok(());
    }
    report(registers, lost_nodes).await
}

/// Reports that writes may have been lost with these nodes.
pub(super) async fn report(registers: &Registers, nodes: BTreeSet<NodeId>) -> Result<(), Error> {
    if registers.metadata.catalog.exists() {
        majority_loss::report(registers, &registers.metadata, nodes).await?;
    } else {
        registers
            .problems
            .set(Kind::LinearizableLoss, registers.me, NO_CATALOG);
    }
    Ok(())
}

/// The owners of a partition that have lost it, and those that have not answered.
struct Tally {
    partition: PartitionId,
    lost: BTreeSet<NodeId>,
    silent: BTreeSet<NodeId>,
}

/// Asks the other owners of partitions that have the same ones.
async fn poll(registers: &Registers, view: &Arc<View>, group: &[PartitionId]) -> Vec<Tally> {
    let acceptors = Acceptors::new(registers, Arc::clone(view), group[0]);
    let mut others = view.read_ring().owners_of(group[0]).to_vec();
    others.retain(|node| *node != registers.me);
    let answers = join_all(others.iter().map(|node| ask(&acceptors, *node, group))).await;

    let tally = |id: &PartitionId| {
        let mut tally = Tally {
            partition: *id,
            lost: BTreeSet::from([registers.me]),
            silent: BTreeSet::new(),
        };
        for (node, answer) in others.iter().zip(&answers) {
            match answer {
                Some(lost) if lost.contains(&id.0) => tally.lost.insert(*node),
                Some(_) => continue,
                None => tally.silent.insert(*node),
            };
        }
        tally
    };
    group.iter().map(tally).collect()
}

/// Returns those of the partitions that a node has lost; `None` if it does not answer.
async fn ask(acceptors: &Acceptors<'_>, node: NodeId, group: &[PartitionId]) -> Option<Vec<u32>> {
    if !acceptors.view.live.contains(&node) {
        return None;
    }

    let partitions = group.iter().map(|id| id.0).collect();
    let subject = Subject::Lost(Compare { partitions });
    match acceptors
        .peer_request(node, subject, Instant::now() + TIMEOUT)
        .await
    {
        Ok(Compare { partitions }) => Some(partitions),
        // An earlier release keeps no record of a loss.
        Err(error) => (error == answer::unknown()).then(Vec::new),
    }
}
