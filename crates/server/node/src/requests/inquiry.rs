//! Answers what the front end for Redis asks about a keyspace.

use bytes::Bytes;
use dynamokv_api::{
    Caller, Failure, KeyspaceQuorum, KeyspaceSettings, ListKeys, Method, Outcome, Request,
};
use dynamokv_coordinator::quorum::zones::local_copies;
use dynamokv_coordinator::{Error, Membership};
use dynamokv_redis::inquiry::{Count, Description, Facts, Inquiry};
use dynamokv_storage::Keyspace;
use prost::Message;
use tokio::time::Instant;

use super::{Arrival, Gate, keys, programs};
use crate::cluster::quotas::Charge;
use crate::cluster::settings::first_use;
use crate::objects::{Call, ProgramReply, parse};

impl Gate {
    /// Serves an authorized request whose program is this inquiry.
    pub(super) async fn inquire(
        &self,
        caller: &dyn Caller,
        request: Request,
        inquiry: Inquiry,
    ) -> Outcome {
        let arrived = Instant::now();
        let answered = async {
            let mut facts = self.facts(caller, request.keyspace(), &inquiry).await?;
            if let Some(after) = inquiry.count_after.clone() {
                facts.count = self.count(caller, &request, after).await?;
            }

            let answer = facts.encode_to_vec().into();
            let by = self.core.me;
            Ok(ProgramReply { answer, by }.into())
        };
        let outcome: Outcome = answered.await;

        // Metrics count what quotas count.
        let is_listing = inquiry.count_after.is_some() && self.core.has_format_11();
        if inquiry.commands == 0 && !is_listing {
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

    async fn facts(
        &self,
        caller: &dyn Caller,
        name: &str,
        inquiry: &Inquiry,
    ) -> Result<Facts, Error> {
        let core = self.core.as_ref();
        let keyspace = Keyspace::new(name)?;
        self.await_start().await?;
        if !core.cluster.view().has_member(core.me) {
            return Err(Error::NotMember);
        }
        self.refusals.note(&keyspace, &inquiry.refused);

        let doubted = |refusal| self.unless_outdated(refusal);
        let admitted = core.keyspaces.admit(&keyspace, false);
        let (settings, _) = admitted.map_err(|refusal| self.refusal_of(&keyspace, refusal))?;
        let is_intended = first_use::may_keep_siblings(name, &settings);
        let keeps_siblings = settings.keeps_siblings() && is_intended;
        if !(keeps_siblings && inquiry.accepts_siblings) {
            programs::admit(core, &settings, &keyspace).map_err(doubted)?;
        }

        if inquiry.commands > 0 {
            let charge = || Charge::Whole(inquiry.commands as usize);
            let present = core.keyspaces.present(&keyspace);
            core.metadata.quotas.admit(&settings, &present, charge)?;
        }

        let is_foreign = |name| first_use::is_foreign(&core.keyspaces, &core.metadata, name);
        let mut keyspaces = Vec::new();
        for name in &inquiry.keyspaces {
            if core.keyspaces.is_created(name) && caller.can_read_in(name) {
                let size = match inquiry.counts_keys {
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
        Ok(Facts {
            is_foreign: is_foreign(name),
            is_unused: first_use::is_due(&core.keyspaces, &keyspace),
            copies: self.copies_before_reply(&settings, keeps_siblings),
            keyspaces,
            keeps_siblings,
            is_for_strings: keeps_siblings && is_allowed,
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
        inquiry: &Request,
        after: Bytes,
    ) -> Result<Option<Count>, Failure> {
        let core = self.core.as_ref();
        if !core.has_format_11() {
            return Ok(None);
        }

        let mut list = ListKeys::default();
        list.cursor = after;
        let mut request = Request::new(inquiry.keyspace(), "", list);
        request.timeout = inquiry.timeout;
        caller.authorize(&request)?;

        let (call, _) = parse(request, core.config.value_bytes_max)?;
        let admitted = self.admit(&core.cluster.view(), call)?;
        let Call::List(listing) = &admitted.call else {
            return Err(Failure::mismatch());
        };
        let counted = keys::count::run(core, &admitted.keyspace, listing);
        Ok(Some(Box::pin(counted).await?))
    }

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
