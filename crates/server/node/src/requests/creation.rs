//! Creates a keyspace for a client library, by the same command as an operator's `keyspace create`.
//! No metric or quota counts this request.

use bytes::Bytes;
use dynamokv_api::{
    Creation, ErrorKind, Failure, KeyspaceSettings, Outcome, Reason, Request, Values,
};
use dynamokv_coordinator::{Error, Membership};

use super::Gate;
use crate::cluster::settings::rules::Change;
use crate::cluster::settings::{COMMAND_WAIT, commands};
use crate::local::admin_error::AdminError;

impl Gate {
    /// Serves an authorized request that is this creation.
    pub(super) async fn create_keyspace(&self, request: Request, creation: Creation) -> Outcome {
        let core = self.core.as_ref();
        let asked: KeyspaceSettings = creation.words().parse()?;
        let within = request.method().timeout(request.timeout)?;

        self.await_start().await?;
        if !core.cluster.view().has_member(core.me) {
            return Err(Error::NotMember.into());
        }
        if !core.keyspaces.is_known() {
            return Err(Error::NoCatalog.into());
        }

        let keyspace = request.keyspace();
        let name = KeyspaceSettings::name_of(keyspace);
        let value = format!("create {asked}");
        let changes = [Change {
            name: &name,
            value: Some(&value),
        }];

        // The answer must arrive before the caller gives the attempt up.
        let within = within.map_or(COMMAND_WAIT, |within| within.mul_f32(0.8));
        let changed = commands::change(core, &core.metadata, &changes, within).await;

        let now = core.keyspaces.by_name(keyspace);
        // A keyspace is pending while the members check that it is empty.
        let is_open = core.keyspaces.is_created(keyspace) && !now.pending;
        let failure = |kind, message| Failure::new(kind, Reason::Other, message);

        match changed.map_err(AdminError::from) {
            Ok(_) if is_open => {}
            // A program that creates its keyspace at each start must start without a majority too.
            Err(AdminError::Unknown(_)) if is_open && now.differences(asked).is_empty() => {}
            Ok(_) => return Err(failure(ErrorKind::Unknown, STILL_PENDING.to_owned())),
            Err(AdminError::InvalidArgument(reason)) => return Err(Failure::malformed(reason)),
            Err(AdminError::Precondition(reason)) => {
                return Err(failure(ErrorKind::Precondition, reason));
            }
            Err(other) => return Err(failure(ErrorKind::Unknown, other.to_string())),
        }
        Ok(Values::new(Bytes::new(), Vec::new(), core.me).into())
    }
}

const STILL_PENDING: &str = "the members are still checking that the keyspace is empty; try again";
