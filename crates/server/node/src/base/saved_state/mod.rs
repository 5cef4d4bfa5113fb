//! Loads and saves what a node must know of its cluster after a restart, as entries of the store's
//! family `meta`. What a node tells other nodes is durable here first.
//!
//! A *stage mark* says how far this node is in a membership change. *Votes* are what it has
//! promised or accepted in Paxos, for the catalog and for *registers* (linearizable keys). A node
//! that may have lost votes is a *learner* until it has caught up. A data directory is *stale* if
//! it is too old to be used, such as an earlier copy. Functions named `stage...` only add to a
//! batch of writes.
//!
//! A *refill* copies data from other owners to a node that may have lost writes. `BadMemory` is the
//! error for an entry that cannot be decoded.

#[cfg(test)]
mod golden;
mod nodes;
mod request;

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_gossip::{Gossip, KEY_JOINT_REMOVAL, KEY_REMOVE, KnownNode, RingState, StageMark};
use dynamokv_handoff::store::{decode_ring_state, encode_ring_state};
use dynamokv_register::Acceptor;
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::{Batch, Engine, ObjectStore};

use self::nodes::{has_changed, nodes_from_text, stage_nodes};
pub(crate) use self::request::{
    JoinStart, WeightAndZone, load_join_start, load_ordered_place, load_withdrawn, save_join_start,
    save_leaving, save_weight_and_zone, save_withdrawn,
};
use crate::Error;

/// The encoded [`RingState`].
const RING_STATE: &str = "cluster/facts";
/// Exists if this node has created its cluster.
const FOUNDER: &str = "cluster/founder";
/// Exists while this node has all that it has promised or accepted for the catalog.
pub(crate) const CATALOG_VOTER: &str = "catalog/voter";
/// The stage that this node gossiped last, as the text of a [`StageMark`].
const MARK: &str = "cluster/change";
/// The removals that this node confirmed, as gossiped.
const REMOVALS: &str = "cluster/remove";
/// The new number of replicas, if one was requested together with some of those removals, as
/// gossiped.
const JOINT_REMOVAL: &str = "cluster/joint-removal";
/// Not empty once this node was a member.
const MEMBER: &str = "cluster/member";
/// Not empty once this node was asked to leave.
const LEAVING: &str = "cluster/leaving";
/// Not empty once the cluster has shrunk below the quorums of this node.
const SHRUNK: &str = "cluster/shrunk";
/// The partitions that need a refill, separated by commas, or [`ALL`].
const REFILL: &str = "cluster/forgotten";
/// Not empty if only the latest writes before a stop may be missing there.
const REFILL_LATEST_ONLY: &str = "cluster/forgotten-latest";
/// Exists from a loss of synced writes until the node votes on all its registers again.
const DISK_LOSS: &str = "cluster/disk-loss";
/// When the node last ran, and its heartbeats: two big-endian numbers of [`LivenessRecord`].
const ALIVE: &str = "cluster/alive";
/// The first number of [`ALIVE`], and when the data directory was last confirmed as the newest.
const CONFIRMED_NEWEST: &str = "cluster/newest";
/// Why the data directory is stale, if it is.
const STALE: &str = "cluster/older";
/// Since when this node may have been removed, as a big-endian number; empty if it was not.
const REMOVED: &str = "cluster/removed";
/// When this node last saw all members live, as a big-endian number.
const ALL_LIVE: &str = "cluster/all-live";
/// The address of a member of another cluster with the same name, if there is one.
const DUPLICATE_OF: &str = "cluster/second";

/// Stands for all partitions.
const ALL: &str = "all";

/// The durable part of what a node knows of the cluster and has told it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SavedMembership {
    pub(crate) ring_state: Option<RingState>,
    /// The stage that this node gossiped last.
    pub(crate) mark: Option<StageMark>,
    /// The removals that this node has confirmed to an operator.
    pub(crate) removals: SavedRemovals,
    /// The other nodes. They are contacted without seeds, and their addresses are known before
    /// gossip has met them.
    pub(crate) nodes: BTreeMap<NodeId, KnownNode>,
    /// Whether the node was ever a member. One that was removed must not join again with its old
    /// data.
    pub(crate) member: bool,
    /// Whether the node continues to leave after a restart. [`save`] never takes that back; only
    /// [`save_withdrawn`] does.
    pub(crate) leaving: bool,
    /// Whether a change has ever taken members away, and left too few for this node's R or W.
    pub(crate) shrunk: bool,
}

