//! What sets an outbox apart from a hint log: receivers, order, limits and ids.

use std::time::Instant;

use dynamokv_outbox::{Config, Error, Limit, Order, Outbox};

use crate::support::{BACKOFF, config, filled, new_directory, on_disk};

#[test]
fn a_receiver_beyond_its_limit_gets_no_message_of_another() {
    let outbox = Outbox::in_memory();
    let refused = (0..101_000).filter_map(|_| outbox.push("billing", "billing").err());
    let is_full = |error: &Error| {
        matches!(
            error,
            Error::Full {
                limit: Limit::Receiver(100_000),
                ..
            }
        )
    };
    assert_eq!(refused.filter(is_full).count(), 1_000);
    outbox.push_all([("payroll", "payroll"); 1_000]).unwrap();
    let report = outbox.deliver(Instant::now(), |receiver, message| {
        (receiver == message.body).then_some(()).ok_or(())
    });
    assert_eq!(report.unwrap().delivered, 101_000);
}

#[test]
fn messages_arrive_in_order_despite_a_refusal() {
    for (order, expected) in [
        (Order::InOrder, [1, 2, 3, 4, 5, 6, 7, 8, 9]),
        (Order::Unordered, [1, 2, 4, 5, 6, 7, 8, 9, 3]),
    ] {
        let outbox = filled(config(order, 4), 9);
        let start = Instant::now();
        let mut arrived = Vec::new();
        for now in [start, start + BACKOFF] {
            let report = outbox.deliver_due(now, |_, message| {
                if message.body == 3 && now == start {
                    return Err("busy");
                }
                arrived.push(message.body);
                Ok(())
            });
            report.unwrap();
        }
        assert_eq!(arrived, expected);
    }
}

#[test]
fn a_push_beyond_the_total_limit_stores_nothing_and_says_why() {
    let mut config = Config::default();
    config.messages_max = 3;
    let outbox = filled(config, 2);
    let error = outbox.push_all([("b", 0), ("c", 0)]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the outbox has no room for a message to \"c\": its limit is 3 messages in total; \
         deliver or discard messages, or raise the limit"
    );
    assert_eq!(outbox.receivers(), ["a"]);
    assert_eq!(outbox.push("b", 0).unwrap(), 3);
}

#[test]
fn ids_grow_after_an_emptied_outbox_was_restarted() {
    let directory = new_directory();
    // The large message brings a compaction, which leaves no record of any id.
    for (id, bytes) in (1..).zip([1, 2 << 20, 1]) {
        let outbox = on_disk(directory.path()).unwrap();
        assert_eq!(outbox.push("a", "x".repeat(bytes)).unwrap(), id);
        assert_eq!(outbox.discard_all("a").unwrap(), 1);
    }
}
