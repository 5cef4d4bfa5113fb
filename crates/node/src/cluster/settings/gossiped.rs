//! The cluster settings before the catalog is switched on: one gossiped record, of which the greater
//! one wins. It is durable before this node applies and gossips it.

use dynamokv_gossip::{ClusterSettings, Feature, Gossip, GossipHandle};
use dynamokv_ring::TokenRange;
use dynamokv_storage::{Batch, ObjectStore};
use tokio::sync::MutexGuard;

use super::{Metadata, drops, gossiped_tokens, switch};
use crate::Error;
use crate::base::{Base, saved_state};

const SETTINGS: &str = "cluster/settings";

pub(super) type Saving<'a> = MutexGuard<'a, Option<ClusterSettings>>;

/// Loads and applies what was saved. Returns whether there is a record.
pub(super) fn load(
    store: &ObjectStore,
    gossip: &GossipHandle,
    metadata: &Metadata,
) -> Result<bool, Error> {
    drops::load(store, gossip)?;
    gossiped_tokens::load(store, gossip, metadata)?;
    let Some(saved) = store.meta_get(SETTINGS)? else {
        return Ok(false);
    };
    let record = std::str::from_utf8(&saved)
        .ok()
        .and_then(|text| text.parse().ok());
    metadata.apply_record(&record.ok_or(Error::BadMemory { entry: SETTINGS })?);
    drops::refuse_writes(store, gossip);
    Ok(true)
}

/// Applies the record that `next` returns, if any: a step that the cluster takes by itself.
///
/// # Errors
/// The failure of the store; nothing has changed then.
pub(crate) async fn advance(
    base: &Base,
    metadata: &Metadata,
    next: impl FnOnce(&Gossip) -> Option<ClusterSettings>,
) -> Result<(), Error> {
    let Some(mut saving) = lock(base, metadata).await? else {
        return Ok(());
    };
    match base.cluster.gossip().with(|gossip| next(gossip)) {
        Some(record) => save(base, metadata, &mut saving, &record).await,
        None => Ok(()),
    }
}

/// Locks record and tokens; `None` if the catalog has replaced them.
///
/// It finishes a change whose caller has given up. That is on the disk, and would otherwise take
/// effect at the next start, however much later that is.
pub(super) async fn lock<'a>(
    base: &Base,
    metadata: &'a Metadata,
) -> Result<Option<Saving<'a>>, Error> {
    let mut saving = metadata.saving.lock().await;
    if let Some(interrupted) = saving.take() {
        save(base, metadata, &mut saving, &interrupted).await?;
    }
    Ok((!metadata.catalog.is_on()).then_some(saving))
}

/// Makes a record that this node has made or received its own.
pub(super) async fn save(
    base: &Base,
    metadata: &Metadata,
    saving: &mut Saving<'_>,
    record: &ClusterSettings,
) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    if record.is_on(Feature::Catalog) {
        switch::join(base, metadata, record)?;
        gossip.gossip_now();
        return Ok(metadata.catalog.sync().await?);
    }
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, SETTINGS, record.to_string());
    let written = base.store.write(batch)?;
    **saving = Some(record.clone());
    let synced = base.store.wait_fsync(written).await;
    **saving = None;
    synced?;
    metadata.apply_record(record);
    drops::refuse_writes(&base.store, gossip);
    if record.writer() == base.me {
        gossip.gossip_now();
    }
    Ok(())
}

/// Applies the newer record and the tokens that other nodes have.
///
/// # Errors
/// The failure of the store, or [`Error::OlderDisk`] if this node has data from before a keyspace was
/// dropped.
pub(super) async fn follow(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let Some(mut saving) = lock(base, metadata).await? else {
        return Ok(());
    };
    let gossip = base.cluster.gossip();
    let newer = gossip.with(|gossip| switch::thrown(gossip).or_else(|| gossip.newer_settings()));
    if let Some(newer) = newer {
        if gossip.with(|gossip| gossip.has_missed_drop(&newer)) && has_data(&base.store)? {
            let why = "a keyspace was dropped since";
            saved_state::save_stale_mark(&base.store, why)?;
            return Err(Error::OlderDisk { why: why.into() });
        }
        save(base, metadata, &mut saving, &newer).await?;
        let version = newer.version();
        let writer = newer.writer();
        tracing::info!(version, %writer, "cluster settings changed");
    } else if !base.keyspaces.is_known() && gossip.with(|gossip| has_met_member(gossip)) {
        // Its cluster has no record.
        base.keyspaces.change(|table| table.is_known = true);
    }
    if metadata.catalog.is_on() {
        return Ok(());
    }
    gossiped_tokens::follow(base, metadata).await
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