/// The values that a node gossips of removals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SavedRemovals {
    pub(crate) nodes: String,
    pub(crate) joint: String,
}

impl SavedRemovals {
    pub(crate) fn of(gossip: &Gossip) -> Self {
        let own = |key| gossip.kv(gossip.id(), key).unwrap_or_default().to_owned();
        Self {
            nodes: own(KEY_REMOVE),
            joint: own(KEY_JOINT_REMOVAL),
        }
    }

    fn stage(&self, batch: &mut Batch) {
        ObjectStore::stage_meta(batch, REMOVALS, &self.nodes);
        ObjectStore::stage_meta(batch, JOINT_REMOVAL, &self.joint);
    }
}

impl SavedMembership {
    /// The addresses of the other nodes.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let nodes = self.nodes.values();
        nodes.map(|node| (node.id, node.address.clone())).collect()
    }

    /// Returns whether the data directory was emptied since the node became a member: it is one
    /// now, but knew no cluster at its start.
    fn was_emptied(&self, before: &Self) -> bool {
        self.member && !before.member && before.ring_state.is_none()
    }
}

/// Tells later starts, and those of copies, how old the data directory is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LivenessRecord {
    /// When the node last ran, in milliseconds since the Unix epoch.
    pub(crate) at_ms: u64,
    /// When another member last confirmed that the data directory is the newest of this node.
    pub(crate) newest_at_ms: u64,
    /// Upper limit of all heartbeats made so far.
    pub(crate) heartbeats: u64,
}

/// Saves that this node runs, and blocks until that is synced.
pub(crate) fn save_liveness_blocking(
    store: &ObjectStore,
    alive: LivenessRecord,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    alive.stage(&mut batch);
    store.write(batch)?;
    // `meta_put` syncs, and so makes the batch before it durable as well.
    Ok(store.meta_put(ALIVE, alive.encode())?)
}

/// Saves that this node runs, together with the other nodes as they are known now.
pub(crate) async fn save_liveness(
    store: &ObjectStore,
    alive: LivenessRecord,
    nodes: &BTreeMap<NodeId, KnownNode>,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    alive.stage(&mut batch);
    stage_nodes(&mut batch, nodes);
    let seq = store.write(batch)?;
    Ok(store.wait_fsync(seq).await?)
}

/// Returns the last liveness record, or `None` if this node never ran.
pub(crate) fn load_liveness(store: &ObjectStore) -> Result<Option<LivenessRecord>, Error> {
    let Some(bytes) = store.meta_get(ALIVE)? else {
        return Ok(None);
    };
    let newest = store.meta_get(CONFIRMED_NEWEST)?.unwrap_or_default();
    let alive = LivenessRecord::decode(&bytes, &newest);
    Ok(Some(alive.ok_or(Error::BadMemory { entry: ALIVE })?))
}

impl LivenessRecord {
    fn stage(self, batch: &mut Batch) {
        ObjectStore::stage_meta(batch, ALIVE, self.encode());
        let newest = pair(self.at_ms, self.newest_at_ms);
        ObjectStore::stage_meta(batch, CONFIRMED_NEWEST, newest);
    }

    fn encode(self) -> [u8; 16] {
        pair(self.at_ms, self.heartbeats)
    }

    /// Decodes the entries `ALIVE` and `CONFIRMED_NEWEST`. Early releases save no heartbeats. Those
    /// that do not save `newest` leave the value of an earlier record, which its first number
    /// reveals.
    fn decode(bytes: &[u8], newest: &[u8]) -> Option<Self> {
        let (at_ms, heartbeats) = bytes.split_first_chunk()?;
        let at_ms = u64::from_be_bytes(*at_ms);
        let heartbeats = match heartbeats {
            [] => 0,
            heartbeats => u64::from_be_bytes(heartbeats.try_into().ok()?),
        };
        let newest_at_ms = newest
            .strip_prefix(&at_ms.to_be_bytes())
            .and_then(|newest| newest.try_into().ok())
            .map_or(at_ms, u64::from_be_bytes);
        Some(Self {
            at_ms,
            newest_at_ms,
            heartbeats,
        })
    }
}

