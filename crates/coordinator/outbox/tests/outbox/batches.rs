//! Polling and settling: back-offs, dropped batches, and threads.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use dynamokv_outbox::{Batch, Config, Error, FileStore, Order, Outbox};

use crate::support::{BACKOFF, config, filled, ids};

#[test]
fn outboxes_and_batches_cross_threads() {
    fn shared<T: Send + Sync + 'static>() {}
    shared::<Outbox<String>>();
    shared::<Outbox<String, FileStore>>();
    shared::<Batch<String>>();
    shared::<Error>();
}

#[test]
fn the_back_off_doubles_despite_pushes_until_there_is_progress() {
    let outbox = filled(Config::default(), 2);
    let mut now = Instant::now();
    for (accepted, factor) in [(false, 1), (false, 2), (false, 4), (true, 1)] {
        let batch = outbox.poll(now).unwrap().unwrap();
        outbox.settle(batch, &[accepted], now).unwrap();
        outbox.push("a", 0).unwrap();
        assert!(outbox.poll(now).unwrap().is_none());
        assert_eq!(outbox.next_wakeup(now), Some(now + BACKOFF * factor));
        now += BACKOFF * factor;
    }
}

#[test]
fn a_dropped_batch_is_offered_again_after_a_back_off() {
    let outbox = filled(Config::default(), 1);
    let start = Instant::now();
    let batch = outbox.poll(start).unwrap().unwrap();
    let now = outbox
        .next_wakeup(start)
        .expect("a sleeper must notice the drop");
    drop(batch);
    assert_eq!(outbox.next_wakeup(now), Some(now + BACKOFF));
    assert_eq!(ids(&outbox.poll(now + BACKOFF).unwrap().unwrap()), [1]);
    outbox.retry_now("a");
    assert_eq!(ids(&outbox.poll(now + BACKOFF).unwrap().unwrap()), [1]);
}

#[test]
fn a_batch_of_another_outbox_deletes_nothing() {
    let [one, other] = [(); 2].map(|()| filled(Config::default(), 1));
    let now = Instant::now();
    let batch = one.poll(now).unwrap().unwrap();
    assert!(matches!(
        other.settle(batch, &[true], now),
        Err(Error::ForeignBatch)
    ));
    assert_eq!((one.len(), other.len()), (1, 1));
}

#[test]
fn hanging_receivers_hold_up_no_other() {
    let outbox = Outbox::in_memory();
    let now = Instant::now();
    outbox
        .push_all((0..100).map(|n| (n.to_string(), n)))
        .unwrap();
    let batches = Vec::from_iter(std::iter::from_fn(|| outbox.poll(now).unwrap()));
    assert_eq!(batches.len(), 100);
}

#[test]
fn a_stream_of_new_messages_does_not_starve_a_refused_one() {
    let outbox = filled(config(Order::Unordered, 1), 3);
    let now = Instant::now();
    let mut offered = Vec::new();
    for _ in 0..4 {
        let batch = outbox.poll(now).unwrap().unwrap();
        offered.extend(ids(&batch));
        outbox.push("a", 0).unwrap();
        outbox.settle(batch, &[offered.len() > 1], now).unwrap();
    }
    assert_eq!(offered, [1, 2, 3, 1]);
}

#[test]
fn a_rate_limit_spaces_the_batches() {
    let mut config = config(Order::InOrder, 5);
    config.messages_per_second = NonZeroU64::new(10);
    let outbox = filled(config, 8);
    let now = Instant::now();
    let batch = outbox.poll(now).unwrap().unwrap();
    outbox.settle(batch, &[true; 5], now).unwrap();
    assert_eq!(
        outbox.next_wakeup(now),
        Some(now + Duration::from_millis(500))
    );
}

#[test]
fn a_visitor_may_discard_and_push() {
    let outbox = filled(config(Order::InOrder, 2), 5);
    let moved = outbox.for_each(|receiver, message| {
        outbox.push("b", message.body).unwrap();
        assert!(outbox.discard(receiver, message.id).unwrap());
    });
    moved.unwrap();
    assert_eq!((outbox.len_for("a"), outbox.len_for("b")), (0, 5));
}

#[test]
fn threads_that_push_and_deliver_keep_the_order() {
    let outbox = Outbox::in_memory();
    let arrived = std::sync::Mutex::new(Vec::new());
    let work = || {
        for _ in 0..500 {
            outbox.push("a", ()).unwrap();
            let report = outbox.deliver(Instant::now(), |_, message| {
                arrived
                    .lock()
                    .map(|mut ids| ids.push(message.id))
                    .map_err(drop)
            });
            report.unwrap();
        }
    };
    std::thread::scope(|scope| drop([(); 4].map(|()| scope.spawn(work))));
    assert_eq!(arrived.into_inner().unwrap(), Vec::from_iter(1..=2_000));
}
