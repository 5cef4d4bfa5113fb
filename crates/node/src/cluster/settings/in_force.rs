//! Puts the entries of the catalog in force on this node.
//!
//! The catalog reports each change of entries. Tokens go to the table that authenticates callers,
//! keyspaces to the table that requests look up, and settings to atomic switches and to gossip.
//!
//! Invariant: a change is applied before the catalog acknowledges it, so a confirmed command holds
//! for every later request to the members that it reached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dynamokv_gossip::{ClusterSettings, Feature, KeyspaceSettings};
use dynamokv_storage::{Keyspace, ObjectStore};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::added::{ABSENT_MEMBERS, CRDTS, FORMAT_9, FORMAT_10, WITHHOLD_DEGRADED, missing_before};
use super::keyspace_entry::{KeyspaceEntry, settings_in};
use super::names::{Name, OFF, ON};
use super::restores::Restores;
use super::tokens::ClusterTokens;
use crate::base::keyspaces::{Defined, Keyspaces};
use crate::base::view::ViewPublisher;
use crate::cluster::catalog::{Changes, Entry};
use crate::cluster::quotas::Quotas;

/// What requests and workers need of the cluster settings.
pub(crate) struct InForce {
    named_messages: AtomicBool,
    expiry: AtomicBool,
    items: AtomicBool,
    write_order: AtomicBool,
    receipts: AtomicBool,
    absent_members: AtomicBool,
    crdts: AtomicBool,
    format_9: AtomicBool,
    format_10: AtomicBool,
    withholds_degraded: AtomicBool,
    store: Arc<ObjectStore>,
    keyspaces: Arc<Keyspaces>,
    /// The meters of the quotas of the keyspaces.
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) tokens: ClusterTokens,
    pub(crate) restores: Restores,
    /// Wakes the worker that creates keyspaces.
    pub(crate) create_now: Notify,
    /// Wakes the worker that deletes the data of dropped keyspaces.
    pub(crate) purge_now: Notify,
    cluster: Arc<ViewPublisher>,
    listed: Mutex<Listed>,
}

/// The entries of the catalog that are neither keyspaces nor tokens.
#[derive(Default)]
struct Listed {
    origin: ClusterSettings,
    settings: BTreeMap<String, String>,
    denied: BTreeSet<String>,
}

/// A change of the table of keyspaces.
pub(super) struct TableUpdate {
    pub(super) changed: Vec<Defined>,
    /// Whether `changed` replaces the whole table.
    pub(super) is_all: bool,
    /// Whether the table then has all keyspaces of the cluster.
    pub(super) is_known: bool,
    /// Whether keyspaces that were not created are refused.
    pub(super) requires_creation: bool,
}

impl InForce {
    pub(super) fn new(
        store: Arc<ObjectStore>,
        keyspaces: Arc<Keyspaces>,
        quotas: Arc<Quotas>,
        cluster: Arc<ViewPublisher>,
    ) -> Self {
        Self {
            named_messages: AtomicBool::default(),
            expiry: AtomicBool::default(),
            items: AtomicBool::default(),
            write_order: AtomicBool::default(),
            receipts: AtomicBool::default(),
            absent_members: AtomicBool::default(),
            crdts: AtomicBool::default(),
            format_9: AtomicBool::default(),
            format_10: AtomicBool::default(),
            withholds_degraded: AtomicBool::new(true),
            store,
            keyspaces,
            quotas,
            tokens: ClusterTokens::default(),
            restores: Restores::default(),
            create_now: Notify::new(),
            purge_now: Notify::new(),
            cluster,
            listed: Mutex::default(),
        }
    }

    /// Returns whether the feature is switched on. One atomic load.
    pub(crate) fn is_on(&self, feature: Feature) -> bool {
        self.switch(feature)
            .is_some_and(|switch| switch.load(Ordering::Acquire))
    }

    /// Returns whether the switch [`ABSENT_MEMBERS`] is on.
    pub(crate) fn allows_absent_members(&self) -> bool {
        self.absent_members.load(Ordering::Acquire)
    }

    /// Returns whether the switch [`CRDTS`] is on.
    pub(crate) fn has_crdts(&self) -> bool {
        self.crdts.load(Ordering::Acquire)
    }

    /// Returns whether the switch [`FORMAT_9`] is on.
    pub(crate) fn has_format_9(&self) -> bool {
        self.format_9.load(Ordering::Acquire)
    }

    /// Returns whether the switch [`FORMAT_10`] is on.
    pub(crate) fn has_format_10(&self) -> bool {
        self.format_10.load(Ordering::Acquire)
    }

    /// Returns whether the setting [`WITHHOLD_DEGRADED`] is on.
    pub(crate) fn withholds_degraded(&self) -> bool {
        self.withholds_degraded.load(Ordering::Acquire)
    }

