//! The errors of starting a coordinator. The errors of requests are
//! [`QuorumError`](crate::QuorumError).

use crate::{ReplicaError, StoreError, outbox, ring};

/// Why a node cannot be set up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// The members make no ring. Correct their list, or the number of copies.
    #[error(transparent)]
    Members(#[from] ring::Error),
    /// The node is not in the list of members. Correct its name, or the list.
    #[error("the node {0:?} is not in the list of members; correct its name, or the list")]
    NotListed(String),
    /// The hints cannot be read. The cause says what to do.
    #[error(transparent)]
    Hints(#[from] outbox::Error),
    /// The store of the hints has messages to this receiver. Use another one.
    #[error(
        "the outbox has messages to {0:?}, which is not a node; give hints a store of their \
        own"
    )]
    ForeignMessages(String),
    /// The store of the values has failed. The cause says what to do.
    #[error("the store has failed: {0}")]
    Store(StoreError),
    /// The store's record of its ring is damaged or of a later release. Use that release, or an
    /// empty store.
    #[error(
        "the store's record of its ring is damaged or of a later release; \
         use that release, or an empty store"
    )]
    UnreadableRing,
    /// A present or former member has not sent its data. Correct the cause, or leave it out.
    #[error(
        "the node {name:?} has not sent its data: {cause}; \
         correct that or, if the node is lost, name it in `rebalance_without`"
    )]
    #[non_exhaustive]
    Source {
        /// The name of that node.
        name: String,
        /// Its last failure.
        cause: ReplicaError,
    },
}
