//! The errors of a store.

use dynamokv_gossip::{ChangeError, Departure};

/// Why a [`Store`](super::Store) has not started, or has not done what was asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A read or a write has failed. After the [kind](dynamokv_coordinator::Error::kind)
    /// `NotApplied`, you can always retry. After `Unknown`, some nodes may have the write. After
    /// `Invalid`, correct the request.
    #[error(transparent)]
    Request(#[from] dynamokv_coordinator::Error),
    /// A value does not fit its type, and nothing was written. Read it as bytes.
    #[error("the value does not fit its type: {0}")]
    Value(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A leave or a removal was refused. The error says why.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// A join or a leave has not finished in time, and is still in progress. The text says what it
    /// waits for.
    #[error("still waiting: {0}")]
    Waiting(String),
    /// This node is no longer a member of its cluster. It can join again only with an empty storage
    /// engine.
    #[error("{}; it can join again only on an empty disk", describe(*.0))]
    Departed(Departure),
    /// The stored data belongs to another cluster, whose name is given. Correct the name, or the
    /// directory.
    #[error("cluster: the stored data belongs to the cluster {0:?}")]
    OtherCluster(String),
    /// A node that may create the cluster has no other node among its seeds, and so cannot ask
    /// whether the cluster exists already. Add a seed.
    #[error(
        "bootstrap: needs another node among the seeds; without one, this node would create a \
         second cluster after losing its disk"
    )]
    NoOtherSeed,
    /// A setting is invalid. Correct it.
    #[error(transparent)]
    Config(#[from] dynamokv_gossip::Error),
    /// The storage engine has failed. Its error says what to do.
    #[error(transparent)]
    Storage(#[from] dynamokv_storage::Error),
    /// Repair cannot begin. Its error says what to do.
    #[error(transparent)]
    Repair(#[from] crate::repair::Error),
}

fn describe(departure: Departure) -> &'static str {
    match departure {
        Departure::Left => "this node has left its cluster",
        Departure::Removed => "the cluster has gone on without this node",
        Departure::Refused => "the member that this node was to replace is live",
    }
}
