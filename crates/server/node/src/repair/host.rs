//! Connects anti-entropy and hint delivery, which are in `dynamokv_handoff::repair`, to this node.
//! The events of their tasks become the status of workers, and problems that operators see.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::View;
use dynamokv_handoff::repair::node::Strays;
use dynamokv_handoff::repair::{Event, Host, Task};
use dynamokv_ring::NodeId;
use dynamokv_storage::ObjectKey;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::base::workers::Worker;
use crate::base::{Base, joiner_copies};
use crate::local::blocking::Duty;
use crate::local::problems::Kind;
use crate::local::ticks;

/// The names of the workers that run the tasks.
pub(crate) const ANTI_ENTROPY: &str = "anti-entropy";
pub(crate) const HINT_DELIVERY: &str = "hint delivery";
pub(crate) const CLEANUP: &str = "cleanup";
pub(crate) const HASH_TREES: &str = "hash trees";

pub(crate) struct RepairHost {
    pub(crate) base: Arc<Base>,
    /// All workers of the node.
    pub(crate) workers: Arc<Mutex<Vec<Arc<Worker>>>>,
}

impl Host for RepairHost {
    fn changed(&self) -> BoxFuture<'static, ()> {
        let mut changes = self.base.cluster.changes();
        async move { changes.changed().await }.boxed()
    }

    fn removals(&self) -> BTreeSet<NodeId> {
        self.base.cluster.gossip().with(|gossip| gossip.removals())
    }

    fn has_ended(&self, key: &ObjectKey) -> bool {
        self.base.keyspaces.has_ended(key.keyspace())
    }

    fn run_blocking<'a>(&'a self, job: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        self.base.blocking.run_as(Duty::Background, job).boxed()
    }

    fn next_round(&self, pause: Duration) -> Instant {
        ticks::due(pause)
    }

    fn report(&self, task: Task, event: Event<'_>) {
        let (worker, kind, prefix) = match task {
            Task::AntiEntropy => (Some(ANTI_ENTROPY), Kind::Exchange, "exchange with"),
            Task::HintDelivery => (Some(HINT_DELIVERY), Kind::Hints, "hints for"),
            Task::Cleanup => (Some(CLEANUP), Kind::Strays, "unowned data for"),
            Task::Trees => (Some(HASH_TREES), Kind::HashTrees, "Merkle trees of"),
            Task::Transfer => (None, Kind::Transfers, "transfer from"),
            _ => return,
        };

        let problems = &self.base.problems;
        match event {
            Event::Stuck { node, reason, .. } => {
                problems.set(kind, format_args!("{prefix} {node}"), reason);
            }
            Event::Unstuck { node } => problems.clear(kind, format_args!("{prefix} {node}")),
            event => {
                let workers = self.workers.lock();
                let found = workers.iter().find(|it| Some(it.name()) == worker).cloned();
                drop(workers);

                if let Some(worker) = found {
                    worker.follow(event);
                }
            }
        }
    }

    /// Copies from a long-aborted join could bring deleted keys back, and are not sent; see
    /// `joiner_copies`.
    fn strays(&self, view: &View) -> Result<Strays, dynamokv_storage::Error> {
        Ok(match joiner_copies::too_old(&self.base, view)? {
            None => Strays::Send,
            Some(start) if start.had_records => Strays::Keep,
            Some(_) => Strays::Discard,
        })
    }
}
