//! Collects the copies that all live members have of some partitions, for one page of a backup or
//! an export. It asks them in three phases.
//!
//! Data only moves towards its owners, and is deleted where it was when they have it. So the members
//! that may hand something over are asked before the owners: a hint that is delivered meanwhile is
//! seen in one of the two places. Then one owner of each partition sends its copies, and the others
//! only those that differ. The copy of a register is a vote that counts towards a majority, so for
//! registers the other owners also say which of the known copies they have.
//!
//! An *owner* is a replica, and a *register* a linearizable key. An owner's copy of a partition is
//! *whole* if it lacks no write. A *gap* is a partition of which too few such owners have answered.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use dynamokv_coordinator::idle_timeout::call_until_stalled;
use dynamokv_coordinator::{Answer, AnswerKind, Error, ReplicaError, View};
use dynamokv_proto::gaps::Gap;
use dynamokv_ring::{NodeId, PartitionId, Placement};
use dynamokv_storage::{ObjectKey, planted};
use futures_util::future::join_all;
use smallvec::SmallVec;

use super::quorums::ScanQuorums;
use super::scan::{Scan, ScanRecords, Scanned};
use super::{TIMEOUT, member};
use crate::base::merged_page::MergedPage;
use crate::base::peer_request::PeerRequest;
use crate::requests::data_path::DataPath;

/// What the members have, as far as all of them have read.
#[derive(Default)]
pub(super) struct Gathered {
    /// The different copies of each key; none if all its records are damaged.
    pub(super) page: MergedPage<ObjectKey, Copies>,
    /// For each [number](GatheredCopy::number), how many members have said that they have the copy.
    pub(super) holders: Vec<usize>,
    /// The members that are down or have failed.
    pub(super) absent: BTreeMap<NodeId, AnswerKind>,
    /// The partitions of which too few owners have answered to have every acknowledged write.
    pub(super) gaps: BTreeMap<PartitionId, Gap>,
    /// The size of one copy of what was scanned.
    pub(super) bytes: u64,
    /// A number above all versions that the scanned registers have had, also deleted ones.
    pub(super) version_floor: u64,
    /// The number of each copy so far, by its hash. Later phases leave these out.
    numbers: BTreeMap<u128, usize>,
    /// The hashes in the order of their numbers, 16 bytes each.
    hashes: Vec<u8>,
    /// The owners that count towards the quorum of a partition.
    whole: BTreeSet<(PartitionId, NodeId)>,
}

pub(super) type Copies = SmallVec<GatheredCopy, 1>;

/// One of the different states that members have of a key.
pub(super) struct GatheredCopy {
    /// Its position in the order of arrival.
    pub(super) number: usize,
    /// As in [`OwnCopy`](super::scan::OwnCopy).
    pub(super) state: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Members that may hand copies over: fallbacks, and nodes that gain or lose the partition.
    Holders,
    /// The nearest owner, which sends all its copies.
    FirstOwner,
    /// The remaining owners, which send only the copies that differ.
    OtherOwners,
}

/// Runs `scan` for the `partitions`. The members in `absent` are not asked.
///
/// # Errors
/// [`Error::Unreadable`] if fewer owners of a partition have a whole copy than are needed.
pub(super) async fn gather(
    core: &DataPath,
    view: &View,
    mut scan: Scan,
    partitions: RangeInclusive<u32>,
    quorums: ScanQuorums,
    absent: BTreeMap<NodeId, AnswerKind>,
) -> Result<Gathered, Error> {
    let mut gathered = Gathered {
        absent,
        ..Gathered::default()
    };
    let members = rings(view).flat_map(|ring| ring.members());
    let members: BTreeSet<NodeId> = members.map(|member| member.id).collect();
    for node in members.difference(&view.live) {
        gathered.absent.insert(*node, AnswerKind::Down);
    }

    let mut scanned_owners = BTreeSet::new();
    for phase in [Phase::Holders, Phase::FirstOwner, Phase::OtherOwners] {
        // Registers have no hints, and are not handed over.
        if phase == Phase::Holders && scan.is_linearizable {
            continue;
        }

        // Each node gets one request for all its partitions.
        let mut asked: BTreeMap<NodeId, Vec<u32>> = BTreeMap::new();
        for id in gathered.reached(view, &partitions) {
            for node in gathered.nodes_to_ask(view, &members, phase, id) {
                // An owner that was the first is not asked again among the others.
                if phase == Phase::Holders || scanned_owners.insert((id, node)) {
                    asked.entry(node).or_default().push(id.0);
                }
            }
        }

        if phase == Phase::OtherOwners {
            // These owners may have a few more bytes than the first, which must not shorten the page.
            scan.bytes_max *= 2;
        }
        scan.until = gathered.page.end().map(ObjectKey::encode);
        scan.known = Bytes::copy_from_slice(&gathered.hashes);

        let scans = asked.into_iter().map(|(node, partitions)| {
            let scan = Scan {
                partitions,
                ..scan.clone()
            };
            async move { (node, ask(core, view, node, scan).await) }
        });
        for (node, answer) in join_all(scans).await {
            if let Err(error) = answer.and_then(|scanned| gathered.add(node, phase, scanned)) {
                let failed = AnswerKind::Failed(error.to_string());
                gathered.absent.insert(node, failed);
            }
        }
    }

    for id in gathered.reached(view, &partitions) {
        gathered.check_quorum(view, id, quorums.needed)?;

        // `needed` may be 0, if the caller takes whatever can be read. `covering` is the number of
        // owners that together have every acknowledged write.
        if !gathered.has_quorum(view, id, 1) {
            gathered.gaps.insert(id, Gap::Missing);
        } else if !gathered.has_quorum(view, id, quorums.covering) {
            let gap = if scan.is_linearizable {
                Gap::Unconfirmed
            } else {
                Gap::Outdated
            };
            gathered.gaps.insert(id, gap);
        }
    }
    Ok(gathered)
}

