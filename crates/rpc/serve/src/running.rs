//! Runs a server in a task of its own, and stops it with a grace time.

use std::pin::Pin;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// A server that runs in its own task. Dropping it closes all connections.
pub struct Running {
    stop: Option<oneshot::Sender<Duration>>,
    /// A set of one, because it aborts its task when it is dropped.
    task: JoinSet<()>,
}

impl Running {
    /// Spawns the future that `serve` returns. Its argument is the `stop` of
    /// [`Server::serve`](crate::Server::serve).
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(
        serve: impl FnOnce(Pin<Box<dyn Future<Output = Duration> + Send>>) -> F,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        let mut task = JoinSet::new();
        // A dropped sender leaves no grace time: the task is being aborted.
        task.spawn(serve(Box::pin(async { stopped.await.unwrap_or_default() })));
        let stop = Some(stop);
        Self { stop, task }
    }

    /// Refuses new requests, and waits up to `grace` for those in progress.
    pub async fn stop(&mut self, grace: Duration) {
        if let Some(stop) = self.stop.take() {
            // Fails only if the server has already ended.
            let _ = stop.send(grace);
        }
        self.task.join_next().await;
    }
}
