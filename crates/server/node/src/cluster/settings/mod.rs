//! What operators decide for the whole cluster: settings, keyspaces, tokens and denied
//! certificates.
//!
//! Each is an entry of the [catalog](crate::cluster::catalog), under one of these [`names`].
//!
//! 1. [`commands`] and [`token_commands`] check a change by the [`rules`], and propose it.
//! 2. The catalog commits the entry, and brings it to every member.
//! 3. On each member, [`in_force`] turns it into the tables that requests read.
//!
//! Invariant: a node serves no keyspace before it knows the keyspaces of its cluster, and takes its
//! tokens as current only after it has asked the other members for changes.
//!
//! The data of an earlier release may have no catalog yet. The [`migration`] makes it.

pub(crate) mod backups;
pub(crate) mod commands;
pub(crate) mod definitions;
pub(crate) mod deletion;
pub(crate) mod dry_run;
mod error;
mod features;
pub(crate) mod first_use;
pub(crate) mod in_force;
mod keyspace_command;
pub(crate) mod keyspace_entry;
pub(crate) mod majority_loss;
pub(crate) mod names;
pub(crate) mod origin;
pub(crate) mod participants;
pub(crate) mod predecessor;
mod restores;
pub(crate) mod rules;
pub(crate) mod stranding;
pub(crate) mod token_commands;
pub(crate) mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dynamokv_ring::NodeId;
use parking_lot::Mutex;
use prost::Message;

use self::features::Rollout;
use self::in_force::InForce;
use self::participants::Participants;
use crate::Error;
use crate::base::workers::{Ended, Worker};
use crate::base::{Base, saved_state};
use crate::cluster::catalog::{Catalog, Changes, Proposer, fetch};
use crate::cluster::migration;
use crate::cluster::quotas::Quotas;
use crate::local::admin_error::AdminError;

/// Longest interval between checks whether a feature can be switched on automatically.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// How long a command waits for other members, unless it names another time.
pub(crate) const COMMAND_WAIT: Duration = Duration::from_secs(4);

/// The metadata of the cluster on this node: the catalog, and the settings, tokens and quotas that
/// are in force.
pub(crate) struct Metadata {
    in_force: Arc<InForce>,
    pub(crate) catalog: Catalog,
    pub(crate) creations: Mutex<CreationProgress>,
    /// Held while this node makes or takes back its own membership request.
    pub(crate) own_request: tokio::sync::Mutex<()>,
    /// Whether this node has asked the other members for changes since its start.
    has_asked: Mutex<bool>,
    /// Whether this node has not fetched the catalog since it was last cut off.
    was_cut_off: AtomicBool,
    pub(super) migration: migration::Lock,
    first_use: first_use::Attempts,
}

/// The progress of the keyspaces that are being created.
#[derive(Default)]
pub(crate) struct CreationProgress {
    /// The steps that this node has taken.
    pub(crate) own: Creations,
    /// By keyspace, the members that have not taken the present step.
    pub(crate) waits_for: BTreeMap<String, Vec<NodeId>>,
}

/// The steps that one member has taken in the creation of keyspaces, which
/// `membership::keyspace_creation` describes. Each map has the name of a keyspace, and the version
/// of its catalog entry for which the step was taken.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Creations {
    /// The keyspaces whose requests the member refuses, because they are being created.
    #[prost(btree_map = "string, uint64", tag = "1")]
    pub(crate) refused: BTreeMap<String, u64>,
    /// Those in which its second search has found no key.
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub(crate) empty: BTreeMap<String, u64>,
    /// Those that it has searched without waiting for some member, whose keys may arrive later.
    #[prost(btree_map = "string, uint64", tag = "3")]
    pub(crate) skipping: BTreeMap<String, u64>,
}

impl std::ops::Deref for Metadata {
    type Target = InForce;

    fn deref(&self) -> &InForce {
        &self.in_force
    }
}

