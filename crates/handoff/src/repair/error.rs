//! The errors of repair.

use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::{NodeId, PartitionId};

/// Why repair cannot begin, or a step of it has failed. The tasks retry their steps by themselves.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The store tells the trees of no write. Open it with them.
    #[error("the store has no observer: open it by `ObjectStore::open_observed`, with the trees")]
    NotObserved,
    /// An interval of the [`Config`](super::Config) is zero. Correct it.
    #[error("`{field}` is zero, but must be positive")]
    ZeroInterval {
        /// The name of the field.
        field: &'static str,
    },
    /// The store has failed. Its error says what to do.
    #[error("storage: {0}")]
    Storage(#[from] dynamokv_storage::Error),
    /// Another node did not carry out a request. It is retried.
    #[error("another node: {0}")]
    Peer(#[from] ReplicaError),
    /// A response in an exchange is invalid. The exchange is retried.
    #[error("anti-entropy: {0}")]
    Exchange(#[from] dynamokv_antientropy::Error),
    /// The cluster has changed since an exchange began. It is started again.
    #[error("the cluster has changed since the comparison with {peer} began")]
    ExchangeOver {
        /// The other node.
        peer: NodeId,
    },
    /// Some owners did not accept objects, since their rings differ for a moment. It is retried.
    #[error(
        "partition {partition}: not every replica has accepted {refused} of the objects; will retry"
    )]
    HandoverRefused {
        /// The partition.
        partition: PartitionId,
        /// Number of objects.
        refused: usize,
    },
    /// A node that has left the ring still holds hints. They are delivered first.
    #[error("hints for {target} are not delivered yet")]
    HintsLeft {
        /// The node that the hints are for.
        target: NodeId,
    },
    /// The runtime is shutting down. Stop too.
    #[error("the node is stopping")]
    Stopped,
}

/// Passes on the panic of a task. Tasks are aborted only with the future that awaits them, or with
/// the runtime.
pub(super) fn of_task(error: tokio::task::JoinError) -> Error {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::Stopped,
    }
}
