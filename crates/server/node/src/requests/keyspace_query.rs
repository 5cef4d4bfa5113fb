//! Answers a *keyspace query*, by which the front end for Redis learns the kind and the settings of
//! a keyspace, and its number of keys.
//!
//! The query arrives in place of a *program*, the Redis commands of a request. It also checks the
//! commands that need no stored value against the request quota. `dynamokv_redis::keyspace_query`
//! describes its fields.

use bytes::Bytes;
use dynamokv_api::{
    Caller, Failure, KeyspaceQuorum, KeyspaceSettings, ListKeys, Method, Outcome, Request,
};
use dynamokv_coordinator::quorum::zones::local_copies;
use dynamokv_coordinator::{Error, Membership};
use dynamokv_redis::keyspace_query::{Count, Description, KeyspaceInfo, KeyspaceQuery};
use dynamokv_storage::Keyspace;
use prost::Message;
use tokio::time::Instant;

use super::{Arrival, Gate, keys, programs};
use crate::cluster::quotas::Charge;
use crate::cluster::settings::first_use;
use crate::objects::{Call, ProgramReply, parse};

impl Gate {
    /// Serves an authorized request whose program is this keyspace query.
    pub(super) async fn query_keyspace(
        &self,
        caller: &dyn Caller,
        request: Request,
        keyspace_query: KeyspaceQuery,
    ) -> Outcome {
        let arrived = Instant::now();
        let answered = async {
            let mut keyspace_info = self
                .keyspace_info(caller, request.keyspace(), &keyspace_query)
                .await?;
            if let Some(after) = keyspace_query.count_after.clone() {
                keyspace_info.count = self.count(caller, &request, after).await?;
            }

            let answer = keyspace_info.encode_to_vec().into();
            let by = self.core.me;
            Ok(ProgramReply { answer, by }.into())
        };
        let outcome: Outcome = answered.await;

        // Like the quota, the metrics count only a query that stands for commands or counts keys.
        // Keys are counted once `format-11` says that no member is of 0.1.1.
        let is_listing = keyspace_query.count_after.is_some() && self.core.has_format_11();
        if keyspace_query.commands == 0 && !is_listing {
            return outcome.map_err(|mut failure| {
                self.name_nodes(&mut failure);
                failure
            });
        }
        let label = self.requests.arrived(&request, true);
        let mut arrival = Arrival::of(&request, label, arrived);
        if is_listing {
            arrival.method = Method::ListKeys;
        }
        self.conclude(arrival, outcome)
    }

    async fn keyspace_info(
        &self,
        caller: &dyn Caller,
        name: &str,
        keyspace_query: &KeyspaceQuery,
    ) -> Result<KeyspaceInfo, Error> {
        let core = self.core.as_ref();
        let keyspace = Keyspace::new(name)?;
        self.await_start().await?;
        if !core.cluster.view().has_member(core.me) {
            return Err(Error::NotMember);
        }
        // The front end names a command that it has refused, so that a health check can report it.
        self.refusals.note(&keyspace, &keyspace_query.refused);

        // A refusal may rest on a keyspace that was created without this node's knowledge. The
        // client is then sent to another node instead.
        let doubted = |refusal| self.unless_outdated(refusal);
        let admitted = core.keyspaces.admit(&keyspace, false);
        let (settings, _) = admitted.map_err(|refusal| self.refusal_of(&keyspace, refusal))?;
        // The keyspace of a numbered Redis database may keep siblings only by an explicit setting.
        let is_intended = first_use::may_keep_siblings(name, &settings);
        let keeps_siblings = settings.keeps_siblings() && is_intended;
        if !(keeps_siblings && keyspace_query.accepts_siblings) {
            programs::admit(core, &settings, &keyspace).map_err(doubted)?;
        }

        if keyspace_query.commands > 0 {
            let charge = || Charge::Whole(keyspace_query.commands as usize);
            let present = core.keyspaces.present(&keyspace);
            core.metadata.quotas.admit(&settings, &present, charge)?;
        }

        // A *foreign* keyspace has the name of a Redis database, but was created by a release in
        // which that name meant nothing.
        let is_foreign = |name| first_use::is_foreign(&core.keyspaces, &core.metadata, name);
        let mut keyspaces = Vec::new();
        for name in &keyspace_query.keyspaces {
            if core.keyspaces.is_created(name) && caller.can_read_in(name) {
                let size = match keyspace_query.counts_keys {
                    true => self.sizes.of(core, name).await.ok(),
                    false => None,
                };
                keyspaces.push(Description {
                    name: name.clone(),
                    is_foreign: is_foreign(name),
                    size,
                });
            }
        }

        let is_allowed = settings.allows_redis_siblings();
        Ok(KeyspaceInfo {
            is_foreign: is_foreign(name),
            // It belongs to a Redis database, and is not created yet.
            is_unused: first_use::is_due(&core.keyspaces, &keyspace),
            copies: self.copies_before_reply(&settings, keeps_siblings),
            keyspaces,
            keeps_siblings,
            is_for_strings: keeps_siblings && is_allowed,
            // The setting is required only once the keyspaces of earlier releases are migrated.
            refuses_writes: keeps_siblings && !is_allowed && core.keyspaces.table().is_adopted,
            is_linearizable: settings.linearizable,
            is_non_atomic: settings.non_atomic,
            is_created: core.keyspaces.is_created(name),
            count: None,
        })
    }

    /// Counts keys under the roles, rules and quota of a listing.
    async fn count(
        &self,
        caller: &dyn Caller,
        keyspace_query: &Request,
        after: Bytes,
    ) -> Result<Option<Count>, Failure> {
        let core = self.core.as_ref();
        // Members of 0.1.1 cannot count, so the front end lists the keys instead.
        if !core.has_format_11() {
            return Ok(None);
        }

        let mut list = ListKeys::default();
        list.cursor = after;
        let mut request = Request::new(keyspace_query.keyspace(), "", list);
        request.timeout = keyspace_query.timeout;
        caller.authorize(&request)?;

        let (call, _) = parse(request, core.config.value_bytes_max)?;
        let admitted = self.admit(&core.cluster.view(), call)?;
        let Call::List(listing) = &admitted.call else {
            return Err(Failure::mismatch());
        };
        let counted = keys::count::run(core, &admitted.keyspace, listing);
        Ok(Some(Box::pin(counted).await?))
    }

    /// Returns how many replicas have a write when it is acknowledged, for the Redis command
    /// `WAIT`.
    fn copies_before_reply(&self, settings: &KeyspaceSettings, keeps_siblings: bool) -> u32 {
        let replicas = self.core.cluster.view().current.replication_factor();

        match settings.write_quorum {
            Some(KeyspaceQuorum::Copies(copies)) => copies.get(),
            // The least number, whichever zone has taken the write.
            Some(KeyspaceQuorum::Zones(_)) => local_copies(0, replicas) as u32,
            None if settings.last_writer || keeps_siblings => self.core.write_quorum().get() as u32,
            None => replicas as u32 / 2 + 1,
        }
    }
}
