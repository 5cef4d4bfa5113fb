//! Watches, and locks that wait by them.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::api::{Caller, NodeId, Outcomes, Request, Store, Values, concurrently};
use dynamokv::rpc::{KvFrontEnd, RunningServer, ServerBuilder, ServerConfig, Topology};
use dynamokv_client::{ClientConfig, Error, Lock, Options, Versions, Watch};
use dynamokv_testkit::proxy::{Direction, Proxy, Valve};
use dynamokv_testkit::{TIMEOUT, cluster, eventually, network};
use futures_util::FutureExt;
use tokio::time::timeout;

use crate::{long_timeout_client, lossy};

const HOUR: Duration = Duration::from_secs(3_600);

async fn await_values(watch: &mut Watch<Versions>, expected: &[&str]) {
    loop {
        let state = timeout(TIMEOUT, watch.next()).await.unwrap();
        let values = state.unwrap().unwrap().values;
        if values.iter().map(|value| &value.bytes).eq(expected) {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_outlasts_the_stop_of_each_node_and_of_all() {
    let mut nodes = cluster(3).await;
    let client = long_timeout_client(&nodes).await;
    let mut watch = client.watch("theme");
    await_values(&mut watch, &[]).await;

    for (node, value) in nodes.iter_mut().zip(["red", "green", "blue"]) {
        let change = async {
            node.stop().await;
            eventually("it is written", async || {
                client.put("theme", value).await.is_ok()
            })
            .await;
        };
        let expected = [value];
        tokio::join!(await_values(&mut watch, &expected), change);
        node.restart().await.unwrap();
    }

    for node in &mut nodes {
        node.kill().await;
    }
    eventually("the outage is known", async || {
        watch.next().now_or_never().is_none() && watch.outage().is_some()
    })
    .await;

    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    eventually("it is written", async || {
        client.put("theme", "grey").await.is_ok()
    })
    .await;
    await_values(&mut watch, &["grey"]).await;
    assert_eq!(watch.outage(), None);
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_after_an_error_that_no_retry_corrects() {
    let nodes = cluster(3).await;
    let mut invalid = long_timeout_client(&nodes).await.watch("");
    assert!(matches!(invalid.next().await, Some(Err(Error::Invalid(_)))));
    assert!(invalid.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_standby_tells_a_rival_from_an_outage_and_waits_through_both() {
    let (mut nodes, _, _) = lossy::linearizable().await;
    let client = long_timeout_client(&nodes).await.in_keyspace("locks");
    let hasty = client.with(Options {
        timeout: Some(Duration::from_millis(100)),
        ..Options::default()
    });
    let briefly =
        |client| Lock::acquire_within(client, "leader", "bob", HOUR, Duration::from_millis(200));

    let leader = Lock::acquire(&client, "leader", "ann", HOUR).await.unwrap();
    let number = leader.fencing_number();
    let mut standby = pin!(Lock::acquire(&client, "leader", "cy", HOUR));
    let outage = async {
        assert!(briefly(&client).await.unwrap().is_none());
        for node in &mut nodes {
            node.kill().await;
        }
        briefly(&hasty).await.unwrap_err();
        for node in &mut nodes {
            node.restart().await.unwrap();
        }
    };
    tokio::select! {
        early = &mut standby => panic!("the standby has stopped waiting: {early:?}"),
        () = outage => {}
    }

    leader.release().await.unwrap();
    let next = timeout(TIMEOUT, standby).await.unwrap().unwrap();
    assert!(next.fencing_number() > number);
}

/// A store whose watches never end. Each holds a receiver of the channel.
#[derive(Default)]
struct Still(tokio::sync::watch::Sender<()>);

impl Store for Still {
    fn call<'a>(&'a self, _: &'a dyn Caller, batch: Vec<Request>) -> Outcomes<'a> {
        concurrently(batch, move |request| async move {
            if request.is_watch() {
                let _waiter = self.0.subscribe();
                pending::<()>().await;
            }
            Ok(Values::new("context".into(), Vec::new(), NodeId(1)).into())
        })
    }
}

/// A gateway before such a store, on a line that can freeze.
struct Gateway {
    store: Arc<Still>,
    valve: Valve,
    address: String,
    _server: RunningServer,
}

impl Gateway {
    async fn start() -> Self {
        let port = network::listen().await;
        let proxy = Proxy::to(&port.address);
        let valve = Valve::default();

        let store = Arc::new(Still::default());
        let front_end = KvFrontEnd::new(store.clone(), || Ok(Arc::new(Topology::of_proxy(1))));
        let server = ServerBuilder::new(ServerConfig::default()).store(front_end);
        Self {
            store,
            address: proxy.start(valve.clone()).await,
            valve,
            _server: RunningServer::spawn(server, port.listener, async {}),
        }
    }

    fn waiters(&self) -> usize {
        self.store.0.receiver_count()
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_block_no_call_leave_a_frozen_server_and_free_their_places() {
    const WATCHES: usize = 600;

    let mut frozen = Gateway::start().await;
    let mut other = Gateway::start().await;
    let config = ClientConfig {
        timeout: HOUR,
        ..ClientConfig::default()
    };
    let client = network::connect_with(config, [&frozen.address, &other.address]);
    let client = client.await.unwrap();

    let start = |number: usize| {
        let mut watch = client.watch(number.to_string());
        tokio::spawn(async move { watch.next().await })
    };
    let watches = Vec::from_iter((0..WATCHES).map(start));
    eventually("all wait", async || {
        frozen.waiters() + other.waiters() == WATCHES
    })
    .await;
    timeout(TIMEOUT, client.get("theme"))
        .await
        .unwrap()
        .unwrap();

    if frozen.waiters() < other.waiters() {
        std::mem::swap(&mut frozen, &mut other);
    }
    frozen.valve.hold(&[Direction::ToClient]);
    eventually("all have moved", async || other.waiters() == WATCHES).await;

    // One watch stays, so that the stream does.
    for watch in &watches[1..] {
        watch.abort();
    }
    eventually("the others are cancelled", async || other.waiters() == 1).await;
}