fn pair(first: u64, second: u64) -> [u8; 16] {
    (u128::from(first) << 64 | u128::from(second)).to_be_bytes()
}

/// Marks the data directory as stale. Each start raises the node's count of starts, so without the
/// mark the directory would pass for the newest after enough of them.
pub(crate) fn save_stale_mark(store: &ObjectStore, why: &str) -> Result<(), Error> {
    Ok(store.meta_put(STALE, why)?)
}

/// Marks the cluster of this data directory as a duplicate: another one of the same name exists,
/// and `address` is one of its members.
pub(crate) fn save_duplicate_cluster(store: &ObjectStore, address: &str) -> Result<(), Error> {
    Ok(store.meta_put(DUPLICATE_OF, address)?)
}

pub(crate) fn load(store: &ObjectStore) -> Result<SavedMembership, Error> {
    let text = |name| -> Result<String, Error> {
        let bytes = store.meta_get(name)?.unwrap_or_default();
        String::from_utf8(bytes.to_vec()).map_err(|_| Error::BadMemory { entry: name })
    };

    // Refuse a data directory that an earlier run has marked as unusable.
    let why = text(STALE)?;
    if !why.is_empty() {
        return Err(Error::OlderDisk { why });
    }
    let ring_state = store
        .meta_get(RING_STATE)?
        .map(|bytes| decode_ring_state(&bytes))
        .transpose()?;
    let address = text(DUPLICATE_OF)?;
    if let Some(ring_state) = ring_state.as_ref().filter(|_| !address.is_empty()) {
        let cluster = ring_state.cluster_name.clone();
        return Err(Error::SecondCluster { cluster, address });
    }

    let mark = Some(text(MARK)?).filter(|mark| !mark.is_empty());
    Ok(SavedMembership {
        ring_state,
        mark: mark
            .map(|mark| mark.parse())
            .transpose()
            .map_err(|_| Error::BadMemory { entry: MARK })?,
        removals: SavedRemovals {
            nodes: text(REMOVALS)?,
            joint: text(JOINT_REMOVAL)?,
        },
        nodes: nodes_from_text(
            &text(nodes::ADDRESSES)?,
            &text(nodes::NODES)?,
            &text(nodes::PROCESSES)?,
        )
        .ok_or(Error::BadMemory {
            entry: nodes::ADDRESSES,
        })?,
        member: !text(MEMBER)?.is_empty(),
        leaving: !text(LEAVING)?.is_empty(),
        shrunk: !text(SHRUNK)?.is_empty(),
    })
}

/// Saves this node as the first member of a new cluster.
pub(crate) fn save_new_cluster(store: &ObjectStore, ring_state: &RingState) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, RING_STATE, encode_ring_state(ring_state));
    ObjectStore::stage_meta(&mut batch, FOUNDER, "yes");
    store.write(batch)?;
    // `meta_put` syncs, and so makes the batch before it durable as well.
    Ok(store.meta_put(MEMBER, "yes")?)
}

/// Returns whether this node has created its cluster, with data format 5 or a later one.
pub(crate) fn is_founder(store: &ObjectStore) -> Result<bool, Error> {
    Ok(store.meta_get(FOUNDER)?.is_some())
}

/// Makes this node a learner from its next start on, of registers and of the catalog.
fn stage_lost_votes(batch: &mut Batch) {
    Acceptor::stage_loss(batch);
    ObjectStore::stage_meta_removal(batch, CATALOG_VOTER);
}

/// Saves what [`stage_lost_votes`] stages. Not synced.
pub(crate) fn save_lost_votes(store: &ObjectStore) -> Result<(), Error> {
    let mut batch = Batch::new();
    stage_lost_votes(&mut batch);
    store.write(batch)?;
    Ok(())
}

/// Saves whether this node lacks votes that it has lost with its disk. Not synced.
pub(crate) fn save_disk_loss(store: &ObjectStore, is_lost: bool) -> Result<(), Error> {
    let mut batch = Batch::new();
    if is_lost {
        ObjectStore::stage_meta(&mut batch, DISK_LOSS, "yes");
    } else if has_disk_loss(store)? {
        ObjectStore::stage_meta_removal(&mut batch, DISK_LOSS);
    } else {
        return Ok(());
    }

    store.write(batch)?;
    Ok(())
}

