//! Migrates the *record*, one text with all settings and keyspaces, which the data formats 1 to 4
//! gossip in place of a catalog.
//!
//! Records are totally ordered, and each node takes over the greatest one that it sees. A single
//! member could confirm a command, so a majority may lack the greatest record. The catalog is
//! therefore made only when *every* member has the same one, except those that are being removed.
//!
//! Invariant: only a node with exactly that record takes its own catalog for a whole copy. Any
//! other node fetches one before it serves or votes.
//!
//! `planted::is` enables a deliberate bug in tests, and is false otherwise.

use std::collections::BTreeMap;

use dynamokv_api::{ClusterSettings, KeyspaceSettings};
use dynamokv_coordinator::Membership;
use dynamokv_gossip::{Gossip, RingState};
use dynamokv_ring::{NodeId, TokenRange};
use dynamokv_storage::{Batch, Keyspace, ObjectStore, planted};

use super::{is_migrated, tokens};
use crate::Error;
use crate::base::gossiped_settings::{GossipedSettings, KEY_SETTINGS};
use crate::base::keyspaces::Defined;
use crate::base::{Base, saved_state};
use crate::cluster::catalog::{Ballot, CatalogRecord, Entry};
use crate::cluster::settings::in_force::TableUpdate;
use crate::cluster::settings::names::{CATALOG, ON};
use crate::cluster::settings::{Metadata, origin};

const SAVED: &str = "cluster/settings";
/// The drops whose data this node has deleted, as words `KEYSPACE=NUMBER`.
const PURGED: &str = "cluster/purged-keyspaces";
/// The setting with the number of the last drop that all members have finished. A drop's number is
/// the version of the record that began it.
const LAST_DROP: &str = "last-keyspace-drop";

/// Loads and applies the saved record. Returns whether there is one.
pub(super) fn load(base: &Base, metadata: &Metadata) -> Result<bool, Error> {
    let Some(saved) = base.store.meta_get(SAVED)? else {
        // A member that has never saved a record has never seen a setting change. So it knows the
        // keyspaces of its cluster: none was created.
        if !is_migrated(base) && saved_state::load(&base.store)?.member {
            base.keyspaces.change(|table| table.is_known = true);
        }
        return Ok(false);
    };

    let record = std::str::from_utf8(&saved)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or(Error::BadMemory { entry: SAVED })?;
    apply(base, metadata, &record)?;
    Ok(true)
}

/// Saves the empty record of a member that has none. Once the format is raised, its next start
/// could not tell that from a member that has not learned the settings yet.
pub(super) async fn save_implied(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let is_implied = !metadata.catalog.exists() && base.keyspaces.is_known();
    if is_implied && base.store.meta_get(SAVED)?.is_none() {
        save(base, &ClusterSettings::default()).await?;
    }
    Ok(())
}

/// Takes over a greater record, and begins the catalog if that is due.
pub(super) async fn follow(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let mut own = gossip.with(|gossip| gossip.settings());

    // A record with a catalog wins whatever its version, since its node cannot go back.
    if let Some(found) = gossip.with(|gossip| with_catalog(gossip)) {
        // The catalog was made of this node's record if `found` is its `successor`. The empty
        // record proves nothing, since a node that has lost its disk has that too.
        let is_whole = own.version() > 0
            && (found.version(), found.writer()) == (own.version() + 1, own.writer());
        if !is_whole {
            refuse_missed_drop(base, &own, &found)?;
        }
        return begin_catalog(base, metadata, &found, is_whole.then_some(&own)).await;
    }

    let greatest = gossip.with(|gossip| records(gossip).max());
    if let Some(greatest) = greatest.filter(|greatest| *greatest > own) {
        refuse_missed_drop(base, &own, &greatest)?;
        save(base, &greatest).await?;
        apply(base, metadata, &greatest)?;
        tracing::info!(version = greatest.version(), "cluster settings changed");
        own = greatest;
    }

    let is_member = base.cluster.view().has_member(base.me);
    if is_member && base.keyspaces.is_known() && gossip.with(|gossip| missing(gossip).is_empty()) {
        begin_catalog(base, metadata, &successor(&own), Some(&own)).await?;
    }
    Ok(())
}

