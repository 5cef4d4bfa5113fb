//! How the catalog begins: in a new cluster at once, in an upgraded one by the switch `catalog`.
//!
//! The switch is thrown while all members have the same record. So each makes the same entries of its
//! own record and tokens, and has a whole copy at once. Any other node fetches one.

use std::collections::BTreeMap;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{ClusterSettings, Feature, Gossip, KEY_SETTINGS, KeyspaceSettings};
use dynamokv_ring::NodeId;

use super::names::{ON, ORIGIN};
use super::{Metadata, gossiped_tokens, tokens};
use crate::Error;
use crate::base::Base;
use crate::cluster::catalog::{Ballot, CatalogRecord, Entry};

/// Begins the catalog of a cluster that this node has created.
pub(super) fn found(me: NodeId, metadata: &Metadata) {
    let at_once =
        |feature: &&Feature| !matches!(feature, Feature::NamedMessages | Feature::Replicas);
    let values = Feature::KNOWN
        .iter()
        .filter(at_once)
        .map(|feature| (feature.name().into(), ON.into()));
    let record = ClusterSettings::new(1, me, values.collect());
    let records = entries(&record).chain([origin(&record)]).collect();
    metadata.catalog.begin(records, true, true);
}

/// Returns why the switch cannot be thrown now, and for which members that waits.
pub(super) fn obstacle(gossip: &Gossip) -> Option<(&'static str, Vec<NodeId>)> {
    let record = gossip.settings();
    let needed = gossip
        .facts()
        .map(|facts| facts.needed())
        .unwrap_or_default();
    let down: Vec<NodeId> = needed
        .into_iter()
        .filter(|id| !gossip.is_live(*id))
        .collect();
    let behind = gossip.with_other_settings();
    if gossip.open_change().is_some() {
        Some(("a membership change is open", Vec::new()))
    } else if !record.drops().is_empty() || !record.pending_keyspaces().is_empty() {
        Some(("a keyspace is being created or dropped", Vec::new()))
    } else if !down.is_empty() {
        Some(("a member is down", down))
    } else {
        (!behind.is_empty()).then_some(("a member has other settings", behind))
    }
}

/// Returns the record of a node that uses the catalog, if this node knows one and its cluster.
pub(super) fn thrown(gossip: &Gossip) -> Option<ClusterSettings> {
    let own = gossip
        .facts()
        .and(gossip.kv(gossip.id(), KEY_SETTINGS).or(Some("")))?;
    let texts = gossip
        .members()
        .filter_map(|state| state.value(KEY_SETTINGS));
    let mut records = texts
        .filter(|text| *text != own)
        .filter_map(|text| text.parse().ok());
    records.find(|record: &ClusterSettings| record.is_on(Feature::Catalog))
}

/// Begins the catalog that a record has switched on. The settings must be locked.
pub(super) fn join(
    base: &Base,
    metadata: &Metadata,
    thrown: &ClusterSettings,
) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let (own, tokens) = gossip.with(|gossip| (gossip.settings(), gossiped_tokens::known(gossip)));
    // The node that throws it has the whole record, even if that is its first.
    let is_whole = own.version() + 1 >= thrown.version()
        && (own.version() > 0 || thrown.writer() == base.me && base.keyspaces.is_known());
    let mut records = vec![origin(thrown)];
    records.extend(tokens.values().map(tokens::record_of));
    records.extend(entries(&own).filter(|_| is_whole));
    let is_voter = is_whole && base.cluster.view().forgotten.is_empty();
    metadata.catalog.begin(records, is_whole, is_voter);
    base.store.set_dropped_keyspaces(BTreeMap::new());
    tracing::info!("catalog switched on");
    gossip.with(|gossip| gossiped_tokens::publish(gossip, &BTreeMap::new()))
}

fn origin(thrown: &ClusterSettings) -> CatalogRecord {
    let kept = thrown.iter().filter(|(name, _)| is_of_origin(name));
    let kept = kept
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    let value = Some(ClusterSettings::new(thrown.version(), thrown.writer(), kept).to_string());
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

/// Returns the entries of a record. Any order outranks them.
fn entries(record: &ClusterSettings) -> impl Iterator<Item = CatalogRecord> {
    // Only a rival of the switch has these, and it has lost.
    let is_unfinished = |name, value: &str| {
        let settings =
            KeyspaceSettings::keyspace_of(name).and(value.parse::<KeyspaceSettings>().ok());
        settings.is_some_and(|settings| settings.pending || settings.dropped.is_some())
    };
    let settings = record
        .iter()
        .filter(move |(name, value)| !is_of_origin(name) && !is_unfinished(name, value));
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
