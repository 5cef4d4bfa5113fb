//! Rules of the gossip protocol, tested with single exchanges: which nodes are refused, and what is
//! reported.

use std::time::{Duration, Instant};

use crate::support::{SECOND, address, events, exchange, local, machine, machine_of, syn_of};
use dynamokv_gossip_core::{
    Config, Error, Event, Gossip, Heartbeat, KEY_CHANGE, KEY_REMOVE, LocalNode, Message, Refusal,
    RingState, Status,
};
use dynamokv_ring::{Member, NodeId};

fn bootstrapped(id: u64, cluster_id: u64, now: Instant) -> Gossip {
    let mut node = machine(id, &[], now);
    let ring_state =
        RingState::bootstrap(cluster_id, "test", 8, 3, Member::new(NodeId(id))).unwrap();
    node.set_ring_state(ring_state).unwrap();
    node
}

#[test]
fn a_node_of_another_cluster_name_is_refused() {
    let now = Instant::now();
    let mut ours = machine(1, &[], now);
    let seeds = vec![address(1)];
    let mut theirs = Gossip::new(Config::new("other"), local(2, 1), seeds, 2, now).unwrap();
    let errors = exchange(&mut theirs, &mut ours, now);
    assert!(
        matches!(&errors[..], [Error::WrongClusterName { .. }]),
        "{errors:?}"
    );
    assert_eq!(errors[0].refusal(), Refusal::WrongClusterName);
    assert_eq!(ours.members().count(), 1);
}

#[test]
fn another_cluster_with_the_same_name_is_refused() {
    let now = Instant::now();
    let mut ours = bootstrapped(1, 5, now);
    let mut theirs = bootstrapped(2, 6, now);
    let syn = Message::Ping(header_of(&mut theirs, now));
    assert_eq!(
        ours.handle(now, syn),
        Err(Error::WrongClusterId { ours: 5, theirs: 6 })
    );
}

/// Returns the header of a node's response.
fn header_of(machine: &mut Gossip, now: Instant) -> dynamokv_gossip_core::Header {
    let mut prober = crate::support::machine(77, &[machine.id().0], now);
    let syn = syn_of(&mut prober, machine.local().profile.address.clone(), now);
    machine.handle(now, syn).unwrap().unwrap().header().clone()
}

#[test]
fn a_newer_format_is_refused() {
    let now = Instant::now();
    let mut ours = machine(1, &[], now);
    let mut theirs = machine(2, &[1], now);
    let Message::Syn(mut syn) = syn_of(&mut theirs, address(1), now) else {
        unreachable!()
    };
    syn.header.format = 99;
    let error = ours.handle(now, Message::Syn(syn)).unwrap_err();
    assert_eq!(error.refusal(), Refusal::FormatTooNew);
}

#[test]
fn a_waiting_node_takes_the_ring_state_of_its_seed() {
    let now = Instant::now();
    let mut seed = bootstrapped(1, 5, now);
    let mut waiting = machine(2, &[1], now);
    assert!(exchange(&mut waiting, &mut seed, now).is_empty());
    assert_eq!(waiting.ring_state(), seed.ring_state());
    assert!(events(&mut waiting).contains(&Event::RingStateChanged));
}

#[test]
fn ring_state_of_another_cluster_name_are_refused() {
    let now = Instant::now();
    let mut node = machine(1, &[], now);
    let ring_state = RingState::bootstrap(5, "other", 8, 3, Member::new(NodeId(1))).unwrap();
    assert!(matches!(
        node.set_ring_state(ring_state),
        Err(Error::WrongClusterName { .. })
    ));
}

/// Returns a witness, and node 2, which it has seen for five seconds.
fn met(now: &mut Instant) -> (Gossip, Gossip) {
    let mut witness = machine(1, &[], *now);
    let mut first = machine_of(local(2, 1), &[1], *now);
    for _ in 0..5 {
        exchange(&mut first, &mut witness, *now);
        first.tick(*now);
        *now += SECOND;
    }
    (witness, first)
}

