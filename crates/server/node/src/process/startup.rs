//! Steps of a start: opens the store, loads the saved membership, and starts gossip.
//! `Parts::start` has all steps in their order.

use std::sync::Arc;

use dynamokv_coordinator::WallClock;
use dynamokv_gossip::{
    Gossip, GossipHandle, KEY_CHANGE, KEY_JOINT_REMOVAL, KEY_REMOVE, KEY_REPLACES, LocalNode,
    Profile, Status,
};
use dynamokv_handoff::repair::Trees;
use dynamokv_handoff::repair::node::load_trees;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Engine, ObjectStore, StoreOptions, SyncMode};

use crate::base::gossiped_settings::RING_RULES;
use crate::base::saved_state::{self, SavedMembership, WeightAndZone};
use crate::cluster::probes::reach;
use crate::local::config::MIB;
use crate::local::engine;
use crate::membership::bootstrap::{Bootstrap, bootstrap_cluster};
use crate::membership::inheritance;
use crate::membership::seeds::Resolver;
use crate::recovery::{rejoin, unknown_loss};
use crate::repair::due_queue::DueQueue;
use crate::repair::observers::Observers;
use crate::repair::tombstone_gc;
use crate::{Error, NodeConfig};

/// What a node gets from the program that runs it.
pub struct Environment {
    /// Stores the data.
    pub engine: Arc<dyn Engine>,
    /// Tells the files of the engine from any copy of them; `None` if nothing does.
    pub directory_identity: Option<u128>,
    /// What runs the fsyncs.
    pub sync_mode: SyncMode,
    /// Seed of all randomness. It must differ from start to start.
    pub random_seed: u64,
    /// Milliseconds since the Unix epoch.
    pub wall_clock: WallClock,
    /// The address at which other nodes reach this one, `host:port`.
    pub address: String,
    /// Resolves the names of seeds and members; `None` if each name stands for one node.
    pub resolver: Option<Resolver>,
}

/// Opens the store with its observers, which follow each write. The node has the configured id, or
/// else that in the store, or else a random one.
pub(crate) fn open_store(
    config: &NodeConfig,
    around: &Environment,
) -> Result<(Arc<ObjectStore>, Observers), Error> {
    // A disk that has lost writes of unknown keys must not serve if no other node has copies.
    unknown_loss::refuse(around.engine.as_ref(), config)?;
    let new_id = NodeId(around.random_seed.max(1));
    // With `remove-after-s`, a node that was removed takes the new id here, and keeps its data.
    rejoin::automatically(config, &around.engine, new_id, (around.wall_clock)())?;

    let kept = ObjectStore::owner(around.engine.as_ref())?.map(NodeId);
    let id = config.node_id()?.or(kept).unwrap_or(new_id);
    let options = StoreOptions {
        durability: engine::durability(config),
        sync_mode: around.sync_mode,
        sibling_limit_soft: config.siblings_soft,
        sibling_limit_hard: config.siblings_hard,
        sibling_bytes_max: config.siblings_bytes_max,
        value_bytes_max: config.value_bytes_max,
        cache_bytes: config.cache_mib.saturating_mul(MIB),
        ..StoreOptions::new(id.0, around.random_seed)
    };
    if unknown_loss::needs_refill(around.engine.as_ref()) {
        saved_state::save_refill_after_loss(around.engine.as_ref())?;
    }
    let due_queue =
        DueQueue::new(tombstone_gc::ripe_after(config)).within(config.table_bytes_max());
    let observers = Observers::new(Trees::default(), due_queue);
    let store = ObjectStore::open_observed(Arc::clone(&around.engine), options, observers.clone())?;
    if !load_trees(&observers.trees.0, &store) {
        tracing::debug!("Merkle trees must be rebuilt");
    }
    Ok((store, observers))
}

