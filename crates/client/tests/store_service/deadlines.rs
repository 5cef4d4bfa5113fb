//! Deadlines of writes in the client and the gateway, in paused time.

use std::time::Duration;

use dynamokv_api::crdt::{Action, Crdt, Kind};
use dynamokv_api::{
    DeleteKey, DeleteRange, ErrorKind, Failure, Operation, Reason, Request, Response, Store,
    Trusted, Values, Write,
};
use dynamokv_client::{
    Client, ClientConfig, Context, Done, Error, Idempotency, ItemRange, Options, Written,
};
use tokio::time::{Instant, sleep};

use crate::direct::{DELAY, Direct, client_of};
use crate::keyspace::{CARTS, Keyspace, put, too_late};

async fn write(client: &Client<Direct>) -> Result<Written, Error> {
    client.put_with("k", "v", &Context::new()).await
}

async fn pass_on(gateway: &Client<Direct>, deadline_ms: Option<u64>) -> Result<Values, Failure> {
    let mut write = Write::put("v");
    write.idempotency_key = "mine".into();
    write.repeated = true;
    write.deadline_ms = deadline_ms;
    gateway.send(&Trusted, Request::new("", "k", write)).await
}

fn unknown() -> Failure {
    Failure::new(ErrorKind::Unknown, Reason::Unacknowledged, "unknown")
}

