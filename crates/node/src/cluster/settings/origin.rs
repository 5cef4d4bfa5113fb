//! The first entries of a catalog. No other node has a say in them, so they need no vote.

use dynamokv_gossip::ClusterSettings;
use dynamokv_ring::NodeId;

use super::definitions::switches;
use super::names::{CATALOG, ON, ORIGIN};
use crate::cluster::catalog::{Catalog, CatalogRecord, Entry};

/// Begins the catalog of a cluster that this node has created. Its switches are on from the start.
pub(super) fn found(me: NodeId, catalog: &Catalog) {
    let origin = ClusterSettings::new(1, me, [(CATALOG.into(), ON.into())].into());
    let switches = switches().map(|name| with_value(name, ON.to_owned()));
    catalog.begin(switches.chain([entry(&origin)]).collect(), true, true);
}

/// Returns the entry that keeps the record with which a catalog has begun. Nodes gossip their
/// settings under its version.
pub(crate) fn entry(origin: &ClusterSettings) -> CatalogRecord {
    with_value(ORIGIN, origin.to_string())
}

fn with_value(name: &str, value: String) -> CatalogRecord {
    let entry = Entry {
        value: Some(value),
        ..Entry::default()
    };
    CatalogRecord::of(name, entry)
}
