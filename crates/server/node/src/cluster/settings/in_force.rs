//! Puts the entries of the catalog in force on this node.
//!
//! The catalog reports each change of entries. Tokens go to the table that authenticates callers,
//! keyspaces to the table that requests look up, and settings to gossip.
//!
//! Invariant: a change is applied before the catalog acknowledges it, so a confirmed command holds
//! for every later request to the members that it reached.
//!
//! The *rank* of a keyspace's entry is its *incarnation*, which each drop or clear raises.
//! Keyspaces are *adopted* once those that earlier releases used without creating them are created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dynamokv_api::{ClusterSettings, cluster_id};
use dynamokv_storage::{Keyspace, ObjectStore};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::definitions::{ADOPTED_RANK, FORMAT_11};
use super::keyspace_entry::{KeyspaceEntry, settings_in};
use super::names::{CATALOG, Name, ON};
use super::restores::Restores;
use super::tokens::ClusterTokens;
use crate::base::gossiped_settings::GossipedSettings;
use crate::base::keyspaces::{Defined, Keyspaces};
use crate::base::view::ViewPublisher;
use crate::cluster::catalog::{Changes, Entry};
use crate::cluster::quotas::Quotas;

/// What requests and workers need of the cluster settings.
pub(crate) struct InForce {
    store: Arc<ObjectStore>,
    keyspaces: Arc<Keyspaces>,
    /// The counters and rate limits for the quotas of the keyspaces.
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) tokens: ClusterTokens,
    pub(crate) restores: Restores,
    /// Wakes the worker that creates keyspaces.
    pub(crate) create_now: Notify,
    /// Wakes the worker that deletes the data of dropped keyspaces.
    pub(crate) purge_now: Notify,
    /// The setting `predecessor`, or 0. Each response reads it.
    predecessor: AtomicU64,
    cluster: Arc<ViewPublisher>,
    listed: Mutex<Listed>,
}

/// The entries of the catalog that are neither keyspaces nor tokens.
#[derive(Default)]
struct Listed {
    /// The first entry of the catalog. The record for gossip takes its version from it.
    origin: ClusterSettings,
    settings: BTreeMap<String, String>,
    denied: BTreeSet<String>,
    is_adopted: bool,
}

/// A change of the table of keyspaces.
pub(crate) struct TableUpdate {
    pub(crate) changed: Vec<Defined>,
    /// Whether `changed` replaces the whole table.
    pub(crate) is_all: bool,
    /// Whether the table then has all keyspaces of the cluster.
    pub(crate) is_known: bool,
    /// Whether keyspaces that were not created are refused.
    pub(crate) requires_creation: bool,
    /// Whether the keyspaces of earlier releases are adopted.
    pub(crate) is_adopted: bool,
}

impl InForce {
    pub(super) fn new(
        store: Arc<ObjectStore>,
        keyspaces: Arc<Keyspaces>,
        quotas: Arc<Quotas>,
        cluster: Arc<ViewPublisher>,
    ) -> Self {
        Self {
            store,
            keyspaces,
            quotas,
            tokens: ClusterTokens::default(),
            restores: Restores::default(),
            create_now: Notify::new(),
            purge_now: Notify::new(),
            predecessor: AtomicU64::default(),
            cluster,
            listed: Mutex::default(),
        }
    }

    /// Returns for how long a counter, set or map outlives its last write, in any incarnation.
    pub(crate) fn crdt_ttl(&self, keyspace: &Keyspace) -> Option<Duration> {
        let ttl_s = self.keyspaces.by_name(keyspace.as_str()).crdt_ttl_s;
        ttl_s.map(Duration::from_secs)
    }

    /// The id of the cluster that this one replaces, if there is one.
    pub(crate) fn predecessor(&self) -> Option<u64> {
        Some(self.predecessor.load(Ordering::Relaxed)).filter(|id| *id != 0)
    }

    /// The serial numbers of the denied certificates.
    pub(crate) fn denied(&self) -> BTreeSet<String> {
        self.listed.lock().denied.clone()
    }

