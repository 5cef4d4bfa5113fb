//! Settings that all nodes of the cluster share. They are durable before this node applies and
//! gossips them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dynamokv_gossip::{ClusterSettings, Feature, Gossip, GossipHandle};
use dynamokv_ring::TokenRange;
use dynamokv_storage::{Batch, ObjectStore};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::Error;
use crate::keyspaces::Keyspaces;
use crate::membership::{keyspace_drops, tokens};
use crate::node::core::NodeCore;
use crate::node::saved_state;
use crate::quotas::Quotas;
use crate::transport::Transport;

const SETTINGS: &str = "cluster/settings";

/// Interval between attempts to save newer settings on a disk that refuses writes.
const RETRY: Duration = Duration::from_secs(1);
/// Longest interval between checks whether a feature can be switched on automatically.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// What requests need of the cluster settings.
#[derive(Debug, Default)]
pub(crate) struct Features {
    named_messages: AtomicBool,
    expiry: AtomicBool,
    items: AtomicBool,
    /// Settings of single keyspaces.
    pub(crate) keyspaces: Keyspaces,
    /// The meters of their quotas.
    pub(crate) quotas: Arc<Quotas>,
    /// Held while settings are saved, so that an older version never overwrites a newer one. It has
    /// them until they are synced.
    saving: Mutex<Option<ClusterSettings>>,
}

impl Features {
    /// Loads and applies the saved settings, and gossips them.
    pub(crate) fn open(
        store: &ObjectStore,
        gossip: &GossipHandle,
        quotas: Arc<Quotas>,
    ) -> Result<Self, Error> {
        let features = Self {
            quotas,
            ..Self::default()
        };
        let unreadable = || Error::BadMemory { entry: SETTINGS };
        let kept = store.meta_get(SETTINGS)?;
        let kept = kept.map(|bytes| String::from_utf8(bytes.to_vec()).ok()?.parse().ok());
        gossip.with(|gossip| gossip.announce_features())?;
        keyspace_drops::load(store, gossip)?;
        if let Some(kept) = kept {
            features.apply(store, gossip, &kept.ok_or_else(unreadable)?)?;
        }
        Ok(features)
    }

    /// Returns whether the feature is switched on, durably. One atomic load.
    pub(crate) fn is_on(&self, feature: Feature) -> bool {
        match feature {
            Feature::NamedMessages => self.named_messages.load(Ordering::Acquire),
            Feature::Expiry => self.expiry.load(Ordering::Acquire),
            Feature::Items => self.items.load(Ordering::Acquire),
            _ => false,
        }
    }

    fn apply(
        &self,
        store: &ObjectStore,
        gossip: &GossipHandle,
        settings: &ClusterSettings,
    ) -> Result<(), Error> {
        gossip.with(|gossip| gossip.set_settings(settings))?;
        keyspace_drops::refuse_writes(store, gossip);
        let named_messages = settings.is_on(Feature::NamedMessages);
        self.named_messages.store(named_messages, Ordering::Release);
        let expiry = settings.is_on(Feature::Expiry);
        self.expiry.store(expiry, Ordering::Release);
        let items = settings.is_on(Feature::Items);
        self.items.store(items, Ordering::Release);
        let keyspaces = settings.keyspaces();
        self.quotas.apply(&keyspaces);
        self.keyspaces.apply(keyspaces);
        Ok(())
    }
}

/// Changes settings, for an operator or for the cluster itself.
///
/// # Errors
/// What is wrong with the change, or the failure of the store; nothing has changed then.
pub(crate) async fn change<T: Transport>(
    core: &NodeCore<T>,
    changes: &[(&str, Option<&str>)],
) -> Result<ClusterSettings, Error> {
    let mut saving = lock(core).await?;
    let gossip = core.cluster.gossip();
    let ordered = gossip.with(|gossip| gossip.order_settings(changes.iter().copied()))?;
    save(core, &mut saving, &ordered).await?;
    gossip.gossip_now();
    Ok(ordered)
}

/// Applies the settings that `next` returns, if any: a step that the cluster takes by itself.
///
/// # Errors
/// The failure of the store; nothing has changed then.
pub(super) async fn advance<T: Transport>(
    core: &NodeCore<T>,
    next: impl FnOnce(&Gossip) -> Option<ClusterSettings>,
) -> Result<(), Error> {
    let mut saving = lock(core).await?;
    let gossip = core.cluster.gossip();
    if let Some(settings) = gossip.with(|gossip| next(gossip)) {
        save(core, &mut saving, &settings).await?;
        gossip.gossip_now();
    }
    Ok(())
}