/// Returns what [`save_disk_loss`] has saved.
pub(crate) fn has_disk_loss(store: &ObjectStore) -> Result<bool, Error> {
    Ok(store.meta_get(DISK_LOSS)?.is_some())
}

/// Loads the partitions that need a refill, out of `partitions`.
pub(crate) fn load_refill(
    store: &ObjectStore,
    partitions: u32,
) -> Result<BTreeSet<PartitionId>, Error> {
    let unreadable = || Error::BadMemory { entry: REFILL };
    let bytes = store.meta_get(REFILL)?.unwrap_or_default();
    let text = std::str::from_utf8(&bytes).map_err(|_| unreadable())?;
    if text == ALL {
        return Ok((0..partitions).map(PartitionId).collect());
    }
    let numbers = text.split_terminator(',').map(str::parse);
    let partitions: Result<BTreeSet<_>, _> = numbers.map(|n| n.map(PartitionId)).collect();
    partitions.map_err(|_| unreadable())
}

/// Saves which partitions still need a refill. Not synced: after a loss they are compared once
/// more.
pub(crate) fn save_refill(
    store: &ObjectStore,
    partitions: &BTreeSet<PartitionId>,
) -> Result<(), Error> {
    let numbers: Vec<String> = partitions.iter().map(|id| id.0.to_string()).collect();
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, REFILL, numbers.join(","));
    store.write(batch)?;
    Ok(())
}

/// Saves that every partition needs a refill: this node may lack acknowledged writes in any of
/// them.
pub(crate) fn save_full_refill(store: &ObjectStore) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta_removal(&mut batch, REFILL_LATEST_ONLY);
    stage_lost_votes(&mut batch);
    store.write(batch)?;
    // `meta_put` syncs, and so makes the batch before it durable as well.
    Ok(store.meta_put(REFILL, ALL)?)
}

/// Saves that every partition needs a refill, of the latest writes only unless more is in doubt.
/// Votes are always synced, so the node keeps them.
pub(crate) fn save_refill_of_latest(store: &ObjectStore) -> Result<(), Error> {
    let in_doubt = store.meta_get(REFILL)?.unwrap_or_default();
    // An unfinished refill keeps its kind, since it may be for more than the latest writes.
    if in_doubt.is_empty() {
        store.meta_put(REFILL_LATEST_ONLY, "yes")?;
    }
    Ok(store.meta_put(REFILL, ALL)?)
}

/// Returns whether this node lacks at most its latest writes before a stop.
pub(crate) fn lacks_only_latest(store: &ObjectStore) -> Result<bool, Error> {
    Ok(store
        .meta_get(REFILL_LATEST_ONLY)?
        .is_some_and(|mark| !mark.is_empty()))
}

/// Reads the ring state before the store is opened.
pub(crate) fn ring_state_in(engine: &dyn Engine) -> Result<Option<RingState>, Error> {
    let bytes = ObjectStore::meta_in(engine, RING_STATE)?;
    Ok(bytes.map(|bytes| decode_ring_state(&bytes)).transpose()?)
}

/// Saves that every partition needs a refill, since the engine has lost synced writes. Must run
/// before the store is opened, since the engine reports the loss only until the next sync.
pub(crate) fn save_refill_after_loss(engine: &dyn Engine) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, REFILL, ALL);
    ObjectStore::stage_meta_removal(&mut batch, REFILL_LATEST_ONLY);
    stage_lost_votes(&mut batch);

    // A node with the only copies starts only after its operator has accepted the loss.
    let has_only_copies =
        matches!(ring_state_in(engine), Ok(Some(ring_state)) if ring_state.current.replicas < 2);
    if !has_only_copies {
        ObjectStore::stage_meta(&mut batch, DISK_LOSS, "yes");
    }

    engine.write(batch)?;
    Ok(engine.sync()?)
}

