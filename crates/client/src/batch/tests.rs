use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::*;
use crate::testing::{Behavior, Fake, long_timeouts};
use crate::{ClientConfig, Error, Idempotency, Options, Outcome};

/// The fake returns the key of the request as its context.
fn key_of(done: &Result<Done>) -> Bytes {
    match done.as_ref().unwrap() {
        Done::Read(versions) => versions.context.as_bytes().clone(),
        Done::Written(written) => written.context.as_bytes().clone(),
    }
}

fn some_of_each(number: usize) -> Operation {
    let key = format!("key {number}");
    match number % 3 {
        0 => Operation::get(key),
        1 => Operation::put(key, "v", Context::new()),
        _ => Operation::delete(key, Context::from_bytes("seen")),
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_sends_one_message_to_each_node_and_keeps_the_order() {
    let fake = Fake::new(5);
    let client = fake.client(ClientConfig::default()).await;
    let results = client.batch((0..100).map(some_of_each)).await;
    assert_eq!(results.len(), 100);
    for (number, done) in results.iter().enumerate() {
        assert_eq!(key_of(done), format!("key {number}"));
        assert_eq!(matches!(done, Ok(Done::Read(_))), number % 3 == 0);
    }
    assert!(fake.asked().len() <= 5, "{:?}", fake.asked());
    assert!(client.batch([]).await.is_empty());
    // Messages stay below the limit of the nodes.
    fake.asked.lock().clear();
    let value = "v".repeat(1 << 20);
    let large = |number: usize| Operation::put(format!("{number}"), value.clone(), Context::new());
    for done in client.batch((0..20).map(large)).await {
        done.unwrap();
    }
    for (_, calls) in fake.asked.lock().iter() {
        assert_eq!(calls.len(), 1, "one value a message");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_of_a_batch_goes_to_the_usual_owner() {
    let fake = Fake::new(5);
    let client = fake.client(ClientConfig::default()).await;
    let key = |number: usize| format!("key {number}");
    let puts = (0..50).map(|number| Operation::put(key(number), "v", Context::new()));
    for (number, done) in client.batch(puts).await.into_iter().enumerate() {
        let alone = client.put_with(key(number), "v", &Context::new()).await;
        let owner = alone.unwrap().coordinator;
        assert!(matches!(done, Ok(Done::Written(written)) if written.coordinator == owner));
    }
}

#[tokio::test(start_paused = true)]
async fn unanswered_operations_are_retried_elsewhere_if_safe() {
    let fake = Fake::new(5);
    fake.behavior(2, Behavior::Bad(Duration::ZERO, Cause::Lost));
    let client = fake.client(ClientConfig::default()).await;
    for (number, done) in client
        .batch((0..90).map(some_of_each))
        .await
        .iter()
        .enumerate()
    {
        assert_eq!(key_of(done), format!("key {number}"));
    }
    // This client avoids the node by now.
    let client = fake.client(ClientConfig::default()).await;
    let without = client.with(Options {
        idempotency: Idempotency::Off,
        ..Options::default()
    });
    let mut unknown = 0;
    for done in without.batch((0..90).map(some_of_each)).await {
        match done {
            Ok(_) => {}
            Err(error) => {
                assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
                unknown += 1;
            }
        }
    }
    assert!((1..60).contains(&unknown), "{unknown}");
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_batches_operations_and_matches_results() {
    let fake = Fake::new(5);
    let client = fake.client(ClientConfig::default()).await;
    let pipeline = client.pipeline(200);
    let mut results = FuturesUnordered::new();
    for number in 0..1_000 {
        if results.len() == 150 {
            check(results.next().await.unwrap());
        }
        let result = pipeline.submit(some_of_each(number)).await;
        results.push(async move { (number, result.await) });
    }
    while let Some(result) = results.next().await {
        check(result);
    }
    assert!(fake.asked().is_empty(), "all operations use the pipeline");
    let messages = fake.messages.load(Ordering::Relaxed);
    assert!(messages < 900, "{messages}");
}

/// Each task submits its next operation when the last one is answered. Operations that follow
/// responses of one message must again share a message, although the worker thread runs the
/// stream's sender, which the first task wakes, before the second task.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn operations_that_follow_one_response_share_a_message() {
    let fake = Fake::new(3);
    let client = fake.client(long_timeouts()).await;
    let pipeline = client.pipeline(100);
    let one_after_the_other = |number: usize| {
        let pipeline = pipeline.clone();
        tokio::spawn(async move {
            for _ in 0..50 {
                check((number, pipeline.submit(some_of_each(number)).await.await));
            }
        })
    };
    let loops: Vec<_> = (0..20).map(one_after_the_other).collect();
    for each in loops {
        each.await.unwrap();
    }
    let messages = fake.messages.load(Ordering::Relaxed);
    assert!(messages < 400, "{messages} messages for 1,000 operations");
}

fn check((number, done): (usize, Result<Done>)) {
    assert_eq!(key_of(&done), format!("key {number}"));
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_limits_the_operations_in_progress() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    let pipeline = client.pipeline(2);
    let first = pipeline.submit(some_of_each(0)).await;
    let second = pipeline.submit(some_of_each(1)).await;
    let third = pipeline.submit(some_of_each(2));
    let mut third = std::pin::pin!(third);
    assert!(futures_util::poll!(third.as_mut()).is_pending());
    first.await.unwrap();
    third.await.await.unwrap();
    second.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn operations_of_a_broken_stream_are_retried() {
    let fake = Fake::new(3);
    fake.behavior(1, Behavior::Bad(Duration::ZERO, Cause::Lost));
    let client = fake.client(ClientConfig::default()).await;
    let pipeline = client.pipeline(100);
    for round in 0..3 {
        for number in 0..30 {
            let result = pipeline.submit(some_of_each(number)).await;
            check((number, result.await));
        }
        assert!(!fake.asked().is_empty(), "round {round}");
        tokio::time::advance(Duration::from_secs(10)).await;
    }
    fake.behave(1..=3, Behavior::Bad(Duration::ZERO, Cause::Lost));
    let lost = pipeline.submit(some_of_each(1)).await.await.unwrap_err();
    assert!(matches!(lost, Error::Unknown(_)), "{lost}");
}
