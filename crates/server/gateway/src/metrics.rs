//! Answers the readiness probe of a gateway, and writes its metrics.

use std::fmt;
use std::sync::Arc;

use dynamokv_api::Store;
use dynamokv_client::Stats;
use dynamokv_http::{AdminTarget, Metric, Page};
use dynamokv_security::Guard;
use dynamokv_serve::{Budget, Limit, PauseDetector};
use prometheus_client::metrics::MetricType;
use tokio::time::Instant;

use crate::upstream::Upstream;

/// The parts of a gateway from which its readiness and its metrics are read.
#[derive(Clone)]
pub(crate) struct Scrape {
    pub(crate) upstream: Upstream,
    pub(crate) started: Instant,
    pub(crate) pauses: Arc<PauseDetector>,
    pub(crate) guard: Arc<Guard>,
    /// Number of ports that are open to everyone.
    pub(crate) open_ports: usize,
    pub(crate) redis_connections: Option<Limit>,
}

impl Scrape {
    fn certificate_problem(&self) -> Option<String> {
        let what = self.guard.credentials.as_ref()?.problem()?;
        Some(format!(
            "the certificate of this gateway needs attention: {what}"
        ))
    }
}

impl AdminTarget for Scrape {
    async fn ready(&self) -> Result<(), String> {
        // Clients refuse a certificate that has expired, or is not meant for a server.
        if self.guard.has_expired() || self.guard.lacks_server_auth() {
            return Err(self.certificate_problem().unwrap_or_default());
        }
        let answered = self.upstream.check_ready().await;
        answered.map_err(|failure| failure.message)
    }

    fn warnings(&self) -> Vec<String> {
        let foreign = (self.upstream.stats().nodes_foreign > 0).then(|| {
            "a node of another cluster has the address of a member; the log names it".to_owned()
        });
        self.certificate_problem()
            .into_iter()
            .chain(foreign)
            .collect()
    }

    /// A gateway cannot check access tokens, so the nodes confirm the callers of `/metrics`.
    fn confirming(&self) -> Option<&dyn Store> {
        Some(&self.upstream)
    }

    fn metrics(&self, page: &mut Page<'_>) -> fmt::Result {
        let labels = [("version", env!("CARGO_PKG_VERSION"))];
        page.gauges(&BUILD, [(labels, 1.0)])?;
        page.gauge(&UPTIME, self.started.elapsed().as_secs_f64())?;
        let (pauses, paused) = self.pauses.totals();
        page.counter(&PAUSES, pauses)?;
        page.counter(&PAUSED, paused.as_secs_f64())?;
        page.gauge(&OPEN_PORTS, self.open_ports)?;
        let credentials = self.guard.credentials.as_ref();
        let expires = credentials.and_then(|own| own.expires_in());
        page.gauges(
            &CERTIFICATE_EXPIRES,
            expires.map(|left| ([], left.as_secs_f64())),
        )?;
        let Stats {
            retries,
            hedges,
            nodes,
            nodes_avoided,
            nodes_foreign,
            cluster_changes,
            ..
        } = self.upstream.stats();
        page.gauge(&NODES, nodes)?;
        page.gauge(&NODES_AVOIDED, nodes_avoided)?;
        page.gauge(&NODES_FOREIGN, nodes_foreign)?;
        page.counter(&CLUSTER_CHANGES, cluster_changes)?;
        self.upstream
            .requests()
            .write(page, &REQUESTS, &REQUEST_SECONDS)?;
        let redis = self.redis_connections.as_ref().map(Limit::usage);
        page.gauge(&REDIS_CONNECTIONS, redis.map_or(0, |it| it.in_use))?;
        page.counter(&REDIS_CONNECTIONS_REFUSED, redis.map_or(0, |it| it.refused))?;
        page.counter(&RETRIES, retries)?;
        page.counter(&HEDGES, hedges)?;

        let budget = Budget::of_process();
        let usage = budget.usage();
        page.gauge(&BUDGET, usage.max)?;
        page.gauge(&BUDGET_USED, usage.in_use)?;
        page.counter(&BUDGET_REFUSED, usage.refused)?;
        page.counter(&BUDGET_CLOSED, budget.evictions())
    }
}

macro_rules! metrics {
    ($($id:ident: $kind:ident $name:literal $help:literal)*) => {
        $(const $id: Metric = Metric {
            name: concat!("dynamokv_gateway_", $name),
            kind: MetricType::$kind,
            help: $help,
        };)*
    };
}

metrics! {
    BUILD: Gauge "build" "Always 1; the label has the release of the gateway"
    UPTIME: Gauge "uptime_seconds" "Seconds since the gateway was started"
    PAUSES: Counter "pauses" "Times that the process has stood still or got no CPU time, and has then refused older writes"
    PAUSED: Counter "paused_seconds" "Seconds of those pauses, each measured between two heartbeats that are 0.25 s apart"
    OPEN_PORTS: Gauge "open_ports" "Ports that other machines can reach without authentication; 0 \
        if `insecure` is set"
    CERTIFICATE_EXPIRES: Gauge "certificate_expires_seconds" "Seconds until the earliest expiry \
        in this gateway's certificate chain; absent without TLS"
    NODES: Gauge "nodes" "Known members of the cluster; 0 until the gateway has connected"
    NODES_AVOIDED: Gauge "nodes_avoided" "Known members that failed recently; they are used only if no other is left"
    NODES_FOREIGN: Gauge "nodes_foreign" "Known members whose address a node of another cluster has"
    CLUSTER_CHANGES: Counter "cluster_changes" "Times that the gateway has followed its seeds to another cluster"
    REQUESTS: Counter "requests" "Requests forwarded by the gateway, by operation and outcome"
    REQUEST_SECONDS: Histogram "request_duration_seconds" "Latency of requests in seconds, including all attempts, by operation"
    REDIS_CONNECTIONS: Gauge "redis_connections" "Open connections of Redis clients"
    REDIS_CONNECTIONS_REFUSED: Counter "redis_connections_refused" "Connections of Redis clients that were refused at `connections-max`"
    RETRIES: Counter "retries" "Requests that the gateway retried"
    HEDGES: Counter "hedges" "Reads that were also sent to another replica because the first was slow"
    BUDGET: Gauge "memory_budget_bytes" "Memory for requests being read and replies not yet sent; 0 without a memory limit"
    BUDGET_USED: Gauge "memory_budget_used_bytes" "Part of the memory budget that is in use or reserved"
    BUDGET_REFUSED: Counter "memory_budget_refused" "Requests that were refused because the memory budget had no room"
    BUDGET_CLOSED: Counter "memory_budget_closed" "Stalled connections that were closed because others waited for their memory"
}