/// Saves that this node belongs to another cluster. It has not met the members yet, and needs no
/// refill.
pub(crate) fn save_restored_cluster(
    store: &ObjectStore,
    ring_state: &RingState,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, RING_STATE, encode_ring_state(ring_state));
    stage_nodes(&mut batch, &BTreeMap::new());
    ObjectStore::stage_meta(&mut batch, REFILL, "");
    ObjectStore::stage_meta_removal(&mut batch, JOINT_REMOVAL);
    // The members took their snapshots at different moments, so each may lack votes.
    stage_lost_votes(&mut batch);
    store.write(batch)?;
    // `meta_put` syncs, and so makes the batch before it durable as well.
    Ok(store.meta_put(REMOVALS, "")?)
}

/// Saves that this node was removed from the cluster, at `since_ms` at the earliest, in
/// milliseconds since the Unix epoch.
pub(crate) fn save_removed(store: &ObjectStore, since_ms: u64) -> Result<(), Error> {
    // The first time stays.
    if load_removed(store)?.is_some() {
        return Ok(());
    }
    Ok(store.meta_put(REMOVED, since_ms.to_be_bytes())?)
}

/// Returns the earliest time at which this node may have been removed, or `None` if it was not.
pub(crate) fn load_removed(store: &ObjectStore) -> Result<Option<u64>, Error> {
    let Some(since_ms) = load_time(store, REMOVED)? else {
        return Ok(None);
    };

    // No member can have removed it while all answered it.
    Ok(Some(since_ms).max(load_time(store, ALL_LIVE)?))
}

/// Saves that this node sees all members live. Not synced: an earlier time is only more cautious.
pub(crate) fn save_all_live(store: &ObjectStore, at_ms: u64) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, ALL_LIVE, at_ms.to_be_bytes());
    store.write(batch)?;
    Ok(())
}

fn load_time(store: &ObjectStore, entry: &'static str) -> Result<Option<u64>, Error> {
    let bytes = store.meta_get(entry)?.filter(|bytes| !bytes.is_empty());
    let time = bytes.map(|bytes| bytes.as_ref().try_into().map(u64::from_be_bytes));
    time.transpose().map_err(|_| Error::BadMemory { entry })
}

/// Returns whether the store in `engine` is marked as that of a removed node.
pub(crate) fn is_removed_in(engine: &dyn Engine) -> Result<bool, Error> {
    Ok(ObjectStore::meta_in(engine, REMOVED)?.is_some_and(|since| !since.is_empty()))
}

/// Returns whether this node has the data of one that was removed.
pub(crate) fn has_rejoined(store: &ObjectStore) -> Result<bool, Error> {
    // `save_rejoining` empties the entry, but does not delete it.
    Ok(store.meta_get(REMOVED)?.is_some())
}

/// Saves the cluster for a node that is about to join it under a new id. The addresses of other
/// nodes stay known.
pub(crate) fn save_rejoining(store: &ObjectStore, ring_state: &RingState) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, RING_STATE, encode_ring_state(ring_state));
    stage_lost_votes(&mut batch);
    for entry in [
        MARK,
        REMOVALS,
        JOINT_REMOVAL,
        MEMBER,
        LEAVING,
        request::JOIN_START,
        REFILL,
        REFILL_LATEST_ONLY,
        STALE,
    ] {
        ObjectStore::stage_meta_removal(&mut batch, entry);
    }
    store.write(batch)?;
    // `meta_put` syncs, and so makes the batch before it durable as well.
    Ok(store.meta_put(REMOVED, "")?)
}

/// Saves which nodes this one was asked to remove.
pub(crate) async fn save_removals(
    store: &ObjectStore,
    removals: &SavedRemovals,
) -> Result<(), dynamokv_storage::Error> {
    let mut batch = Batch::new();
    removals.stage(&mut batch);
    store.wait_fsync(store.write(batch)?).await
}

