//! Writes the Prometheus metrics of gossip, the clock, the ring, hints and anti-entropy
//! (`exchange`). `local::metrics::catalogue` names and describes each.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv_antientropy::Prefix;
use dynamokv_coordinator::Membership;
use dynamokv_handoff::repair::{Hints, Repair};
use dynamokv_ring::NodeId;
use dynamokv_serve::metrics::Page;
use tokio::time::Instant;

use crate::base::Base;
use crate::base::view::awaiting_refill;
use crate::cluster::settings::backups;
use crate::local::metrics::catalogue as metric;
use crate::services::grpc::Services;

pub(super) fn write(page: &mut Page<'_>, service: &Services) -> fmt::Result {
    let base = &service.core;
    gossip(page, base)?;
    wall_clock(page, base)?;
    ring(page, base)?;
    let age_ms = backups::last(&base.metadata)
        .map(|backup| base.clock.now_ms().saturating_sub(backup.began_ms));
    page.gauges(
        &metric::BACKUP_AGE,
        age_ms.map(|ms| ([], ms as f64 / 1_000.0)),
    )?;
    let streaming = service.streaming.borrow().clone();
    let progress = streaming.map(|streaming| streaming.progress);
    let (gained, complete) = progress.map_or((0, 0), |now| (now.partitions, now.complete));
    page.gauge(&metric::TRANSFER_PARTITIONS, gained)?;
    page.gauge(&metric::TRANSFER_COMPLETE, complete)?;
    hints(page, &service.hints, service.core.clock.now_ms())?;
    page.counter(&metric::EXPIRED, service.expired.load(Relaxed))?;
    let waits = names(service.tombstone_gc.delays.get());
    let waits = waits
        .iter()
        .map(|(node, _)| ([("node", node.as_str())], 1.0));
    page.gauges(&metric::TOMBSTONES_WAIT, waits)?;
    exchange(page, &service.repair)
}

fn gossip(page: &mut Page<'_>, base: &Base) -> fmt::Result {
    let gossip = base.cluster.gossip();
    let (known, live) = gossip.with(|gossip| {
        let known = gossip
            .members()
            .filter(|state| !gossip.is_superseded(state));
        (known.count(), gossip.live_count())
    });
    page.gauge(&metric::NODES_KNOWN, known)?;
    page.gauge(&metric::NODES_LIVE, live)?;

    let counts = gossip.metrics();
    let phi = names(counts.phi.iter().map(|(node, phi)| (*node, *phi)));
    page.gauges(
        &metric::PHI,
        phi.iter()
            .map(|(node, phi)| ([("node", node.as_str())], *phi)),
    )?;
    page.gauge(&metric::SICKNESS, counts.sickness)?;

    page.counter(&metric::GOSSIP_ROUNDS, counts.rounds)?;
    let both = |out, r#in| {
        [
            ([("direction", "sent")], out),
            ([("direction", "received")], r#in),
        ]
    };
    let messages = both(counts.messages_sent, counts.messages_received);
    page.counters(&metric::GOSSIP_MESSAGES, messages)?;
    page.counters(
        &metric::GOSSIP_BYTES,
        both(counts.bytes_sent, counts.bytes_received),
    )?;
    page.counter(&metric::GOSSIP_FAILED, counts.exchanges_failed)?;
    page.counter(&metric::NODES_DOWN, counts.downs)?;
    page.counter(&metric::NODES_UP, counts.ups)
}

fn wall_clock(page: &mut Page<'_>, base: &Base) -> fmt::Result {
    let check = base.clock.check();
    page.gauge(&metric::CLOCK_AGREES, u32::from(check.agrees()))?;
    let reading = base.clock.read();
    let confirmed = base.clock.confirmed_ms();
    let correction_s = reading.correction_ms() as f64 / 1_000.0;
    page.gauge(&metric::CLOCK_CORRECTION, correction_s)?;
    let uncertainty_s = reading.time.uncertainty().as_secs_f64();
    page.gauge(&metric::CLOCK_UNCERTAINTY, uncertainty_s)?;
    page.gauge(&metric::CLOCK_CONFIRMED, u32::from(confirmed.is_some()))?;
    page.gauge(&metric::CLOCK_AHEAD, check.ahead_ms as f64 / 1_000.0)
}