/// Returns the members that are down or have another record, and are not being removed.
pub(super) fn missing(gossip: &Gossip) -> Vec<NodeId> {
    let own = gossip.settings();
    let agrees = |id: NodeId| {
        let text = gossip.kv(id, KEY_SETTINGS).unwrap_or_default();
        gossip.is_live(id) && text.parse::<ClusterSettings>().unwrap_or_default() == own
    };

    let members = gossip
        .ring_state()
        .map(RingState::needed)
        .unwrap_or_default();
    let awaited = &members - &gossip.given_up();
    let mut missing = Vec::from_iter(awaited.iter().copied().filter(|id| !agrees(*id)));
    if planted::is("majority-migrates") && 2 * missing.len() < awaited.len() {
        missing.clear();
    }
    missing
}

/// Returns the record of another node that has the catalog.
pub(super) fn with_catalog(gossip: &Gossip) -> Option<ClusterSettings> {
    records(gossip).find(|record| record.is_on(CATALOG))
}

fn records(gossip: &Gossip) -> impl Iterator<Item = ClusterSettings> {
    let texts = gossip
        .members()
        .filter_map(|state| state.value(KEY_SETTINGS));
    texts.filter_map(|text| text.parse().ok())
}

/// Returns the record that tells the other nodes of the catalog that is made of this one. It keeps
/// the writer, so that all nodes make the same.
fn successor(record: &ClusterSettings) -> ClusterSettings {
    let mut values = BTreeMap::from([(CATALOG.to_owned(), ON.to_owned())]);
    if let Some(number) = record.get(LAST_DROP) {
        values.insert(LAST_DROP.to_owned(), number.to_owned());
    }
    ClusterSettings::new(record.version() + 1, record.writer(), values)
}

/// Begins the catalog of which `announced` tells. `made_of` is the record that it was made of, if
/// this node has that.
async fn begin_catalog(
    base: &Base,
    metadata: &Metadata,
    announced: &ClusterSettings,
    made_of: Option<&ClusterSettings>,
) -> Result<(), Error> {
    let kept = announced.iter().filter(|(name, _)| is_of_origin(name));
    let kept = kept.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let origin = ClusterSettings::new(announced.version(), announced.writer(), kept.collect());

    let mut records = vec![origin::entry(&origin)];
    records.extend(tokens::entries(base));
    records.extend(made_of.into_iter().flat_map(entries));

    let is_whole = made_of.is_some();
    // A node that awaits a refill may have lost data, so it must catch up before it votes.
    let is_voter = is_whole && base.cluster.view().forgotten.is_empty();
    metadata.catalog.begin(records, is_whole, is_voter);
    metadata.catalog.sync().await?;
    if is_whole {
        tracing::info!("settings migrated to the catalog");
    }

    tokens::withdraw(base)?;
    base.cluster.wake();
    base.cluster.gossip().gossip_now();
    Ok(())
}

/// Returns whether a setting goes into the catalog's first entry, its *origin*, and gets no entry
/// of its own.
fn is_of_origin(name: &str) -> bool {
    [CATALOG, LAST_DROP].contains(&name)
}

/// Returns the entries of the catalog for a record. Any command outranks their ballot.
///
/// An unfinished drop begins the next incarnation of its keyspace, and an unfinished creation stays
/// pending. The workers of the catalog finish both.
fn entries(record: &ClusterSettings) -> impl Iterator<Item = CatalogRecord> {
    let drops = drops(record);
    let settings = record.iter().filter(|(name, _)| !is_of_origin(name));

    settings.map(move |(name, value)| {
        let mut entry = Entry {
            ballot: Ballot {
                number: 0,
                nonce: record.version(),
            },
            value: Some(value.to_owned()),
            ..Entry::default()
        };
        let keyspace = KeyspaceSettings::keyspace_of(name);
        let is_being_dropped = keyspace.is_some_and(|keyspace| drops.contains_key(keyspace));
        if is_being_dropped && !planted::is("unfinished-drop-forgotten") {
            // The rank of a keyspace's entry is its incarnation, which each drop raises.
            entry.rank = 1;
        }
        CatalogRecord::of(name, entry)
    })
}

/// Returns the numbers of the unfinished drops, by keyspace.
fn drops(record: &ClusterSettings) -> BTreeMap<String, u64> {
    keyspaces(record)
        .filter_map(|(name, settings)| Some((name.to_owned(), settings.dropped?)))
        .collect()
}

fn keyspaces(record: &ClusterSettings) -> impl Iterator<Item = (&str, KeyspaceSettings)> {
    record.iter().filter_map(|(name, value)| {
        Some((KeyspaceSettings::keyspace_of(name)?, value.parse().ok()?))
    })
}