/// Writes what has changed as one batch, and waits until it is synced.
pub(crate) async fn save(
    store: &ObjectStore,
    old: &SavedMembership,
    new: &SavedMembership,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    if let Some(ring_state) = new
        .ring_state
        .as_ref()
        .filter(|ring_state| old.ring_state.as_ref() != Some(ring_state))
    {
        ObjectStore::stage_meta(&mut batch, RING_STATE, encode_ring_state(ring_state));
    }
    if let Some(mark) = new.mark.filter(|mark| old.mark != Some(*mark)) {
        ObjectStore::stage_meta(&mut batch, MARK, mark.to_string());
    }
    if new.removals != old.removals {
        new.removals.stage(&mut batch);
    }
    if has_changed(&old.nodes, &new.nodes) {
        stage_nodes(&mut batch, &new.nodes);
    }
    if new.was_emptied(old) {
        ObjectStore::stage_meta(&mut batch, REFILL, ALL);
    }
    if new.member && !old.member {
        ObjectStore::stage_meta(&mut batch, MEMBER, "yes");
    }
    if new.leaving && !old.leaving {
        ObjectStore::stage_meta(&mut batch, LEAVING, "yes");
    }
    if new.shrunk && !old.shrunk {
        ObjectStore::stage_meta(&mut batch, SHRUNK, "yes");
    }

    if batch.is_empty() {
        return Ok(());
    }
    let seq = store.write(batch)?;
    Ok(store.wait_fsync(seq).await?)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;
    use std::sync::Arc;

    use dynamokv_ring::Zone;
    use dynamokv_storage::{Family, MemoryEngine, StoreOptions};

    use super::*;

    fn store() -> Arc<ObjectStore> {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap()
    }

    #[test]
    fn a_power_loss_removes_no_earlier_doubt() {
        let store = store();
        let lacks_only_latest = || lacks_only_latest(&store).unwrap();
        save_refill_of_latest(&store).unwrap();
        assert!(lacks_only_latest());
        assert_eq!(load_refill(&store, 8).unwrap().len(), 8);
        save_refill_of_latest(&store).unwrap();
        assert!(lacks_only_latest(), "two power losses");
        save_full_refill(&store).unwrap();
        assert!(!lacks_only_latest());
        save_refill_of_latest(&store).unwrap();
        assert!(!lacks_only_latest(), "restored before");
        save_refill(&store, &BTreeSet::new()).unwrap();
        save_refill_of_latest(&store).unwrap();
        assert!(lacks_only_latest(), "refilled before");
    }

    #[test]
    fn a_liveness_record_of_an_earlier_version_is_loaded() {
        let store = store();
        assert_eq!(load_liveness(&store).unwrap(), None);
        let alive = LivenessRecord {
            at_ms: 1 << 41,
            newest_at_ms: 1 << 40,
            heartbeats: 77,
        };
        save_liveness_blocking(&store, alive).unwrap();
        assert_eq!(load_liveness(&store).unwrap(), Some(alive));
        let at_ms = alive.at_ms + 1;
        store.meta_put(ALIVE, at_ms.to_be_bytes()).unwrap();
        let earlier = LivenessRecord {
            at_ms,
            newest_at_ms: at_ms,
            heartbeats: 0,
        };
        assert_eq!(load_liveness(&store).unwrap(), Some(earlier));
        store.meta_put(ALIVE, "text").unwrap();
        assert!(matches!(
            load_liveness(&store),
            Err(Error::BadMemory { .. })
        ));
    }

    #[tokio::test]
    async fn an_operators_order_holds_until_the_configuration_changes() {
        let store = store();
        let place = |weight, zone: &str| WeightAndZone {
            weight: NonZeroU32::new(weight).unwrap(),
            zone: Zone::from(zone),
        };
        let configured = place(100, "a b");
        let ordered = place(300, "");
        assert!(load_ordered_place(&store).unwrap().is_none());
        save_weight_and_zone(&store, &ordered, &configured)
            .await
            .unwrap();

        let saved = load_ordered_place(&store).unwrap().unwrap();
        let with = |weight, zone| saved.given(&place(weight, zone));
        assert_eq!(with(100, "a b"), ordered);
        assert_eq!(with(100, "c"), place(300, "c"));
        assert_eq!(with(50, "a b"), place(50, ""));

        for zones in [
            ["a\n", "a\n"],
            ["a\n1 b", "a\n1 b"],
            ["a\nb", "c"],
            ["c", "a\n1 b"],
        ] {
            let ordered = place(300, zones[0]);
            let configured = place(100, zones[1]);
            let saved = save_weight_and_zone(&store, &ordered, &configured);
            saved.await.unwrap();
            let saved = load_ordered_place(&store).unwrap().unwrap();
            assert_eq!(saved.given(&configured), ordered);
        }
    }
}
