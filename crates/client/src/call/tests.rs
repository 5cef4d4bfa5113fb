use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_proto::pb;
use dynamokv_quorum::{ErrorKind, RequestId};
use dynamokv_ring::NodeId;
use dynamokv_security::{Caller, Guard, Need, TlsMode};
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::testing::{Behavior, Fake, long_timeouts, topology_message};
use crate::transport::Cause;
use crate::{Client, ClientConfig, Context, Error, Idempotency, Options, Outcome, Written};

const MILLI: Duration = Duration::from_millis(1);

async fn put(client: &Client<Arc<Fake>>) -> Result<Written, Error> {
    client.put_with("k", "v", &Context::new()).await
}

#[tokio::test(start_paused = true)]
async fn a_timeout_can_be_endless() {
    let config = ClientConfig {
        timeout: Duration::MAX,
        attempt_timeout: Duration::MAX,
        hedge_after_min: Duration::MAX,
        hedge_after_max: Duration::MAX,
        ..ClientConfig::default()
    };
    let client = Fake::new(3).client(config).await;
    let options = Options {
        timeout: Some(Duration::MAX),
        ..Options::default()
    };

    for client in [client.with(options), client] {
        assert!(client.get("k").await.is_ok());
        assert!(client.put("k", "v").await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_write_of_a_key_waits_for_the_deadline_of_a_cancelled_one() {
    let fake = Fake::new(3);
    let config = ClientConfig::default();
    let attempt_timeout = config.attempt_timeout;
    let client = fake.client(config).await;
    fake.behave(1..=3, Behavior::Good(5 * MILLI));

    let began = Instant::now();
    assert!(tokio::time::timeout(MILLI, put(&client)).await.is_err());
    assert_eq!(fake.asked.lock()[0].1[0].deadline_ms, Some(1));

    client.get("k").await.unwrap();
    client.put("other", "v").await.unwrap();
    assert!(began.elapsed() < 100 * MILLI);

    // A put must also read after the wait, or the cancelled value could stay as a sibling.
    fake.asked.lock().clear();
    let early = tokio::time::timeout_at(began + attempt_timeout - MILLI, client.put("k", "v"));
    assert!(early.await.is_err() && fake.asked().is_empty());
    put(&client).await.unwrap();
    assert!(began.elapsed() >= attempt_timeout);
}

#[tokio::test(start_paused = true)]
async fn requests_go_directly_to_a_replica() {
    let fake = Fake::new(8);
    let client = fake.client(ClientConfig::default()).await;
    for number in 0..50 {
        let key = format!("key {number}");
        let owners = client.owners(key.as_bytes());
        let read = client.get(key).await.unwrap();
        assert!(owners.contains(&read.coordinator));
        assert_eq!(read.attempts, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_costs_one_attempt_and_is_then_avoided() {
    let fake = Fake::new(5);
    fake.behavior(2, Behavior::Bad(Duration::ZERO, Cause::NotSent));
    let client = fake.client(ClientConfig::default()).await;
    let mut met = 0;
    for number in 0..100 {
        let written = client
            .put_with(format!("key {number}"), "v", &Context::new())
            .await
            .unwrap();
        assert!(written.attempts <= 2);
        met += written.attempts - 1;
    }
    assert_eq!(
        met, 1,
        "one request at most fails before the node is avoided"
    );
    // Time alone does not bring it back.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(client.stats().nodes_avoided, 1);
    // It answers a probe, and is then used like any other node.
    fake.behaviors.lock().clear();
    tokio::time::sleep(Duration::from_secs(1)).await;
    fake.asked.lock().clear();
    for number in 0..100 {
        client.get(format!("key {number}")).await.unwrap();
    }
    assert!(fake.asked().contains(&NodeId(2)));
}

#[tokio::test(start_paused = true)]
async fn new_writes_go_past_a_quiet_node_until_it_answers() {
    let fake = Fake::new(3);
    fake.behave(1..=3, Behavior::Good(MILLI));
    let client = fake.client(ClientConfig::default()).await;
    let owner = put(&client).await.unwrap().coordinator;

    fake.behavior(owner.0, Behavior::Good(100 * MILLI));
    let later = async {
        tokio::time::sleep(15 * MILLI).await;
        put(&client).await
    };
    let (first, second) = tokio::join!(put(&client), later);
    let (first, second) = (first.unwrap(), second.unwrap());
    assert_eq!((first.coordinator, first.attempts), (owner, 1));
    assert_ne!(second.coordinator, owner);

    assert_eq!(put(&client).await.unwrap().coordinator, owner);
}

#[tokio::test(start_paused = true)]
async fn a_suspended_node_gets_one_write_whatever_the_timeout() {
    for timeout in [500, 1_000, 4_000] {
        let fake = Fake::new(3);
        let client = fake.client(ClientConfig::default()).await.with(Options {
            timeout: Some(timeout * MILLI),
            ..Options::default()
        });
        let owner = put(&client).await.unwrap().coordinator;
        fake.behavior(owner.0, Behavior::Good(Duration::from_secs(60)));
        fake.asked.lock().clear();
        assert_eq!(put(&client).await.is_ok(), timeout > 1_000);
        for _ in 0..100 {
            tokio::time::sleep(300 * MILLI).await;
            assert_eq!(put(&client).await.unwrap().attempts, 1);
        }
        // Nor is it the last resort of a write that the others refuse.
        for other in (1..=3).filter(|node| *node != owner.0) {
            let refuses = Cause::Said(ErrorKind::NotApplied);
            fake.behavior(other, Behavior::Bad(Duration::ZERO, refuses));
        }
        let error = put(&client).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");
        let asked = fake.asked();
        assert_eq!(asked.iter().filter(|node| **node == owner).count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn with_gateways_all_requests_go_to_them() {
    let fake = Fake::new(5);
    let front = dynamokv_proto::pb::Topology {
        cluster_id: 7,
        front: true,
        ..Default::default()
    };
    *fake.topology.lock() = (9, front);
    // Its seeds are 1:1 and 2:1.
    let client = fake.client(ClientConfig::default()).await;
    assert_eq!(client.topology().cluster_id(), 7);
    let mut asked = BTreeSet::new();
    for number in 0..50 {
        let read = client.get(format!("key {number}")).await.unwrap();
        asked.insert(read.coordinator);
    }
    assert_eq!(asked, [1, 2].map(NodeId).into());
    fake.behavior(1, Behavior::Bad(Duration::ZERO, Cause::Lost));
    for number in 0..50 {
        let read = client.get(format!("key {number}")).await.unwrap();
        assert!(read.attempts <= 2);
    }
    // The nodes behind the gateways are never contacted.
    tokio::time::sleep(Duration::from_secs(60)).await;
    client.get("key").await.unwrap();
    assert_eq!(BTreeSet::from_iter(fake.asked()), [1, 2].map(NodeId).into());
}

#[tokio::test(start_paused = true)]
async fn reads_of_a_stalled_node_are_hedged() {
    let fake = Fake::new(3);
    // Enough for all requests below, even if each tries the stalled node first.
    let config = ClientConfig {
        hedge_burst: 20,
        ..ClientConfig::default()
    };
    let client = fake.client(config.clone()).await;
    for number in 0..2_000 {
        client.get(format!("key {number}")).await.unwrap();
    }
    fake.behavior(1, Behavior::Good(Duration::from_secs(60)));
    let mut hedged = 0;
    for number in 0..20 {
        let start = Instant::now();
        let read = client.get(format!("key {number}")).await.unwrap();
        assert_ne!(read.coordinator, NodeId(1));
        assert!(start.elapsed() <= config.hedge_after_max + MILLI);
        hedged += read.attempts - 1;
    }
    assert!(hedged > 0, "no request tried the stalled node");

    // The first client may avoid the node by now.
    let off = fake.client(config.clone()).await.with(Options {
        hedge: false,
        ..Options::default()
    });
    let mut slowest = Duration::ZERO;
    for number in 0..20 {
        let start = Instant::now();
        off.get(format!("key {number}")).await.unwrap();
        slowest = slowest.max(start.elapsed());
    }
    assert!(slowest >= config.attempt_timeout, "{slowest:?}");
}

#[tokio::test(start_paused = true)]
async fn hedges_stay_within_their_budget() {
    let fake = Fake::new(3);
    let config = ClientConfig {
        hedge_after_max: 10 * MILLI,
        hedge_after_min: 10 * MILLI,
        ..ClientConfig::default()
    };
    let client = fake.client(config.clone()).await;
    fake.behave(1..=3, Behavior::Good(20 * MILLI));
    for number in 0..1_000 {
        client.get(format!("key {number}")).await.unwrap();
    }
    let hedges = fake.asked().len() - 1_000;
    let allowed = 1_000.0 * config.hedge_ratio + f64::from(config.hedge_burst);
    assert!((1..=allowed as usize).contains(&hedges), "{hedges}");
}

#[tokio::test(start_paused = true)]
async fn a_write_with_unknown_outcome_is_retried_only_with_its_idempotency_key() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    fake.behave(1..=3, Behavior::Bad(MILLI, Cause::Lost));
    let error = put(&client).await.unwrap_err();
    assert!(matches!(error, Error::Unknown(_)), "{error}");
    let keys: BTreeSet<Bytes> = fake
        .asked
        .lock()
        .iter()
        .map(|(_, calls)| match &calls[0].operation {
            Some(pb::call::Operation::Put(put)) => put.idempotency_key.clone(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert!(fake.asked().len() > 1);
    assert!(keys.len() == 1 && !keys.contains(&Bytes::new()), "{keys:?}");

    fake.asked.lock().clear();
    let without = client.with(Options {
        idempotency: Idempotency::Off,
        ..Options::default()
    });
    let error = put(&without).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(fake.asked().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_kind_of_error_decides_on_retries() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    for (kind, sent_again) in [
        (ErrorKind::Invalid, false),
        (ErrorKind::Precondition, false),
        (ErrorKind::NotApplied, true),
        (ErrorKind::Overloaded, true),
    ] {
        fake.behave(1..=3, Behavior::Bad(Duration::ZERO, Cause::Said(kind)));
        fake.asked.lock().clear();
        let error = put(&client).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (kind, Outcome::NotApplied));
        assert_eq!(fake.asked().len() > 1, sent_again, "{kind:?}");
        let details = error.details().unwrap();
        assert_eq!(details.attempts as usize, fake.asked().len());
        assert!(details.message.contains("injected failure"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_stay_within_their_budget() {
    let fake = Fake::new(3);
    let config = ClientConfig::default();
    let client = fake.client(config.clone()).await;
    let overloaded = Cause::Said(ErrorKind::Overloaded);
    fake.behave(1..=3, Behavior::Bad(Duration::ZERO, overloaded));
    for _ in 0..1_000 {
        client.get("k").await.unwrap_err();
    }
    let retries = fake.asked().len() - 1_000;
    let allowed = 1_000.0 * config.retry_ratio + f64::from(config.retry_burst);
    assert!(retries <= allowed as usize, "{retries}");
}

#[tokio::test(start_paused = true)]
async fn every_call_ends_at_its_deadline() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    fake.behave(1..=3, Behavior::Good(Duration::from_secs(60)));
    let client = client.with(Options {
        timeout: Some(1_500 * MILLI),
        ..Options::default()
    });
    let start = Instant::now();
    let read = client.get("k").await.unwrap_err();
    assert!(matches!(read, Error::NotApplied(_)), "{read}");
    assert!(start.elapsed() <= 1_501 * MILLI);
    let start = Instant::now();
    let write = put(&client).await.unwrap_err();
    assert!(matches!(write, Error::Unknown(_)), "{write}");
    assert!(start.elapsed() <= 1_501 * MILLI);
}

#[tokio::test(start_paused = true)]
async fn a_response_with_a_new_topology_version_triggers_a_refresh() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    let mut grown = topology_message(5);
    grown.change = 2;
    *fake.topology.lock() = (2, grown);
    client.get("k").await.unwrap();
    tokio::time::sleep(MILLI).await;
    assert_eq!(client.topology().nodes().len(), 5);
    assert!(fake.kept.lock().contains(&"5:1".to_owned()));
    // An older topology, from a node that does not know the change yet, is ignored.
    *fake.topology.lock() = (1, topology_message(3));
    client.get("k").await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(client.topology().change(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_topology_is_refreshed_periodically() {
    let fake = Fake::new(3);
    let config = ClientConfig::default();
    let client = fake.client(config.clone()).await;
    *fake.topology.lock() = (2, topology_message(5));
    tokio::time::sleep(config.follow_interval + MILLI).await;
    assert_eq!(client.topology().nodes().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn connecting_needs_one_seed() {
    let fake = Fake::new(3);
    fake.behavior(1, Behavior::Bad(Duration::ZERO, Cause::NotSent));
    fake.client(ClientConfig::default()).await;
    fake.behavior(2, Behavior::Bad(Duration::ZERO, Cause::NotSent));
    let config = ClientConfig::default();
    let start = Instant::now();
    let none = crate::Client::over(fake.clone(), config.clone(), ["1:1", "2:1"]).await;
    let error = none.unwrap_err();
    assert!(
        matches!(&error, Error::NoSeed { reasons } if reasons.len() == 2),
        "{error}"
    );
    assert!(start.elapsed() <= config.timeout);
    // A seed that starts in the meantime is found.
    let (again, _) = tokio::join!(
        crate::Client::over(fake.clone(), config, ["1:1", "2:1"]),
        async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            fake.behaviors.lock().clear();
        }
    );
    again.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_calls_of_the_same_moment_share_messages() {
    let fake = Fake::new(3);
    let client = fake.client(long_timeouts()).await;
    let messages = || fake.messages.load(Ordering::Relaxed);
    for number in 0..10 {
        client.get(format!("key {number}")).await.unwrap();
    }
    assert_eq!((fake.asked().len(), messages()), (10, 0));

    fake.asked.lock().clear();
    let loops: Vec<_> = (0..32)
        .map(|number| {
            let client = client.clone();
            let key = format!("key {number}");
            tokio::spawn(async move {
                for _ in 0..30 {
                    let written = client.put_with(key.clone(), "v", &Context::new()).await;
                    assert_eq!(written.unwrap().context.as_bytes(), key.as_bytes());
                }
            })
        })
        .collect();
    for each in loops {
        each.await.unwrap();
    }
    let sent = fake.asked().len() + messages();
    assert!(sent < 960 / 2, "{sent} messages for 960 writes");
}

#[tokio::test(start_paused = true)]
async fn the_id_of_a_request_goes_with_calls_of_their_own() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    let calls = join_all((0..20).map(|number| client.get(format!("key {number}"))));
    let read = RequestId::from_random(1).scope(calls).await;
    assert!(read.iter().all(Result::is_ok));
    assert_eq!(fake.messages.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn the_identity_of_a_caller_goes_with_calls_of_its_own() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    let caller = Caller::default();
    caller.set_encrypted("shop read".parse().ok());
    let guard = Guard {
        clients: TlsMode::Required,
        ..Guard::default()
    };
    let access = guard.check(&caller, |_| None, Need::Identity).unwrap();
    let calls = join_all((0..20).map(|number| client.get(format!("key {number}"))));
    let read = access.scope(calls).await;
    assert!(read.iter().all(Result::is_ok));
    assert_eq!(fake.messages.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_quorum_fails_no_read_and_is_avoided_until_it_has_one() {
    let fake = Fake::new(3);
    let client = fake.client(ClientConfig::default()).await;
    fake.behavior(1, Behavior::Bad(MILLI, Cause::Said(ErrorKind::NotApplied)));

    let mut retries = 0;
    for number in 0..2_000 {
        retries += client.get(format!("key {number}")).await.unwrap().attempts - 1;
        tokio::time::sleep(10 * MILLI).await;
    }
    assert_eq!((retries, client.stats().nodes_avoided), (1, 1));

    fake.behaviors.lock().clear();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(client.stats().nodes_avoided, 0);
}

#[tokio::test(start_paused = true)]
async fn short_timeouts_and_bad_requests_count_against_no_node() {
    let invalid = Behavior::Bad(MILLI, Cause::Said(ErrorKind::Invalid));
    for behavior in [Behavior::Good(20 * MILLI), invalid] {
        let fake = Fake::new(3);
        let client = fake.client(ClientConfig::default()).await.with(Options {
            timeout: Some(10 * MILLI),
            ..Options::default()
        });
        fake.behave(1..=3, behavior);

        for _ in 0..200 {
            client.get("k").await.unwrap_err();
            put(&client).await.unwrap_err();
            assert_eq!(client.stats().nodes_avoided, 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_second_attempt_of_a_write_avoids_all_nodes_behind_a_partition() {
    for key in 0..30 {
        let fake = Fake::new(5);
        let client = fake.client(ClientConfig::default()).await;
        fake.behave(1..=3, Behavior::Good(Duration::from_secs(60)));

        let written = client
            .put_with(key.to_string(), "v", &crate::Context::new())
            .await;
        assert!(written.unwrap().attempts <= 2, "{:?}", fake.asked());
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_degraded_read_a_key_is_read_where_it_is_written() {
    let fake = Fake::new(5);
    let client = fake.client(ClientConfig::default()).await;
    client.shared.state.lock().degraded_at = Some(tokio::time::Instant::now());

    for _ in 0..5 {
        client.put("k", "v").await.unwrap();
    }
    let mut asked = fake.asked();
    asked.dedup();
    assert_eq!(asked.len(), 1, "{asked:?}");
}
