//! Settings, keyspaces and tokens of a cluster without the catalog: one that was upgraded and has
//! not switched it on, or whose transport does not carry it.
//!
//! | file | what gossip carries in place of the catalog |
//! |---|---|
//! | [`record`], [`commands`] | one record of all settings and keyspaces; the greater record wins |
//! | [`tokens`] | a key for each token; the nodes keep the union |
//! | [`creation`], [`drops`] | the steps that each member has taken |
//! | [`switch`] | the end of all this |
//! | [`progress`] | nothing: it imitates those steps for the command line after the switch |
//!
//! The rest of the node uses this folder only through [`Gossiped`].
//!
//! Invariant: record and tokens change only through [`Locked`], which cannot be had once the
//! catalog is on. So a change is either part of the first catalog, or is left to the catalog.

mod commands;
mod creation;
mod drops;
mod progress;
mod record;
mod switch;
mod tokens;

use dynamokv_gossip::{ClusterSettings, KeyspaceSettings};
use dynamokv_ring::NodeId;
use dynamokv_rpc::AdminError;
use tokio::sync::{Mutex, MutexGuard};

use super::Metadata;
use crate::Error;
use crate::base::{Base, saved_state};

/// What this folder keeps in memory.
#[derive(Default)]
pub(super) struct State {
    /// The record that is written and not yet synced. The lock is held while record or tokens are
    /// saved, so that an older version never overwrites a newer one.
    unsynced: Mutex<Option<ClusterSettings>>,
    recent_drops: progress::RecentDrops,
}

/// The seam between the gossiped metadata and the rest of the node.
///
/// A caller offers its work here first. Once the catalog is on, the method does nothing and returns
/// `None` or `false`, and the caller goes on with the catalog.
#[derive(Clone, Copy)]
pub(crate) struct Gossiped<'a> {
    base: &'a Base,
    metadata: &'a Metadata,
}

/// The exclusive right to change record and tokens.
struct Locked<'a> {
    base: &'a Base,
    metadata: &'a Metadata,
    unsynced: MutexGuard<'a, Option<ClusterSettings>>,
}

impl Metadata {
    pub(crate) fn gossiped<'a>(&'a self, base: &'a Base) -> Gossiped<'a> {
        Gossiped {
            base,
            metadata: self,
        }
    }
}

impl<'a> Gossiped<'a> {
    /// Returns whether the catalog is still off on this node.
    pub(super) fn is_in_use(self) -> bool {
        !self.metadata.catalog.is_on()
    }

    /// Refuses a command that only the catalog can carry out.
    pub(super) fn require_catalog(self) -> Result<(), AdminError> {
        if self.is_in_use() {
            let reason = "the cluster has no catalog yet; run `dynamokv settings catalog=on`";
            return Err(AdminError::Precondition(reason.to_owned()));
        }
        Ok(())
    }

    /// Loads and applies what was saved. Returns whether this node has a record or a catalog.
    pub(super) fn load(self) -> Result<bool, Error> {
        if !self.is_in_use() {
            return Ok(true);
        }

        drops::load(self.base)?;
        tokens::load(self.base, self.metadata)?;
        record::load(self.base, self.metadata)
    }

    /// Lets a member without a record serve requests: its cluster has never changed a setting.
    pub(super) fn begin_empty(self) -> Result<(), Error> {
        if saved_state::load(&self.base.store)?.member {
            self.base.keyspaces.change(|table| table.is_known = true);
        }
        Ok(())
    }

    /// Applies the newer record and the tokens that other nodes gossip.
    ///
    /// # Errors
    /// The failure of the store, or [`Error::OlderDisk`] if this node has data from before a
    /// keyspace was dropped.
    pub(super) async fn follow(self) -> Result<(), Error> {
        let Some(mut locked) = self.lock().await? else {
            return Ok(());
        };

        locked.follow_record().await?;
        // That record may have switched the catalog on.
        if self.is_in_use() {
            locked.follow_tokens().await?;
        }
        Ok(())
    }

    /// Returns the members that a gossiped creation or drop waits for; `None` if there is neither.
    pub(crate) fn waits_for(
        self,
        keyspace: &str,
        settings: &KeyspaceSettings,
    ) -> Option<Vec<NodeId>> {
        let gossip = self.base.cluster.gossip();
        if let Some(number) = settings.dropped {
            return Some(gossip.with(|gossip| gossip.drop_waits_for(keyspace, number)));
        }

        let is_being_created = settings.pending && self.is_in_use();
        is_being_created.then(|| gossip.with(|gossip| gossip.creation_waits_for()))
    }

    /// Locks record and tokens; `None` if the catalog has replaced them.
    async fn lock(self) -> Result<Option<Locked<'a>>, Error> {
        let mut locked = Locked {
            base: self.base,
            metadata: self.metadata,
            unsynced: self.metadata.gossiped.unsynced.lock().await,
        };

        // A record whose caller gave up during the sync is on the disk. Unless it is applied now,
        // it would take effect at the next start, however much later that is.
        if let Some(interrupted) = locked.unsynced.take() {
            locked.save_record(&interrupted).await?;
        }
        Ok(self.is_in_use().then_some(locked))
    }
}
