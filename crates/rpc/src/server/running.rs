//! Runs the gRPC server in a task of its own.

use std::time::Duration;

use dynamokv_serve::{Listener, Running};

use super::{Health, Load, ServerBuilder};

/// A server that runs in its own task. Dropping it closes all connections.
pub struct RunningServer {
    load: Load,
    health: Health,
    grace: Duration,
    running: Running,
}

impl RunningServer {
    /// Serves on `listener`, and runs `readiness` beside it, which sets the [`Health`].
    pub fn spawn(
        builder: ServerBuilder,
        listener: impl Listener,
        readiness: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let load = builder.load();
        let health = builder.health();
        let grace = builder.config.stop_grace;
        let running = Running::spawn(|stop| async move {
            let readiness = async {
                readiness.await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                served = builder.serve_until(listener, stop) => {
                    if let Err(error) = served {
                        tracing::error!(%error, "gRPC server failed");
                    }
                }
                () = readiness => {}
            }
        });
        Self {
            load,
            health,
            grace,
            running,
        }
    }

    /// The number of requests and connections, with their limits.
    pub fn load(&self) -> Load {
        self.load.clone()
    }

    /// The state that the health service reports.
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    /// Refuses new requests and waits for those in progress.
    pub async fn stop(&mut self) {
        self.running.stop(self.grace).await;
    }
}
