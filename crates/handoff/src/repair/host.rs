//! The interface between repair and its *host*, the program that runs it. The host tells repair of
//! changes in the cluster, and receives the events of its tasks for metrics and logs.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use dynamokv_coordinator::View;
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectKey;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

/// The program that runs a [`Repair`](super::Repair). No method may block.
pub trait Host: Send + Sync + 'static {
    /// Returns a future that completes when the [`View`] has changed since this call, also in its
    /// live nodes. Subscribe in the call itself, not at the first poll, or a change may be missed.
    fn changed(&self) -> BoxFuture<'static, ()>;

    /// Returns the members that are being removed. Nothing waits for them.
    fn removals(&self) -> BTreeSet<NodeId>;

    /// Returns whether a key belongs to a keyspace that was dropped. Copies of it are discarded
    /// when they arrive.
    fn has_ended(&self, _key: &ObjectKey) -> bool {
        false
    }

    /// Completes a job that may block on the disk whenever it is polled. By default it runs in
    /// place.
    fn run_blocking<'a>(&'a self, job: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        job
    }

    /// Returns when a task begins its next round after `pause`. A host may choose an earlier time,
    /// at which its process wakes anyway.
    fn next_round(&self, pause: Duration) -> Instant {
        Instant::now() + pause
    }

    /// Receives what a task does. By default it is [logged](Event::log).
    fn report(&self, task: Task, event: Event<'_>) {
        event.log(task);
    }

    /// Returns what becomes of the copies that this node would hand over under a view.
    #[doc(hidden)]
    fn strays(&self, _view: &View) -> Result<Strays, dynamokv_storage::Error> {
        Ok(Strays::Send)
    }
}

/// What becomes of copies that belong on other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strays {
    /// They are sent, and then deleted.
    Send,
    /// They are too old to be sent, and are kept, since they may be the only ones.
    Keep,
    /// They are too old to be sent, and are deleted: their owners have every acknowledged write.
    Discard,
}

/// One of the [tasks of repair](super).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Task {
    /// Compares replicas.
    AntiEntropy,
    /// Delivers hints.
    HintDelivery,
    /// Hands over data that this node does not own.
    Cleanup,
    /// Builds the Merkle trees, and scrubs the store.
    Trees,
    /// Copies gained partitions.
    Transfer,
}

/// What a [`Task`] does, for metrics and logs. Its texts may contain keys.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Event<'a> {
    /// The task has ended a round, and waits for more work.
    Resting,
    /// The task waits within a round, to limit its rate.
    Paused,
    /// The task has ended a wait.
    Resumed,
    /// The task has done some work.
    Did {
        /// How much.
        amount: u64,
        /// What is counted, such as "objects".
        unit: &'static str,
    },
    /// The task has advanced in a pass.
    Progress {
        /// How much is done.
        done: usize,
        /// The size of the pass.
        total: usize,
        /// What is counted, such as "ranges".
        unit: &'static str,
    },
    /// A step has failed, as is usual while other nodes are away. It is retried.
    Retrying(&'a dyn Display),
    /// A round has failed on this node itself. It is retried.
    Failed(&'a dyn Display),
    /// The same step with a node has failed again. It is retried.
    Stuck {
        /// The other node; this one for the trees.
        node: NodeId,
        /// The step, and why it fails.
        reason: &'a str,
        /// Number of failures of that step in a row.
        failures: u32,
    },
    /// No step with a node is stuck, whether or not one was before.
    Unstuck {
        /// The node.
        node: NodeId,
    },
}

impl Event<'_> {
    /// Logs a failure that lasts by `tracing`, ever more rarely.
    pub fn log(self, task: Task) {
        match self {
            Self::Failed(error) => tracing::warn!(?task, %error, "repair failed"),
            Self::Stuck {
                node,
                reason,
                failures,
            } if failures.is_power_of_two() => {
                tracing::warn!(?task, %node, reason, failures, "repair delayed");
            }
            _ => {}
        }
    }
}