/// Returns a run of node 2 at another address.
fn elsewhere(generation: u64, seed: u64, now: Instant) -> Gossip {
    let mut local = local(2, generation);
    local.profile.address = "elsewhere:1".to_owned();
    machine_of(local, &[seed], now)
}

#[test]
fn a_second_node_with_a_live_id_is_refused_and_reported() {
    for generation in [1, 2] {
        let mut now = Instant::now();
        let (mut witness, _first) = met(&mut now);
        let mut double = elsewhere(generation, 1, now);
        let errors = exchange(&mut double, &mut witness, now);
        assert!(
            matches!(&errors[..], [Error::IdConflict { .. }]),
            "{errors:?}"
        );
        let conflict = Event::IdConflict {
            id: NodeId(2),
            known: address(2),
            other: "elsewhere:1".to_owned(),
        };
        assert!(events(&mut witness).contains(&conflict));
        assert_eq!(witness.address_of(NodeId(2)), Some(address(2).as_str()));
        exchange(&mut double, &mut witness, now);
        assert!(!events(&mut witness).contains(&conflict), "reported once");
        let claimed = |witness: &Gossip| witness.conflicts(2 * SECOND).count();
        assert_eq!(claimed(&witness), 1);
        witness.tick(now + 3 * SECOND);
        assert_eq!(claimed(&witness), 0, "the second node is silent");
    }
}

#[test]
fn a_restart_at_another_address_is_accepted_once_the_old_one_is_silent() {
    let mut now = Instant::now();
    let (mut witness, mut first) = met(&mut now);
    now += 5 * SECOND;
    let errors = exchange(&mut elsewhere(1, 1, now), &mut witness, now);
    assert!(
        matches!(&errors[..], [Error::IdConflict { .. }]),
        "a process never moves: {errors:?}"
    );
    let mut moved = elsewhere(2, 1, now);
    let errors = exchange(&mut moved, &mut witness, now);
    assert!(
        matches!(&errors[..], [Error::IdConflict { .. }]),
        "the other one may live: {errors:?}"
    );
    for _ in 0..3 {
        witness.report_failure(NodeId(2), now);
    }
    assert_eq!(witness.conflicts(SECOND).count(), 1);
    assert!(exchange(&mut moved, &mut witness, now).is_empty());
    assert_eq!(witness.address_of(NodeId(2)), Some("elsewhere:1"));
    assert_eq!(witness.conflicts(SECOND).count(), 0, "it has moved");

    // The old process, if it still runs, learns of it.
    let errors = exchange(&mut first, &mut witness, now);
    assert!(errors.is_empty() || matches!(&errors[..], [Error::IdConflict { .. }]));
    now += SECOND;
    let told = events(&mut first).into_iter().chain(events(&mut witness));
    assert!(
        told.into_iter()
            .any(|event| matches!(event, Event::IdConflict { .. }))
    );
}

#[test]
fn a_node_that_meets_its_own_id_reports_it() {
    let now = Instant::now();
    let mut one = machine_of(local(2, 1), &[], now);
    let errors = exchange(&mut elsewhere(3, 2, now), &mut one, now);
    assert!(
        matches!(&errors[..], [Error::IdConflict { .. }]),
        "{errors:?}"
    );
    assert!(
        events(&mut one)
            .iter()
            .any(|event| matches!(event, Event::IdConflict { .. }))
    );
}

#[test]
fn a_node_may_be_its_own_seed() {
    let now = Instant::now();
    let seeds = vec!["alias:1".to_owned()];
    let mut node = Gossip::new(crate::support::config(), local(1, 1), seeds, 1, now).unwrap();
    let syn = syn_of(&mut node, "alias:1".to_owned(), now);
    assert_eq!(node.handle(now, syn), Ok(None));
    assert!(events(&mut node).is_empty());
}

