//! What monitoring reads of a node: its Prometheus metrics, and its readiness.

mod cluster;
#[cfg(feature = "http")]
mod probes;
mod storage;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_rpc::{Health, Load, Usage};
use dynamokv_serve::metrics::{self, Page};
use dynamokv_serve::{Budget, Limit};

use crate::local::metrics::catalogue as metric;
use crate::local::problems::{Kind, Problem};
use crate::services::grpc::Services;
use crate::services::health;

/// Everything that a scrape reads.
#[derive(Clone)]
pub(crate) struct Scrape {
    pub(crate) service: Arc<Services>,
    pub(crate) load: Load,
    pub(crate) redis_connections: Option<Limit>,
    /// The gRPC health service, which also knows whether the server is starting or stopping.
    pub(crate) health: Health,
}

impl Scrape {
    /// Returns the page of `/metrics`.
    pub(crate) fn text(self) -> String {
        // A string takes all text.
        metrics::text(move |page| self.write(page)).unwrap_or_default()
    }

    /// O(members + partitions + hints). Reads the hint log.
    fn write(&self, page: &mut Page<'_>) -> fmt::Result {
        self.node(page)?;
        self.service.gate.requests.write(page)?;
        self.service.gate.watches.write(page)?;
        let hottest = self.service.hottest();
        let largest = self.service.largest();
        for (metric, keys) in [(metric::HOTTEST, hottest), (metric::LARGEST, largest)] {
            // Only the top key is reported, and its label names only the keyspace.
            let first = keys.first();
            page.gauges(
                &metric,
                first.map(|key| ([("keyspace", &*key.keyspace)], key.amount)),
            )?;
        }
        let operations = self.service.core.coordinator.drain().len();
        page.gauge(&metric::OPERATIONS, operations)?;
        self.load(page)?;
        cluster::write(page, &self.service)?;
        storage::write(page, &self.service.core)
    }

    fn node(&self, page: &mut Page<'_>) -> fmt::Result {
        let config = &self.service.core.config;
        let me = self.service.core.me.to_string();
        let labels = [
            ("node", me.as_str()),
            ("name", &config.name),
            ("cluster", &config.cluster),
            ("version", env!("CARGO_PKG_VERSION")),
        ];
        page.gauges(&metric::BUILD, [(labels, 1.0)])?;
        page.gauge(
            &metric::UPTIME,
            self.service.gate.started.elapsed().as_secs_f64(),
        )?;

        let (pauses, paused) = self.service.core.pauses.totals();
        page.counter(&metric::PAUSES, pauses)?;
        page.counter(&metric::PAUSED, paused.as_secs_f64())?;
        let held = self.service.core.coordinator.pace().held();
        page.counter(&metric::BACKGROUND_HELD, held.as_secs_f64())?;

        let certificate = health::certificate::in_use(&self.service.health);
        let expires = certificate.map(|in_use| ([], in_use.expires_in.as_secs_f64()));
        page.gauges(&metric::CERTIFICATE_EXPIRES, expires)?;
        self.memory(page)?;
        let report = health::report(&self.service.health);
        let is_ready = self.health.is_ready() && !report.iter().any(Problem::is_not_ready);
        page.gauge(&metric::READY, u32::from(is_ready))?;
        problems(page, &report)
    }

    fn memory(&self, page: &mut Page<'_>) -> fmt::Result {
        let memory = self.service.health.memory.get();
        let resident = memory.and_then(|memory| memory.resident_bytes());
        page.gauge(&metric::MEMORY_RESIDENT, resident.unwrap_or(0))?;
        let reading = memory.and_then(|memory| memory.reading());
        let (used, limit) = reading.map_or((0, 0), |reading| (reading.used, reading.limit));
        page.gauge(&metric::MEMORY_USED, used)?;
        page.gauge(&metric::MEMORY_LIMIT, limit)?;

        let budget = Budget::of_process();
        let usage = budget.usage();
        page.gauge(&metric::BUDGET, usage.max)?;
        page.gauge(&metric::BUDGET_USED, usage.in_use)?;
        page.counter(&metric::BUDGET_REFUSED, usage.refused)?;
        page.counter(&metric::BUDGET_CLOSED, budget.evictions())
    }

    fn load(&self, page: &mut Page<'_>) -> fmt::Result {
        let gates = [
            ("client", self.load.client_requests()),
            ("peer", self.load.peer_requests()),
        ];
        let each = |of: fn(&Usage) -> f64| {
            gates
                .iter()
                .map(move |(of_whom, usage)| ([("of", *of_whom)], of(usage)))
        };
        page.gauges(&metric::IN_FLIGHT, each(|usage| usage.in_use as f64))?;
        page.gauges(&metric::IN_FLIGHT_MAX, each(|usage| usage.max as f64))?;
        let refused = gates
            .iter()
            .map(|(of, usage)| ([("of", *of)], usage.refused));
        page.counters(&metric::REFUSED, refused)?;
        let connections = self.load.connections();
        page.gauge(&metric::CONNECTIONS, connections.in_use)?;
        page.gauge(&metric::CONNECTIONS_MAX, connections.max)?;
        page.counter(&metric::CONNECTIONS_REFUSED, connections.refused)?;

        let redis = self.redis_connections.as_ref().map(Limit::usage);
        page.gauge(&metric::REDIS_CONNECTIONS, redis.map_or(0, |it| it.in_use))?;
        page.counter(
            &metric::REDIS_CONNECTIONS_REFUSED,
            redis.map_or(0, |it| it.refused),
        )
    }
}

/// Writes the number of problems of each kind, and the age of the oldest. Every kind has a value,
/// so that alerts find the metric.
fn problems(page: &mut Page<'_>, report: &[Problem]) -> fmt::Result {
    let each = |value: fn(&[Duration]) -> f64| {
        Kind::ALL.iter().map(move |kind| {
            let of_kind = report.iter().filter(|problem| problem.kind == *kind);
            let last: Vec<Duration> = of_kind.map(|problem| problem.lasts).collect();
            ([("kind", kind.name())], value(&last))
        })
    };
    page.gauges(&metric::PROBLEMS, each(|last| last.len() as f64))?;
    let oldest = |last: &[Duration]| last.iter().max().map_or(0.0, Duration::as_secs_f64);
    page.gauges(&metric::PROBLEMS_OLDEST, each(oldest))
}