type Saving<'a> = MutexGuard<'a, Option<ClusterSettings>>;

/// Locks the settings, and finishes a change whose caller has given up. It is on the disk, and would
/// otherwise take effect at the next start, however much later that is.
async fn lock<T: Transport>(core: &NodeCore<T>) -> Result<Saving<'_>, Error> {
    let mut saving = core.features.saving.lock().await;
    if let Some(interrupted) = saving.take() {
        save(core, &mut saving, &interrupted).await?;
    }
    Ok(saving)
}

async fn save<T: Transport>(
    core: &NodeCore<T>,
    saving: &mut Saving<'_>,
    settings: &ClusterSettings,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, SETTINGS, settings.to_string());
    let written = core.store.write(batch)?;
    **saving = Some(settings.clone());
    let synced = core.store.wait_fsync(written).await;
    **saving = None;
    synced?;
    core.features
        .apply(&core.store, core.cluster.gossip(), settings)
}

/// Applies newer settings from gossip, and switches features on when all members have known them
/// for long enough. Runs for as long as the node does. Returns the reason why it must stop.
pub(crate) async fn run<T: Transport>(core: Arc<NodeCore<T>>) -> Error {
    let mut changes = core.cluster.changes();
    let mut known_since: Option<(Vec<Feature>, Instant)> = None;
    loop {
        let followed = match follow(&core).await {
            Ok(()) => tokens::follow(&core).await,
            Err(error) => Err(error),
        };
        if let Err(error) = followed {
            if matches!(error, Error::OlderDisk { .. }) {
                return error;
            }
            tracing::warn!(%error, "cluster settings not saved");
            tokio::time::sleep(RETRY).await;
            continue;
        }
        let gossip = core.cluster.gossip();
        let (coming, delay_s, leads) = gossip.with(|gossip| {
            let delay_s = gossip.settings().feature_delay_s();
            (gossip.features_to_come(), delay_s, gossip.is_proposer())
        });
        let since = match known_since.take() {
            Some((features, since)) if features == coming => since,
            _ => Instant::now(),
        };
        let mut due = coming.clone();
        due.retain(|feature| {
            let waits = feature.excludes_earlier_releases();
            let wait = |delay_s| Duration::from_secs(if waits { delay_s } else { 0 });
            delay_s.is_some_and(|delay_s| since.elapsed() >= wait(delay_s))
        });
        if leads && !due.is_empty() {
            switch_on(&core, &due).await;
        }
        known_since = Some((coming, since));
        tokio::select! {
            biased;
            () = changes.changed() => {}
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}

/// Applies newer settings that other nodes have.
///
/// # Errors
/// The failure of the store, or [`Error::OlderDisk`] if this node has data from before a keyspace was
/// dropped.
pub(crate) async fn follow<T: Transport>(core: &NodeCore<T>) -> Result<(), Error> {
    let mut saving = lock(core).await?;
    let gossip = core.cluster.gossip();
    if let Some(newer) = gossip.with(|gossip| gossip.newer_settings()) {
        let has_missed_drop = gossip.with(|gossip| gossip.has_missed_drop(&newer));
        if has_missed_drop
            && (core.store.has_registers(TokenRange::ALL)?
                || !core
                    .store
                    .scan(TokenRange::ALL, None, 1, 1)?
                    .entries
                    .is_empty())
        {
            let why = "a keyspace was dropped since";
            saved_state::save_stale_mark(&core.store, why)?;
            return Err(Error::OlderDisk { why: why.into() });
        }
        save(core, &mut saving, &newer).await?;
        let (version, writer) = (newer.version(), newer.writer());
        tracing::info!(version, %writer, "cluster settings changed");
    }
    Ok(())
}

async fn switch_on<T: Transport>(core: &NodeCore<T>, features: &[Feature]) {
    let changes: Vec<_> = features
        .iter()
        .map(|feature| (feature.name(), Some("on")))
        .collect();
    let names: Vec<&str> = features.iter().map(|feature| feature.name()).collect();
    match change(core, &changes).await {
        Ok(_) => tracing::info!(?names, "cluster features switched on"),
        Err(error) => tracing::debug!(?names, %error, "cluster features not switched on"),
    }
}
