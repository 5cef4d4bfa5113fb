//! The `Store` behind all ports of a gateway. It forwards each request through a client of the
//! cluster, and counts it for the metrics. Requests fail until a seed has answered.
//!
//! A *validation* is an internal read by which the Redis front end checks that a key has not
//! changed since an earlier read. That read was counted, so a successful validation is not. A
//! *pause* is a time in which this process did not run.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::announcement::Announcement;
use dynamokv_api::{
    Caller, ErrorKind, Failure, Outcomes, Probe, Reason, Request, Response, Store, Trusted, Values,
    concurrently,
};
use dynamokv_client::{Client, ClientSecurity, Stats};
use dynamokv_http::MethodRequests;
use dynamokv_redis::keyspace_query::is_validation;
use dynamokv_rpc::{Topology, pb};
use dynamokv_serve::{Freshness, PauseDetector};
use futures_util::{FutureExt, StreamExt, stream};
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
    pauses: Arc<PauseDetector>,
}

struct Connected {
    client: Client,
    /// Names the gateway alone, because its clients may not reach the nodes.
    topology: Arc<Topology>,
    /// The cluster ids in `topology`.
    ids: ClusterIds,
}

impl Upstream {
    /// Returns an unconnected upstream, and the future that connects it and follows the cluster. The
    /// caller must run the future.
    pub(crate) fn new(
        config: &GatewayConfig,
        security: ClientSecurity,
        pauses: Arc<PauseDetector>,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (sender, client) = watch::channel(None);
        let upstream = Self {
            client,
            requests: Arc::default(),
            waiters: Waiters::default(),
            pauses,
        };

        let config = config.clone();
        let running = async move {
            let client = connect(&config, security).await;
            follow(client, announcement(&config), sender).await;
        };
        (upstream, running)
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

    /// Makes no further attempt after a pause, since the caller may have written elsewhere.
    async fn write_unless_paused(
        &self,
        write: impl Future<Output = Result<Response, Failure>>,
    ) -> Result<Response, Failure> {
        let began = Freshness::now(Some(Arc::clone(&self.pauses)));
        began.unless_paused(write).await.unwrap_or_else(|| {
            let message = "the gateway was paused during the request";
            Err(Failure::new(ErrorKind::Unknown, Reason::Other, message))
        })
    }

    /// Tries the requests in one message for each node, and then sends each unanswered one alone.
    /// The client makes that first try only if all of them are reads by Redis commands.
    async fn call_together<'a>(
        &'a self,
        caller: &'a dyn Caller,
        requests: Vec<Request>,
    ) -> Outcomes<'a> {
        let began = Instant::now();
        let answered = match self.client() {
            Ok(connected) => connected.client.try_together(caller, &requests).await,
            Err(_) => BTreeMap::new(),
        };
        let took = began.elapsed();

        let mut indexes = Vec::new();
        let mut left = Vec::new();
        for (index, request) in requests.into_iter().enumerate() {
            match answered.get(&index) {
                Some(_) if is_validation(&request) => {}
                Some(outcome) => self.requests.note(request.method(), outcome, took),
                None => {
                    indexes.push(index);
                    left.push(request);
                }
            }
        }

        let alone = self.call_each(caller, left);
        let alone = alone.map(move |(at, outcome)| (indexes[at], outcome));
        stream::iter(answered).chain(alone).boxed()
    }

    fn call_each<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            let method = request.method();
            let began = Instant::now();
            let is_probe = Probe::of(&request).is_some();
            // `Some` for a watch, whose memory counts against a limit while it waits.
            let waiter = self.waiters.admit(&request)?;
            let is_validation = is_validation(&request);
            let outcome = match self.client() {
                Ok(connected) if method.is_write() => {
                    self.write_unless_paused(connected.client.send(caller, request))
                        .await
                }
                Ok(connected) => connected.client.send(caller, request).await,
                Err(failure) => Err(request.unsent(failure)),
            };

            // A refusal with the cluster's clock is a normal step, by which a client learns that
            // clock. Only the attempt that follows is counted.
            let tells_clock = matches!(&outcome, Err(failure) if failure.clock_ms.is_some());
            // A successful validation was already counted, as the read that it checks.
            let is_counted = is_validation && outcome.is_ok();
            // A probe only asks for the health of a node, and the wait of a watch is no latency.
            if !is_probe && waiter.is_none() && !tells_clock && !is_counted {
                self.requests.note(method, &outcome, began.elapsed());
            }
            outcome
        })
    }

    /// Checks that a node answers, and is ready.
    pub(crate) async fn check_ready(&self) -> Result<(), Failure> {
        let mut probe = Probe::Readiness.request("");
        probe.timeout = Some(CONFIRM_MAX);
        self.send::<Response>(&Trusted, probe).await.map(drop)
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
        let connected = self.client()?;
        Ok(match ids_of(&connected.client) {
            ids if ids == connected.ids => Arc::clone(&connected.topology),
            changed => topology_of(changed),
        })
    }

    fn client(&self) -> Result<Arc<Connected>, Failure> {
        let message = "the gateway has not connected to the cluster yet; retry later";
        let early = || Failure::new(ErrorKind::NotApplied, Reason::Unavailable, message);
        self.client.borrow().clone().ok_or_else(early)
    }
}