impl Metadata {
    /// Loads the catalog from the store, and puts its entries into force.
    pub(crate) fn open(base: &Base, quotas: Arc<Quotas>) -> Result<Self, Error> {
        features::announce(base)?;

        let store = &base.store;
        let in_force = Arc::new(InForce::new(
            Arc::clone(store),
            Arc::clone(&base.keyspaces),
            quotas,
            Arc::clone(&base.cluster),
        ));
        let observer = Arc::clone(&in_force);
        let observer = Box::new(move |changes: &Changes<'_>| observer.apply(changes));
        let metadata = Self {
            in_force,
            catalog: Catalog::open(Arc::clone(store), !base.config.require_catch_up, observer)?,
            creations: Mutex::default(),
            own_request: tokio::sync::Mutex::default(),
            has_asked: Mutex::default(),
            was_cut_off: AtomicBool::default(),
            migration: migration::Lock::default(),
            first_use: first_use::Attempts::default(),
        };

        // A crash may have come between the creation of a cluster and that of its catalog.
        let has_settings = migration::load(base, &metadata)?;
        if !has_settings && saved_state::is_founder(store)? {
            metadata.found(base)?;
        }
        // After the restore of a snapshot, record the id of the cluster that this one replaces.
        predecessor::declare(base, &metadata)?;

        // A token may have been revoked while this node was down. So all are refused, with the
        // advice to retry, until `review_tokens` finds them current.
        metadata.tokens.valid.set_current(false);
        Ok(metadata)
    }

    /// Begins the catalog of a cluster that this node has created.
    pub(crate) fn found(&self, base: &Base) -> Result<(), Error> {
        migration::raise_format(base)?;
        origin::found(base.me, &self.catalog);
        Ok(())
    }

    /// Returns the members that the creation of a keyspace waits for.
    pub(crate) fn creation_waits_for(&self, base: &Base, keyspace: &str) -> Vec<NodeId> {
        let Some(awaited) = self.creations.lock().waits_for.get(keyspace).cloned() else {
            return Vec::new();
        };

        // The next step may skip a member that has gone down since the last one.
        let is_done = |node| !awaited.contains(&node);
        Participants::now(base).missing(is_done).awaited
    }

    /// Returns whether the other members may have keyspaces that this node lacks. O(members).
    pub(crate) fn may_be_outdated(&self, base: &Base) -> bool {
        self.was_cut_off.load(Ordering::Acquire) || participants::is_cut_off(base)
    }

    /// Fetches the catalog of all members that can be reached. Returns whether this node then has
    /// every confirmed entry.
    pub(crate) async fn fetch_catalog(&self, base: &Base) -> bool {
        let is_complete = !self.catalog.exists() || fetch::catch_up(base, &self.catalog).await;
        if is_complete {
            self.was_cut_off.store(false, Ordering::Release);
        }
        is_complete
    }

    /// Returns the proposer for a command, once this node knows the settings of its cluster.
    async fn proposer<'a>(
        &'a self,
        base: &'a Base,
        within: Duration,
    ) -> Result<Proposer<'a>, AdminError> {
        // The time of the command includes the catching up.
        let proposer = Proposer::new(base, &self.catalog, within);

        migration::step(base, self).await.map_err(failed)?;
        if !base.keyspaces.is_known() {
            self.fetch_catalog(base).await;
        }

        if !base.keyspaces.is_known() {
            let reason = "this node does not know the settings of a cluster yet; retry later or on another node";
            return Err(AdminError::Precondition(reason.to_owned()));
        }
        self.require_catalog(base)?;
        Ok(proposer)
    }

    /// Refuses an admin command while the migration has not made the catalog.
    pub(crate) fn require_catalog(&self, base: &Base) -> Result<(), AdminError> {
        let missing = migration::waits_for(base, self);
        let reason = match base.cluster.names(missing).as_str() {
            _ if self.catalog.exists() => return Ok(()),
            "" => "this node has no catalog of settings and keyspaces yet; retry later".to_owned(),
            names => format!(
                "the migration of settings and keyspaces waits for {names}; start each with this \
                 release, or run `dynamokv remove` for one that is permanently lost"
            ),
        };
        Err(AdminError::Precondition(reason))
    }

    /// Notes that this node is cut off, and fetches the catalog when that has ended.
    async fn follow_isolation(&self, base: &Base) {
        if participants::is_cut_off(base) {
            self.was_cut_off.store(true, Ordering::Release);
        } else if self.was_cut_off.load(Ordering::Acquire) {
            self.fetch_catalog(base).await;
        }
    }

    /// Marks the tokens as current once this node has a copy of them and has asked for changes.
    fn review_tokens(&self, base: &Base, has_just_asked: bool) {
        let mut has_asked = self.has_asked.lock();
        *has_asked |= has_just_asked;

        let is_current = *has_asked && base.keyspaces.is_known();
        self.tokens.valid.set_current(is_current);
    }
}

/// Takes over the metadata of the members that can be reached. Returns whether this node then has
/// all that the cluster has confirmed.
///
/// # Errors
/// Those of [`migration::step`].
pub(crate) async fn catch_up(base: &Base, metadata: &Metadata) -> Result<bool, Error> {
    migration::step(base, metadata).await?;
    let is_complete = metadata.fetch_catalog(base).await;
    metadata.review_tokens(base, true);
    migration::switches::turn_on(base, metadata).await;
    Ok(is_complete)
}

/// Keeps the metadata up to date, and switches features on. Runs for as long as the node does.
pub(crate) async fn run(base: &Base, metadata: &Metadata, worker: &Worker) -> Ended {
    let mut changes = base.cluster.changes();
    let mut rollout = Rollout::default();

    loop {
        migration::step(base, metadata).await?;

        // A node in quarantine, which waits for the others to check its disk, catches up as a part
        // of that. A node that has started without a quarantine does so here.
        let must_ask = !base.cluster.is_quarantined() && !*metadata.has_asked.lock();
        let lacks_catalog = metadata.catalog.exists() && !base.keyspaces.is_known();
        if must_ask || lacks_catalog {
            catch_up(base, metadata).await?;
        }
        metadata.review_tokens(base, false);
        metadata.follow_isolation(base).await;

        migration::switches::turn_on(base, metadata).await;
        rollout.step(base, metadata, worker).await;

        let has_copy = metadata.catalog.exists() && base.keyspaces.is_known();
        // A node that lacks the catalog, or may have missed changes, retries sooner.
        let pause = if has_copy && !metadata.may_be_outdated(base) {
            LOOK_EVERY
        } else {
            base.config.gossip_interval()
        };
        worker.rest_until(changes.changed(), pause).await;
    }
}

fn failed(error: Error) -> AdminError {
    AdminError::Failed(error.to_string())
}
