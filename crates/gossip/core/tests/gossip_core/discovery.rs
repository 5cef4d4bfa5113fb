//! Gossip without a ring: the keys of a program, deleted keys, and dead nodes.

use std::time::{Duration, Instant};

use crate::support::*;
use dynamokv_gossip_core::{Event, Gossip, Message};
use dynamokv_ring::NodeId;

/// Runs an exchange whose messages are encoded on their way.
fn exchange_encoded(from: &mut Gossip, to: &mut Gossip, now: Instant) {
    let mut message = Some(syn_of(from, to.local().profile.address.clone(), now));
    let mut from = from;
    let mut to = to;
    while let Some(sent) = message {
        let received = Message::decode(&sent.encode()).unwrap();
        message = to.handle(now, received).unwrap();
        (from, to) = (to, from);
    }
}

/// Runs the rounds of a node that hears nothing.
fn alone(node: &mut Gossip, now: &mut Instant, time: Duration) {
    for _ in 0..time.as_secs() {
        *now += SECOND;
        node.tick(*now);
    }
}

#[test]
fn ordinary_words_are_keys_of_the_program() {
    let now = Instant::now();
    let mut one = machine(1, &[], now);
    let mut two = machine(2, &[1], now);
    let other = NodeId(1).to_string();
    let entries = [("stopping", "false"), ("remove", &other), ("change", "x")];
    for (key, value) in entries {
        two.set_kv(key, value).unwrap();
    }
    for _ in 0..3 {
        exchange_encoded(&mut two, &mut one, now);
    }
    assert!(one.is_live(NodeId(2)));
    for (key, value) in entries {
        assert_eq!(one.kv(NodeId(2), key), Some(value));
    }
    assert_eq!(two.status_of(NodeId(1)), one.status_of(NodeId(1)));
}

#[test]
fn deleted_keys_make_room_for_new_ones() {
    let now = Instant::now();
    let mut one = machine(1, &[], now);
    let mut two = machine(2, &[1], now);
    for job in 0..1_000 {
        let key = format!("job{job}");
        two.set_kv(&key, "running").unwrap();
        exchange_encoded(&mut two, &mut one, now);
        assert_eq!(one.kv(NodeId(2), &key), Some("running"));
        two.set_kv(&key, "").unwrap();
    }
}

#[test]
fn a_dead_node_is_forgotten_after_a_day() {
    let mut now = Instant::now();
    let mut one = machine(1, &[], now);
    let mut two = machine(2, &[1], now);
    exchange(&mut two, &mut one, now);
    alone(&mut one, &mut now, 23 * 3600 * SECOND);
    assert!(one.member(NodeId(2)).is_some());
    alone(&mut one, &mut now, 2 * 3600 * SECOND);
    assert!(one.member(NodeId(2)).is_none());
}

#[test]
fn a_newcomer_takes_no_long_silent_node_for_live() {
    for silence in [11, 20, 30, 40] {
        let mut now = Instant::now();
        let mut one = machine(1, &[], now);
        let mut two = machine(2, &[1, 3], now);
        exchange(&mut two, &mut one, now);
        alone(&mut one, &mut now, silence * SECOND);

        let mut newcomer = machine(3, &[1], now);
        exchange(&mut newcomer, &mut one, now);
        assert!(newcomer.member(NodeId(2)).is_some());
        assert!(!events(&mut newcomer).contains(&Event::Up(NodeId(2))));
        alone(&mut newcomer, &mut now, 2 * SECOND);
        assert!(!newcomer.is_live(NodeId(2)), "after {silence} s");

        exchange(&mut two, &mut newcomer, now);
        assert!(newcomer.is_live(NodeId(2)));
    }
}

#[test]
fn a_live_node_takes_the_place_of_a_dead_one_in_a_full_table() {
    let mut now = Instant::now();
    let mut small = config();
    small.max_nodes = 2;
    let mut one = configured(&small, 1, &[], now);
    for id in [2, 3, 4] {
        exchange(&mut machine(id, &[1], now), &mut one, now);
        assert!(one.is_live(NodeId(id)), "node {id}");
        alone(&mut one, &mut now, 60 * SECOND);
    }
    assert!(one.member(NodeId(2)).is_none() && one.member(NodeId(3)).is_some());
}

#[test]
fn a_table_full_of_live_nodes_is_an_event() {
    let now = Instant::now();
    let mut small = config();
    small.max_nodes = 1;
    let mut one = configured(&small, 1, &[], now);
    for id in [2, 3] {
        exchange(&mut machine(id, &[1], now), &mut one, now);
    }
    assert!(events(&mut one).contains(&Event::TableFull { ignored: NodeId(3) }));
}

#[test]
fn a_stop_is_announced_under_the_word_that_earlier_releases_know() {
    let now = Instant::now();
    let mut one = machine(1, &[], now);
    let mut two = machine(2, &[1], now);
    two.announce_stop();
    let syn = syn_of(&mut two, address(1), now);
    let syn_ack = one.handle(now, syn).unwrap().unwrap();
    let ack = two.handle(now, syn_ack).unwrap().unwrap().encode();
    assert!(ack.windows(9).any(|bytes| bytes == b"\x08stopping"));
    one.handle(now, Message::decode(&ack).unwrap()).unwrap();
    assert!(one.member(NodeId(2)).unwrap().is_stopping());
}

#[test]
fn the_keys_of_gossip_itself_take_none_of_the_256() {
    let now = Instant::now();
    let mut one = machine(1, &[], now);
    let mut two = machine(2, &[1], now);
    for shard in 0..300 {
        if shard >= 256 {
            assert!(two.set_kv("more", "v").is_err());
            two.set_kv(format!("shard{}", shard - 256), "").unwrap();
        }
        two.set_kv(format!("shard{shard}"), "mine").unwrap();
        exchange_encoded(&mut two, &mut one, now);
    }
    two.announce_stop();
    assert!(two.local().is_stopping());

    let newcomer = machine(3, &[2], now);
    for mut peer in [one, newcomer] {
        exchange_encoded(&mut peer, &mut two, now);
        exchange_encoded(&mut peer, &mut two, now);
        assert_eq!(peer.member(NodeId(2)), Some(two.local()));
    }
}

#[test]
fn a_stop_reaches_a_seed_whose_state_has_not_arrived() {
    let now = Instant::now();
    let mut one = machine(1, &[], now);
    let mut two = machine(2, &[1], now);
    let syn = syn_of(&mut two, address(1), now);
    let syn_ack = one.handle(now, syn).unwrap().unwrap();
    let ack = two.handle(now, syn_ack).unwrap().unwrap();
    let _lost = one.handle(now, ack).unwrap();
    assert!(one.is_live(NodeId(2)));

    two.announce_stop();
    for outgoing in two.spread(now) {
        assert_eq!(outgoing.to, address(1));
        deliver(&mut two, &mut one, outgoing.message, now);
    }
    assert!(!one.is_live(NodeId(2)));
}

#[test]
fn a_response_from_before_a_stop_does_not_confirm_it() {
    let now = Instant::now();
    let mut one = machine(1, &[], now);
    let mut two = machine(2, &[1], now);
    exchange(&mut two, &mut one, now);
    let syn = syn_of(&mut two, address(1), now);

    two.announce_stop();
    deliver(&mut two, &mut one, syn, now);
    assert_eq!(two.up_to_date_peers(), 0);

    exchange(&mut two, &mut one, now);
    exchange(&mut two, &mut one, now);
    assert_eq!(two.up_to_date_peers(), 1);
}