fn ring(page: &mut Page<'_>, base: &Base) -> fmt::Result {
    let view = base.cluster.view();
    let ring = view.current.as_ref();
    let owned = ring.partition_ids().filter(|id| ring.owns(base.me, *id));
    page.gauge(&metric::PARTITIONS_OWNED, owned.count())?;
    page.gauge(&metric::PARTITIONS, ring.partitions())?;
    page.gauge(
        &metric::PARTITIONS_FORGOTTEN,
        awaiting_refill(&view).count(),
    )?;
    page.gauge(&metric::CHANGE, view.fence.number)?;
    page.gauge(&metric::CHANGE_OPEN, u32::from(view.next.is_some()))
}

fn hints(page: &mut Page<'_>, hints: &Hints, now_ms: u64) -> fmt::Result {
    // Other metrics report a store that cannot be read. Its values are left out here.
    let held = hints.targets().into_iter().filter_map(|target| {
        let held = hints.held(target).ok()?;
        Some((target, held))
    });
    let held = names(held);
    let each = |of: &dyn Fn(&dynamokv_handoff::Held) -> f64| -> Vec<_> {
        held.iter()
            .map(|(target, held)| ([("target", target.as_str())], of(held)))
            .collect()
    };
    page.gauges(&metric::HINTS, each(&|held| held.hints as f64))?;
    page.gauges(&metric::HINT_RANGES, each(&|held| held.slices as f64))?;
    let age = |since_ms: Option<u64>| since_ms.map_or(0, |ms| now_ms.saturating_sub(ms));
    let age_s = |since_ms| Duration::from_millis(age(since_ms)).as_secs_f64();
    page.gauges(&metric::HINTS_OLDEST, each(&|held| age_s(held.oldest_ms)))?;
    let delivered = names(hints.deliveries());
    let delivered = delivered.iter();
    page.counters(
        &metric::HINTS_DELIVERED,
        delivered.map(|(target, of)| ([("target", target.as_str())], of.objects)),
    )
}

fn exchange(page: &mut Page<'_>, repair: &Repair) -> fmt::Result {
    let rows = repair.led_pairs();
    let now = Instant::now();
    let longest =
        |times: &mut dyn Iterator<Item = Duration>| times.max().unwrap_or_default().as_secs_f64();
    let compared = rows.values().filter_map(|row| row.compared);
    let lag = longest(&mut compared.map(|at| now.saturating_duration_since(at)));
    page.gauge(&metric::EXCHANGE_LAG, lag)?;
    let never = rows.values().filter(|row| row.compared.is_none());
    page.gauge(&metric::EXCHANGE_NEVER, never.count())?;

    let ages: Vec<Duration> = rows.values().filter_map(|row| row.age(now)).collect();
    page.gauge(&metric::EXCHANGE_PAIRS_DIFFER, ages.len())?;
    page.gauge(&metric::EXCHANGE_DIFFERS, longest(&mut ages.into_iter()))?;

    let total = repair.exchanged();
    let both = |pulled, pushed| {
        [
            ([("direction", "pulled")], pulled),
            ([("direction", "pushed")], pushed),
        ]
    };
    page.counters(
        &metric::EXCHANGE_OBJECTS,
        both(total.objects_pulled, total.objects_pushed),
    )?;
    page.counters(
        &metric::EXCHANGE_BYTES,
        both(total.bytes_pulled, total.bytes_pushed),
    )?;

    page.gauge(&metric::KEYS, repair.trees().keys(Prefix::ROOT))?;
    let (counted, buckets) = repair.trees().ready_share();
    page.gauge(
        &metric::TREES_COUNTED,
        counted as f64 / buckets.max(1) as f64,
    )
}

/// Formats nodes as labels.
fn names<V>(rows: impl IntoIterator<Item = (NodeId, V)>) -> Vec<(String, V)> {
    let rows = rows.into_iter();
    rows.map(|(node, value)| (node.to_string(), value))
        .collect()
}
