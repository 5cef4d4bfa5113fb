//! The errors of a store.

use dynamokv_gossip::ChangeError;

/// Why a [`Store`](super::Store) has not started, or has not done what was asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A read or a write has failed. After the [kind](dynamokv_coordinator::Error::kind)
    /// `NotApplied`, you can always retry. After `Unknown`, some nodes may have the write.
    #[error(transparent)]
    Request(#[from] dynamokv_coordinator::Error),
    /// A value does not fit its type, and nothing was written. Read it as bytes.
    #[error("the value does not fit its type: {0}")]
    Value(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A leave or a removal was refused. The error says why.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// A join or a leave goes on, but has not ended in time. The text says what it waits for.
    #[error("still waiting: {0}")]
    Waiting(String),
    /// This node has left or was removed. It can join again only on an empty engine.
    #[error("the cluster has gone on without this node; start it on an empty disk")]
    Departed,
    /// A setting is invalid, or does not fit what the engine has stored. Correct it.
    #[error(transparent)]
    Config(#[from] dynamokv_gossip::Error),
    /// The engine has failed. Its error says what to do.
    #[error(transparent)]
    Storage(#[from] dynamokv_storage::Error),
    /// Repair cannot begin. Its error says what to do.
    #[error(transparent)]
    Repair(#[from] crate::repair::Error),
}
