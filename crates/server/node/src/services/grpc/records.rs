//! Implements the calls of export, import, backup and restore. The records themselves pass through
//! `requests::records`; this file adds access tokens, checkpoints and the state of the cluster.
//!
//! A *checkpoint* is a text that the cluster keeps for a restore, and that says how far it has
//! come. The *floor* is a number above which all new versions of *registers* (linearizable keys)
//! lie, so that none repeats a version of the backup.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_api::{Caller, ErrorKind, Failure, Reason};
use dynamokv_coordinator::Membership;
use dynamokv_rpc::pb;
use dynamokv_storage::Keyspace;
use futures_util::future::join_all;

use super::Services;
use crate::base::peer_request::{PeerRequest, peer_request};
use crate::cluster::settings::deletion::has_most_owners;
use crate::cluster::settings::{COMMAND_WAIT, backups, token_commands};
use crate::local::admin_error::AdminError;
use crate::registers::restore::{self, VERSION_MAX};
use crate::requests::records::{self, Mode};

/// Greatest number of access tokens in one request or response.
const PAGE_TOKENS: usize = 1_024;

peer_request! {
    /// Raises the floor of the registers of a member.
    7: RaiseFloor(u64 as uint64) -> ()
}

/// The `.proto` files describe each call.
#[allow(missing_docs)]
impl Services {
    pub async fn read_records(
        &self,
        caller: &dyn Caller,
        request: pb::ReadRecordsRequest,
    ) -> Result<pb::ReadRecordsResponse, Failure> {
        self.gate.read_records(caller, request).await
    }

    pub async fn write_records(
        &self,
        caller: &dyn Caller,
        request: pb::WriteRecordsRequest,
    ) -> Result<pb::WriteRecordsResponse, Failure> {
        let mode = Mode::Import(request.ttl_ms.map(Duration::from_millis));
        let written = self
            .gate
            .write_records(caller, request.records, mode)
            .await?;
        Ok(without_kept(written))
    }

    pub async fn restore_batch(
        &self,
        caller: &dyn Caller,
        request: pb::RestoreBatchRequest,
    ) -> Result<pb::RestoreBatchResponse, Failure> {
        let mode = match request.mode() {
            pb::RestoreMode::Fill => Mode::Fill {
                is_continued: request.is_continued,
            },
            pb::RestoreMode::Merge => Mode::Merge,
            pb::RestoreMode::Overwrite => Mode::Overwrite {
                keeps_leases: request.keeps_leases,
            },
            pb::RestoreMode::Unspecified => {
                return Err(Failure::malformed("mode: unknown or not set"));
            }
        };

        let core = &self.core;
        let names: BTreeSet<&str> = request
            .records
            .iter()
            .map(|record| record.keyspace.as_str())
            .collect();
        // Each batch carries a text, its `fence`, and is accepted only while the checkpoint begins
        // with that. So a restore that was ended or taken over writes no more.
        for name in names {
            if let Ok(keyspace) = Keyspace::new(name)
                && !backups::passes_fence(
                    core,
                    &core.metadata,
                    request.restore,
                    &keyspace,
                    &request.fence,
                )
                .await
            {
                let message = format!(
                    "the restore of keyspace {name:?} is stopped: the keyspace was dropped or cleared, or another command has taken over or ended the restore"
                );
                return Err(Failure::new(
                    ErrorKind::Precondition,
                    Reason::Other,
                    message,
                ));
            }
        }
        self.gate.write_records(caller, request.records, mode).await
    }

    pub async fn finish_backup(
        &self,
        caller: &dyn Caller,
        request: pb::FinishBackupRequest,
    ) -> Result<pb::FinishBackupResponse, Failure> {
        records::authorize_all(caller)?;
        let finished = backups::finish(
            &self.core,
            &self.core.metadata,
            request.name,
            request.age_ms,
        );
        finished.await.map_err(|error| {
            let kind = match error {
                AdminError::InvalidArgument(_) => ErrorKind::Invalid,
                AdminError::Precondition(_) => ErrorKind::Precondition,
                _ => ErrorKind::Unknown,
            };
            Failure::new(kind, Reason::Other, error.to_string())
        })?;
        Ok(pb::FinishBackupResponse {})
    }

