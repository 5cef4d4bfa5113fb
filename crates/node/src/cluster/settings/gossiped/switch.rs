//! The switch `catalog`, which ends the gossiped settings for good.
//!
//! 1. A node waits until all members are live and have the same record, and nothing is in progress.
//! 2. It gossips the next record, with `catalog=on`.
//! 3. Each node that sees this record makes a catalog of its own record and tokens.
//!
//! Invariant: only a node that had the record before the switch takes its catalog for a whole copy.
//! Any other node fetches one before it serves or votes.

use std::collections::BTreeMap;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{ClusterSettings, Feature, Gossip, KEY_SETTINGS, KeyspaceSettings};
use dynamokv_ring::NodeId;

use super::{Locked, tokens};
use crate::Error;
use crate::cluster::catalog::CatalogRecord;
use crate::cluster::settings::keyspace_entry::settings_in;
use crate::cluster::settings::origin::{entries, origin};
use crate::cluster::settings::tokens::record_of;

/// Why the catalog cannot be switched on now.
pub(super) struct Obstacle {
    pub(super) reason: &'static str,
    /// The members that cause it, if any do.
    pub(super) members: Vec<NodeId>,
}

/// Returns `None` if the catalog can be switched on.
pub(super) fn obstacle(gossip: &Gossip) -> Option<Obstacle> {
    let record = gossip.gossiped_settings();
    let needed = gossip
        .facts()
        .map(|facts| facts.needed())
        .unwrap_or_default();
    let down: Vec<NodeId> = needed
        .into_iter()
        .filter(|id| !gossip.is_live(*id))
        .collect();
    let behind = gossip.with_other_settings();

    let blocked = |reason, members| Some(Obstacle { reason, members });
    if gossip.open_change().is_some() {
        blocked("a membership change is open", Vec::new())
    } else if !record.drops().is_empty() || !record.pending_keyspaces().is_empty() {
        blocked("a keyspace is being created or dropped", Vec::new())
    } else if !down.is_empty() {
        blocked("a member is down", down)
    } else if !behind.is_empty() {
        blocked("a member has other settings", behind)
    } else {
        None
    }
}

/// Returns the record of another node that uses the catalog; `None` too while this node is in no
/// cluster.
pub(super) fn record_with_catalog(gossip: &Gossip) -> Option<ClusterSettings> {
    gossip.facts()?;
    let own = gossip.kv(gossip.id(), KEY_SETTINGS).unwrap_or_default();

    gossip
        .members()
        .filter_map(|state| state.value(KEY_SETTINGS))
        .filter(|text| *text != own)
        .filter_map(|text| text.parse::<ClusterSettings>().ok())
        .find(|record| record.is_on(Feature::Catalog))
}

impl Locked<'_> {
    /// Begins the catalog that the record `switched` has switched on.
    pub(super) fn begin_catalog(&self, switched: &ClusterSettings) -> Result<(), Error> {
        let base = self.base;
        let gossip = base.cluster.gossip();
        let (own, tokens) =
            gossip.with(|gossip| (gossip.gossiped_settings(), tokens::known(gossip)));

        // A node without a record may have missed all settings, unless it made the switch itself.
        let has_switched = switched.writer() == base.me && base.keyspaces.is_known();
        let is_whole =
            own.version() + 1 >= switched.version() && (own.version() > 0 || has_switched);
        let is_voter = is_whole && base.cluster.view().forgotten.is_empty();

        let mut records = vec![origin(switched)];
        records.extend(tokens.values().map(record_of));
        if is_whole {
            records.extend(entries(&own).filter(|record| !is_unfinished(record)));
        }
        self.metadata.catalog.begin(records, is_whole, is_voter);

        // Drops and tokens are now up to the catalog.
        base.store.set_dropped_keyspaces(BTreeMap::new());
        tracing::info!("catalog switched on");
        gossip.with(|gossip| tokens::publish(gossip, &BTreeMap::new()))
    }
}

/// Returns whether the entry is that of a keyspace which is being created or dropped.
///
/// The switch waits for those, so this one was commanded at the same time as the switch. The other
/// members do not have it, and keeping it would make their catalogs differ from this node's.
fn is_unfinished(record: &CatalogRecord) -> bool {
    let settings = KeyspaceSettings::keyspace_of(&record.name).and(settings_in(&record.entry));
    settings.is_some_and(|settings| settings.pending || settings.dropped.is_some())
}