#[test]
fn a_restored_node_learns_of_its_greater_generation() {
    // Restored to an older generation, and to the one that the cluster remembers.
    for restored in [3, 7] {
        let now = Instant::now();
        let mut witness = machine(1, &[], now);
        let mut before = machine_of(local(2, 7), &[1], now);
        before.set_kv("colour", "red").unwrap();
        (0..9).for_each(|_| drop(before.tick(now)));
        exchange(&mut before, &mut witness, now);

        let mut after = machine_of(local(2, restored), &[1], now);
        let syn = after.tick(now).remove(0).message;
        crate::support::deliver(&mut after, &mut witness, syn, now);
        let ahead = Event::GenerationAhead { seen: 7 };
        assert!(
            events(&mut after).contains(&ahead),
            "restored to {restored}"
        );
        assert!(after.raise_generation(restored).is_err());
        after.raise_generation(8).unwrap();
        exchange(&mut after, &mut witness, now);
        assert_eq!(witness.member(NodeId(2)).unwrap().generation, 8);
    }
}

/// Returns a run of node 2 that counts its heartbeats across restarts.
fn counting(generation: u64, heartbeats_before: u64, now: Instant) -> Gossip {
    let life = LocalNode {
        heartbeats_before: Some(heartbeats_before),
        ..local(2, generation)
    };
    machine_of(life, &[1], now)
}

#[test]
fn a_node_with_fewer_heartbeats_than_received_is_refused() {
    let now = Instant::now();
    let mut witness = machine(1, &[], now);
    let mut before = counting(7, 100, now);
    (0..8).for_each(|_| drop(before.tick(now)));
    exchange(&mut before, &mut witness, now);
    assert_eq!(witness.heartbeats(NodeId(2)), Some(109));

    let mut copy = counting(8, 107, now);
    let errors = exchange(&mut copy, &mut witness, now);
    let refused = Error::LostMemory {
        id: NodeId(2),
        known: 109,
        given: 108,
    };
    assert_eq!(errors.first(), Some(&refused));
    assert_eq!(refused.refusal(), Refusal::LostMemory);
    assert!(!copy.is_known_to(NodeId(1)));
    // A third node, which the restored one met first, does not accept it either.
    let mut third = machine(3, &[2, 1], now);
    assert_eq!(exchange(&mut third, &mut copy, now), []);
    assert_eq!(exchange(&mut copy, &mut third, now), []);
    assert!(copy.is_known_to(NodeId(3)));
    exchange(&mut third, &mut witness, now);
    assert_eq!(witness.member(NodeId(2)).unwrap().generation, 7);
    // The third node gets the right state, so that the two can agree.
    exchange(&mut witness, &mut third, now);
    assert_eq!(third.member(NodeId(2)).unwrap().generation, 7);
    assert_eq!(third.heartbeats(NodeId(2)), Some(109));
    let refused = exchange(&mut copy, &mut third, now);
    assert!(matches!(&refused[0], Error::LostMemory { .. }));

    let mut after = counting(8, 109, now);
    assert_eq!(exchange(&mut after, &mut witness, now), []);
    assert_eq!(witness.member(NodeId(2)).unwrap().generation, 8);
    assert!(!after.is_known_to(NodeId(1)), "it has not said so yet");
    assert_eq!(exchange(&mut after, &mut witness, now), []);
    assert!(after.is_known_to(NodeId(1)));
}

#[test]
fn a_copy_from_before_the_last_start_learns_of_that_start() {
    let mut now = Instant::now();
    let mut witness = machine(1, &[], now);
    let mut lost = counting(7, 120, now);
    exchange(&mut lost, &mut witness, now);
    for _ in 0..100 {
        now += SECOND;
        witness.tick(now);
    }
    // With the same generation and version that the witness knows.
    let mut copy = counting(7, 100, now);
    exchange(&mut copy, &mut witness, now);
    exchange(&mut copy, &mut witness, now);
    assert!(events(&mut copy).contains(&Event::GenerationAhead { seen: 7 }));
    assert!(!copy.is_known_to(NodeId(1)));
}

