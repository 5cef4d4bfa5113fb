//! The cluster behind the gateway: a client, once a seed has answered.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{
    Caller, ErrorKind, Failure, Outcomes, Probe, Reason, Request, Response, Store, Trusted,
    concurrently,
};
use dynamokv_client::{Client, ClientSecurity, Stats};
use dynamokv_http::MethodRequests;
use dynamokv_rpc::Topology;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::GatewayConfig;
use crate::waiters::Waiters;

/// Cheap to clone; all clones share one client.
#[derive(Clone)]
pub(crate) struct Upstream {
    client: watch::Receiver<Option<Arc<Connected>>>,
    requests: Arc<MethodRequests>,
    waiters: Waiters,
}

struct Connected {
    client: Client,
    /// Names the gateway alone, because its clients may not reach the nodes.
    topology: Arc<Topology>,
}

impl Upstream {
    /// Returns an unconnected upstream, and the future that connects it. The caller must run the
    /// future.
    pub(crate) fn new(
        config: &GatewayConfig,
        security: ClientSecurity,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let seeds = config.seeds.clone();
        let zone = config.zone.clone();
        let config = config.client();
        let (sender, client) = watch::channel(None);
        let connecting = async move {
            loop {
                let security = security.clone();
                let config = config.clone();
                match Client::connect_secured(security, config, seeds.iter().cloned()).await {
                    Ok(mut client) => {
                        tracing::info!("connected to the cluster");
                        if let Some(zone) = &zone {
                            client = client.with_zone(zone);
                        }
                        let topology = Arc::new(Topology::of_proxy(client.topology().cluster_id()));
                        sender.send_replace(Some(Arc::new(Connected { client, topology })));
                        break;
                    }
                    // Nodes and gateways may be started in any order.
                    Err(error) => {
                        tracing::warn!(%error, "connecting to the cluster failed; will retry")
                    }
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            // The task ends when the gateway is dropped.
            std::future::pending().await
        };
        let requests = Arc::default();
        let waiters = Waiters::default();
        (
            Self {
                client,
                requests,
                waiters,
            },
            connecting,
        )
    }

    /// Returns whether the client is connected.
    pub(crate) fn is_connected(&self) -> bool {
        self.client.borrow().is_some()
    }

    /// Waits until it is connected.
    pub(crate) async fn connected(&self) {
        let mut client = self.client.clone();
        // Fails only if the gateway is gone; then the result does not matter.
        let _ = client.wait_for(Option::is_some).await;
    }

    /// Checks that a node answers, and is ready.
    pub(crate) async fn check_ready(&self) -> Result<(), Failure> {
        let mut probe = Probe::Readiness.request("");
        probe.timeout = Some(CONFIRM_MAX);
        match self.send::<Response>(&Trusted, probe).await {
            Ok(_) => Ok(()),
            Err(failure) if Probe::is_negative(&failure) => Err(failure),
            // A node of an earlier release can only tell that it accepts this gateway.
            Err(_) => self.confirm(&Trusted).await,
        }
    }

    pub(crate) fn stats(&self) -> Stats {
        let client = self.client.borrow();
        client
            .as_ref()
            .map(|connected| connected.client.stats())
            .unwrap_or_default()
    }

    pub(crate) fn requests(&self) -> &MethodRequests {
        &self.requests
    }

    pub(crate) fn topology(&self) -> Result<Arc<Topology>, Failure> {
        Ok(Arc::clone(&self.client()?.topology))
    }

    fn client(&self) -> Result<Arc<Connected>, Failure> {
        let message = "the gateway has not connected to the cluster yet; retry later";
        let early = || Failure::new(ErrorKind::NotApplied, Reason::Unavailable, message);
        self.client.borrow().clone().ok_or_else(early)
    }
}

impl Store for Upstream {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            let method = request.method();
            let began = Instant::now();
            let is_probe = Probe::of(&request).is_some();
            let waiter = self.waiters.admit(&request)?;
            let is_validation = dynamokv_redis::inquiry::is_validation(&request);
            let outcome = match self.client() {
                Ok(connected) => connected.client.send(caller, request).await,
                Err(failure) => Err(request.unsent(failure)),
            };

            // Each client learns the clock by such a refusal. The attempt that follows is counted.
            let tells_clock = matches!(&outcome, Err(failure) if failure.clock_ms.is_some());
            let is_counted = is_validation && outcome.is_ok();
            // The wait of a watch is no latency.
            if !is_probe && waiter.is_none() && !tells_clock && !is_counted {
                self.requests.note(method, &outcome, began.elapsed());
            }
            outcome
        })
    }

    fn takes_mutations(&self) -> bool {
        true
    }

    fn confirm<'a>(
        &'a self,
        caller: &'a dyn Caller,
    ) -> Pin<Box<dyn Future<Output = Result<(), Failure>> + Send + 'a>> {
        Box::pin(async move {
            let connected = self.client()?;
            let answered = tokio::time::timeout(CONFIRM_MAX, connected.client.confirm(caller));
            answered.await.unwrap_or_else(|_| {
                let message = format!("no node answered within {CONFIRM_MAX:?}");
                Err(Failure::new(
                    ErrorKind::NotApplied,
                    Reason::Unavailable,
                    message,
                ))
            })
        })
    }
}

/// Time between attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Shorter than the usual timeout of an orchestrator's readiness probe.
const CONFIRM_MAX: Duration = Duration::from_millis(800);

#[cfg(test)]
mod tests {
    use dynamokv_api::{Action, Put};

    use super::*;

    #[tokio::test]
    async fn before_it_connects_a_gateway_knows_nothing_of_earlier_attempts() {
        let (upstream, _) = Upstream::new(&GatewayConfig::default(), ClientSecurity::default());
        let kind = async |action: Action| {
            let sent = upstream.send::<Response>(&Trusted, Request::new("locks", "key", action));
            sent.await.unwrap_err().kind
        };

        assert_eq!(
            kind(Action::Put(Put::new("value"))).await,
            ErrorKind::NotApplied
        );
        assert_eq!(kind(Action::Settle).await, ErrorKind::Unknown);
    }
}
