//! Settings that all nodes of the cluster share. They are durable before this node applies and
//! gossips them.

pub(crate) mod drops;
pub(crate) mod tokens;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dynamokv_gossip::{ClusterSettings, Feature, Gossip, GossipHandle};
use dynamokv_ring::TokenRange;
use dynamokv_storage::{Batch, ObjectStore};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use self::tokens::ClusterTokens;
use crate::Error;
use crate::base::Base;
use crate::keyspaces::Keyspaces;
use crate::quotas::Quotas;
use crate::saved_state;
use crate::transport::Transport;
use crate::workers::{Ended, Worker};

const SETTINGS: &str = "cluster/settings";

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
        drops::load(store, gossip)?;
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
        drops::refuse_writes(store, gossip);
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
    base: &Base<T>,
    features: &Features,
    changes: &[(&str, Option<&str>)],
) -> Result<ClusterSettings, Error> {
    let mut saving = lock(base, features).await?;
    let gossip = base.cluster.gossip();
    let ordered = gossip.with(|gossip| gossip.order_settings(changes.iter().copied()))?;
    save(base, features, &mut saving, &ordered).await?;
    gossip.gossip_now();
    Ok(ordered)
}

/// Applies the settings that `next` returns, if any: a step that the cluster takes by itself.
///
/// # Errors
/// The failure of the store; nothing has changed then.
pub(crate) async fn advance<T: Transport>(
    base: &Base<T>,
    features: &Features,
    next: impl FnOnce(&Gossip) -> Option<ClusterSettings>,
) -> Result<(), Error> {
    let mut saving = lock(base, features).await?;
    let gossip = base.cluster.gossip();
    if let Some(settings) = gossip.with(|gossip| next(gossip)) {
        save(base, features, &mut saving, &settings).await?;
        gossip.gossip_now();
    }
    Ok(())
}

type Saving<'a> = MutexGuard<'a, Option<ClusterSettings>>;

/// Locks the settings, and finishes a change whose caller has given up. It is on the disk, and would
/// otherwise take effect at the next start, however much later that is.
async fn lock<'a, T: Transport>(
    base: &Base<T>,
    features: &'a Features,
) -> Result<Saving<'a>, Error> {
    let mut saving = features.saving.lock().await;
    if let Some(interrupted) = saving.take() {
        save(base, features, &mut saving, &interrupted).await?;
    }
    Ok(saving)
}

async fn save<T: Transport>(
    base: &Base<T>,
    features: &Features,
    saving: &mut Saving<'_>,
    settings: &ClusterSettings,
) -> Result<(), Error> {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, SETTINGS, settings.to_string());
    let written = base.store.write(batch)?;
    **saving = Some(settings.clone());
    let synced = base.store.wait_fsync(written).await;
    **saving = None;
    synced?;
    features.apply(&base.store, base.cluster.gossip(), settings)
}

/// Applies newer settings from gossip, and switches features on when all members have known them
/// for long enough. Runs for as long as the node does.
pub(crate) async fn run<T: Transport>(
    base: &Base<T>,
    features: &Features,
    tokens: &ClusterTokens,
    worker: &Worker,
) -> Ended {
    let mut changes = base.cluster.changes();
    let mut known_since: Option<(Vec<Feature>, Instant)> = None;
    loop {
        follow(base, features).await?;
        tokens::follow(base, tokens).await?;
        let gossip = base.cluster.gossip();
        let (coming, delay_s, leads) = gossip.with(|gossip| {
            let delay_s = gossip.settings().feature_delay_s();
            (gossip.features_to_come(), delay_s, gossip.is_proposer())
        });
        let since = match known_since.take() {
            Some((known, since)) if known == coming => since,
            _ => Instant::now(),
        };
        let mut due = coming.clone();
        due.retain(|feature| {
            let waits = feature.excludes_earlier_releases();
            let wait = |delay_s| Duration::from_secs(if waits { delay_s } else { 0 });
            delay_s.is_some_and(|delay_s| since.elapsed() >= wait(delay_s))
        });
        if leads && !due.is_empty() {
            switch_on(base, features, &due, worker).await;
        }
        known_since = Some((coming, since));
        worker.rest_until(changes.changed(), LOOK_EVERY).await;
    }
}

/// Applies newer settings that other nodes have.
///
/// # Errors
/// The failure of the store, or [`Error::OlderDisk`] if this node has data from before a keyspace was
/// dropped.
pub(crate) async fn follow<T: Transport>(base: &Base<T>, features: &Features) -> Result<(), Error> {
    let mut saving = lock(base, features).await?;
    let gossip = base.cluster.gossip();
    if let Some(newer) = gossip.with(|gossip| gossip.newer_settings()) {
        let has_missed_drop = gossip.with(|gossip| gossip.has_missed_drop(&newer));
        if has_missed_drop
            && (base.store.has_registers(TokenRange::ALL)?
                || !base
                    .store
                    .scan(TokenRange::ALL, None, 1, 1)?
                    .entries
                    .is_empty())
        {
            let why = "a keyspace was dropped since";
            saved_state::save_stale_mark(&base.store, why)?;
            return Err(Error::OlderDisk { why: why.into() });
        }
        save(base, features, &mut saving, &newer).await?;
        let (version, writer) = (newer.version(), newer.writer());
        tracing::info!(version, %writer, "cluster settings changed");
    }
    Ok(())
}

async fn switch_on<T: Transport>(
    base: &Base<T>,
    features: &Features,
    due: &[Feature],
    worker: &Worker,
) {
    let changes: Vec<_> = due
        .iter()
        .map(|feature| (feature.name(), Some("on")))
        .collect();
    let names: Vec<&str> = due.iter().map(|feature| feature.name()).collect();
    match change(base, features, &changes).await {
        Ok(_) => tracing::info!(?names, "cluster features switched on"),
        Err(error) => worker.note(format_args!("{names:?} not switched on: {error}")),
    }
}
