//! Keyspaces that are dropped without the catalog, as the store and gossip must know them.
//! `membership/gossiped_drops.rs` has the steps of such a drop.

use dynamokv_gossip::GossipHandle;
use dynamokv_storage::{Keyspace, ObjectStore};

use crate::Error;

/// The drops whose data this node has deleted.
pub(crate) const PURGED: &str = "cluster/purged-keyspaces";

/// Loads the drops whose data this node has deleted, and gossips them.
pub(super) fn load(store: &ObjectStore, gossip: &GossipHandle) -> Result<(), Error> {
    let saved = store.meta_get(PURGED)?.unwrap_or_default();
    let unreadable = || Error::BadMemory { entry: PURGED };
    let text = std::str::from_utf8(&saved).map_err(|_| unreadable())?;
    let purged = text.parse().map_err(|_| unreadable())?;
    gossip.with(|gossip| gossip.set_purged(&purged))?;
    Ok(())
}

/// Makes the store refuse writes to the keyspaces whose drop is agreed, and to no others.
pub(crate) fn refuse_writes(store: &ObjectStore, gossip: &GossipHandle) {
    gossip.with(|gossip| {
        let refused = store.dropped_keyspaces();
        let agreed = gossip.agreed_drops();
        // A member that has agreed may be unknown again later, such as after its restart.
        let drops = gossip.settings().drops();
        let drops = drops.iter().filter_map(|(name, number)| {
            let keyspace = Keyspace::new(name).ok()?;
            let is_refused = refused.get(&keyspace) == Some(&number);
            (is_refused || agreed.number(name) == Some(number)).then_some((keyspace, number))
        });
        store.set_dropped_keyspaces(drops.collect());
    });
}