#[test]
fn a_node_without_a_heartbeat_count_may_begin_at_0() {
    let now = Instant::now();
    let mut witness = machine(1, &[], now);
    for generation in 1..=2 {
        let mut life = machine_of(local(2, generation), &[1], now);
        (0..12 - generation).for_each(|_| drop(life.tick(now)));
        assert_eq!(exchange(&mut life, &mut witness, now), []);
    }
    assert_eq!(witness.member(NodeId(2)).unwrap().generation, 2);
    // From a version that does not count its heartbeats to one that does.
    assert_eq!(exchange(&mut counting(3, 0, now), &mut witness, now), []);
}

#[test]
fn heartbeats_stay_within_the_allowed_limit() {
    let now = Instant::now();
    let mut node = counting(1, 10, now);
    node.allow_heartbeats(13);
    (0..9).for_each(|_| drop(node.tick(now)));
    assert_eq!(node.heartbeats(NodeId(2)), Some(13));
    node.allow_heartbeats(14);
    (0..9).for_each(|_| drop(node.tick(now)));
    assert_eq!(node.heartbeats(NodeId(2)), Some(14));
}

#[test]
fn an_older_heartbeat_of_unknown_age_is_ignored() {
    let mut now = Instant::now();
    let mut witness = machine(1, &[], now);
    let mut node = machine(2, &[1], now);
    (0..60).for_each(|_| drop(node.tick(now)));
    exchange(&mut node, &mut witness, now);
    let known = witness.heartbeats(NodeId(2)).unwrap();
    for _ in 0..60 {
        now += SECOND;
        witness.tick(now);
    }
    let mut late = machine(3, &[1], now);
    exchange(&mut late, &mut witness, now);
    assert_eq!(late.heartbeats(NodeId(2)), Some(known));
    let Message::Syn(mut syn) = syn_of(&mut witness, address(3), now) else {
        panic!("it begins with a syn");
    };
    let beats = syn.beats.beats.iter_mut();
    let of_node =
        |beat: &&mut Heartbeat| (beat.number, beat.age) == (known as u16, Heartbeat::TOO_OLD);
    let beat = beats.into_iter().find(of_node).unwrap();
    // It took a slow path, and seems younger because of that.
    beat.number -= 5;
    beat.age = 9;
    late.handle(now, Message::Syn(syn)).unwrap();
    assert_eq!(late.heartbeats(NodeId(2)), Some(known));
}

#[test]
fn a_message_delayed_for_hours_does_not_report_an_earlier_run() {
    let mut now = Instant::now();
    let mut node = machine(1, &[2], now);
    let mut other = machine(2, &[1], now);
    exchange(&mut other, &mut node, now);
    let old = syn_of(&mut other, address(1), now);
    for _ in 0..40_000 {
        now += SECOND;
        node.tick(now);
    }
    events(&mut node);
    node.handle(now, old).unwrap();
    let told = events(&mut node);
    let ahead = |event: &Event| matches!(event, Event::GenerationAhead { .. });
    assert!(!told.iter().any(ahead), "{told:?}");
}

#[test]
fn versions_of_an_earlier_generation_do_not_count_as_known() {
    let now = Instant::now();
    let mut witness = machine(1, &[], now);
    let mut before = machine_of(local(2, 7), &[1], now);
    for colour in ["red", "green", "blue"] {
        before.set_kv("colour", colour).unwrap();
    }
    exchange(&mut before, &mut witness, now);
    let mut after = machine_of(local(2, 8), &[1], now);
    let syn = syn_of(&mut after, address(1), now);
    let answer = witness.handle(now, syn).unwrap().unwrap();
    // The rest of the exchange is lost.
    after.handle(now, answer).unwrap();
    assert_eq!(after.up_to_date_peers(), 0);
    exchange(&mut after, &mut witness, now);
    exchange(&mut after, &mut witness, now);
    assert_eq!(after.up_to_date_peers(), 1);
}

