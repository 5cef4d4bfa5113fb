//! The latency of requests beside a node that has just frozen, in virtual time.

use std::time::Duration;

use dynamokv::api::{Action, Get, KeyspaceSettings, Put, Request, Store, Trusted, Values};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::{A_WHILE, Cluster};

const FROZEN: usize = 2;
const KEYSPACE: &str = "load";
const KEYS: u32 = 200;
/// The time between two requests, which alternate between a put and a get.
const INTERVAL: Duration = Duration::from_millis(2);
/// A third of `slow-ms`, after which requests went on before they knew quiet peers.
const BOUND: Duration = Duration::from_millis(66);

impl Cluster {
    /// Sends requests to two nodes for two seconds. Returns the latencies of puts, and of gets.
    async fn latencies(&self) -> [Vec<Duration>; 2] {
        let send = async |number: u32| {
            sleep(INTERVAL * number).await;
            let key = (number / 2 * 7 % KEYS).to_string();
            let request = match number % 2 {
                0 => Request::new(KEYSPACE, key, Action::Put(Put::new("value"))),
                _ => Request::new(KEYSPACE, format!("other {key}"), Get::default()),
            };

            let service = self.node(number as usize / 2 % 2).service();
            let began = Instant::now();
            service.send::<Values>(&Trusted, request).await.unwrap();
            began.elapsed()
        };

        let all = join_all((0..1_000).map(send)).await;
        [0, 1].map(|first| all.iter().copied().skip(first).step_by(2).collect())
    }
}

/// Returns the numbers of puts and of gets that exceed the bound.
async fn slow_requests(kind: &str) -> [usize; 2] {
    let cluster = Cluster::form(4, &[]).await;
    let name = KeyspaceSettings::name_of(KEYSPACE);
    cluster.set(&name, &format!("create {kind}")).await;
    sleep(A_WHILE).await;

    // The nodes learn their usual round trips.
    cluster.latencies().await;
    cluster.world.host(FROZEN, |host| host.suspend(A_WHILE));

    let latencies = cluster.latencies().await;
    latencies.map(|times| times.iter().filter(|took| **took > BOUND).count())
}

#[tokio::test(start_paused = true)]
async fn no_linearizable_request_waits_for_a_frozen_node() {
    assert_eq!(slow_requests("linearizable").await, [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn only_the_last_writer_puts_that_a_frozen_node_has_got_wait_for_it() {
    // Such a put must outlast the deadline that it has sent, and each sender finds out by itself.
    let [puts, gets] = slow_requests("last-writer").await;
    assert!(puts <= 2 && gets == 0, "{puts} puts, {gets} gets");
}
