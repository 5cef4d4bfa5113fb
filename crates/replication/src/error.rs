//! Errors of a start. Those of requests are [`QuorumError`](crate::QuorumError).

use crate::{outbox, ring};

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
    #[error("the outbox has messages to {0:?}, which is no node; give hints a store of their own")]
    ForeignMessages(String),
}