/// Returns the current ring, and the next one during a membership change.
fn rings(view: &View) -> impl Iterator<Item = &dyn Placement> {
    let rings = std::iter::once(&view.current).chain(&view.next);
    rings.map(|ring| ring.as_ref() as &dyn Placement)
}

async fn ask(
    core: &DataPath,
    view: &View,
    node: NodeId,
    scan: Scan,
) -> Result<Scanned, ReplicaError> {
    if node != view.me {
        let ask = |timeout| ScanRecords(scan).ask(core, node, timeout);
        // The wait goes on past the timeout for as long as the node makes progress.
        return call_until_stalled(TIMEOUT, || core.coordinator.last_progress(node), ask).await;
    }

    // The scan blocks this task, so the requests to the others are sent first.
    tokio::task::yield_now().await;
    let own = |current: &View| member::scan(core, current, view.fence, &scan);
    core.scan_own(view, own).await
}

impl Gathered {
    /// Returns the partitions up to the end of the page.
    fn reached(
        &self,
        view: &View,
        partitions: &RangeInclusive<u32>,
    ) -> impl Iterator<Item = PartitionId> + use<> {
        let of = |end: &ObjectKey| view.current.partition_of(end.token()).0;
        let last = self.page.end().map_or(*partitions.end(), of);
        (*partitions.start()..=last).map(PartitionId)
    }

    /// Returns the nodes of a phase for one partition, without the absent ones.
    fn nodes_to_ask(
        &self,
        view: &View,
        members: &BTreeSet<NodeId>,
        phase: Phase,
        id: PartitionId,
    ) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = match phase {
            // A deliberate bug, which only tests switch on.
            Phase::Holders if planted::is("hints-not-scanned") => Vec::new(),
            Phase::Holders => {
                let may_hand_over = |node: &NodeId| !rings(view).all(|ring| ring.owns(*node, id));
                members.iter().copied().filter(may_hand_over).collect()
            }
            Phase::FirstOwner | Phase::OtherOwners => {
                let owners = rings(view).flat_map(|ring| ring.owners_of(id));
                owners.copied().collect()
            }
        };
        nodes.retain(|node| !self.absent.contains_key(node));

        if phase == Phase::FirstOwner {
            // The first owner sends the most, so it is this node if possible, or else one in its
            // zone.
            nodes.sort_by_key(|node| (*node != view.me, !view.shares_zone(*node)));
            nodes.truncate(1);
        }
        nodes
    }

    /// Adds the answer of one member to the page.
    fn add(&mut self, node: NodeId, phase: Phase, scanned: Scanned) -> Result<(), ReplicaError> {
        for copy in scanned.copies {
            let key = ObjectKey::decode(&copy.key)?;
            let number = self.holders.len();
            match self.numbers.entry(copy.hash()) {
                Entry::Occupied(known) => self.holders[*known.get()] += 1,
                Entry::Vacant(new) => {
                    self.hashes.extend(new.key().to_le_bytes());
                    self.holders.push(1);
                    new.insert(number);

                    let state = copy.state;
                    if let Some(copies) = self.page.entry(key) {
                        copies.or_default().push(GatheredCopy { number, state });
                    }
                }
            }
        }
        // The member has these copies too, but has not sent them, since they were known.
        for number in scanned.shared {
            if let Some(holders) = self.holders.get_mut(number as usize) {
                *holders += 1;
            }
        }

        for key in &scanned.lost {
            if let Some(copies) = self.page.entry(ObjectKey::decode(key)?) {
                copies.or_default();
            }
        }
        if let Some(end) = &scanned.end {
            self.page.stop_at(ObjectKey::decode(end)?);
        }

        self.version_floor = self.version_floor.max(scanned.version_floor);
        if phase == Phase::FirstOwner {
            self.bytes += scanned.bytes;
        }
        if phase != Phase::Holders {
            let whole = scanned.whole.into_iter().map(PartitionId);
            self.whole.extend(whole.map(|id| (id, node)));
        }
        Ok(())
    }

    /// Returns whether so many owners have a whole copy of a partition, or all that it has.
    fn has_quorum(&self, view: &View, id: PartitionId, quorum: usize) -> bool {
        let owners = view.read_ring().owners_of(id);
        let is_whole = |node: &&NodeId| self.whole.contains(&(id, **node));
        owners.iter().filter(is_whole).count() >= quorum.min(owners.len())
    }

    fn check_quorum(&self, view: &View, id: PartitionId, needed: usize) -> Result<(), Error> {
        if self.has_quorum(view, id, needed) {
            return Ok(());
        }

        let answer = |node: &NodeId| {
            let kind = match self.absent.get(node) {
                _ if self.whole.contains(&(id, *node)) => AnswerKind::Replica,
                Some(absent) => absent.clone(),
                None => AnswerKind::Failed(INCOMPLETE.to_owned()),
            };
            Answer { node: *node, kind }
        };
        let owners = view.read_ring().owners_of(id);
        let answers = owners.iter().map(answer).collect();
        Err(Error::Unreadable { needed, answers })
    }
}

const INCOMPLETE: &str = "its copy is damaged, or is still being refilled";
