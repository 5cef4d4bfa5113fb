//! A node compares its wall clock with those of the members it has heard from.

use std::time::{Duration, Instant};

use crate::support::{SECOND, address, exchange, machine, syn_of};
use dynamokv_gossip_core::{ClockCheck, Gossip, RingState};
use dynamokv_ring::{Member, NodeId};
use proptest::prelude::*;

const PERMITTED: Duration = Duration::from_secs(60);
const NOON: i64 = 1_800_000_000_000;

/// Creates members of one cluster that have all heard from each other. Their clocks are ahead of
/// noon by these milliseconds.
fn members(ahead: &[i64], now: Instant) -> Vec<Gossip> {
    let ids = 1..=ahead.len() as u64;
    let mut ring_state = RingState::bootstrap(1, "test", 8, 3, Member::new(NodeId(1))).unwrap();
    ring_state.current.members = ids.clone().map(|id| Member::new(NodeId(id))).collect();
    let all: Vec<u64> = ids.clone().collect();
    let mut nodes: Vec<Gossip> = ids.map(|id| machine(id, &all, now)).collect();
    for (node, ahead) in nodes.iter_mut().zip(ahead) {
        node.set_ring_state(ring_state.clone()).unwrap();
        node.set_wall_clock(now, (NOON + ahead) as u64);
    }
    for _ in 0..2 {
        for from in 0..nodes.len() {
            for to in (0..nodes.len()).filter(|to| *to != from) {
                let [from, to] = nodes.get_disjoint_mut([from, to]).unwrap();
                assert!(exchange(from, to, now).is_empty());
            }
        }
    }
    nodes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn clocks_agree_within_the_permitted_difference(
        ahead in prop::collection::vec(-150_000i64..150_000, 1..6),
        later in 0u64..10_000,
    ) {
        let start = Instant::now();
        let nodes = members(&ahead, start);
        // All clocks go on, and so do the stored readings.
        let now = start + Duration::from_millis(later);
        for (node, own) in nodes.iter().zip(&ahead) {
            let check = node.check_clock(now, (NOON + own) as u64 + later, PERMITTED);
            prop_assert_eq!(check.heard, ahead.len());
            let same = ahead.iter().filter(|theirs| (own - **theirs).abs() <= 60_000);
            prop_assert_eq!(check.agreeing, same.count());
        }
    }
}

#[test]
fn only_the_wrong_clock_of_three_disagrees() {
    let now = Instant::now();
    let year: i64 = 365 * 24 * 3_600_000;
    let ahead = [0, 5, year];
    let nodes = members(&ahead, now);
    let checks: Vec<ClockCheck> = nodes
        .iter()
        .zip(ahead)
        .map(|(node, ahead)| node.check_clock(now, (NOON + ahead) as u64, PERMITTED))
        .collect();
    assert_eq!(
        checks.iter().map(ClockCheck::agrees).collect::<Vec<_>>(),
        [true, true, false]
    );
    assert_eq!(checks[2].ahead_ms, year);
    // A corrected clock counts at once, without another message.
    assert!(nodes[2].check_clock(now, NOON as u64, PERMITTED).agrees());
    // A clock that jumps is noticed as soon.
    assert!(!nodes[0].check_clock(now, 7, PERMITTED).agrees());
}

#[test]
fn a_single_node_agrees_and_two_must_agree() {
    let now = Instant::now();
    let alone = &members(&[0], now)[0];
    let check = alone.check_clock(now, 7, PERMITTED);
    assert!(check.agrees());
    assert_eq!((check.heard, check.ahead_ms), (1, 0));
    let two = members(&[0, -90_000], now);
    assert!(!two[0].check_clock(now, NOON as u64, PERMITTED).agrees());
}

#[test]
fn only_members_that_send_their_clock_count() {
    let now = Instant::now();
    let mut node = members(&[0], now).remove(0);
    let mut outsider = machine(9, &[1], now);
    outsider.set_wall_clock(now, 7);
    for _ in 0..2 {
        assert!(exchange(&mut outsider, &mut node, now + SECOND).is_empty());
    }
    assert!(node.member(NodeId(9)).is_some(), "{} is known", address(9));
    assert_eq!(node.check_clock(now, NOON as u64, PERMITTED).heard, 1);
}

/// Lets `asking` measure the clock of `asked`, by messages that take `there` and `back`.
fn measure(
    nodes: &mut [Gossip],
    [asking, asked]: [usize; 2],
    sent: Instant,
    [there, back]: [u64; 2],
) {
    let [from, to] = nodes.get_disjoint_mut([asking, asked]).unwrap();
    let syn = syn_of(from, to.local().profile.address.clone(), sent);
    let answered = sent + Duration::from_millis(there);
    let response = to.handle(answered, syn).unwrap().unwrap();
    let arrived = answered + Duration::from_millis(back);
    from.measure_clock(sent, arrived, response.header());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_node_is_certain_of_a_time_that_another_one_knows_to_be_ahead(
        ahead in prop::collection::vec(prop_oneof![-50i64..50, -100_000i64..100_000], 1..7),
        delays in prop::collection::vec([0u64..400, 0u64..400], 36),
    ) {
        let start = Instant::now();
        let mut nodes = members(&ahead, start);
        let count = nodes.len();
        for (nth, delays) in (0..count * count).zip(delays) {
            let pair = [nth / count, nth % count];
            if pair[0] != pair[1] {
                measure(&mut nodes, pair, start + SECOND * nth as u32, delays);
            }
        }
        let now = start + 40 * SECOND;
        let noon = NOON + 40_000;
        let times = nodes.iter().zip(&ahead);
        let times = times.map(|(node, own)| node.cluster_time(now, (noon + own) as u64));
        let times: Vec<_> = times.collect();
        let mut sorted = ahead.clone();
        sorted.sort_unstable();
        let median = (noon + sorted[(count - 1) / 2]) as u64;
        for time in &times {
            prop_assert!(time.now_ms.abs_diff(median) < 410, "{time:?}");
            prop_assert!(times.iter().all(|other| time.earliest_ms < other.latest_ms));
        }
    }
}

#[test]
fn a_slow_response_neither_moves_a_right_clock_nor_widens_what_is_known() {
    let start = Instant::now();
    let mut nodes = members(&[0, 0], start);
    let time = |nodes: &[Gossip], second: u32| {
        let ms = NOON as u64 + u64::from(second) * 1_000;
        let time = nodes[0].cluster_time(start + SECOND * second, ms);
        (time.now_ms - ms, time.uncertainty().as_millis())
    };
    measure(&mut nodes, [0, 1], start, [0, 900]);
    assert!(matches!(time(&nodes, 1), (0, 900..910)));
    measure(&mut nodes, [0, 1], start + SECOND, [1, 1]);
    measure(&mut nodes, [0, 1], start + 2 * SECOND, [900, 0]);
    assert!(matches!(time(&nodes, 3), (0, ..10)));
}
