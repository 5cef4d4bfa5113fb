//! The gossiped record of all settings and keyspaces.
//!
//! Records are totally ordered, and each node takes over the greatest one that it sees. So of two
//! concurrent changes, one is lost.
//!
//! Invariant: a record is durable before this node applies or gossips it. Other members take the
//! gossiped record as a promise, which must outlast a restart.

use dynamokv_api::added_settings::AddedSettings;
use dynamokv_gossip::{ClusterSettings, Feature, Gossip};
use dynamokv_ring::TokenRange;
use dynamokv_storage::{Batch, Keyspace, ObjectStore};

use super::{Gossiped, Locked, drops, switch};
use crate::Error;
use crate::base::keyspaces::Defined;
use crate::base::{Base, saved_state};
use crate::cluster::settings::Metadata;
use crate::cluster::settings::in_force::TableUpdate;

const SETTINGS: &str = "cluster/settings";

/// Loads and applies the saved record. Returns whether there is one.
pub(super) fn load(base: &Base, metadata: &Metadata) -> Result<bool, Error> {
    let Some(saved) = base.store.meta_get(SETTINGS)? else {
        return Ok(false);
    };

    let record = std::str::from_utf8(&saved)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or(Error::BadMemory { entry: SETTINGS })?;
    apply(base, metadata, &record);
    Ok(true)
}

impl Gossiped<'_> {
    /// Saves the record that `next` returns, if any: a step that the cluster takes by itself.
    pub(super) async fn advance(
        self,
        next: impl FnOnce(&Gossip) -> Option<ClusterSettings>,
    ) -> Result<(), Error> {
        let Some(mut locked) = self.lock().await? else {
            return Ok(());
        };

        match self.base.cluster.gossip().with(|gossip| next(gossip)) {
            Some(record) => locked.save_record(&record).await,
            None => Ok(()),
        }
    }
}

impl Locked<'_> {
    /// Saves, applies and gossips a record that this node has made or received.
    pub(super) async fn save_record(&mut self, record: &ClusterSettings) -> Result<(), Error> {
        let base = self.base;
        let gossip = base.cluster.gossip();
        if record.is_on(Feature::Catalog) {
            self.begin_catalog(record)?;
            gossip.gossip_now();
            return Ok(self.metadata.catalog.sync().await?);
        }

        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, SETTINGS, record.to_string());
        let written = base.store.write(batch)?;

        // If this future is dropped during the sync, the next holder of the lock finds the record.
        *self.unsynced = Some(record.clone());
        let synced = base.store.wait_fsync(written).await;
        *self.unsynced = None;
        synced?;

        apply(base, self.metadata, record);
        if record.writer() == base.me {
            gossip.gossip_now();
        }
        Ok(())
    }

    /// Takes over the greatest record of the other nodes. One that switches the catalog on wins
    /// whatever its version, since its node cannot go back.
    pub(super) async fn follow_record(&mut self) -> Result<(), Error> {
        let base = self.base;
        let gossip = base.cluster.gossip();
        let newer = gossip
            .with(|gossip| switch::record_with_catalog(gossip).or_else(|| gossip.newer_settings()));
        let Some(newer) = newer else {
            // A member would gossip the record, so this cluster has none to wait for.
            if !base.keyspaces.is_known() && gossip.with(|gossip| has_met_member(gossip)) {
                base.keyspaces.change(|table| table.is_known = true);
            }
            return Ok(());
        };

        // Anti-entropy would bring the data of a dropped keyspace back to the other members.
        if gossip.with(|gossip| gossip.has_missed_drop(&newer)) && has_data(&base.store)? {
            let why = "a keyspace was dropped since";
            saved_state::save_stale_mark(&base.store, why)?;
            return Err(Error::OlderDisk { why: why.into() });
        }

        self.save_record(&newer).await?;
        let version = newer.version();
        let writer = newer.writer();
        tracing::info!(version, %writer, "cluster settings changed");
        Ok(())
    }
}

/// Puts a durable record in force, and gossips it.
fn apply(base: &Base, metadata: &Metadata, record: &ClusterSettings) {
    let keyspaces = record.keyspaces().into_iter();
    let defined = keyspaces.filter_map(|(name, settings)| {
        Some(Defined {
            keyspace: Keyspace::new(&name).ok()?,
            settings: Some(settings),
            added: AddedSettings::default(),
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
    });

    metadata.publish(record);
    drops::refuse_writes(base);
}

fn has_data(store: &ObjectStore) -> Result<bool, Error> {
    Ok(store.has_registers(TokenRange::ALL)?
        || !store.scan(TokenRange::ALL, None, 1, 1)?.entries.is_empty())
}

/// Returns whether this node knows what another member gossips, or there is none.
fn has_met_member(gossip: &Gossip) -> bool {
    gossip.facts().is_some_and(|facts| {
        let mut others = facts
            .current
            .ids()
            .filter(|id| *id != gossip.id())
            .peekable();
        others.peek().is_none() || others.any(|id| gossip.member(id).is_some())
    })
}