#[test]
fn a_paused_process_suspects_no_node() {
    let mut now = Instant::now();
    let mut sleeper = machine(1, &[], now);
    let mut other = machine(2, &[1], now);
    for _ in 0..10 {
        sleeper.tick(now);
        exchange(&mut other, &mut sleeper, now);
        now += SECOND;
    }
    now += 300 * SECOND;
    events(&mut sleeper);
    sleeper.tick(now);
    let told = events(&mut sleeper);
    assert!(
        matches!(&told[..], [Event::ClockJumped { gap }] if *gap > 300 * SECOND),
        "{told:?}"
    );
    assert!(sleeper.is_live(NodeId(2)));
    // The pause does not count for ever.
    for _ in 0..120 {
        now += SECOND;
        sleeper.tick(now);
    }
    assert!(!sleeper.is_live(NodeId(2)));
}

#[test]
fn request_outcomes_affect_liveness() {
    let mut now = Instant::now();
    let mut node = machine(1, &[], now);
    let mut other = machine(2, &[1], now);
    exchange(&mut other, &mut node, now);
    for _ in 0..3 {
        node.report_failure(NodeId(2), now);
    }
    assert!(!node.is_live(NodeId(2)));
    node.report_success(NodeId(2), now);
    assert!(node.is_live(NodeId(2)));
    for _ in 0..300 {
        now += SECOND;
        node.report_success(NodeId(2), now);
        node.tick(now);
        assert!(node.is_live(NodeId(2)), "it answers, so it lives");
    }
}

#[test]
fn illegal_status_steps_are_refused() {
    for from in Status::ALL {
        for to in Status::ALL {
            let mut start = local(1, 1);
            start.profile.status = from;
            let mut node = machine_of(start, &[], Instant::now());
            let version = node.local().version;
            let outcome = node.set_status(to);
            assert_eq!(outcome.is_ok(), from.may_become(to), "{from} to {to}");
            let written = node.local().version > version;
            assert_eq!(written, outcome.is_ok() && from != to);
        }
    }
}

#[test]
fn a_removed_node_learns_of_it_and_falls_silent() {
    let now = Instant::now();
    assert!(
        machine(3, &[], now).request_removal(NodeId(2)).is_err(),
        "before it was admitted"
    );
    let mut node = bootstrapped(1, 5, now);
    let mut gone = machine(2, &[1], now);
    exchange(&mut gone, &mut node, now);
    node.request_removal(NodeId(2)).unwrap();
    assert_eq!(node.status_of(NodeId(2)), Some(Status::Left));
    let errors = exchange(&mut gone, &mut node, now);
    assert!(
        matches!(&errors[..], [Error::MemberLeft { .. }]),
        "{errors:?}"
    );
    gone.refused(&address(1), errors[0].refusal());
    assert!(events(&mut gone).contains(&Event::Left(NodeId(2))));
    assert!(gone.tick(now + SECOND).is_empty());
}

#[test]
fn removal_requests_name_a_known_other_node_and_are_repeated() {
    let now = Instant::now();
    let mut one = bootstrapped(1, 5, now);
    let mut ring_state = one.ring_state().unwrap().clone();
    ring_state.current.members = (1..=3).map(|id| Member::new(NodeId(id))).collect();
    let mut two = machine(2, &[1], now);
    two.set_ring_state(ring_state.clone()).unwrap();
    let mut one_again = machine(1, &[2], now);
    one_again.set_ring_state(ring_state).unwrap();
    one = one_again;
    assert!(matches!(
        one.request_removal(NodeId(1)),
        Err(Error::OwnNode { .. })
    ));
    assert!(matches!(
        one.request_removal(NodeId(9)),
        Err(Error::UnknownNode { .. })
    ));
    one.request_removal(NodeId(3)).unwrap();
    assert_eq!(
        one.status_of(NodeId(3)),
        None,
        "never heard from, but a member"
    );
    exchange(&mut one, &mut two, now);
    exchange(&mut one, &mut two, now);
    assert_eq!(two.kv(NodeId(2), KEY_REMOVE), Some("0000000000000003"));
}

