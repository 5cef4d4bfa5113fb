//! Reports by gRPC's standard health service whether the node serves requests.

use std::sync::Arc;

use tokio::sync::watch;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

/// Reports whether the node serves requests. Cheap to clone; all clones share one state.
#[derive(Debug, Clone, Default)]
pub struct Health {
    state: Arc<watch::Sender<State>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct State {
    ready: bool,
    /// Final: a server that stops does not become ready again.
    stopping: bool,
}

impl State {
    fn is_serving(self) -> bool {
        self.ready && !self.stopping
    }
}

impl Health {
    /// Sets the state to SERVING or NOT_SERVING. It stays NOT_SERVING once the server stops.
    pub fn set_ready(&self, ready: bool) {
        // Watchers are notified of changes only.
        self.state.send_if_modified(|state| {
            let changed = state.ready != ready;
            state.ready = ready;
            changed
        });
    }

    /// Returns whether the state is SERVING.
    pub fn is_ready(&self) -> bool {
        self.state.borrow().is_serving()
    }

    pub(super) fn stop(&self) {
        self.state.send_modify(|state| state.stopping = true);
    }

    pub(super) fn service(
        &self,
        services: Vec<&'static str>,
    ) -> (StatusReporter, HealthServer<HealthService>) {
        let reporter = HealthReporter::new();
        let service = HealthService::from_health_reporter(reporter.clone());
        let status_reporter = StatusReporter {
            state: self.state.subscribe(),
            reporter,
            services,
        };
        (status_reporter, HealthServer::new(service))
    }
}

/// Copies the state to the health service.
pub(super) struct StatusReporter {
    state: watch::Receiver<State>,
    reporter: HealthReporter,
    services: Vec<&'static str>,
}

impl StatusReporter {
    /// Sets the status of each service, so that none is reported as SERVING too early.
    pub(super) async fn report(&mut self) {
        let status = if self.state.borrow_and_update().is_serving() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        for service in self.services.iter().chain(&[WHOLE_SERVER]) {
            self.reporter.set_service_status(service, status).await;
        }
    }

    /// Runs as long as the [`Health`] exists.
    pub(super) async fn follow(mut self) {
        while self.state.changed().await.is_ok() {
            self.report().await;
        }
    }
}

/// The name of the whole server in the health protocol.
const WHOLE_SERVER: &str = "";