    /// Returns for how long a counter, set or map outlives its last write, in any incarnation.
    pub(crate) fn crdt_ttl(&self, keyspace: &Keyspace) -> Option<Duration> {
        let ttl_s = self.keyspaces.added(keyspace.as_str()).crdt_ttl_s;
        ttl_s.map(Duration::from_secs)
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
            match (Name::of(name), entry.value.clone()) {
                (Name::Keyspace(name), _) => defined.extend(defined_by(name, entry)),
                (Name::Token(id), value) => tokens.push((id, value)),
                (Name::Restore(name), value) => self.restores.apply(name, value.as_deref()),
                (Name::Backup(_) | Name::Change(_) | Name::Database(_), _) => {}
                (Name::Loss | Name::LossReport, _) => {}
                (Name::Verdicts, _) => self.cluster.wake(),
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
        let cluster = self
            .cluster
            .gossip()
            .with(|gossip| gossip.facts().map_or(0, |facts| facts.cluster_id));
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
        self.show_in_gossip(&defined);
        self.define(TableUpdate {
            changed: defined,
            is_all: changes.is_all,
            is_known: changes.has_copy,
            requires_creation,
        });
        self.publish(&self.record_of(&listed));
    }

    /// Lets a program that embeds this node find the keyspaces in `Gossip::settings`.
    fn show_in_gossip(&self, changed: &[Defined]) {
        self.cluster.gossip().with(|gossip| {
            for defined in changed {
                let name = KeyspaceSettings::name_of(defined.keyspace.as_str());
                let value = defined.settings.map(|settings| settings.to_string());
                gossip.set_local_setting(name, value);
            }
        });
    }

    /// Returns the settings as a record for gossip, which plans membership changes by them and
    /// knows nothing of the catalog.
    fn record_of(&self, listed: &Listed) -> ClusterSettings {
        let origin = &listed.origin;
        let mut values = listed.settings.clone();
        for (name, value) in origin.iter() {
            values.insert(name.to_owned(), value.to_owned());
        }

        values.insert(Feature::Catalog.name().to_owned(), ON.to_owned());
        if self.keyspaces.serves_linearizable() {
            values.insert(ClusterSettings::HAS_LINEARIZABLE.to_owned(), ON.to_owned());
        }
        ClusterSettings::new(origin.version(), origin.writer(), values)
    }

    /// Updates the table of keyspaces and their quotas, and wakes the workers that follow them.
    pub(super) fn define(&self, update: TableUpdate) {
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
        });

        if changes_quotas {
            self.quotas.apply(&self.keyspaces.table());
        }
        self.create_now.notify_one();
        self.purge_now.notify_one();
    }

    /// Sets the switches by a record, and gossips it.
    pub(super) fn publish(&self, record: &ClusterSettings) {
        // If the data format is not raised here, the first write with marks raises it.
        if record.is_on(Feature::WriteOrder)
            && let Err(error) = self.store.begin_marks()
        {
            tracing::warn!(%error, "data format not raised");
        }

        for feature in Feature::KNOWN {
            if let Some(switch) = self.switch(*feature) {
                switch.store(record.is_on(*feature), Ordering::Release);
            }
        }
        let allows_absence = record.get(ABSENT_MEMBERS) == Some(ON);
        if allows_absence {
            self.cluster.tell_lag();
        }
        self.absent_members.store(allows_absence, Ordering::Release);
        self.crdts
            .store(record.get(CRDTS) == Some(ON), Ordering::Release);
        self.withholds_degraded.store(
            record.get(WITHHOLD_DEGRADED) != Some(OFF),
            Ordering::Release,
        );

        // The entries of the switches may arrive in any order.
        let [has_format_9, has_format_10] = [FORMAT_9, FORMAT_10]
            .map(|name| record.get(name) == Some(ON) && missing_before(name, record).is_none());
        let raised = match (has_format_9, has_format_10) {
            (_, true) => self.store.begin_format_10(),
            (true, false) => self.store.begin_format_9(),
            (false, false) => Ok(()),
        };
        if let Err(error) = raised {
            tracing::warn!(%error, "data format not raised");
        }
        self.format_10.store(has_format_10, Ordering::Release);
        if self.format_9.swap(has_format_9, Ordering::AcqRel) != has_format_9 {
            self.cluster.wake();
        }

        if let Err(error) = self
            .cluster
            .gossip()
            .with(|gossip| gossip.set_settings(record))
        {
            tracing::error!(%error, "cluster settings not gossiped");
        }
    }

    fn switch(&self, feature: Feature) -> Option<&AtomicBool> {
        match feature {
            Feature::NamedMessages => Some(&self.named_messages),
            Feature::Expiry => Some(&self.expiry),
            Feature::Items => Some(&self.items),
            Feature::WriteOrder => Some(&self.write_order),
            Feature::Receipts => Some(&self.receipts),
            _ => None,
        }
    }
}

fn defined_by(name: &str, entry: &Entry) -> Option<Defined> {
    let stored = KeyspaceEntry::of(entry).unwrap_or_default();
    Some(Defined {
        keyspace: Keyspace::new(name).ok()?.in_incarnation(entry.rank),
        settings: settings_in(entry).filter(|settings| settings.dropped.is_none()),
        added: stored.added,
        has_local_writes: stored.has_local_writes,
        version: entry.version,
        keeps_late_keys: stored.keeps_late_keys,
    })
}