#[test]
fn oversized_texts_are_refused_with_their_limit() {
    let mut node = machine(1, &[], Instant::now());
    let too_long = |result: Result<bool, Error>| matches!(result, Err(Error::TooLong { .. }));
    assert!(too_long(node.set_kv("k".repeat(257), "v")));
    assert!(too_long(node.set_kv("k", "v".repeat(8 * 1024 + 1))));
    for key in 0..256 {
        node.set_kv(format!("key{key}"), "v").unwrap();
    }
    assert!(too_long(node.set_kv("one more", "v")));
    assert_eq!(node.set_kv("key0", "v"), Ok(false));
}

#[test]
fn a_message_of_an_earlier_generation_is_ignored() {
    let now = Instant::now();
    let mut earlier = machine_of(local(1, 1), &[2], now);
    let late = syn_of(&mut earlier, address(2), now);
    let mut later = machine_of(local(1, 2), &[2], now);
    assert_eq!(later.handle(now + Duration::from_millis(5), late), Ok(None));
    assert!(events(&mut later).is_empty());
}

/// Three members, and the change of a proposer that admits the new nodes.
fn opened(proposer: u64, newcomers: &[u64]) -> RingState {
    let members =
        |ids: &[u64]| -> Vec<Member> { ids.iter().map(|id| Member::new(NodeId(*id))).collect() };
    let mut ring_state = RingState::bootstrap(5, "test", 8, 3, Member::new(NodeId(1))).unwrap();
    ring_state.current.members = members(&[1, 2, 3]);
    let change = dynamokv_gossip_core::Change {
        proposer: NodeId(proposer),
        target: dynamokv_gossip_core::RingMembers {
            number: 1,
            replicas: 3,
            members: members(&[&[1, 2, 3], newcomers].concat()),
        },
        removing: vec![],
    };
    ring_state.open(change).unwrap();
    ring_state
}

#[test]
fn the_acknowledgement_of_a_losing_change_is_withdrawn() {
    let mut node = machine(3, &[], Instant::now());
    node.set_ring_state(opened(2, &[4])).unwrap();
    let mark = format!("1/{}/1", NodeId(2));
    node.set_kv(KEY_CHANGE, mark.clone()).unwrap();
    node.set_ring_state(opened(2, &[4])).unwrap();
    assert_eq!(node.kv(NodeId(3), KEY_CHANGE), Some(mark.as_str()));
    node.set_ring_state(opened(1, &[5])).unwrap();
    assert_eq!(node.kv(NodeId(3), KEY_CHANGE), None);
}

#[test]
fn a_node_forgotten_while_it_enters_a_ring_is_removed_from_it() {
    let now = Instant::now();
    let mut behind = machine(3, &[], now);
    behind
        .set_ring_state(opened(1, &[]).without_open())
        .unwrap();
    let mut newcomer = machine(4, &[3], now);
    exchange(&mut newcomer, &mut behind, now);
    behind.request_removal(NodeId(4)).unwrap();
    assert!(behind.removals().is_empty());
    let mut proposer = machine(1, &[3], now);
    proposer.set_ring_state(opened(1, &[4])).unwrap();
    exchange(&mut proposer, &mut behind, now);
    assert_eq!(behind.removals(), [NodeId(4)].into());
}

#[test]
fn a_delta_after_a_gap_is_ignored() {
    let now = Instant::now();
    let mut writer = machine(1, &[2, 3], now);
    let mut close = machine(2, &[], now);
    let mut behind = machine(3, &[], now);
    exchange(&mut writer, &mut close, now);
    exchange(&mut writer, &mut behind, now);
    writer.set_kv("first", "1").unwrap();
    exchange(&mut writer, &mut close, now);
    writer.set_kv("second", "2").unwrap();
    let syn = syn_of(&mut writer, address(2), now);
    let syn_ack = close.handle(now, syn).unwrap().unwrap();
    // The message for node 2 has the second write only.
    let ack = writer.handle(now, syn_ack).unwrap().unwrap();
    behind.handle(now, ack).unwrap();
    assert_eq!(behind.kv(NodeId(1), "second"), None);
    exchange(&mut writer, &mut behind, now);
    assert_eq!(behind.kv(NodeId(1), "first"), Some("1"));
    assert_eq!(behind.kv(NodeId(1), "second"), Some("2"));
}

