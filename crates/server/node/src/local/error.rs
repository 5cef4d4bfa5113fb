//! The error type of this crate.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dynamokv_coordinator::ReplicaError;
use dynamokv_gossip::Refusal;
use dynamokv_handoff::repair;
use dynamokv_ring::{NodeId, PartitionId};

use crate::ConfigError;

/// Why a node does not start, or must stop.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid. Nothing was started; correct it.
    #[error("configuration: {0}")]
    Config(#[from] ConfigError),
    /// The address cannot be listened on. Nothing was started; choose another one, or stop the
    /// process that uses it.
    #[error("cannot listen on {address}: {reason}")]
    Listen {
        /// The address.
        address: String,
        /// The error of the operating system.
        reason: std::io::Error,
    },
    /// The process cannot receive signals, and so could not be stopped. Nothing was started; run it
    /// where signals are allowed.
    #[error("cannot listen for signals: {reason}")]
    Signals {
        /// The error of the operating system.
        reason: std::io::Error,
    },
    /// The store cannot be opened, or has failed.
    #[error("storage: {}{}", .0, advice(.0))]
    Storage(#[from] dynamokv_storage::Error),
    /// The data directory cannot be used; the reason says what to do. Nothing runs.
    #[error("data directory {}: {reason}{}", path.display(), advice(reason))]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// What is wrong with it.
        reason: dynamokv_storage::Error,
    },
    /// The disk has lost acknowledged writes, their keys are unknown, and no other node has copies.
    /// Nothing was written. Restore a snapshot, or call [`accept_loss`](crate::accept_loss).
    #[error(
        "the disk has lost synced writes ({what}). Their keys are unknown and no replica has \
         them, so any key may have an older value, and deleted keys may be back: restore a \
         snapshot (`dynamokv restore`), or accept the loss with `dynamokv verify DATA-DIR \
         --accept-loss`, or in Rust with `dynamokv::accept_loss`"
    )]
    WritesLost {
        /// The files, and what is wrong with them.
        what: String,
    },
    /// A snapshot was not restored. The data directory is unchanged.
    #[error("cannot restore {}: {reason}", path.display())]
    Restore {
        /// The snapshot or the data directory, whichever prevents the restore.
        path: PathBuf,
        /// What is wrong with it, and what to do.
        reason: String,
    },
    /// Gossip has failed.
    #[error("gossip: {0}")]
    Gossip(#[from] dynamokv_gossip::Error),
    /// The ring cannot be built.
    #[error("ring: {0}")]
    Ring(#[from] dynamokv_ring::Error),
    /// The server has failed, or stored or received data cannot be decoded.
    #[error("rpc: {0}")]
    Rpc(#[from] dynamokv_rpc::Error),
    /// Another node did not carry out a request. It is retried.
    #[error("another node: {0}")]
    Peer(#[from] ReplicaError),
    /// A response in an exchange of anti-entropy is invalid: the peer runs another release, or is
    /// faulty. The exchange is retried.
    #[error("anti-entropy: {0}")]
    Exchange(#[from] dynamokv_antientropy::Error),
    /// The cluster has changed since an exchange of anti-entropy began. It is started again.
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
    /// A node that leaves still holds hints. They are delivered first.
    #[error("hints for {target} are not delivered yet")]
    HintsLeft {
        /// The node that the hints are for.
        target: NodeId,
    },
    /// A background task has ended unexpectedly. Stop the node, start it again, and report what it
    /// has logged.
    #[error("background task \"{part}\" ended unexpectedly; start the node again")]
    PartEnded {
        /// The task.
        part: &'static str,
    },
    /// The saved state of the cluster cannot be read. Restore the data directory, or start with an
    /// empty one and a new id.
    #[error(
        "cannot read {entry} from the data directory: restore the directory, or start with an empty one"
    )]
    BadMemory {
        /// The entry.
        entry: &'static str,
    },
    /// A member refuses this node, which is about to join. The reason says what to correct.
    #[error("{address} refuses this node: {refusal}")]
    RefusedBy {
        /// The address of the member.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
    /// Stale data directory: the cluster knows a later state of this node than its disk. The disk
    /// was emptied or replaced by an older copy, and acknowledged writes may be missing. The
    /// directory cannot be used again.
    #[error(
        "this data directory was emptied or is an older copy: {why}; remove this node from the cluster and start with an empty \
         directory and no `id`"
    )]
    OlderDisk {
        /// What the cluster knows.
        why: String,
    },
    /// Live members run a release beside which this one cannot serve. The data directory is not
    /// migrated, so its earlier release can still use it.
    #[error(
        "this node cannot run beside {members}, with {reason}. The data directory is not \
         migrated, so its earlier release can still use it"
    )]
    #[non_exhaustive]
    OlderMembers {
        /// Their names.
        members: String,
        /// Their release, and what to do.
        reason: &'static str,
    },
    /// This node has created or joined a new cluster although another one of the same name exists. The data
    /// directory is kept, but cannot be used again.
    #[error(
        "a cluster named {cluster:?} exists already, with a node at {address}, and this node \
         belongs to a second one, whose writes the first does not have: start it empty, with \
         {address} among its `seeds`, without `bootstrap`, and with `replace` set to its old id if \
         it was a member before"
    )]
    SecondCluster {
        /// The name of both clusters.
        cluster: String,
        /// A member of the existing one.
        address: String,
    },
    /// The other members have removed this node. It can return under a new id: with an empty
    /// directory, or with its data ([`rejoin`](crate::rejoin)) if that may include writes that they
    /// lack.
    #[error(
        "this node was removed from the cluster; its data directory is kept: `dynamokv \
         rejoin` or the setting `remove-after-s` turns it into a new node, which sends its data to \
         the others"
    )]
    Removed,
    /// All members of a cluster in memory are gone, and with them its data, before this node has
    /// joined. Start the node again: it then takes part in a new cluster.
    #[error("all members were lost before this node has joined; start it again for a new cluster")]
    ClusterLost,
    /// A removed node cannot rejoin. Its data directory is unchanged.
    #[error("the node cannot rejoin: {reason}")]
    Rejoin {
        /// The reason, and what to do.
        reason: String,
    },
    /// The node has left the cluster as requested, and its data is with the other members.
    #[error(
        "this node has left the cluster, as requested or because its join was cancelled; \
         to join again, it needs an empty data directory"
    )]
    Left,
    /// The node is no full member with all its data yet. It goes on: wait again, or correct what
    /// the reason names.
    #[error("this node is not ready after {within:?}: {reason}")]
    #[non_exhaustive]
    NotReady {
        /// The time of the wait.
        within: Duration,
        /// What the probe `/rolloutz` reports.
        reason: String,
    },
    /// A keyspace is not open. Correct what the reason names; a creation that waits for members goes
    /// on.
    #[error("cannot create the keyspace {name:?}: {reason}")]
    #[non_exhaustive]
    CannotCreateKeyspace {
        /// Its name.
        name: String,
        /// Why it is refused, or what it waits for.
        reason: String,
    },
    /// The node has not begun to leave, and goes on. Correct what the reason names.
    #[error("this node cannot leave: {reason}")]
    #[non_exhaustive]
    CannotLeave {
        /// Why it is refused.
        reason: String,
    },
    /// The cluster has not accepted an admin command of the embedding program. Correct what the
    /// reason names.
    #[error("cannot {order}: {reason}")]
    #[non_exhaustive]
    Order {
        /// What the command was to do.
        order: &'static str,
        /// Why it is refused, or why its outcome is unknown.
        reason: String,
    },
    /// The node has not handed over its data yet. It may go on leaving, also after a restart: call
    /// [`leave`](crate::Node::leave) again.
    #[error(
        "this node has not handed over its data after {within:?}, and may go on leaving; check \
         that the other members run, and call `leave` again. If it stops before, they wait for it"
    )]
    #[non_exhaustive]
    StillLeaving {
        /// The time of the wait.
        within: Duration,
    },
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Returns the end of a store's message for an operator: what only a node can do about the error.
fn advice(error: &dynamokv_storage::Error) -> &'static str {
    use dynamokv_storage::Error as Storage;
    match error {
        Storage::Unfinished { .. } => " (run `dynamokv restore` again)",
        Storage::Corrupted { .. } | Storage::DamagedMeta { .. } | Storage::MissingFamily { .. } => {
            ", or empty the directory and start with `replace = \"former-self\"`, which fetches the \
             data from the other replicas"
        }
        _ => "",
    }
}

