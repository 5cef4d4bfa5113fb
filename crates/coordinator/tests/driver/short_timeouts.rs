//! The short timeout of one client ends its own wait, and is not held against healthy nodes.

use std::time::Duration;

use dynamokv_coordinator::{Config, PutRequest, QuorumMode};
use dynamokv_ring::NodeId;
use tokio::time::{Instant, sleep};

use crate::support::{Cluster, Fault, get, key, nothing_seen, put, texts};

const TIMEOUT: Duration = Duration::from_millis(5);
const HEALTHY: Fault = Fault::Delayed(Duration::from_millis(20));

/// Returns a cluster of four nodes in one zone, the owners of the key `k`, and the other node.
fn cluster(of_owners: Fault) -> (Cluster, Vec<NodeId>, NodeId) {
    let cluster = Cluster::new(4, &Config::default()).in_one_zone();
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    let outside = (1..=4).map(NodeId).find(|id| !owners.contains(id)).unwrap();
    for owner in &owners {
        cluster.fault(*owner, Some(of_owners));
    }
    (cluster, owners, outside)
}

fn hasty_put(quorum: usize) -> PutRequest {
    let mut request = put("k", "v", &nothing_seen());
    request.options.timeout = Some(TIMEOUT);
    request.options.quorum = Some(quorum);
    request
}

fn has_hint(cluster: &Cluster, target: NodeId) -> bool {
    (1..=4).any(|holder| cluster.holds_for(NodeId(holder), "k", target))
}

#[tokio::test(start_paused = true)]
async fn healthy_replicas_get_their_copies_and_no_hints() {
    for quorum in [1, 3] {
        let (cluster, owners, _) = cluster(HEALTHY);
        let began = Instant::now();
        let reply = cluster.coordinator(owners[0]).put(hasty_put(quorum)).await;
        assert_eq!(reply.is_ok(), quorum == 1);
        assert!(began.elapsed() <= TIMEOUT);

        sleep(Config::default().timeout).await;
        assert_eq!(cluster.misses_reported(owners[0]), 0);
        for owner in owners {
            assert!(!has_hint(&cluster, owner));
            let copy = cluster.replica(owner).own_copy(&key("k")).unwrap();
            assert_eq!(texts(&copy.state), ["v"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_replicas_still_get_hints_and_are_reported() {
    for quorum in [1, 3] {
        let (cluster, owners, _) = cluster(Fault::Stalled);
        let reply = cluster.coordinator(owners[0]).put(hasty_put(quorum)).await;
        assert_eq!(reply.is_ok(), quorum == 1);

        sleep(3 * Config::default().slow_after).await;
        assert!(cluster.misses_reported(owners[0]) > 0);
        assert!(has_hint(&cluster, owners[1]) && has_hint(&cluster, owners[2]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_replica_of_another_zone_is_only_suspected_until_it_had_more_time() {
    let config = Config::default();
    let cluster = Cluster::new(4, &config);
    let owners = cluster.ring.owners(key("k").token()).to_vec();
    let through = cluster.coordinator(owners[0]);
    cluster.fault(owners[1], Some(Fault::Stalled));

    through.put(hasty_put(1)).await.unwrap();
    sleep(3 * config.slow_after).await;
    assert!(has_hint(&cluster, owners[1]));
    assert!(cluster.suspects(owners[0], owners[1]));
    assert_eq!(cluster.misses_reported(owners[0]), 0);

    // No fallback can end a strict write before its timeout.
    let mut slow_put = hasty_put(3);
    slow_put.options.mode = QuorumMode::Strict;
    slow_put.options.timeout = Some(3 * config.slow_after);
    through.put(slow_put).await.unwrap_err();
    sleep(config.timeout).await;
    assert!(cluster.misses_reported(owners[0]) > 0);
}

#[tokio::test(start_paused = true)]
async fn reads_and_forwarded_writes_report_only_what_fails_before_the_timeout() {
    for fault in [HEALTHY, Fault::NoConnection, Fault::Cut] {
        let (cluster, _, outside) = cluster(fault);
        let through = cluster.coordinator(outside);
        let mut read = get("k");
        read.options.timeout = Some(TIMEOUT);

        through.get(read).await.unwrap_err();
        through.put(hasty_put(2)).await.unwrap_err();
        assert_eq!(cluster.misses_reported(outside) > 0, fault == Fault::Cut);
    }
}
