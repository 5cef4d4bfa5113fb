//! Serves the gRPC services `Records`, `Backups` and `Recovery`, for export, import, backup and
//! restore. Calls that concern access tokens, versions or checkpoints run as audited admin
//! commands.
//!
//! A *checkpoint* is a text that the cluster keeps for a restore, and that says how far it has
//! come.

use std::sync::Arc;

use dynamokv_api::Failure;
use dynamokv_rpc::operator::RESTORE_HEADER;
use dynamokv_rpc::pb::backups_server::{Backups, SERVICE_NAME};
use dynamokv_rpc::pb::records_server::Records;
use dynamokv_rpc::pb::recovery_server::Recovery;
use dynamokv_rpc::{pb, status_of};
use dynamokv_security::Access;
use tonic::{Request, Response};

use super::admin_command::{AdminCommand, one};
use super::{Answer, Handler, access};

/// Runs a call whose service checks the roles of the caller.
async fn for_caller<Q, A, F>(request: Request<Q>, serve: impl FnOnce(Access, Q) -> F) -> Answer<A>
where
    F: Future<Output = Result<A, Failure>>,
{
    let answer = serve(access(&request)?.clone(), request.into_inner()).await;
    answer
        .map(Response::new)
        .map_err(|failure| status_of(failure.into()))
}

#[tonic::async_trait]
impl Records for Handler {
    async fn read_records(
        &self,
        request: Request<pb::ReadRecordsRequest>,
    ) -> Answer<pb::ReadRecordsResponse> {
        let read = |caller, read| async move { self.service.read_records(&caller, read).await };
        for_caller(request, read).await
    }

    async fn write_records(
        &self,
        request: Request<pb::WriteRecordsRequest>,
    ) -> Answer<pb::WriteRecordsResponse> {
        let write = |caller, write| async move { self.service.write_records(&caller, write).await };
        for_caller(request, write).await
    }
}

#[tonic::async_trait]
impl Backups for Handler {
    async fn read_tokens(
        &self,
        request: Request<pb::ReadTokensRequest>,
    ) -> Answer<pb::ReadTokensResponse> {
        let service = Arc::clone(&self.service);
        let serve = |command| async move { service.read_tokens(command).await };
        self.commands.run(request, serve).await
    }

    async fn finish_backup(
        &self,
        request: Request<pb::FinishBackupRequest>,
    ) -> Answer<pb::FinishBackupResponse> {
        let finish = |caller, done| async move { self.service.finish_backup(&caller, done).await };
        for_caller(request, finish).await
    }

    async fn restore_tokens(
        &self,
        request: Request<pb::RestoreTokensRequest>,
    ) -> Answer<pb::RestoreTokensResponse> {
        let service = Arc::clone(&self.service);
        let serve = |command| async move { service.restore_tokens(command).await };
        self.commands.run(request, serve).await
    }

    async fn raise_versions(
        &self,
        request: Request<pb::RaiseVersionsRequest>,
    ) -> Answer<pb::RaiseVersionsResponse> {
        let service = Arc::clone(&self.service);
        let serve = |command| async move { service.raise_versions(command).await };
        self.commands.run(request, serve).await
    }

    async fn checkpoint(
        &self,
        request: Request<pb::CheckpointRequest>,
    ) -> Answer<pb::CheckpointResponse> {
        let header = request.metadata().get(RESTORE_HEADER);
        let description = header.and_then(|text| text.to_str().ok().map(str::to_owned));
        let request = request.map(|checkpoint| RestoreStep {
            checkpoint,
            description,
        });

        let service = Arc::clone(&self.service);
        let serve = |step: RestoreStep| async move { service.checkpoint(step.checkpoint).await };
        self.commands.run(request, serve).await
    }
}

#[tonic::async_trait]
impl Recovery for Handler {
    async fn read_cluster_state(
        &self,
        _: Request<pb::ReadClusterStateRequest>,
    ) -> Answer<pb::ClusterState> {
        Ok(Response::new(self.service.read_cluster_state().await))
    }

    async fn restore_batch(
        &self,
        request: Request<pb::RestoreBatchRequest>,
    ) -> Answer<pb::RestoreBatchResponse> {
        let restore =
            |caller, batch| async move { self.service.restore_batch(&caller, batch).await };
        for_caller(request, restore).await
    }
}

impl AdminCommand for pb::ReadTokensRequest {
    type Response = pb::ReadTokensResponse;
    const SERVICE: &str = SERVICE_NAME;
    const METHOD: &str = "ReadTokens";

    fn event(&self) -> Option<String> {
        None
    }

    fn changes(&self) -> Vec<(String, String)> {
        one("token", "list with hashes")
    }
}

impl AdminCommand for pb::RestoreTokensRequest {
    type Response = pb::RestoreTokensResponse;
    const SERVICE: &str = SERVICE_NAME;
    const METHOD: &str = "RestoreTokens";

    fn changes(&self) -> Vec<(String, String)> {
        let id = |line: &String| line.split(' ').next().map(|id| format!("token/{id}"));
        let ids = self.tokens.iter().filter_map(id);
        ids.map(|id| (id, "restore".to_owned())).collect()
    }
}

impl AdminCommand for pb::RaiseVersionsRequest {
    type Response = pb::RaiseVersionsResponse;
    const SERVICE: &str = SERVICE_NAME;
    const METHOD: &str = "RaiseVersions";

    fn event(&self) -> Option<String> {
        Some("versions of linearizable keys raised for a restore".to_owned())
    }

    fn changes(&self) -> Vec<(String, String)> {
        one("versions", format!("raise above {}", self.floor))
    }
}

/// A checkpoint, as a step of its restore.
struct RestoreStep {
    checkpoint: pb::CheckpointRequest,
    /// The value of [`RESTORE_HEADER`].
    description: Option<String>,
}

impl RestoreStep {
    /// Says that the restore has started or ended; `None` for the steps between.
    fn milestone(&self) -> Option<String> {
        // A request without a text only reads the checkpoint, and an empty text ends the restore.
        if self.checkpoint.text.as_ref()?.is_empty() {
            let end = match self.description.as_deref() {
                Some("abandoned") => "abandoned",
                _ => "finished",
            };
            return Some(format!("restore {end}"));
        }
        Some(format!("restore started ({})", self.description.as_ref()?))
    }

    fn keyspaces(&self) -> String {
        match self.checkpoint.keyspaces.as_slice() {
            [] => "no keyspace".to_owned(),
            [only] => format!("keyspace {only}"),
            all => format!("{} keyspaces: {}", all.len(), all.join(", ")),
        }
    }
}

impl AdminCommand for RestoreStep {
    type Response = pb::CheckpointResponse;
    const SERVICE: &str = SERVICE_NAME;
    const METHOD: &str = "Checkpoint";

    fn event(&self) -> Option<String> {
        // The names come last, since a long event is cut.
        Some(format!("{} for {}", self.milestone()?, self.keyspaces()))
    }

    fn changes(&self) -> Vec<(String, String)> {
        let checkpoint = &self.checkpoint;
        if checkpoint.text.is_none() {
            return Vec::new();
        }

        let Some(milestone) = self.milestone() else {
            let subject = format!("restore/{:016x}", checkpoint.restore);
            return one(subject, format!("in progress for {}", self.keyspaces()));
        };
        let change = |name| (format!("keyspace/{name}"), milestone.clone());
        checkpoint.keyspaces.iter().map(change).collect()
    }
}
