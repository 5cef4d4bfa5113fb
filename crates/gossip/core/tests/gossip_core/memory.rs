//! What a node remembers of others across its own restart, and which nodes it refuses because of
//! that.

use std::time::Instant;

use crate::support::{SECOND, address, config, deliver, exchange, local, machine_of, process_of};
use dynamokv_gossip_core::{Error, Gossip, KnownNode, Refusal, RingMembers, RingState};
use dynamokv_ring::{Member, NodeId};

const GENERATION: u64 = 7;

/// Returns the ring state of a ring of three.
fn ring_state() -> RingState {
    let first = Member::new(NodeId(1));
    let mut ring_state = RingState::bootstrap(5, "test", 8, 3, first).unwrap();
    ring_state.current = RingMembers {
        number: 2,
        replicas: 3,
        members: (1..=3).map(|id| Member::new(NodeId(id))).collect(),
    };
    ring_state
}

/// Returns a member of that ring that has just started and remembers node 2.
fn started(now: Instant) -> Gossip {
    let mut node = machine_of(local(1, 1), &[2], now);
    node.set_ring_state(ring_state()).unwrap();
    node.remember([KnownNode {
        id: NodeId(2),
        name: "two".to_owned(),
        address: address(2),
        generation: GENERATION,
        heartbeat: 0,
        process: 0,
    }]);
    node
}

/// Returns the refusals that a node with this generation and address gets.
fn comes(witness: &mut Gossip, generation: u64, at: &str, now: Instant) -> Vec<Refusal> {
    let mut local = local(2, generation);
    local.profile.address = at.to_owned();
    let mut comer = machine_of(local, &[1], now);
    let errors = exchange(&mut comer, witness, now);
    errors.iter().map(Error::refusal).collect()
}

#[test]
fn a_smaller_generation_than_remembered_is_refused() {
    let now = Instant::now();
    let refused = [Refusal::LostMemory];
    assert_eq!(
        comes(&mut started(now), GENERATION - 1, &address(2), now),
        refused
    );
    // The same generation continues, or a later one begins.
    for generation in [GENERATION, GENERATION + 1] {
        let mut witness = started(now);
        assert_eq!(comes(&mut witness, generation, &address(2), now), []);
        assert_eq!(witness.remembered().count(), 0, "it was met");
        assert_eq!(witness.memory()[&NodeId(2)].generation, generation);
    }
}

/// A data directory from before a start begins the same generation again.
#[test]
fn a_second_process_with_the_same_generation_is_refused_across_restarts() {
    let now = Instant::now();
    let mut witness = started(now);
    let counting = || {
        let mut local = local(2, GENERATION);
        local.heartbeats_before = Some(100);
        local
    };
    let mut node = process_of(1, config(), counting(), &[1], now);
    assert_eq!(exchange(&mut node, &mut witness, now), []);
    let mut restarted = machine_of(local(1, 2), &[2], now);
    restarted.set_ring_state(ring_state()).unwrap();
    restarted.remember(witness.memory().into_values());
    assert_eq!(exchange(&mut node, &mut restarted, now), [], "it continues");
    for witness in [&mut witness, &mut restarted] {
        let mut copy = process_of(2, config(), counting(), &[1], now);
        let refused = exchange(&mut copy, witness, now);
        let refused: Vec<_> = refused.iter().map(Error::refusal).collect();
        assert_eq!(refused, [Refusal::LostMemory]);
    }
}

#[test]
fn a_new_address_is_accepted_once_the_old_one_is_unreachable() {
    let now = Instant::now();
    let mut witness = started(now);
    let elsewhere = "elsewhere:1";
    for generation in [GENERATION + 1, u64::MAX / 2] {
        let refusals = comes(&mut witness, generation, elsewhere, now);
        assert_eq!(refusals, [], "a memory proves no conflict");
        assert_eq!(witness.address_of(NodeId(2)), None, "not yet accepted");
    }
    let asked = std::iter::from_fn(|| witness.poll_outgoing()).next();
    let asked = asked.expect("it pings the other address");
    assert_eq!((asked.to, asked.to_node), (address(2), Some(NodeId(2))));
    witness.report_failure(NodeId(2), now);
    assert_eq!(
        comes(&mut witness, GENERATION, elsewhere, now),
        [Refusal::LostMemory],
        "a copy with the same generation"
    );
    assert_eq!(comes(&mut witness, GENERATION + 1, elsewhere, now), []);
    assert_eq!(witness.address_of(NodeId(2)), Some(elsewhere));
}

#[test]
fn a_new_address_is_refused_once_the_node_is_met_at_the_old_one() {
    let now = Instant::now();
    let mut witness = started(now);
    assert_eq!(comes(&mut witness, GENERATION + 1, &address(2), now), []);

    let refusals = comes(&mut witness, GENERATION + 2, "elsewhere:1", now);
    assert_eq!(refusals, [Refusal::IdConflict]);
}

