//! Puts the entries of the catalog, or the gossiped record before it, in force on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dynamokv_gossip::{ClusterSettings, Feature, GossipHandle, KeyspaceSettings};
use dynamokv_storage::{Keyspace, ObjectStore};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::names::{Name, ON};
use super::tokens::ClusterTokens;
use crate::base::keyspaces::{Defined, Keyspaces};
use crate::cluster::catalog::{Changes, Entry};
use crate::cluster::quotas::Quotas;

/// What requests and workers need of the cluster settings.
pub(crate) struct InForce {
    named_messages: AtomicBool,
    expiry: AtomicBool,
    items: AtomicBool,
    write_order: AtomicBool,
    receipts: AtomicBool,
    store: Arc<ObjectStore>,
    keyspaces: Arc<Keyspaces>,
    /// The meters of their quotas.
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) tokens: ClusterTokens,
    /// Wake the two workers after a change of keyspaces.
    pub(crate) create_now: Notify,
    pub(crate) purge_now: Notify,
    gossip: GossipHandle,
    listed: Mutex<Listed>,
}

/// The entries of the catalog that are neither keyspaces nor tokens.
#[derive(Default)]
struct Listed {
    origin: ClusterSettings,
    settings: BTreeMap<String, String>,
    denied: BTreeSet<String>,
}

impl InForce {
    pub(super) fn new(
        store: Arc<ObjectStore>,
        keyspaces: Arc<Keyspaces>,
        quotas: Arc<Quotas>,
        gossip: GossipHandle,
    ) -> Self {
        Self {
            named_messages: AtomicBool::default(),
            expiry: AtomicBool::default(),
            items: AtomicBool::default(),
            write_order: AtomicBool::default(),
            receipts: AtomicBool::default(),
            store,
            keyspaces,
            quotas,
            tokens: ClusterTokens::default(),
            create_now: Notify::new(),
            purge_now: Notify::new(),
            gossip,
            listed: Mutex::default(),
        }
    }

    /// Returns whether the feature is switched on. One atomic load.
    pub(crate) fn is_on(&self, feature: Feature) -> bool {
        self.switch(feature)
            .is_some_and(|switch| switch.load(Ordering::Acquire))
    }

    /// The serial numbers of the denied certificates.
    pub(crate) fn denied(&self) -> BTreeSet<String> {
        self.listed.lock().denied.clone()
    }

    /// Applies and gossips a record from before the catalog, which is durable.
    pub(super) fn apply_record(&self, record: &ClusterSettings) {
        let defined = record
            .keyspaces()
            .into_iter()
            .filter_map(|(name, settings)| {
                let keyspace = Keyspace::new(&name).ok()?;
                let settings = Some(settings);
                Some(Defined {
                    keyspace,
                    settings,
                    version: 0,
                })
            });
        self.define(defined.collect(), true, true, false);
        self.publish(record);
    }

    /// Applies changes of the catalog.
    pub(super) fn apply(&self, changes: &Changes<'_>) {
        let mut listed = self.listed.lock();
        let mut defined = Vec::new();
        let mut tokens = Vec::new();
        let mut has_denials = false;
        for (name, entry) in &changes.entries {
            match (Name::of(name), entry.value.clone()) {
                (Name::Keyspace(name), _) => defined.extend(defined_by(name, entry)),
                (Name::Token(id), value) => tokens.push((id, value)),
                (Name::Backup(_) | Name::Database(_), _) => {}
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
        let cluster = self
            .gossip
            .with(|gossip| gossip.facts().map_or(0, |facts| facts.cluster_id));
        let are_all_tokens = !tokens.is_empty() && tokens.len() == changes.entries.len();
        self.tokens.apply(cluster, tokens);
        if has_denials {
            self.tokens.valid.deny(listed.denied.iter().cloned());
        }
        if are_all_tokens {
            return;
        }
        let requires_creation = listed
            .settings
            .get(ClusterSettings::REQUIRE_KEYSPACES)
            .is_some_and(|value| value == ON);
        self.define(defined, changes.is_all, changes.has_copy, requires_creation);

        // Membership changes depend on some settings, and must not depend on the catalog.
        let Listed {
            origin, settings, ..
        } = &*listed;
        let mut values = settings.clone();
        values.extend(
            origin
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned())),
        );
        values.insert(Feature::Catalog.name().to_owned(), ON.to_owned());
        if self.keyspaces.serves_linearizable() {
            values.insert(ClusterSettings::HAS_LINEARIZABLE.to_owned(), ON.to_owned());
        }
        self.publish(&ClusterSettings::new(
            origin.version(),
            origin.writer(),
            values,
        ));
    }

    fn define(&self, changed: Vec<Defined>, is_all: bool, is_known: bool, requires_creation: bool) {
        let has_quota =
            |defined: &Defined| defined.settings.as_ref().is_some_and(Quotas::are_needed);
        let mut changes_quotas = is_all;
        self.keyspaces.change(|table| {
            if is_all {
                table.by_name.clear();
            }
            for defined in changed {
                changes_quotas |= has_quota(&defined);
                let before = table
                    .by_name
                    .insert(defined.keyspace.as_str().into(), defined.into());
                changes_quotas |= before.is_some_and(|before| has_quota(&before));
            }
            table.is_known = is_known;
            table.requires_creation = requires_creation;
        });
        if changes_quotas {
            self.quotas.apply(self.keyspaces.table().created());
        }
        self.create_now.notify_one();
        self.purge_now.notify_one();
    }

    fn publish(&self, record: &ClusterSettings) {
        // After a failure, the first write with marks does the same.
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
        if let Err(error) = self.gossip.with(|gossip| gossip.set_settings(record)) {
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

/// Returns the settings in the entry of a keyspace; those of a dropped one only tell its kind.
pub(super) fn settings_in(entry: &Entry) -> Option<KeyspaceSettings> {
    entry.value.as_ref()?.parse().ok()
}

fn defined_by(name: &str, entry: &Entry) -> Option<Defined> {
    Some(Defined {
        keyspace: Keyspace::new(name).ok()?.in_incarnation(entry.rank),
        settings: settings_in(entry).filter(|settings| settings.dropped.is_none()),
        version: entry.version,
    })
}
