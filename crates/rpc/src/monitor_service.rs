//! The trait behind the services `Monitor` and `Resources`.

use crate::{AdminError, pb};

/// Tells what a node has seen lately. `monitor.proto` describes each call. The server checks the roles,
/// and removes the keys that a caller may not read.
pub trait MonitorService: Send + Sync + 'static {
    /// Returns the state and the history of the node.
    fn read_activity(&self, request: pb::ReadActivityRequest) -> pb::ReadActivityResponse;

    /// Returns what causes its load and its data.
    fn read_usage(&self) -> pb::ReadUsageResponse;

    /// Returns its memory and its disk; by default no figure.
    fn read_resources(&self) -> pb::ReadResourcesResponse {
        pb::ReadResourcesResponse::default()
    }

    /// Describes its own copy of a key.
    fn read_copy(
        &self,
        request: pb::ReadCopyRequest,
    ) -> impl Future<Output = Result<pb::ReadCopyResponse, AdminError>> + Send;

    /// Learns of an order that has ended on this server: who gave it, and what it was.
    fn order_ended(&self, by: &str, text: String);
}
