//! A node on the thread, the pipes and the paused clock of its test.

use std::ops::Deref;
use std::sync::Arc;

use dynamokv_storage::SyncMode;
use tokio::time::sleep;

use super::world::LATENCY;
use super::{Pipes, World, eventually};
use crate::{Error, Node, NodeBuilder};

/// A running node. Dropping it kills the node.
pub struct NodeOnPipes {
    node: Node,
    machine: Machine,
}

/// What a node loses when it is killed. Some tasks of a dropped node go on for a moment, and must
/// not reach other nodes.
struct Machine(Pipes);

impl NodeOnPipes {
    /// Gives a node a machine of this world, on whose pipes `start` then starts it. The paused
    /// clock would not wait for a thread, so the caller runs the syncs, if its engine has any.
    ///
    /// # Errors
    /// That of `start`.
    pub async fn start<F: Future<Output = Result<Node, Error>>>(
        world: &World,
        builder: NodeBuilder,
        start: impl FnOnce(NodeBuilder, Pipes) -> F,
    ) -> Result<Self, Error> {
        let pipes = world.pipes.new_host();
        let builder = builder
            .sync_mode(SyncMode::Manual)
            .random_seed(world.next_seed());

        let node = start(builder, pipes.clone()).await?;
        let machine = Machine(pipes);
        Ok(Self { node, machine })
    }

    /// Kills the node. Completes when none of its tasks can write to the disk any more.
    pub async fn kill(self) {
        let store = Arc::downgrade(self.node.parts().store());
        drop(self);
        sleep(LATENCY).await;

        let is_released = async || store.strong_count() == 0;
        eventually("the killed node releases its store", is_released).await;
    }

    /// Stops the node cleanly, or returns the failure of its store.
    pub async fn stop(self) -> Result<(), Error> {
        let stopped = self.node.shutdown().await;

        // Its last replies are still under way.
        sleep(3 * LATENCY).await;
        drop(self.machine);
        stopped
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
        self.0.unplug();
    }
}
