//! Writes that arrived before a pause of the process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_coordinator::{Config, Error, PauseDetector};
use dynamokv_ring::NodeId;
use tokio::time::Instant;

use crate::support::{Cluster, Fault, get, key, nothing_seen, put, texts};

/// A detector whose clock can jump ahead, as after a pause: no timer has run then.
fn pauses(ahead_ms: &Arc<AtomicU64>) -> Arc<PauseDetector> {
    let pauses = PauseDetector::default();
    let ahead_ms = Arc::clone(ahead_ms);
    pauses.set_clock(Arc::new(move || {
        Instant::now() + Duration::from_millis(ahead_ms.load(Relaxed))
    }));
    Arc::new(pauses)
}

#[tokio::test(start_paused = true)]
async fn a_write_from_before_a_pause_is_not_begun_after_it() {
    let ahead_ms = Arc::new(AtomicU64::new(0));
    let pauses = pauses(&ahead_ms);
    let running = Arc::clone(&pauses);
    tokio::spawn(async move { running.run().await });
    let cluster = Cluster::with_pause_detector(4, &Config::default(), &pauses);
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    let outside = (1..=4).map(NodeId).find(|id| !owners.contains(id)).unwrap();
    let through = cluster.coordinator(outside);
    through
        .put(put("k", "before", &nothing_seen()))
        .await
        .unwrap();

    for owner in &owners {
        cluster.fault(*owner, Some(Fault::NoConnection));
    }
    let mut request = put("k", "old", &nothing_seen());
    request.options.timeout = Some(Duration::from_secs(60));
    let waiting = tokio::spawn(async move { through.put(request).await });
    tokio::time::sleep(Duration::from_millis(600)).await;
    ahead_ms.store(800, Relaxed);
    let error = waiting.await.unwrap().unwrap_err();
    assert!(matches!(error, Error::TooLate), "{error}");

    // Writes after the pause are admitted.
    for owner in &owners {
        cluster.fault(*owner, None);
    }
    let through = cluster.coordinator(owners[0]);
    through.put(put("k", "new", &nothing_seen())).await.unwrap();
    let read = through.get(get("k")).await.unwrap();
    assert_eq!(texts(&read.state), ["before", "new"]);
}

#[tokio::test(start_paused = true)]
async fn time_without_a_heartbeat_counts_towards_the_timeout() {
    let ahead_ms = Arc::new(AtomicU64::new(0));
    let pauses = pauses(&ahead_ms);
    let cluster = Cluster::with_pause_detector(3, &Config::default(), &pauses);
    let through = cluster.coordinator(NodeId(1));
    ahead_ms.store(500, Relaxed);
    for (timeout_ms, applied) in [(400, false), (600, true)] {
        let mut request = put("k", "v", &nothing_seen());
        request.options.timeout = Some(Duration::from_millis(timeout_ms));
        let result = through.put(request).await;
        assert_eq!(result.is_ok(), applied, "{timeout_ms}: {result:?}");
    }
}
