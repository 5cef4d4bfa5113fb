//! When a circuit breaker opens, probes and closes.

use std::time::{Duration, Instant};

use dynamokv_quorum::Breakers;
use dynamokv_quorum::PeerHealth::{Healthy, Impaired, Silent, Unreachable};
use dynamokv_ring::NodeId;

const PEER: NodeId = NodeId(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PENALTY_MIN: Duration = Duration::from_millis(200);
const RELAPSE_WITHIN: Duration = Duration::from_secs(10);

#[test]
fn a_peer_that_answers_only_probes_is_avoided_for_longer_each_time() {
    let mut breakers = Breakers::default();
    let mut now = Instant::now();
    for penalty in [200, 400, 800, 1_600, 3_200, 5_000, 5_000].map(Duration::from_millis) {
        assert_eq!(breakers.failed(PEER, now), Some(penalty));
        assert_eq!(breakers.failed(PEER, now), None, "a concurrent request");
        assert!(breakers.is_avoided(PEER) && !breakers.is_avoided(NodeId(2)));

        now += penalty;
        assert_eq!(breakers.probed(PEER, Healthy, now), None);
        assert!(!breakers.avoids_any());
    }

    now += RELAPSE_WITHIN;
    assert_eq!(breakers.failed(PEER, now), Some(PENALTY_MIN));
}

#[test]
fn a_suspected_peer_is_avoided_only_while_it_fails_its_probes() {
    let mut breakers = Breakers::default();
    let mut now = Instant::now();
    assert_eq!(breakers.suspect(PEER, now), Some(Duration::ZERO));
    assert_eq!(breakers.suspect(PEER, now), None);
    assert_eq!(breakers.probed(PEER, Healthy, now), None);
    assert_eq!(breakers.suspect(PEER, now), Some(PROBE_INTERVAL));
    assert!(!breakers.avoids_any());

    for found in [Impaired, Unreachable, Impaired, Healthy] {
        now += PROBE_INTERVAL;
        let pause = breakers.probed(PEER, found, now);
        assert_eq!(pause, (found != Healthy).then_some(PROBE_INTERVAL));
        assert_eq!(breakers.health(PEER), found);
    }
}

#[test]
fn a_probe_that_was_under_way_does_not_undo_a_failure() {
    let mut breakers = Breakers::default();
    let now = Instant::now();
    assert!(breakers.suspect(PEER, now).is_some());
    assert_eq!(breakers.failed(PEER, now), None);
    assert_eq!(breakers.health(PEER), Silent);

    assert_eq!(breakers.probed(PEER, Healthy, now), Some(PENALTY_MIN));
    assert!(breakers.is_avoided(PEER));
}