/// Stops a node whose directory is from before a drop that `newer` shows as finished. Anti-entropy
/// would bring the data of that keyspace back to the other members.
fn refuse_missed_drop(
    base: &Base,
    own: &ClusterSettings,
    newer: &ClusterSettings,
) -> Result<(), Error> {
    let store = &base.store;
    let purged = store.meta_get(PURGED)?.unwrap_or_default();
    if !has_missed_drop(own, &String::from_utf8_lossy(&purged), newer) {
        return Ok(());
    }

    // An empty store has nothing to bring back.
    let has_data = store.has_registers(TokenRange::ALL)?
        || !store.scan(TokenRange::ALL, None, 1, 1)?.entries.is_empty();
    if !has_data {
        return Ok(());
    }

    let why = "a keyspace was dropped since";
    saved_state::save_stale_mark(store, why)?;
    Err(Error::OlderDisk { why: why.into() })
}

/// Returns whether `newer` shows a drop as finished whose data this node has not deleted. A drop
/// has waited for all members, so this node must then run on an old disk.
fn has_missed_drop(own: &ClusterSettings, purged: &str, newer: &ClusterSettings) -> bool {
    let last: Option<u64> = newer.get(LAST_DROP).and_then(|number| number.parse().ok());
    let unfinished = drops(newer);
    let has_ended_without_this_node = |(keyspace, number): (String, u64)| {
        let word = format!("{keyspace}={number}");
        last >= Some(number)
            && unfinished.get(&keyspace) != Some(&number)
            && !purged.split_whitespace().any(|purged| purged == word)
    };

    let is_unknown_here = own.version() > 0 && last > Some(own.version());
    is_unknown_here || drops(own).into_iter().any(has_ended_without_this_node)
}

async fn save(base: &Base, record: &ClusterSettings) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, SAVED, record.to_string());
    Ok(base.store.wait_fsync(base.store.write(batch)?).await?)
}

/// Puts a durable record in force, and gossips it.
fn apply(base: &Base, metadata: &Metadata, record: &ClusterSettings) -> Result<(), Error> {
    let defined = keyspaces(record).filter_map(|(name, settings)| {
        Some(Defined {
            keyspace: Keyspace::new(name).ok()?,
            settings: Some(settings),
            version: 0,
            has_local_writes: false,
            keeps_late_keys: false,
        })
    });
    metadata.define(TableUpdate {
        changed: defined.collect(),
        is_all: true,
        is_known: true,
        requires_creation: false,
        is_adopted: false,
    });

    let gossip = base.cluster.gossip();
    gossip.with(|gossip| gossip.set_settings(record))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(version: u64, lines: &str) -> ClusterSettings {
        let text = format!("{version} 0000000000000007\n{lines}");
        text.trim_end().parse().unwrap()
    }

    #[test]
    fn only_a_directory_from_before_a_finished_drop_has_missed_it() {
        let before = record(4, "");
        let dropping = record(5, "keyspace/carts=dropped=5");
        let finished = record(6, "last-keyspace-drop=5");

        assert!(has_missed_drop(&before, "", &finished));
        assert!(has_missed_drop(&dropping, "carts=2", &finished));
        assert!(!has_missed_drop(&dropping, "carts=5 tags=3", &finished));
        assert!(!has_missed_drop(&before, "", &dropping));
        assert!(!has_missed_drop(&ClusterSettings::default(), "", &finished));
    }

    #[test]
    fn an_unfinished_drop_ends_the_incarnation_and_a_creation_stays_pending() {
        let lines = "keyspace/carts=dropped=5\nkeyspace/locks=linearizable pending\n\
                     last-keyspace-drop=2\nreplicas=5";
        let record = record(6, lines);

        let entries: Vec<_> = entries(&record).collect();
        let entries = entries.iter().map(|CatalogRecord { name, entry, .. }| {
            (name.as_str(), entry.rank, entry.value.as_deref().unwrap())
        });
        assert_eq!(
            Vec::from_iter(entries),
            [
                ("keyspace/carts", 1, "dropped=5"),
                ("keyspace/locks", 0, "linearizable pending"),
                ("replicas", 0, "5"),
            ]
        );
        assert_eq!(
            successor(&record).to_string(),
            "7 0000000000000007\ncatalog=on\nlast-keyspace-drop=2"
        );
    }
}
