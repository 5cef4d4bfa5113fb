use std::num::NonZeroU64;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use dynamokv_gossip::{Config, FORMAT_VERSION, Gossip, Header, LocalNode, RingState};
use dynamokv_ring::{Member, NodeId};
use tokio::time::advance;

use super::*;

const NOON: u64 = 1_800_000_000_000;
const DAY: i64 = 86_400_000;

/// The clock of the first member of a cluster.
struct Node {
    clock: Clock,
    ahead_ms: Arc<AtomicI64>,
    began: Instant,
}

impl Node {
    fn among(members: u64) -> Self {
        let began = Instant::now();
        let ahead_ms = Arc::new(AtomicI64::new(0));
        let local = LocalNode::new(NodeId(1), 1, "a:1");
        let now = began.into_std();
        let mut gossip = Gossip::new(Config::new("test"), local, Vec::new(), 1, now).unwrap();
        let mut ring_state = RingState::bootstrap(1, "test", 8, 3, Member::new(NodeId(1))).unwrap();
        ring_state.current.members = (1..=members).map(|id| Member::new(NodeId(id))).collect();
        gossip.set_ring_state(ring_state).unwrap();
        let ahead = Arc::clone(&ahead_ms);
        let machine = Arc::new(move || true_ms(began).wrapping_add_signed(ahead.load(Relaxed)));
        let clock = Clock::new(&NodeConfig::default(), machine, GossipHandle::new(gossip));
        Self {
            clock,
            ahead_ms,
            began,
        }
    }

    fn hears(&self, from: u64, ahead_ms: i64) {
        let response = Header {
            format: FORMAT_VERSION,
            cluster_name: "test".to_owned(),
            cluster_id: Some(1),
            from: NodeId(from),
            generation: 1,
            heartbeat: 1,
            address: "b:1".to_owned(),
            process: 1,
            interval: Duration::from_secs(1),
            wall_clock_ms: NonZeroU64::new(true_ms(self.began).wrapping_add_signed(ahead_ms)),
        };
        let now = Instant::now().into_std();
        let gossip = &self.clock.gossip;
        gossip.with(|gossip| gossip.measure_clock(now, now, &response));
    }

    /// The error of the corrected time in whole seconds, its basis, and whether it is confirmed.
    fn state(&self) -> (i64, Basis, bool) {
        let Reading { time, basis, .. } = self.clock.read();
        let error_s = time.now_ms.wrapping_sub(true_ms(self.began)) as i64 / 1_000;
        (error_s, basis, self.clock.confirmed_ms().is_some())
    }
}

fn true_ms(began: Instant) -> u64 {
    NOON + began.elapsed().as_millis() as u64
}

#[tokio::test(start_paused = true)]
async fn after_a_leap_or_a_long_stop_the_new_time_is_confirmed_two_minutes_later() {
    let node = Node::among(1);
    let is_held_once = async |error_s| {
        assert_eq!(node.state(), (error_s, Basis::Majority, false));
        advance(Duration::from_secs(119)).await;
        assert_eq!(node.state(), (error_s, Basis::Majority, false));
        advance(Duration::from_secs(1)).await;
        assert_eq!(node.state(), (error_s, Basis::Majority, true));
    };
    node.clock.note_stop(Duration::from_secs(90));
    assert_eq!(node.state(), (0, Basis::Majority, true));
    node.clock.note_stop(Duration::from_secs(3_600));
    is_held_once(0).await;
    advance(Duration::from_secs(3_600)).await;
    is_held_once(0).await;
    node.ahead_ms.store(DAY, Relaxed);
    is_held_once(86_400).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_keeps_the_time_of_the_others_whatever_its_clock_does() {
    let node = Node::among(3);
    node.ahead_ms.store(3_000, Relaxed);
    assert_eq!(node.state(), (3, Basis::Unheard, false));
    node.hears(2, 0);
    node.hears(3, 0);
    for ahead_ms in [3_000, DAY, -DAY] {
        node.ahead_ms.store(ahead_ms, Relaxed);
        assert_eq!(node.state(), (0, Basis::Majority, true));
        assert!(node.clock.disagreement().unwrap().contains("corrects"));
        assert_eq!(node.clock.doubt(), None);
        advance(Duration::from_secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_clocks_that_are_far_apart_neither_is_believed() {
    let node = Node::among(2);
    node.hears(2, DAY);
    assert_eq!(node.state(), (0, Basis::Disputed, false));
    node.hears(2, 0);
    assert_eq!(node.state(), (0, Basis::Majority, true));
    node.ahead_ms.store(-DAY, Relaxed);
    advance(Duration::from_secs(10)).await;
    assert_eq!(node.state(), (0, Basis::Kept, false));
}

#[test]
fn clocks_may_differ_by_half_of_the_spare_time_and_by_ten_minutes_at_most() {
    let skew = |hint_age_max_s, tombstone_grace_s| {
        skew_max(&NodeConfig {
            hint_age_max_s,
            tombstone_grace_s,
            ..NodeConfig::default()
        })
    };
    assert_eq!(skew_max(&NodeConfig::default()), SKEW_MAX);
    assert_eq!(skew(6, 12), Duration::from_secs(3));
    assert_eq!(skew(1, 2), Duration::from_millis(500));
}