    /// Applies changes of the catalog.
    pub(super) fn apply(&self, changes: &Changes<'_>) {
        let mut listed = self.listed.lock();

        // Sort the entries by their kind.
        let mut defined = Vec::new();
        let mut tokens = Vec::new();
        let mut has_denials = false;
        for (name, entry) in &changes.entries {
            if *name == ClusterSettings::REQUIRE_KEYSPACES {
                listed.is_adopted = entry.rank >= ADOPTED_RANK;
            }

            match (Name::of(name), entry.value.clone()) {
                (Name::Keyspace(name), _) => defined.extend(defined_by(name, entry)),
                (Name::Token(id), value) => tokens.push((id, value)),
                (Name::Restore(name), value) => self.restores.apply(name, value.as_deref()),
                (Name::Backup(_) | Name::Database(_), _) => {}
                (Name::Loss | Name::LossReport, _) => {}
                // These are about membership changes, whose workers read the catalog themselves.
                (Name::Change(_) | Name::Decisions, _) => self.cluster.wake(),
                (Name::Origin, value) => {
                    listed.origin = value.and_then(|text| text.parse().ok()).unwrap_or_default()
                }
                (Name::Setting(name), Some(value)) => {
                    drop(listed.settings.insert(name.into(), value))
                }
                (Name::Setting(name), None) => drop(listed.settings.remove(name)),
                (Name::Certificate(serial), value) => {
                    has_denials |= match value {
                        Some(_) => listed.denied.insert(serial.into()),
                        None => listed.denied.remove(serial),
                    };
                }
            }
        }

        // Apply tokens and denials.
        let cluster = self.cluster.gossip().with(|gossip| {
            gossip
                .ring_state()
                .map_or(0, |ring_state| ring_state.cluster_id)
        });
        let are_all_tokens = !tokens.is_empty() && tokens.len() == changes.entries.len();
        self.tokens.apply(cluster, tokens);
        if has_denials {
            self.tokens.valid.deny(listed.denied.iter().cloned());
        }

        // Apply keyspaces and settings. That copies their table, which a mere token must not cost.
        if are_all_tokens {
            return;
        }
        let requires_creation = listed
            .settings
            .get(ClusterSettings::REQUIRE_KEYSPACES)
            .is_some_and(|value| value == ON);
        self.define(TableUpdate {
            changed: defined,
            is_all: changes.is_all,
            is_known: changes.has_copy,
            requires_creation,
            is_adopted: listed.is_adopted,
        });
        self.publish(&self.record_of(&listed));
    }

    /// Returns the settings as a record for gossip, which plans membership changes by them and
    /// knows nothing of the catalog.
    fn record_of(&self, listed: &Listed) -> ClusterSettings {
        let origin = &listed.origin;
        let mut values = listed.settings.clone();
        for (name, value) in origin.iter() {
            values.insert(name.to_owned(), value.to_owned());
        }

        values.insert(CATALOG.to_owned(), ON.to_owned());
        if self.keyspaces.serves_linearizable() {
            values.insert(ClusterSettings::HAS_LINEARIZABLE.to_owned(), ON.to_owned());
        }
        ClusterSettings::new(origin.version(), origin.writer(), values)
    }

    /// Updates the table of keyspaces and their quotas, and wakes the workers that follow them.
    pub(crate) fn define(&self, update: TableUpdate) {
        let is_metered = |defined: &Defined| {
            defined.keeps_late_keys || defined.settings.as_ref().is_some_and(Quotas::are_needed)
        };
        let mut changes_quotas = update.is_all;

        self.keyspaces.change(|table| {
            if update.is_all {
                table.by_name.clear();
            }
            for defined in update.changed {
                changes_quotas |= is_metered(&defined);
                let before = table
                    .by_name
                    .insert(defined.keyspace.as_str().into(), defined.into());
                changes_quotas |= before.is_some_and(|before| is_metered(&before));
            }
            table.is_known = update.is_known;
            table.requires_creation = update.requires_creation;
            table.is_adopted = update.is_adopted;
        });

        if changes_quotas {
            self.quotas.apply(&self.keyspaces.table());
        }
        self.create_now.notify_one();
        self.purge_now.notify_one();
    }

    /// Acts on the switches of a record, and gossips it.
    fn publish(&self, record: &ClusterSettings) {
        let predecessor = record.get(ClusterSettings::PREDECESSOR);
        let id = predecessor.and_then(|id| cluster_id::parse(id.as_bytes()));
        self.predecessor.store(id.unwrap_or(0), Ordering::Relaxed);

        let gossip = self.cluster.gossip();
        // With this switch, members of 0.1.1 are refused, and cannot open this data directory.
        if record.is_on(FORMAT_11) {
            gossip.with(|gossip| gossip.require_feature(FORMAT_11));
            if let Err(error) = self.store.raise_format(11) {
                tracing::warn!(%error, "data format not raised");
            }
            self.keyspaces.adopt_now.notify_one();
            self.keyspaces.index_now.notify_one();
        }

        if let Err(error) = gossip.with(|gossip| gossip.set_settings(record)) {
            tracing::error!(%error, "cluster settings not gossiped");
        }
    }
}

fn defined_by(name: &str, entry: &Entry) -> Option<Defined> {
    let stored = KeyspaceEntry::of(entry).unwrap_or_default();
    Some(Defined {
        keyspace: Keyspace::new(name).ok()?.in_incarnation(entry.rank),
        settings: settings_in(entry).filter(|settings| settings.dropped.is_none()),
        has_local_writes: stored.has_local_writes,
        version: entry.version,
        keeps_late_keys: stored.keeps_late_keys,
    })
}
