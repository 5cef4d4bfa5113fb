//! Answers *probes*: requests that ask whether this node is ready, is healthy, or can serve a
//! keyspace. Clients, gateways and the Redis port send them. No metric or quota counts them.

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Outcome, Probe, Reason, Request, Values};
use dynamokv_coordinator::{Error, Membership};
use dynamokv_storage::Keyspace;

use super::Gate;
use crate::cluster::probes::{reach, self_test};
use crate::cluster::settings::first_use;

impl Gate {
    /// Serves an authorized request that is this probe.
    pub(super) async fn answer_probe(&self, request: Request, probe: Probe) -> Outcome {
        let core = self.core.as_ref();
        self.await_start().await?;
        if !core.cluster.view().has_member(core.me) {
            return Err(Error::NotMember.into());
        }

        let found = match probe {
            Probe::Keyspace => {
                let keyspace = core.keyspaces.present(&Keyspace::new(request.keyspace())?);
                let mut settings = core.keyspaces.get(&keyspace);
                // The first write will create the keyspace of a Redis database as a linearizable
                // one.
                settings.linearizable |= first_use::is_due(&core.keyspaces, &keyspace);
                reach::check_keyspace(core, &settings)
            }
            Probe::Readiness => self_test::readiness(core),
            _ => core.self_test.health(core).await,
        };

        found.map_err(|cause| Failure::new(ErrorKind::NotApplied, Reason::Unavailable, cause))?;
        Ok(Values::new(Bytes::new(), Vec::new(), core.me).into())
    }
}
