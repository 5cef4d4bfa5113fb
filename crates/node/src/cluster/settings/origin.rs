//! The first entries of a catalog, which are made of a record of cluster settings.
//!
//! Invariant: the same record gives the same entries on every node, so they need no vote.

use dynamokv_gossip::{ClusterSettings, Feature};
use dynamokv_ring::NodeId;

use super::added::ADDED;
use super::names::{ON, ORIGIN};
use crate::cluster::catalog::{Ballot, Catalog, CatalogRecord, Entry};

/// Begins the catalog of a cluster that this node has created. Its features are on from the start,
/// except for `named-messages`.
pub(super) fn found(me: NodeId, catalog: &Catalog) {
    let known = Feature::KNOWN
        .iter()
        .filter(|feature| !matches!(feature, Feature::NamedMessages | Feature::Replicas))
        .map(|feature| feature.name());
    let added = ADDED
        .iter()
        .filter(|setting| setting.is_switch())
        .map(|switch| switch.name);
    let values = known.chain(added).map(|name| (name.into(), ON.into()));
    let record = ClusterSettings::new(1, me, values.collect());

    let records = entries(&record).chain([origin(&record)]).collect();
    catalog.begin(records, true, true);
}

/// Returns the entry that keeps version and writer of the record that switched the catalog on.
pub(super) fn origin(record: &ClusterSettings) -> CatalogRecord {
    let kept = record.iter().filter(|(name, _)| is_of_origin(name));
    let kept = kept
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();

    let value = Some(ClusterSettings::new(record.version(), record.writer(), kept).to_string());
    CatalogRecord::of(
        ORIGIN,
        Entry {
            value,
            ..Entry::default()
        },
    )
}

fn is_of_origin(name: &str) -> bool {
    [Feature::Catalog.name(), ClusterSettings::LAST_DROP].contains(&name)
}

/// Returns an entry for each other setting of a record. Any command outranks its ballot.
pub(super) fn entries(record: &ClusterSettings) -> impl Iterator<Item = CatalogRecord> {
    let settings = record.iter().filter(|(name, _)| !is_of_origin(name));
    settings.map(|(name, value)| {
        let entry = Entry {
            ballot: Ballot {
                number: 0,
                nonce: record.version(),
            },
            value: Some(value.to_owned()),
            ..Entry::default()
        };
        CatalogRecord::of(name, entry)
    })
}
