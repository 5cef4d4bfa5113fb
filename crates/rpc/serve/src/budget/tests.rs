use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{
    Caller, ErrorKind, Failure, Get, HybridTime, NodeId, Outcomes, Reason, Request, Store, Trusted,
    Value, Values, Watch, Watched, Write, concurrently,
};
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep};

use super::ledger::{STALL, WAIT_MAX};
use super::*;
use crate::Error;

const MIB: usize = 1 << 20;
/// The share of replies under a limit of 256 MiB.
const REPLIES: usize = 20 * MIB;
const LATENCY: Duration = Duration::from_millis(10);

fn limited() -> Budget {
    let budget = Budget::default();
    budget.fit(256 * MIB, 256 * MIB, ReplyBounds::new(4 * MIB, |_| Some(0)));
    budget
}

fn hold(account: &Account, bytes: usize, awaits_client: bool) -> Charge {
    let mut charge = account.charge(Purpose::Reply);
    charge.set_awaits_client(awaits_client);
    charge.set(bytes);
    charge
}

fn is_evicted(account: &Account) -> bool {
    account.evicted().now_or_never().is_some()
}

/// Answers each request with one value.
#[derive(Default)]
struct Fixed {
    value: Bytes,
    started: AtomicUsize,
}

impl Fixed {
    fn of(bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            value: vec![0; bytes].into(),
            ..Self::default()
        })
    }
}

impl Store for Fixed {
    fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            self.started.fetch_add(1, Relaxed);
            sleep(LATENCY).await;

            let mut reply = Values::new(Bytes::new(), Vec::new(), NodeId(1));
            let time = HybridTime::new(0, 0);
            reply.values = vec![Value::new(self.value.clone(), time, String::new())];
            if request.is_watch() {
                return Ok(Watched::new(Bytes::new(), Some(reply.into())).into());
            }
            Ok(reply.into())
        })
    }
}

fn gets(count: usize) -> Vec<Request> {
    let get = |number: usize| Request::new("", number.to_string(), Get::default());
    (0..count).map(get).collect()
}

async fn write(store: &Arc<dyn Store>, write: Write) -> Result<Values, Failure> {
    store.send(&Trusted, Request::new("", "key", write)).await
}

