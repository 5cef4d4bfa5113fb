//! What operators decide for the whole cluster: settings, keyspaces, tokens and denied certificates.
//!
//! They are entries of the [catalog](crate::cluster::catalog), by these [`names`]. [`orders`] and
//! [`token_orders`] change them, and [`in_force`] applies them. An upgraded cluster keeps them in
//! [`gossiped`], [`gossiped_tokens`] and [`drops`] until the [`switch`].

pub(crate) mod backups;
pub(crate) mod drops;
pub(crate) mod first_use;
pub(crate) mod gossiped;
mod gossiped_tokens;
mod in_force;
mod keyspace_order;
pub(crate) mod names;
pub(crate) mod orders;
mod switch;
pub(crate) mod token_orders;
pub(crate) mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip::{ClusterSettings, Feature, KEY_FEATURES};
use dynamokv_ring::NodeId;
use dynamokv_rpc::AdminError;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::in_force::InForce;
use crate::Error;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, saved_state};
use crate::cluster::catalog::{Catalog, Changes, Creations, Proposer, fetch};
use crate::cluster::quotas::Quotas;

/// Longest interval between checks whether a feature can be switched on automatically.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Longest wait of an order that names none.
pub(crate) const ORDER_WAIT: Duration = Duration::from_secs(4);

/// The cluster settings of this node.
pub(crate) struct Metadata {
    in_force: Arc<InForce>,
    pub(crate) catalog: Catalog,
    /// How far this node is with the keyspaces that are being created, and the members that each
    /// waits for.
    pub(crate) creations: Mutex<(Creations, BTreeMap<String, Vec<NodeId>>)>,
    /// Whether this node has asked the other members for changes since its start.
    has_asked: Mutex<bool>,
    /// Held while the gossiped record or tokens are saved, so that an older version never overwrites
    /// a newer one. It has the record until that is synced.
    saving: tokio::sync::Mutex<Option<ClusterSettings>>,
    first_use: first_use::Attempts,
}

impl std::ops::Deref for Metadata {
    type Target = InForce;

    fn deref(&self) -> &InForce {
        &self.in_force
    }
}

impl Metadata {
    /// Loads and applies what was saved.
    pub(crate) fn open(base: &Base, quotas: Arc<Quotas>) -> Result<Self, Error> {
        let store = &base.store;
        let gossip = base.cluster.gossip();
        let supported = Feature::KNOWN
            .iter()
            .filter(|feature| !feature.needs_catalog() || base.transport.carries_catalog());
        let supported: Vec<&str> = supported.map(|feature| feature.name()).collect();
        gossip.with(|gossip| gossip.set_kv(KEY_FEATURES, supported.join(",")))?;
        let in_force = Arc::new(InForce::new(
            Arc::clone(store),
            Arc::clone(&base.keyspaces),
            quotas,
            gossip.clone(),
        ));
        let observer = Arc::clone(&in_force);
        let observer = Box::new(move |changes: &Changes<'_>| observer.apply(changes));
        let metadata = Self {
            in_force,
            catalog: Catalog::open(Arc::clone(store), !base.config.require_catch_up, observer)?,
            creations: Mutex::default(),
            has_asked: Mutex::default(),
            saving: tokio::sync::Mutex::default(),
            first_use: first_use::Attempts::default(),
        };
        if !metadata.catalog.is_on() && !gossiped::load(store, gossip, &metadata)? {
            metadata.found(base)?;
        }
        metadata.tokens.valid.set_current(false);
        Ok(metadata)
    }

    /// Begins the settings of a node that has a cluster and no record: it has created the cluster, or
    /// that is as old as the first release.
    pub(crate) fn found(&self, base: &Base) -> Result<(), Error> {
        if base.transport.carries_catalog() && saved_state::is_founder(&base.store)? {
            switch::found(base.me, self);
        } else if saved_state::load(&base.store)?.member {
            base.keyspaces.change(|table| table.is_known = true);
        }
        Ok(())
    }

    /// Returns the members that the creation of a keyspace waits for.
    pub(crate) fn creation_waits_for(&self, keyspace: &str) -> Vec<NodeId> {
        self.creations
            .lock()
            .1
            .get(keyspace)
            .cloned()
            .unwrap_or_default()
    }

    /// Begins an order, with all that gossip tells.
    async fn order<'a>(
        &'a self,
        base: &'a Base,
        within: Duration,
    ) -> Result<Proposer<'a>, AdminError> {
        let order = Proposer::new(base, &self.catalog, within);
        gossiped::follow(base, self).await.map_err(failed)?;
        if self.catalog.is_on() && !base.keyspaces.is_known() {
            fetch::catch_up(base, &self.catalog).await;
        }
        if !base.keyspaces.is_known() {
            let reason = "this node does not know the settings of a cluster yet; retry later or on another node";
            return Err(AdminError::Precondition(reason.to_owned()));
        }
        Ok(order)
    }

    /// Lets tokens count once this node has a copy that is as new as it can get.
    fn review_tokens(&self, base: &Base, has_asked: bool) {
        let mut known = self.has_asked.lock();
        *known |= has_asked;
        self.tokens
            .valid
            .set_current(*known && base.keyspaces.is_known());
    }
}

