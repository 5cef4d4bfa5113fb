//! A node in this process that can be killed like a process.

use std::ops::Deref;
use std::thread;
use std::time::Duration;

use dynamokv::{Error, Node};
use tokio::runtime::{Builder, Runtime};

use crate::TIMEOUT;

/// Longest time for which a drop waits for threads that are blocked.
const DROP_MAX: Duration = Duration::from_secs(5);

/// A node in its own runtime. Dropping it acts as `kill -9`: all tasks, sockets and locks are gone
/// at once, no other node is informed, and the store has no mark of a clean stop.
pub(crate) struct RunningNode {
    runtime: Option<Runtime>,
    node: Option<Node>,
}

impl RunningNode {
    /// Starts the node on a runtime of so many threads, or returns why it does not start.
    pub(crate) async fn start(
        start: impl Future<Output = Result<Node, Error>> + Send + 'static,
        threads: usize,
    ) -> Result<Self, Error> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .enable_all()
            .build()
            .unwrap();
        let started = runtime.spawn(start);
        // From here on the runtime ends even if this future is dropped.
        let mut running = Self {
            runtime: Some(runtime),
            node: None,
        };
        running.node = Some(started.await.unwrap()?);
        Ok(running)
    }

    /// Kills the node. Completes when none of its tasks is left.
    pub(crate) async fn kill(mut self) {
        let ended = tokio::task::spawn_blocking(move || self.end(TIMEOUT));
        ended.await.unwrap();
    }

    /// Stops the node cleanly, or returns the failure of its store.
    pub(crate) async fn stop(mut self) -> Result<(), Error> {
        let shutdown = self.node.take().unwrap().shutdown();
        let stopped = self.runtime.as_ref().unwrap().spawn(shutdown).await;
        self.kill().await;
        stopped.unwrap()
    }

    /// Ends all tasks and sockets at once, and then the store, which is no longer in use.
    fn end(&mut self, within: Duration) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(within);
        }
        self.node = None;
    }
}

impl Deref for RunningNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.node.as_ref().unwrap()
    }
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        // A runtime cannot be shut down on a thread of another one.
        thread::scope(|scope| {
            scope.spawn(|| self.end(DROP_MAX));
        });
    }
}