/// Loads the saved membership, or creates a cluster if the settings ask for one at the start.
pub(crate) fn load_membership(
    store: &ObjectStore,
    me: NodeId,
    bootstrap: &Bootstrap,
) -> Result<SavedMembership, Error> {
    let mut old = saved_state::load(store)?;
    let in_a_ring = old
        .ring_state
        .as_ref()
        .is_some_and(|ring_state| ring_state.in_a_ring(me));
    // The disk may have lost the ring and kept the mark of a member. That proves no removal, and the
    // node learns the ring from the others, as one with an empty disk does.
    old.member &= in_a_ring || old.leaving || !store.engine().lost_synced_writes();
    if old.member && !in_a_ring && !old.leaving {
        // The node was removed, and has stopped before it could save the time of that. 0 stands for
        // an unknown time.
        saved_state::save_removed(store, 0)?;
    }
    if saved_state::load_removed(store)?.is_some() {
        return Err(Error::Removed);
    }
    match bootstrap.at_start() {
        Some(ring_state) if old.ring_state.is_none() => {
            bootstrap_cluster(store, old, ring_state, bootstrap)
        }
        _ => Ok(old),
    }
}

/// Creates the state of gossip from the settings and from what was saved. Nothing is sent yet.
pub(crate) fn start_gossip(
    config: &NodeConfig,
    store: &ObjectStore,
    saved: &SavedMembership,
    place: WeightAndZone,
    heartbeats: u64,
    address: &str,
    random_seed: u64,
) -> Result<GossipHandle, Error> {
    let id = NodeId(store.options().node);
    let settings = dynamokv_gossip::Config {
        phi_threshold: config.phi_threshold,
        ..dynamokv_gossip::Config::new(&config.cluster).with_interval(config.gossip_interval())
    };
    let name = if config.name.is_empty() {
        id.to_string()
    } else {
        config.name.clone()
    };
    let replaced = config.replaced_id()?;
    let status = status_at_start(saved, id, replaced.is_some());
    let replaces = replaced
        .filter(|_| status == Status::Replacing)
        .map(|dead| inheritance::first_request(config, saved, id, dead));
    let local = LocalNode {
        heartbeats_before: Some(heartbeats),
        profile: Profile {
            name,
            address: address.to_owned(),
            zone: place.zone,
            weight: place.weight,
            status,
        },
        kv: [
            (
                KEY_CHANGE,
                saved.mark.map(|mark| mark.to_string()).unwrap_or_default(),
            ),
            (KEY_REMOVE, saved.removals.nodes.clone()),
            (KEY_JOINT_REMOVAL, saved.removals.joint.clone()),
            (
                KEY_REPLACES,
                replaces.map(|dead| dead.to_string()).unwrap_or_default(),
            ),
        ]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| (key.to_owned(), value))
        .collect(),
        ..LocalNode::new(id, store.generation(), address)
    };
    // The nodes that were known before this start serve as seeds too.
    let seeds = config
        .seeds
        .iter()
        .cloned()
        .chain(saved.addresses().into_values())
        .collect();
    let now = tokio::time::Instant::now().into_std();
    let mut gossip = Gossip::new(settings, local, seeds, random_seed, now)?;
    gossip.set_ring_rules(RING_RULES);
    gossip.grow_replicas_to(config.replicas_goal().unwrap_or_default());
    gossip.remember(saved.nodes.values().cloned());
    if let Some(ring_state) = saved.ring_state.clone() {
        gossip.set_ring_state(ring_state)?;
    }
    // Tell the other nodes that the cluster is small because it has lost members, and not because
    // it is new.
    if saved.shrunk {
        reach::announce_shrunk(&mut gossip)?;
    }
    Ok(GossipHandle::new(gossip))
}

fn status_at_start(saved: &SavedMembership, id: NodeId, replaces: bool) -> Status {
    let member = saved
        .ring_state
        .as_ref()
        .is_some_and(|ring_state| ring_state.current.contains(id));
    match (saved.leaving, member) {
        (true, _) => Status::Leaving,
        (false, true) => Status::Up,
        (false, false) if replaces => Status::Replacing,
        (false, false) => Status::Joining,
    }
}
