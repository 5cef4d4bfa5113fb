//! Counters, and writes with an unknown outcome.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use dynamokv_api::{Request, Store, Trusted, Values, Write};
use dynamokv_client::{Client, Error, ErrorKind, Increment, Outcome, Reason, Transport};
use dynamokv_testkit::{await_count, eventually};
use futures_util::future::join_all;

use crate::lossy::{Loss, linearizable};

const HOUR: Duration = Duration::from_secs(3_600);

fn reason(error: &Error) -> Reason {
    error.details().unwrap().reason
}

async fn add(client: &Client<impl Transport>, by: i64) -> Result<i64, Error> {
    Ok(client.increment("n", Increment::by(by)).await?.value)
}

/// The first attempt of a client's first write only fetches the clock of the cluster.
async fn learn_clock(client: &Client<impl Transport>) {
    client.put("first", "v").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_counter_keeps_its_bounds_and_the_ttl_of_its_first_increment() {
    let (_nodes, client, _) = linearizable().await;
    assert_eq!(add(&client.with_ttl(HOUR).unwrap(), 5).await, Ok(5));
    let first = client.get("n").await.unwrap().values.remove(0);
    let later = client.with_ttl(2 * HOUR).unwrap().keeping_ttl();
    let second = later.increment("n", Increment::by(-7)).await.unwrap();
    let read = client.get("n").await.unwrap();
    assert_eq!((second.value, Some(second.version)), (-2, read.version));
    assert_eq!(read.values[0].bytes, "-2");
    assert!(first.expires_ms.is_some());
    assert_eq!(read.values[0].expires_ms, first.expires_ms);

    for (by, bound) in [(3, 0), (-8, -9)] {
        let step = Increment::by(by).at_least(-9).at_most(0);
        let error = client.increment("n", step).await.unwrap_err();
        assert_eq!(reason(&error), Reason::OutOfBounds);
        assert_eq!(error.details().unwrap().present_number, Some(-2));
        let named = format!("is -2, and adding {by} would end beyond the bound {bound}");
        assert!(error.to_string().contains(&named), "{error}");
    }
    client.put("n", "many").await.unwrap();
    let error = add(&client, 1).await.unwrap_err();
    assert_eq!(reason(&error), Reason::NotANumber);
    let ordinary = client.in_keyspace("default");
    for error in [
        add(&ordinary, 1).await.unwrap_err(),
        ordinary.settle("n", "mine", None).await.unwrap_err(),
    ] {
        assert_eq!(reason(&error), Reason::KeyspaceKind, "{error}");
    }
    for error in [
        add(&client.repeating(HOUR), 1).await.unwrap_err(),
        client.settle("n", "", None).await.unwrap_err(),
    ] {
        assert!(matches!(error, Error::Invalid(_)), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_is_applied_once_whatever_was_lost() {
    let (_nodes, client, losses) = linearizable().await;
    learn_clock(&client).await;
    for (loss, retried, sum) in [(Loss::Response, 1, 201), (Loss::Request, 402, 402)] {
        losses.next_write(loss);
        let error = add(&client, 1).await.unwrap_err();
        for _ in 0..20 {
            add(&client, 10).await.unwrap();
        }
        let again = client.repeat_of(&error).unwrap();
        assert_eq!(add(&again, 1).await, Ok(retried), "{loss:?}");
        assert_eq!(add(&client, 0).await, Ok(sum), "{loss:?}");
    }
    losses.next_write(Loss::Response);
    let error = client.delete("n").await.unwrap_err();
    let again = client.repeat_of(&error).unwrap();
    assert!(again.delete("n").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_settled_write_was_applied_or_never_will_be() {
    let (_nodes, client, losses) = linearizable().await;
    learn_clock(&client).await;
    for loss in [Loss::Response, Loss::Request] {
        losses.next_write(loss);
        let error = add(&client, 1).await.unwrap_err();
        let details = error.details().unwrap();
        let key = details.idempotency_key().unwrap().clone();
        let settled = client.settle("n", key, details.age()).await.unwrap();
        let late = add(&client.repeat_of(&error).unwrap(), 1).await;
        let read = client.get("n").await.unwrap();
        assert_eq!(read.values[0].bytes, "1");
        if loss == Loss::Response {
            assert_eq!((settled.unwrap().version, late), (read.version, Ok(1)));
        } else {
            assert_eq!(
                (settled, reason(&late.unwrap_err())),
                (None, Reason::Settled)
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_after_a_lost_attempt_is_definite() {
    let (_nodes, client, losses) = linearizable().await;
    let present = client.create("k", "v").await.unwrap().version.unwrap();
    losses.set(Loss::Response, 1);
    let refused = client.create("k", "w").await;
    assert_eq!(refused, Err(Error::VersionDiffers { present }));
    losses.set(Loss::Response, 1);
    assert_eq!(client.with_ttl(HOUR).unwrap().touch("none").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_proxy_passes_increments_repeats_and_settling_on() {
    let (mut nodes, client, _) = linearizable().await;
    let send = async |write: Write| {
        let request = Request::new("locks", "n", write);
        client.send::<Values>(&Trusted, request).await
    };
    let increment = |key: &'static str, age| {
        let mut write = Write::increment(Increment::by(2));
        write.idempotency_key = key.into();
        write.age = age;
        write
    };
    let age = Some(Duration::from_secs(1));
    for (write, number) in [
        (increment("", None), "2"),
        (increment("mine", None), "4"),
        (increment("mine", age), "4"),
    ] {
        assert_eq!(send(write).await.unwrap().values[0].bytes, number);
    }
    send(Write::settle("mine")).await.unwrap();
    assert!(send(Write::settle("other")).await.unwrap_err().is_final());
    let keyless = send(increment("", age)).await.unwrap_err();
    assert_eq!(keyless.kind, ErrorKind::Invalid, "{keyless}");
    for node in &mut nodes {
        node.kill().await;
    }
    let unreached = send(increment("mine", age)).await.unwrap_err();
    assert_eq!(unreached.kind, ErrorKind::Unknown, "{unreached}");
}

#[tokio::test(start_paused = true)]
async fn a_counter_is_exact_while_each_node_is_killed_in_turn() {
    let (mut nodes, client, _) = linearizable().await;
    let told = AtomicUsize::new(0);
    let kills = AtomicUsize::new(0);
    let writers = join_all((0..16).map(async |_| {
        while kills.load(Relaxed) < 3 {
            let mut result = add(&client, 1).await;
            while let Some(again) = result.as_ref().err().and_then(|e| client.repeat_of(e)) {
                result = add(&again, 1).await;
            }
            match result {
                Ok(_) => _ = told.fetch_add(1, Relaxed),
                Err(error) => assert_eq!(error.outcome(), Outcome::NotApplied, "{error}"),
            }
        }
    }));
    let killer = async {
        for node in &mut nodes {
            await_count("increments", &told, told.load(Relaxed) + 100).await;
            node.kill().await;
            await_count("increments", &told, told.load(Relaxed) + 100).await;
            node.restart().await.unwrap();
            eventually("a probe is answered", async || {
                client.stats().nodes_avoided == 0
            })
            .await;
            kills.fetch_add(1, Relaxed);
        }
    };
    tokio::join!(writers, killer);
    assert_eq!(add(&client, 0).await, Ok(told.into_inner() as i64));
}