/// Tries until a seed answers, since nodes and gateways may be started in any order.
async fn connect(config: &GatewayConfig, security: ClientSecurity) -> Client {
    loop {
        let seeds = config.seeds.iter().cloned();
        match Client::connect_secured(security.clone(), config.client(), seeds).await {
            Ok(client) => {
                tracing::info!("connected to the cluster");
                return match &config.zone {
                    Some(zone) => client.with_zone(zone),
                    None => client,
                };
            }
            Err(error) => tracing::warn!(%error, "connecting to the cluster failed; will retry"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The ids of a cluster and of its predecessor, the cluster that it has replaced by a restore.
type ClusterIds = (Option<u64>, Option<u64>);

fn ids_of(client: &Client) -> ClusterIds {
    (client.cluster_id(), client.predecessor())
}

/// Returns a topology without nodes, which tells clients to send all requests to the gateway.
fn topology_of((cluster_id, predecessor): ClusterIds) -> Arc<Topology> {
    Arc::new(Topology::new(pb::Topology {
        cluster_id: cluster_id.unwrap_or(0),
        predecessor,
        front: true,
        ..pb::Topology::default()
    }))
}

/// Returns what the gateway tells the nodes about itself at intervals.
fn announcement(config: &GatewayConfig) -> Announcement {
    let mut announcement = Announcement::default();
    if let Some((_, port)) = config
        .redis_listen
        .as_ref()
        .and_then(|it| it.rsplit_once(':'))
    {
        let host = gethostname::gethostname();
        announcement.redis_address = format!("{}:{port}", host.to_string_lossy());
        announcement
            .redis_databases
            .clone_from(&config.redis_databases);
    }
    announcement
}

/// Publishes the client, and announces the gateway to the nodes for as long as the gateway runs.
async fn follow(
    client: Client,
    announcement: Announcement,
    sender: watch::Sender<Option<Arc<Connected>>>,
) {
    let publish = || {
        let ids = ids_of(&client);
        sender.send_replace(Some(Arc::new(Connected {
            client: client.clone(),
            topology: topology_of(ids),
            ids,
        })));
    };

    loop {
        // Again in each turn, since the client may have changed to another cluster.
        publish();
        // The next announcement makes up for a failed one.
        let _ = client
            .send::<Values>(&Trusted, announcement.request())
            .await;
        tokio::time::sleep(ANNOUNCE_EVERY).await;
    }
}

impl Store for Upstream {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        match requests.len() {
            1 => self.call_each(caller, requests),
            _ => self
                .call_together(caller, requests)
                .flatten_stream()
                .boxed(),
        }
    }

    fn cluster_id(&self) -> Option<u64> {
        self.client.borrow().as_ref()?.client.cluster_id()
    }

    fn predecessor(&self) -> Option<u64> {
        self.client.borrow().as_ref()?.client.predecessor()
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

const ANNOUNCE_EVERY: Duration = Duration::from_secs(3);
/// Time between attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Shorter than the usual timeout of an orchestrator's readiness probe.
const CONFIRM_MAX: Duration = Duration::from_millis(800);

#[cfg(test)]
mod tests {
    use dynamokv_api::{Action, Put};

    use super::*;

    fn unconnected() -> Upstream {
        let config = GatewayConfig::default();
        let (upstream, _) = Upstream::new(&config, ClientSecurity::default(), Arc::default());
        upstream
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_makes_no_further_attempt_after_a_pause() {
        // No heartbeat runs, so the wait between the attempts is a pause.
        let attempts = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            unreachable!("a second attempt");
        };
        let failure = unconnected().write_unless_paused(attempts).await;
        assert_eq!(failure.unwrap_err().kind, ErrorKind::Unknown);
    }

    #[tokio::test]
    async fn before_it_connects_a_gateway_knows_nothing_of_earlier_attempts() {
        let upstream = unconnected();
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
