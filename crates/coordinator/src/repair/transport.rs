//! The calls of repair to other nodes.

use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_handoff::{Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::NodeId;

use super::{ItemScan, ItemStates};
use crate::{Fence, ReplicaError, ReplicaTransport};

/// Calls to the [`Repair`](super::Repair) of other nodes. Each is answered by its method of the
/// same name. Errors are those of [`ReplicaTransport`].
///
/// `timeout` may be a day: repair drops a call once no bytes have
/// [moved](ReplicaTransport::last_progress) for some seconds.
pub trait RepairTransport: ReplicaTransport {
    /// Sends entries that belong on `to`. Returns for each whether that node has it, synced.
    fn send_hints(
        &self,
        to: NodeId,
        fence: Fence,
        entries: &[Entry],
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<bool>, ReplicaError>> + Send;

    /// Fetches a page of the hints that `to` keeps, which releases none of them. Without this call,
    /// a node that starts waits until they are sent.
    fn fetch_hints(
        &self,
        _to: NodeId,
        _fence: Fence,
        _request: &HintRequest,
        _timeout: Duration,
    ) -> impl Future<Output = Result<Page, ReplicaError>> + Send {
        ready(Err(ReplicaError::Failed(
            "fetching hints is not supported".to_owned(),
        )))
    }

    /// Fetches a page of some partitions.
    fn fetch_range(
        &self,
        to: NodeId,
        fence: Fence,
        request: &RangeRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<Page, ReplicaError>> + Send;

    /// Sends one request of anti-entropy.
    fn exchange_trees(
        &self,
        to: NodeId,
        fence: Fence,
        request: &ExchangeRequest<Entry>,
        timeout: Duration,
    ) -> impl Future<Output = Result<ExchangeResponse<Entry>, ReplicaError>> + Send;

    /// Fetches a page of the items of a partition key.
    fn fetch_items(
        &self,
        to: NodeId,
        fence: Fence,
        scan: &ItemScan,
        timeout: Duration,
    ) -> impl Future<Output = Result<ItemStates, ReplicaError>> + Send;

    /// Sends an encoded question about hashes. Returns the encoded answer.
    fn ask(
        &self,
        to: NodeId,
        fence: Fence,
        question: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, ReplicaError>> + Send;
}