/// The refused node must decide how old its data directory is, and no other node starts an exchange
/// with it at an unexpected address.
#[test]
fn a_node_with_a_stale_data_directory_gets_the_clocks_of_the_others() {
    const NOON_MS: u64 = 1_800_000_000_000;
    let now = Instant::now();
    let mut witness = started(now);
    witness.set_wall_clock(now, NOON_MS);
    witness.report_failure(NodeId(2), now);
    let mut moved = local(2, GENERATION - 1);
    moved.profile.address = "elsewhere:1".to_owned();
    let mut comer = machine_of(moved, &[1], now);
    comer.set_ring_state(ring_state()).unwrap();

    let refused = exchange(&mut comer, &mut witness, now);
    assert_eq!(
        refused.iter().map(Error::refusal).collect::<Vec<_>>(),
        [Refusal::LostMemory]
    );
    let told = std::iter::from_fn(|| witness.poll_outgoing()).find(|sent| sent.to == "elsewhere:1");
    let told = told.expect("it gets a message").message;
    deliver(&mut witness, &mut comer, told, now);
    let clock = comer.check_clock(now, NOON_MS, SECOND);
    assert_eq!((clock.heard, clock.agreeing), (2, 2));
    assert_eq!(
        witness.poll_outgoing(),
        None,
        "its response has no response"
    );
}

/// The node reaches no member at the addresses that it remembers, but a member reaches it. That
/// member refuses the response, and the node learns this only by a request of its own.
#[test]
fn a_node_with_a_stale_data_directory_contacts_members_that_have_moved() {
    let now = Instant::now();
    let mut stale = started(now);
    stale.report_failure(NodeId(2), now);
    let mut moved = local(2, GENERATION + 1);
    moved.profile.address = "elsewhere:1".to_owned();
    let mut member = machine_of(moved, &[1], now);
    member.remember([KnownNode {
        id: NodeId(1),
        name: "one".to_owned(),
        address: address(1),
        generation: 2,
        heartbeat: 0,
        process: 0,
    }]);

    let refused = exchange(&mut member, &mut stale, now);
    assert_eq!(
        refused.iter().map(Error::refusal).collect::<Vec<_>>(),
        [Refusal::LostMemory]
    );
    let round = stale.tick(now + SECOND);
    let asked = round.into_iter().find(|sent| sent.to == "elsewhere:1");
    let asked = asked.expect("the next round contacts the member at its new address");
    assert_eq!(asked.to_node, Some(NodeId(2)));
    let answer = member.handle(now + SECOND, asked.message);
    assert_eq!(answer.unwrap_err().refusal(), Refusal::LostMemory);
    let further = stale.tick(now + SECOND * 2);
    assert!(
        further.iter().all(|sent| sent.to != "elsewhere:1"),
        "one request for each that came"
    );
}

#[test]
fn a_start_is_accepted_once_all_reachable_members_know_it() {
    let now = Instant::now();
    let mut node = started(now);
    assert!(!node.is_accepted(), "node 2 was not contacted yet");
    node.introduce(now);
    let asked: Vec<_> = std::iter::from_fn(|| node.poll_outgoing()).collect();
    assert_eq!(asked.len(), 1, "the address of node 3 is unknown");
    node.report_failure(NodeId(2), now);
    assert!(node.is_accepted(), "no member can be reached");

    let mut node = started(now);
    let mut peer = machine_of(local(2, GENERATION), &[1], now);
    let mut rounds = 0;
    while !node.is_accepted() {
        exchange(&mut node, &mut peer, now);
        rounds += 1;
        assert!(rounds < 5, "a few exchanges are enough");
    }
}

#[test]
fn a_start_is_accepted_despite_different_views_of_a_third_node() {
    let now = Instant::now();
    let mut peer = machine_of(local(2, GENERATION), &[1], now);
    let mut dead = machine_of(local(3, 1), &[2], now);
    while peer.member(NodeId(3)).is_none() {
        exchange(&mut dead, &mut peer, now);
    }
    let mut node = started(now);
    let remembered = |id: u64, generation| KnownNode {
        id: NodeId(id),
        name: String::new(),
        address: address(id),
        generation,
        heartbeat: 0,
        process: 0,
    };
    node.remember([remembered(2, GENERATION), remembered(3, 2)]);
    node.report_failure(NodeId(3), now);
    for _ in 0..5 {
        exchange(&mut node, &mut peer, now);
    }
    assert_eq!(node.member(NodeId(3)), None, "a later start was seen");
    assert!(node.is_accepted());
}

#[test]
fn begin_again_counts_as_a_later_start() {
    let now = Instant::now();
    let mut witness = started(now);
    let mut old = machine_of(local(2, 1), &[1], now);
    assert_eq!(exchange(&mut old, &mut witness, now).len(), 1);
    old.begin_again(GENERATION + 1, 1 << 41).unwrap();
    assert!(old.begin_again(GENERATION, 1 << 41).is_err(), "not greater");
    let later = now + SECOND;
    while witness.member(NodeId(2)).is_none() {
        assert_eq!(exchange(&mut old, &mut witness, later), []);
    }
    assert_eq!(witness.memory()[&NodeId(2)].generation, GENERATION + 1);
}
