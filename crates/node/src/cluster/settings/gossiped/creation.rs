//! Creates a keyspace that must be empty at first, by gossip.
//!
//! 1. The record has the keyspace as pending, so each member that has it refuses requests.
//! 2. Each member searches its store, at once and again when all members have the record. One that
//!    finds a key withdraws the creation; the others gossip that they have checked the record.
//! 3. When all members have, the one that proposes membership changes opens the keyspace.
//!
//! Invariant: the search that counts begins after all members refuse writes, so it misses no key.

use std::collections::BTreeSet;

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::{ClusterSettings, Gossip};
use dynamokv_storage::Keyspace;

use super::Gossiped;
use crate::Error;

/// The circumstances of a search. When they change, the store is searched again.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Search {
    record: ClusterSettings,
    all_have_record: bool,
}

impl Gossiped<'_> {
    /// Takes the steps that are due. Returns `false` if creations are up to the catalog.
    ///
    /// `in_use` returns those of some keyspaces of which this node has keys. `is_voter` returns
    /// whether this node can vote on all its linearizable keys.
    pub(crate) async fn step_creations<F>(
        self,
        last_search: &mut Option<Search>,
        in_use: impl FnOnce(BTreeSet<Keyspace>) -> F,
        is_voter: impl FnOnce(&View) -> bool,
    ) -> Result<bool, Error>
    where
        F: Future<Output = Result<BTreeSet<Keyspace>, Error>>,
    {
        if !self.is_in_use() {
            return Ok(false);
        }

        let me = self.base.me;
        let gossip = self.base.cluster.gossip();
        let search = gossip.with(|gossip| Search {
            record: gossip.gossiped_settings(),
            all_have_record: gossip.with_other_settings().is_empty(),
        });
        let record = &search.record;
        let view = self.base.cluster.view();
        let pending = record.pending_keyspaces();
        if pending.is_empty() {
            return Ok(true);
        }

        // Search the store.
        if last_search.as_ref() != Some(&search) {
            let keyspaces = pending.iter().filter_map(|name| Keyspace::new(name).ok());
            if let Some(keyspace) = in_use(keyspaces.collect()).await?.first() {
                tracing::warn!(%keyspace, "keyspace not created: it has keys");
                let withdraw = |gossip: &Gossip| {
                    (gossip.gossiped_settings() == *record)
                        .then(|| record.creation_withdrawn(me, keyspace.as_str()))
                };
                self.advance(withdraw).await?;
                return Ok(true);
            }
            *last_search = Some(search.clone());
        }

        // Report the search, but only as a voter: otherwise the new keyspace might not survive the
        // loss of one node in its first moments.
        if search.all_have_record
            && is_voter(&view)
            && gossip.with(|gossip| gossip.set_checked(record))?
        {
            gossip.gossip_now();
        }

        // Open the keyspaces once all members have reported.
        let open = |gossip: &Gossip| {
            let is_agreed =
                gossip.gossiped_settings() == *record && gossip.creation_waits_for().is_empty();
            (is_agreed && gossip.is_proposer()).then(|| record.creation_finished(me))
        };
        self.advance(open).await?;
        Ok(true)
    }
}
