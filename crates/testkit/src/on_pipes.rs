//! A node on the thread, the pipes and the paused clock of its test.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::storage::ObjectStore;
use dynamokv::{Error, Node};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::world::LATENCY;
use crate::{Pipes, eventually};

/// Dropping it kills the node.
pub(crate) struct NodeOnPipes {
    node: Node,
    machine: Machine,
}

/// What a node loses when it is killed. Some tasks of a dropped node go on for a moment, and must
/// not reach other nodes.
struct Machine {
    pipes: Pipes,
    _syncs: JoinSet<()>,
}

impl NodeOnPipes {
    pub(crate) fn new(node: Node, pipes: Pipes, sync_every: watch::Receiver<Duration>) -> Self {
        let store = node.parts().store();
        let mut syncs = JoinSet::new();
        if store.engine().needs_sync() {
            syncs.spawn(run_syncs(Arc::clone(store), sync_every));
        }

        let machine = Machine {
            pipes,
            _syncs: syncs,
        };
        Self { node, machine }
    }

    /// Kills the node. Completes when none of its tasks can write to the disk any more.
    pub(crate) async fn kill(self) {
        let store = Arc::downgrade(self.node.parts().store());
        drop(self);
        sleep(LATENCY).await;

        let is_released = async || store.strong_count() == 0;
        eventually("the killed node releases its store", is_released).await;
    }

    /// Stops the node cleanly, or returns the failure of its store.
    pub(crate) async fn stop(self) -> Result<(), Error> {
        let stopped = self.node.shutdown().await;

        // Its last replies are still under way.
        sleep(3 * LATENCY).await;
        drop(self.machine);
        stopped
    }
}

async fn run_syncs(store: Arc<ObjectStore>, every: watch::Receiver<Duration>) {
    loop {
        store.run_pending_syncs();
        let pause = *every.borrow();
        sleep(pause).await;
    }
}

impl Deref for NodeOnPipes {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.pipes.unplug();
    }
}
