//! Delivery in one call.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use dynamokv_outbox::{Config, Message, Order};

use crate::support::{config, filled};

fn accept(_: &str, _: &Message<u64>) -> Result<(), &'static str> {
    Ok(())
}

fn refuse(_: &str, _: &Message<u64>) -> Result<(), &'static str> {
    Err("down")
}

#[test]
fn a_second_call_at_the_same_instant_delivers_what_failed() {
    for (order, failures) in [(Order::InOrder, 1), (Order::Unordered, 300)] {
        let outbox = filled(config(order, 128), 300);
        let now = Instant::now();
        let report = outbox.deliver(now, refuse).unwrap();
        assert_eq!((report.failures.len(), report.waiting), (failures, 300));
        let first = &report.failures[0];
        assert_eq!((&*first.receiver, first.id, first.error), ("a", 1, "down"));
        assert_eq!(outbox.deliver_due(now, accept).unwrap().delivered, 0);
        assert_eq!(outbox.deliver(now, accept).unwrap().delivered, 300);
    }
}

#[test]
fn a_call_with_an_earlier_instant_is_not_throttled() {
    let outbox = filled(Config::default(), 1);
    let now = Instant::now();
    outbox
        .deliver(now + Duration::from_secs(60), accept)
        .unwrap();
    outbox.push("a", 2).unwrap();
    assert_eq!(outbox.deliver(now, accept).unwrap().delivered, 1);
}

#[test]
fn a_call_ends_even_without_a_back_off() {
    for order in [Order::InOrder, Order::Unordered] {
        let mut config = config(order, 1);
        config.backoff.min = Duration::ZERO;
        config.backoff.max = Duration::ZERO;
        let report = filled(config, 3).deliver(Instant::now(), refuse);
        assert_eq!(report.unwrap().waiting, 3);
    }
}

#[test]
fn a_panic_of_the_sender_loses_and_blocks_nothing() {
    let outbox = filled(Config::default(), 2);
    let now = Instant::now();
    let panics = || outbox.deliver::<()>(now, |_, _| panic!("a bug of the sender"));
    assert!(catch_unwind(AssertUnwindSafe(panics)).is_err());
    assert_eq!(outbox.deliver(now, accept).unwrap().delivered, 2);
}
