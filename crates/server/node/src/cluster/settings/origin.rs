//! Writes the first entries of the catalog of a new cluster. No other node has a say in them, so
//! they need no vote.
//!
//! The *origin* is the entry with which a catalog begins. A *switch* is a setting that turns a
//! feature on for good, once all members support it.

use dynamokv_api::ClusterSettings;
use dynamokv_ring::NodeId;

use super::definitions::{ADOPTED_RANK, switches};
use super::names::{CATALOG, ON, ORIGIN};
use crate::cluster::catalog::{Catalog, CatalogRecord, Entry};

/// Begins the catalog of a cluster that this node has created. Its switches are on from the start,
/// and it has no keyspaces to adopt.
pub(super) fn found(me: NodeId, catalog: &Catalog) {
    let origin = ClusterSettings::new(1, me, [(CATALOG.into(), ON.into())].into());
    let switches = switches().map(|name| with_value(name, ON.to_owned()));
    let mut adopted = with_value(ClusterSettings::REQUIRE_KEYSPACES, ON.to_owned());
    adopted.entry.rank = ADOPTED_RANK;

    let entries = switches.chain([adopted, entry(&origin)]);
    catalog.begin(entries.collect(), true, true);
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