#[tokio::test(start_paused = true)]
async fn the_first_write_learns_the_clock_without_a_retry() {
    let keyspace = Keyspace::new();
    let client = client_of(keyspace.clone()).await.with(Options {
        idempotency: Idempotency::Off,
        ..Options::default()
    });

    let start = Instant::now();
    assert_eq!(write(&client).await.unwrap().attempts, 1);
    assert_eq!(start.elapsed(), 4 * DELAY);
    assert!(matches!(keyspace.deadlines()[..], [Some(1), Some(2..)]));
    assert_eq!(client.stats().retries, 0);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_is_a_lower_bound_that_allows_for_drift() {
    let keyspace = Keyspace::new();
    let client = client_of(keyspace.clone()).await;
    client.get("k").await.unwrap();
    sleep(Duration::from_secs(100)).await;

    let end_ms = keyspace.clock_ms() + 1_000;
    client
        .delete_with("k", &Context::from_bytes("seen"))
        .await
        .unwrap();

    // The reading was 20 ms old, and 101 s may drift by 101 ms.
    let early_ms = end_ms - keyspace.deadlines()[0].unwrap();
    assert!((121..=125).contains(&early_ms), "{early_ms}");
}

#[tokio::test(start_paused = true)]
async fn lasting_refusals_end_the_write() {
    let keyspace = Keyspace::new();
    let client = client_of(keyspace.clone()).await;
    keyspace.fail(1_000, too_late(u64::MAX));

    let error = write(&client).await.unwrap_err();
    assert!(matches!(error, Error::NotApplied(_)), "{error}");
    let attempts = error.details().unwrap().attempts as usize;
    assert_eq!(keyspace.deadlines().len(), 4 * attempts);
}

#[tokio::test(start_paused = true)]
async fn success_waits_for_the_deadline_of_an_unknown_attempt() {
    for way in ["call", "batch", "pipeline", "gateway"] {
        let keyspace = Keyspace::new();
        let client = client_of(keyspace.clone()).await;
        client.get("k").await.unwrap();
        keyspace.fail(1, unknown());

        let is_written = match way {
            "call" => write(&client).await.is_ok(),
            "batch" => client.batch([put(0)]).await[0].is_ok(),
            "pipeline" => client.pipeline(1).submit(put(0)).await.await.is_ok(),
            _ => pass_on(&client, Some(u64::MAX)).await.is_ok(),
        };
        assert!(is_written, "{way}");

        let now = Some(keyspace.clock_ms());
        let deadlines = keyspace.deadlines();
        assert!(deadlines[0] < now && now < deadlines[1], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn success_waits_neither_after_a_refusal_nor_with_siblings() {
    let refusal = Failure::new(ErrorKind::NotApplied, Reason::Unavailable, "no");
    for (name, failure) in [("sessions", refusal), (CARTS, unknown())] {
        let keyspace = Keyspace::new();
        let client = client_of(keyspace.clone()).await.in_keyspace(name);
        keyspace.fail(1, failure);

        let start = Instant::now();
        assert_eq!(write(&client).await.unwrap().attempts, 2);
        assert!(start.elapsed() < Duration::from_millis(500), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_waits_for_the_attempts_of_the_earlier_call() {
    let keyspace = Keyspace::new();
    let client = client_of(keyspace.clone()).await;
    keyspace.fail(ClientConfig::default().attempts_max as usize, unknown());
    let error = write(&client).await.unwrap_err();
    let last_ms = keyspace.deadlines().pop().flatten().unwrap();

    write(&client.repeat_of(&error).unwrap()).await.unwrap();
    assert!(last_ms < keyspace.clock_ms());
}

#[tokio::test(start_paused = true)]
async fn a_gateway_waits_in_the_repeat_of_a_caller_without_deadlines() {
    let keyspace = Keyspace::new();
    let gateway = client_of(keyspace.clone()).await;
    keyspace.fail(ClientConfig::default().attempts_max as usize, unknown());
    pass_on(&gateway, None).await.unwrap_err();
    let last_ms = keyspace.deadlines().pop().flatten().unwrap();

    pass_on(&gateway, None).await.unwrap();
    assert!(last_ms < keyspace.clock_ms());
}

#[tokio::test(start_paused = true)]
async fn the_first_writes_of_a_pipeline_need_not_be_awaited_in_time() {
    let pipeline = client_of(Keyspace::new()).await.pipeline(500);
    let mut results = Vec::new();
    for number in 0..500 {
        results.push(pipeline.submit(put(number)).await);
    }

    sleep(Duration::from_secs(60)).await;
    for result in results {
        assert!(matches!(result.await, Ok(Done::Written(written)) if written.attempts == 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_sends_the_lesser_deadline() {
    let keyspace = Keyspace::new();
    let gateway = client_of(keyspace.clone()).await;

    let soon = Some(keyspace.clock_ms() + 300);
    let values = pass_on(&gateway, soon).await.unwrap();
    assert!(values.last_writer && values.clock_ms.is_some());
    assert_eq!(keyspace.deadlines(), [Some(1), soon]);

    pass_on(&gateway, Some(u64::MAX)).await.unwrap();
    assert!(keyspace.deadlines()[0] < Some(keyspace.clock_ms() + 1_000));
}

#[tokio::test(start_paused = true)]
async fn a_late_caller_gets_the_refusal_unless_an_attempt_of_the_gateway_is_unknown() {
    let keyspace = Keyspace::new();
    let gateway = client_of(keyspace.clone()).await;

    let refusal = too_late(keyspace.clock_ms() + 20);
    assert_eq!(pass_on(&gateway, Some(0)).await, Err(refusal));
    assert_eq!(keyspace.deadlines(), [Some(0)]);

    keyspace.fail(1, unknown());
    let failure = pass_on(&gateway, Some(keyspace.clock_ms() + 30))
        .await
        .unwrap_err();
    assert_eq!((failure.kind, failure.clock_ms), (ErrorKind::Unknown, None));
}

#[tokio::test(start_paused = true)]
async fn a_client_learns_the_clock_through_a_gateway() {
    let keyspace = Keyspace::new();
    let client = client_of(client_of(keyspace.clone()).await).await;
    for sent in [2, 1] {
        assert_eq!(write(&client).await.unwrap().attempts, 1);
        assert_eq!(keyspace.deadlines().len(), sent);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_waits_for_its_unknown_attempt_where_siblings_are_kept() {
    for call in ["set", "remove", "delete", "persist", "range", "key"] {
        let keyspace = Keyspace::new();
        let client = client_of(keyspace.clone()).await.in_keyspace(CARTS);
        let cart = client.map("k");
        let items = client.items_of("k");
        keyspace.fail(1, unknown());

        let is_done = match call {
            "set" => cart.set("milk", "5").await.is_ok(),
            "remove" => cart.remove(["milk"]).await.is_ok(),
            "delete" => cart.delete().await.is_ok(),
            "persist" => cart.persist().await.is_ok(),
            "range" => items.delete_range(ItemRange::default()).await.is_ok(),
            _ => client.delete_all("k").await.is_ok(),
        };
        assert!(is_done, "{call}");

        let [Some(1), Some(unknown_ms), Some(_)] = keyspace.deadlines()[..] else {
            panic!("{call} has other attempts");
        };
        assert!(unknown_ms < keyspace.clock_ms(), "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_gives_a_removal_a_deadline_or_passes_that_of_its_caller_on() {
    let removals: [Operation; 3] = [
        Crdt::new(Kind::Set, Action::Remove(vec!["ada".into()])).into(),
        DeleteRange::default().into(),
        DeleteKey::default().into(),
    ];
    for removal in removals {
        let keyspace = Keyspace::new();
        let gateway = client_of(keyspace.clone()).await;
        let mut request = Request::new(CARTS, "k", removal);

        keyspace.fail(1, unknown());
        gateway
            .send::<Response>(&Trusted, request.clone())
            .await
            .unwrap();
        assert!(keyspace.deadlines()[1].unwrap() < keyspace.clock_ms());

        let soon = Some(keyspace.clock_ms() + 300);
        *request.operation.deadline_of_removal().unwrap() = soon;
        gateway.send::<Response>(&Trusted, request).await.unwrap();
        assert_eq!(keyspace.deadlines(), [soon]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_fails_leaves_no_attempt_that_could_begin() {
    let keyspace = Keyspace::new();
    let client = client_of(keyspace.clone()).await.in_keyspace(CARTS);
    keyspace.fail(1_000, unknown());

    client.delete_all("k").await.unwrap_err();
    assert!(keyspace.deadlines().pop().flatten().unwrap() < keyspace.clock_ms());
}