impl From<repair::Error> for Error {
    fn from(error: repair::Error) -> Self {
        match error {
            repair::Error::Storage(error) => Self::Storage(error),
            repair::Error::Peer(error) => Self::Peer(error),
            repair::Error::Exchange(error) => Self::Exchange(error),
            repair::Error::ExchangeOver { peer } => Self::ExchangeOver { peer },
            repair::Error::HandoverRefused { partition, refused } => {
                Self::HandoverRefused { partition, refused }
            }
            repair::Error::HintsLeft { target } => Self::HintsLeft { target },
            repair::Error::Stopped => Self::Stopped,
            // The node checks its settings first, and always observes its store.
            _ => Self::PartEnded { part: "repair" },
        }
    }
}

impl Error {
    /// Returns whether no retry helps, so that the node stops whichever worker has met the error.
    pub(crate) fn is_final(&self) -> bool {
        matches!(
            self,
            Self::OlderDisk { .. } | Self::OlderMembers { .. } | Self::ClusterLost | Self::Stopped
        )
    }

    /// Adds the directory to errors of the store that do not name it.
    pub(crate) fn in_directory(self, path: &Path) -> Self {
        match self {
            Self::Storage(reason) if !reason.to_string().contains(&*path.to_string_lossy()) => {
                Self::DataDir {
                    path: path.to_owned(),
                    reason,
                }
            }
            Self::WritesLost { what } => Self::WritesLost {
                what: format!("in {}, {what}", path.display()),
            },
            error => error,
        }
    }

    pub(crate) fn listen(address: &str, reason: std::io::Error) -> Self {
        Self::Listen {
            address: address.to_owned(),
            reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_storage::Error as Storage;

    use super::*;

    #[test]
    fn the_node_adds_its_own_advice_to_that_of_the_store() {
        let path = Path::new("data").into();
        let entry = "format".into();
        for (error, advice) in [
            (Storage::Unfinished { path }, "run `dynamokv restore` again"),
            (Storage::DamagedMeta { entry }, "empty the directory"),
        ] {
            assert!(!error.to_string().contains(advice));
            let told = Error::from(error)
                .in_directory(Path::new("data"))
                .to_string();
            assert!(told.contains(advice), "{told}");
        }
    }
}
