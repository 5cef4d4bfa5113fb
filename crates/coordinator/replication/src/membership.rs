//! `Membership`: how the coordinator learns the members of the cluster, and tells the failure
//! detector which of them answer.
//!
//! A *view* is this node's immutable snapshot of the rings and the live members. Its *fence* is the
//! summary that each request carries, by which a replica refuses a sender whose view is stale. An
//! *owner* is a replica of a key.

use std::num::NonZeroUsize;
use std::sync::Arc;

use tokio::time::Instant;

use crate::{Fence, NodeId, View};

/// The current view of the cluster.
pub trait Membership: Send + Sync + 'static {
    /// Returns the current snapshot in constant time.
    fn view(&self) -> Arc<View>;

    /// Returns R for requests that do not name one, in a ring that keeps this number of copies. By
    /// default that of the [`Config`](crate::Config).
    fn read_quorum(&self, _copies: usize) -> Option<NonZeroUsize> {
        None
    }

    /// Returns W for requests that do not name one, as [`read_quorum`](Self::read_quorum).
    fn write_quorum(&self, _copies: usize) -> Option<NonZeroUsize> {
        None
    }

    /// Returns the name of a member, for errors and logs. By default members have only ids.
    fn name(&self, _member: NodeId) -> Option<&str> {
        None
    }

    /// Returns whether `node` is being refilled, and so refuses some reads. Scans ask it last.
    fn is_recovering(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns whether `node` refuses writes for lack of free space, so that its copies fall
    /// behind. Reads and scans ask it after the other owners of its zone, and no read rests on such
    /// nodes alone. It is called for each owner of each read.
    fn is_full(&self, _node: NodeId) -> bool {
        false
    }

    /// Reports to the failure detector whether a request reached `node`.
    fn report(&self, node: NodeId, reached: bool);

    /// Reports that a request, which was sent at `asked`, has got no answer from `node`. That says
    /// nothing about a node that has answered another request since.
    #[doc(hidden)]
    fn report_unanswered(&self, node: NodeId, _asked: Instant) {
        self.report(node, false);
    }

    /// Reports that `node` is slow to answer a request, or has found no quorum for it. See
    /// [`Breakers::suspect`](crate::quorum::Breakers::suspect).
    fn suspect(&self, _node: NodeId) {}

    /// Returns whether requests prefer other nodes to `node`, although it may be live.
    fn is_avoided(&self, _node: NodeId) -> bool {
        false
    }

    /// Gossips after `with` has refused a request because this node's view was stale. Completes
    /// when the view has changed, which may be never: the caller sets a deadline, or only polls
    /// once to start the gossip.
    fn catch_up(&self, with: NodeId, seen: Fence) -> impl Future<Output = ()> + Send;
}
