//! Any coordinator, with its membership and transport, as one type. So the tasks have no type
//! parameters, and are compiled once. That costs an allocation for each call to another node.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_handoff::{Entry, HintRequest, Page, RangeRequest};
use dynamokv_ring::{NodeId, PartitionId};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{Hints, ItemScan, ItemStates, RepairTransport};
use crate::{
    Coordinator, DrainGuard, Fence, Membership, ReplicaAnswer, ReplicaError, ReplicaRead,
    ReplicaWrite, View, replication,
};

/// The methods of [`Coordinator`] and [`Membership`] that repair uses.
pub(super) trait Cluster: Send + Sync {
    fn view(&self) -> Arc<View>;
    fn begin(&self) -> (DrainGuard, Arc<View>);
    fn last_progress(&self, with: NodeId) -> Option<Instant>;
    fn is_recovering(&self, node: NodeId) -> bool;
    fn is_avoided(&self, node: NodeId) -> bool;
    fn check_complete(&self, view: &View, partition: PartitionId) -> Result<(), ReplicaError>;
    fn report(&self, node: NodeId, result: Result<(), ReplicaError>, asked: Instant, end: Instant);

    /// Returns W for requests that do not name one, in the current ring.
    fn write_quorum(&self, view: &View) -> usize;
}

impl<M: Membership, T: RepairTransport> Cluster for Coordinator<M, T, Hints> {
    fn view(&self) -> Arc<View> {
        self.shared.membership.view()
    }

    fn begin(&self) -> (DrainGuard, Arc<View>) {
        self.shared.general.begin()
    }

    fn last_progress(&self, with: NodeId) -> Option<Instant> {
        Self::last_progress(self, with)
    }

    fn is_recovering(&self, node: NodeId) -> bool {
        self.shared.membership.is_recovering(node)
    }

    fn is_avoided(&self, node: NodeId) -> bool {
        self.shared.membership.is_avoided(node)
    }

    fn check_complete(&self, view: &View, partition: PartitionId) -> Result<(), ReplicaError> {
        self.replica().check_complete(view, partition)
    }

    fn report(&self, node: NodeId, result: Result<(), ReplicaError>, asked: Instant, end: Instant) {
        self.report_timed(node, &result, asked, end);
    }

    fn write_quorum(&self, view: &View) -> usize {
        let copies = view.current.replicas_wanted();
        let options = replication::Options::default();
        let of_config = || self.shared.general.write_quorum(view, &options);

        let of_ring = self.shared.membership.write_quorum(copies);
        of_ring.map_or_else(of_config, NonZeroUsize::get)
    }
}

macro_rules! calls {
    ($(fn $call:ident($($argument:ident: $type:ty),*) -> $answer:ty;)*) => {
        /// The methods of [`RepairTransport`], in a form that a trait object can have.
        pub(super) trait Calls: Send + Sync {
            $(fn $call<'a>(&'a self, to: NodeId, $($argument: $type,)* timeout: Duration)
                -> BoxFuture<'a, Result<$answer, ReplicaError>>;)*
        }

        impl<T: RepairTransport> Calls for Boxing<T> {
            $(fn $call<'a>(&'a self, to: NodeId, $($argument: $type,)* timeout: Duration)
                -> BoxFuture<'a, Result<$answer, ReplicaError>> {
                Box::pin(T::$call(&self.0, to, $($argument,)* timeout))
            })*
        }
    };
}

/// Implements [`Calls`] by boxing the futures of a transport.
pub(super) struct Boxing<T>(pub(super) Arc<T>);

calls! {
    fn write(request: ReplicaWrite) -> ();
    fn read(request: ReplicaRead) -> ReplicaAnswer;
    fn read_for_repair(request: ReplicaRead) -> ReplicaAnswer;
    fn send_hints(fence: Fence, entries: &'a [Entry]) -> Vec<bool>;
    fn fetch_hints(fence: Fence, request: &'a HintRequest) -> Page;
    fn fetch_range(fence: Fence, request: &'a RangeRequest) -> Page;
    fn exchange_trees(fence: Fence, request: &'a ExchangeRequest<Entry>) -> ExchangeResponse<Entry>;
    fn fetch_items(fence: Fence, scan: &'a ItemScan) -> ItemStates;
    fn ask(fence: Fence, question: Bytes) -> Bytes;
}
