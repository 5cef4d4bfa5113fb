//! The trait behind the services `Records`, `Backups` and `Recovery`.

use dynamokv_api::{Caller, Failure};

use crate::{AdminError, pb};

/// Reads and writes records in bulk, and keeps what backups need beside them. The `.proto` files
/// of the services describe each call.
///
/// The server checks the role `operate`. A method that gets a caller checks its roles for keys.
pub trait RecordService: Send + Sync + 'static {
    /// Returns a page of records.
    fn read_records(
        &self,
        caller: &dyn Caller,
        request: pb::ReadRecordsRequest,
    ) -> impl Future<Output = Result<pb::ReadRecordsResponse, Failure>> + Send;

    /// Replaces the values of keys.
    fn write_records(
        &self,
        caller: &dyn Caller,
        request: pb::WriteRecordsRequest,
    ) -> impl Future<Output = Result<pb::WriteRecordsResponse, Failure>> + Send;

    /// Records that a backup of all keyspaces is complete.
    fn finish_backup(
        &self,
        caller: &dyn Caller,
        request: pb::FinishBackupRequest,
    ) -> impl Future<Output = Result<pb::FinishBackupResponse, Failure>> + Send;

    /// Returns a page of the tokens, with their hashes.
    fn read_tokens(
        &self,
        request: pb::ReadTokensRequest,
    ) -> impl Future<Output = Result<pb::ReadTokensResponse, AdminError>> + Send;

    /// Adds tokens.
    fn restore_tokens(
        &self,
        request: pb::RestoreTokensRequest,
    ) -> impl Future<Output = Result<pb::RestoreTokensResponse, AdminError>> + Send;

    /// Raises the versions of new linearizable keys.
    fn raise_versions(
        &self,
        request: pb::RaiseVersionsRequest,
    ) -> impl Future<Output = Result<pb::RaiseVersionsResponse, AdminError>> + Send;

    /// Reads or stores how far a restore has come.
    fn checkpoint(
        &self,
        request: pb::CheckpointRequest,
    ) -> impl Future<Output = Result<pb::CheckpointResponse, AdminError>> + Send;

    /// Returns what a backup records beside keys and settings.
    fn read_cluster_state(&self) -> impl Future<Output = pb::ClusterState> + Send;

    /// Writes records of a backup.
    fn restore_batch(
        &self,
        caller: &dyn Caller,
        request: pb::RestoreBatchRequest,
    ) -> impl Future<Output = Result<pb::RestoreBatchResponse, Failure>> + Send;
}

/// The gRPC metadata key of the checkpoint by which a restore starts or resumes. Its value says what
/// is restored, for the events and the audit log. A checkpoint with an empty text ends the restore,
/// as finished unless the value is `abandoned`.
pub const RESTORE_HEADER: &str = "x-dynamokv-restore";