    pub async fn read_cluster_state(&self) -> pb::ClusterState {
        let core = &self.core;
        let metadata = &core.metadata;
        // A backup must be possible in a minority too, so an incomplete fetch is no error.
        metadata.fetch_catalog(core).await;

        let mut state = pb::ClusterState::default();
        state.now_ms = core.clock.now_ms();
        state.tombstone_grace_s = core.config.tombstone_grace_s;
        state.restoring = metadata.restores.unfinished(&core.keyspaces);

        for (name, defined) in &core.keyspaces.table().by_name {
            if let incarnation @ 1.. = defined.keyspace.incarnation() {
                state.incarnations.insert(name.to_string(), incarnation);
            }
        }

        let tokens = async { token_commands::list(core, metadata, 0, usize::MAX) };
        for token in core.blocking.run(tokens).await {
            // A revoked token has no hash.
            match token.hash {
                Some(_) => state.tokens += u64::from(token.expires_s > state.now_ms / 1_000),
                None => state.revoked_tokens.push(format!("{:016x}", token.id)),
            }
        }
        state
    }

    pub async fn read_tokens(
        &self,
        request: pb::ReadTokensRequest,
    ) -> Result<pb::ReadTokensResponse, AdminError> {
        let core = &self.core;
        let metadata = &self.core.metadata;
        // A revocation that this node has missed would be missing in the backup.
        if !metadata.fetch_catalog(core).await {
            let reason = "this node reaches too few members to know all revocations";
            return Err(AdminError::Unavailable(reason.to_owned()));
        }
        let tokens = token_commands::list(core, metadata, request.first, PAGE_TOKENS + 1);
        Ok(pb::ReadTokensResponse {
            next: tokens.get(PAGE_TOKENS).map(|token| token.id),
            tokens: tokens
                .iter()
                .take(PAGE_TOKENS)
                .map(ToString::to_string)
                .collect(),
        })
    }

    pub async fn restore_tokens(
        &self,
        request: pb::RestoreTokensRequest,
    ) -> Result<pb::RestoreTokensResponse, AdminError> {
        let invalid = |reason| AdminError::InvalidArgument(format!("tokens: {reason}"));
        if request.tokens.len() > PAGE_TOKENS {
            return Err(invalid(format!(
                "{}; the limit is {PAGE_TOKENS}",
                request.tokens.len()
            )));
        }
        for line in &request.tokens {
            let token = line.parse().map_err(|error| invalid(format!("{error}")))?;
            token_commands::restore(&self.core, &self.core.metadata, &token).await?;
        }
        Ok(pb::RestoreTokensResponse {})
    }

    pub async fn raise_versions(
        &self,
        pb::RaiseVersionsRequest { floor }: pb::RaiseVersionsRequest,
    ) -> Result<pb::RaiseVersionsResponse, AdminError> {
        if floor > VERSION_MAX {
            let reason = format!("floor: {floor}; the limit is {VERSION_MAX}");
            return Err(AdminError::InvalidArgument(reason));
        }
        let core = &self.core;
        let view = self.core.cluster.view();
        let raise = |&node| async move {
            let is_raised = match node == core.me {
                true => restore::raise_floor(&core.registers, floor).await.is_ok(),
                false => RaiseFloor(floor)
                    .ask(core, node, COMMAND_WAIT)
                    .await
                    .is_ok(),
            };
            is_raised.then_some(node)
        };
        let raised = join_all(view.live.iter().map(raise)).await;
        let raised: BTreeSet<_> = raised.into_iter().flatten().collect();
        if !has_most_owners(&view, &raised) {
            let reason =
                "most replicas of a partition do not answer; start the nodes that are down";
            return Err(AdminError::Unavailable(reason.to_owned()));
        }
        Ok(pb::RaiseVersionsResponse {})
    }

    pub async fn checkpoint(
        &self,
        request: pb::CheckpointRequest,
    ) -> Result<pb::CheckpointResponse, AdminError> {
        let core = &self.core;
        let named: Result<Vec<_>, _> = request
            .keyspaces
            .iter()
            .map(|name| Keyspace::new(name))
            .collect();
        let named = named.map_err(|error| AdminError::InvalidArgument(error.to_string()))?;

        let text = backups::checkpoint(core, &core.metadata, request.restore, &named, request.text)
            .await?;
        Ok(pb::CheckpointResponse { text })
    }
}

/// Converts the counts of a restore into those of an import, which never keeps a present value.
fn without_kept(response: pb::RestoreBatchResponse) -> pb::WriteRecordsResponse {
    pb::WriteRecordsResponse {
        replaced: response.replaced,
        unchanged: response.unchanged,
        expired: response.expired,
        failures: response.failures,
    }
}