/// Takes over what the members have that can be reached. Returns whether nothing that the cluster has
/// confirmed can be missing.
///
/// # Errors
/// The failure of the store, or [`Error::OlderDisk`] if this node has data from before a keyspace was
/// dropped.
pub(crate) async fn catch_up(base: &Base, metadata: &Metadata) -> Result<bool, Error> {
    let followed = gossiped::follow(base, metadata).await;
    let is_complete = !metadata.catalog.is_on() || fetch::catch_up(base, &metadata.catalog).await;
    metadata.review_tokens(base, true);
    followed.map(|()| is_complete)
}

/// Follows gossip, and switches features on when all members have known them for long enough. Runs
/// for as long as the node does.
pub(crate) async fn run(base: &Base, metadata: &Metadata, worker: &Worker) -> Ended {
    let mut changes = base.cluster.changes();
    let mut known_since = BTreeMap::new();
    loop {
        gossiped::follow(base, metadata).await?;
        // A member asks the others during its quarantine.
        let must_ask = !base.cluster.is_quarantined() && !*metadata.has_asked.lock();
        if must_ask || metadata.catalog.is_on() && !base.keyspaces.is_known() {
            catch_up(base, metadata).await?;
        }
        metadata.review_tokens(base, false);
        let (coming, delay_s, leads) = base.cluster.gossip().with(|gossip| {
            let delay_s = gossip.settings().feature_delay_s();
            (gossip.features_to_come(), delay_s, gossip.is_proposer())
        });
        known_since.retain(|feature, _| coming.contains(feature));
        for feature in coming {
            let known_for = known_since
                .entry(feature)
                .or_insert_with(Instant::now)
                .elapsed();
            let is_due =
                |delay_s| !feature.excludes_earlier_releases() || known_for.as_secs() >= delay_s;
            if leads
                && delay_s.is_some_and(is_due)
                && base.keyspaces.is_known()
                && !base.cluster.is_quarantined()
            {
                switch_on(base, metadata, feature, worker).await;
            }
        }
        let pause = if base.keyspaces.is_known() {
            LOOK_EVERY
        } else {
            base.config.gossip_interval()
        };
        worker.rest_until(changes.changed(), pause).await;
    }
}

async fn switch_on(base: &Base, metadata: &Metadata, feature: Feature, worker: &Worker) {
    let name = feature.name();
    let switched = if metadata.catalog.is_on() {
        let mut order = Proposer::new(base, &metadata.catalog, ORDER_WAIT);
        // An operator may have set it meanwhile.
        let on = |entry: &crate::cluster::catalog::Entry| {
            Ok(entry
                .value
                .is_none()
                .then(|| (0, Some(names::ON.to_owned()))))
        };
        match order.decide(name, on).await {
            Ok(_) => order.confirm(name, |_, _| true).await,
            Err(error) => Err(error),
        }
    } else {
        orders::change(base, metadata, &[(name, Some(names::ON))], Duration::ZERO)
            .await
            .map(drop)
    };
    match switched {
        Ok(()) => tracing::info!(name, "cluster feature switched on"),
        Err(error) => worker.note(format_args!("{name} not switched on: {error}")),
    }
}

fn failed(error: Error) -> AdminError {
    AdminError::Failed(error.to_string())
}