#[test]
fn the_shorter_memory_of_a_left_node_counts() {
    let now = Instant::now();
    let mut node = machine(1, &[], now);
    let mut other = machine(2, &[1], now);
    for seconds in [60, 10, 60] {
        let ack = Message::Ack(dynamokv_gossip_core::Ack {
            header: header_of(&mut other, now),
            deltas: vec![dynamokv_gossip_core::Delta {
                id: NodeId(9),
                generation: 0,
                heartbeat: 0,
                age: 0,
                news: dynamokv_gossip_core::News::Left {
                    remember: seconds * SECOND,
                },
            }],
            wanted: vec![],
            part: None,
        });
        node.handle(now, ack).unwrap();
    }
    node.tick(now + 9 * SECOND);
    assert_eq!(node.left().count(), 1);
    node.tick(now + 11 * SECOND);
    assert_eq!(node.left().count(), 0);
}

#[test]
fn ring_state_larger_than_a_message_are_sent_in_parts() {
    let now = Instant::now();
    let mut small = crate::support::config();
    small.max_message_bytes = 32 * 1024;
    let start = |id: u64, seeds: Vec<String>| {
        Gossip::new(small.clone(), local(id, 1), seeds, id, now).unwrap()
    };
    let mut knows = start(1, vec![]);
    let mut ring_state = RingState::bootstrap(5, "test", 8, 3, Member::new(NodeId(1))).unwrap();
    ring_state.current.members = (1..=9_000).map(|id| Member::new(NodeId(id))).collect();
    knows.set_ring_state(ring_state.clone()).unwrap();
    let mut waits = start(9_999, vec![address(1)]);
    for exchanges in 1..20 {
        let mut next = Some(syn_of(&mut waits, address(1), now));
        let mut to_first = true;
        while let Some(message) = next.take() {
            assert!(message.encoded_len() <= small.max_message_bytes);
            let to = if to_first { &mut knows } else { &mut waits };
            next = to.handle(now, message).unwrap();
            to_first = !to_first;
        }
        if waits.ring_state() == Some(&ring_state) {
            assert!(exchanges >= 3, "90 KB in {exchanges} messages of 32 KiB");
            return;
        }
    }
    panic!("never whole");
}

#[test]
fn constant_writes_do_not_delay_other_nodes() {
    let now = Instant::now();
    let mut small = crate::support::config();
    small.max_message_bytes = 32 * 1024;
    let mut relay = Gossip::new(small, local(1, 1), vec![], 1, now).unwrap();
    let mut loud = machine(2, &[1], now);
    let mut quiet = machine(3, &[1], now);
    let mut reader = machine(4, &[1], now);
    for node in [&mut loud, &mut quiet, &mut reader] {
        exchange(node, &mut relay, now);
    }
    let mut now = now;
    let news = "n".repeat(4_000);
    quiet.set_kv("news", &news).unwrap();
    exchange(&mut quiet, &mut relay, now);
    for round in 0..3 {
        now += SECOND;
        // More than a message holds, each time, in pieces that leave no space for the news.
        for key in 0..60 {
            let value = round.to_string().repeat(700);
            loud.set_kv(format!("key{key}"), value).unwrap();
        }
        (0..4).for_each(|_| drop(exchange(&mut loud, &mut relay, now)));
        exchange(&mut reader, &mut relay, now);
    }
    assert_eq!(reader.kv(NodeId(3), "news"), Some(news.as_str()));
}