#[tokio::test(start_paused = true)]
async fn without_a_limit_everything_is_admitted_and_a_later_limit_holds() {
    let budget = Budget::default();
    let mut charge = budget.account().charge(Purpose::Request);
    assert_eq!(charge.reserve(1 << 30).await, Ok(()));
    assert_eq!(budget.usage().in_use, 0);

    budget.fit(256 * MIB, 90 * MIB, ReplyBounds::new(MIB, |_| None));
    assert_eq!(budget.usage().max, 30 * MIB);
    let refused = charge.reserve(1 << 30).await;
    assert!(matches!(refused, Err(Error::TooLarge { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_large_charge_waits_and_is_refused_while_small_ones_go_on() {
    let budget = limited();
    let busy = budget.account();
    let _held = hold(&busy, REPLIES, false);
    assert!(budget.account().charge(Purpose::Reply).try_set(10_000));

    let began = Instant::now();
    let mut large = budget.account().charge(Purpose::Reply);
    for _ in 0..5 {
        assert!(large.reserve(MIB).await.is_err());
    }
    assert_eq!(began.elapsed(), WAIT_MAX, "only the first one waits");
    assert_eq!(budget.usage().refused, 5);
    assert!(
        !is_evicted(&busy),
        "it waits for the store, not for its client"
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_largest_stalled_connection_is_closed_and_only_for_another() {
    let budget = limited();
    let [reading, largest, smaller] = [(); 3].map(|()| budget.account());
    let _others = [
        hold(&reading, 10 * MIB, true),
        hold(&smaller, 4 * MIB, true),
    ];
    let held = hold(&largest, 6 * MIB, true);
    sleep(STALL * 2).await;
    assert!(largest.charge(Purpose::Reply).reserve(MIB).await.is_err());
    assert_eq!(budget.evictions(), 0);

    reading.record_traffic(MIB);
    largest.record_traffic(17);
    let mut waiting = budget.account().charge(Purpose::Reply);
    let closed = largest.evicted().map(|()| drop(held));
    assert_eq!(tokio::join!(waiting.reserve(MIB), closed).0, Ok(()));
    assert!(!is_evicted(&reading) && !is_evicted(&smaller));
}

#[tokio::test(start_paused = true)]
async fn the_smallest_user_comes_first_and_a_cancelled_wait_keeps_nothing() {
    let budget = limited();
    {
        let greedy = budget.account();
        let mut held = hold(&greedy, REPLIES, false);
        let mut more = greedy.charge(Purpose::Reply);
        let mut modest = budget.account().charge(Purpose::Reply);
        let mut first = pin!(more.reserve(MIB));
        let mut second = pin!(modest.reserve(MIB));
        assert_eq!(first.as_mut().now_or_never(), None);
        assert_eq!(second.as_mut().now_or_never(), None);

        held.set(REPLIES - MIB);
        assert_eq!(first.as_mut().now_or_never(), None);
        assert_eq!(second.now_or_never(), Some(Ok(())));
        held.set(0);
    }
    assert_eq!(budget.usage().in_use, 0);
}

#[tokio::test(start_paused = true)]
async fn large_replies_are_all_served_if_they_are_taken_and_refused_if_they_are_kept() {
    let budget = limited();
    let store = budget.account().meter(Fixed::of(3 * MIB));
    let mut outcomes = store.call(&Trusted, gets(100));
    for _ in 0..100 {
        assert!(outcomes.next().await.unwrap().1.is_ok());
        assert!(budget.usage().in_use <= budget.usage().max);
    }

    let kept: Vec<_> = store.call(&Trusted, gets(100)).collect().await;
    let refused = kept.iter().filter_map(|(_, it)| it.as_ref().err());
    let reasons: Vec<_> = refused.map(|failure| failure.reason).collect();
    assert_eq!(reasons, [Reason::MemoryFull; 100 - REPLIES / (3 * MIB)]);
    drop(kept);
    assert_eq!(budget.usage().in_use, 0);
}

#[tokio::test(start_paused = true)]
async fn few_unknown_keys_are_read_at_once_and_all_that_are_known_to_be_small() {
    let budget = limited();
    let _held = hold(&budget.account(), REPLIES, false);
    let store = budget.account().meter(Fixed::of(100));

    for rounds in [5, 1] {
        let began = Instant::now();
        let outcomes: Vec<_> = store.call(&Trusted, gets(20)).collect().await;
        assert!(outcomes.iter().all(|(_, outcome)| outcome.is_ok()));
        assert_eq!(began.elapsed(), LATENCY * rounds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_refused_only_before_it_starts() {
    let budget = limited();
    // Another keyspace would leave this one its reserve.
    let holder = budget.account();
    holder.set_keyspace("default");
    let _held = hold(&holder, REPLIES, false);
    let inner = Fixed::of(MIB);
    let store = budget.account().meter(inner.clone());
    assert!(
        write(&store, Write::program("unexpected".into()))
            .await
            .is_ok()
    );

    let mut large = Write::put(vec![0; MIB]);
    let refused = write(&store, large.clone()).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Overloaded);
    large.age = Some(LATENCY);
    let retried = write(&store, large).await.unwrap_err();
    assert_eq!(retried.kind, ErrorKind::Unknown);
    assert_eq!(inner.started.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_that_fills_the_budget_leaves_the_others_their_reserve() {
    let budget = limited();
    let [greedy, modest] = ["greedy", "modest"].map(|keyspace| {
        let account = budget.account();
        account.set_keyspace(keyspace);
        account
    });
    let _held = hold(&greedy, REPLIES, false);
    let mut more = greedy.charge(Purpose::Reply);
    let mut more = pin!(more.reserve(MIB));
    assert!((&mut more).now_or_never().is_none());

    let mut first = modest.charge(Purpose::Reply);
    assert!(first.try_set(REPLIES / 2));
    let mut second = modest.charge(Purpose::Reply);
    let mut second = pin!(second.reserve(MIB));
    assert!((&mut second).now_or_never().is_none());

    drop(first);
    assert_eq!(second.await, Ok(()));
    assert!(more.await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_charged_only_once_it_has_its_reply() {
    let budget = limited();
    let store = budget.account().meter(Fixed::of(MIB));
    let watch = Request::new("", "key", Watch::new(Get::default(), ""));

    let mut waiting = pin!(store.send::<Watched>(&Trusted, watch));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(budget.usage().in_use, 0);

    let reply = waiting.await.unwrap();
    assert_eq!(budget.usage().in_use / MIB, 1);
    drop(reply);
    assert_eq!(budget.usage().in_use, 0);
}
