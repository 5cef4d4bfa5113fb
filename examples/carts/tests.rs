//! Three copies of the service, in this process and in their own.
#![allow(clippy::unwrap_used)]

mod routes;

use std::alloc::System;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use dynamokv::{EngineKind, Node};
use dynamokv_testkit::process::{self, Process};
use dynamokv_testkit::{
    TIMEOUT, await_count, eventually, http, loopback, make_patient, patient_clock, reserved_address,
};
use futures_util::future::join_all;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::RwLock;
use tokio::time::sleep;

/// A program has only one, so this does not compile if the node brings its own.
#[global_allocator]
static ALLOCATOR: System = System;

const COPIES: usize = 3;
const CARTS: usize = 20;
/// Keeps the carts small, and leaves CPU time to other tests.
const WRITE_PAUSE: Duration = Duration::from_millis(5);

async fn add(address: &str, owner: &str, product: &str) -> bool {
    let path = format!("/carts/{owner}/{product}");
    http::send(address, "PUT", &path, &[], "").await.status == 200
}

async fn products(address: &str, owner: &str) -> Option<BTreeSet<String>> {
    let (_, body) = http::get(address, &format!("/carts/{owner}")).await;
    let mut cart: serde_json::Value = serde_json::from_str(&body).ok()?;
    serde_json::from_value(cart["products"].take()).ok()
}

/// Returns whether the process handles SIGHUP, SIGINT or SIGTERM; `false` where it cannot tell.
fn handles_a_stop_signal() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = caught.map_or(0, |mask| u64::from_str_radix(mask.trim(), 16).unwrap());
    [1, 2, 15]
        .iter()
        .any(|number| (caught >> (number - 1)) & 1 == 1)
}

/// Starts a copy in this process. Returns its node and the address of its service.
async fn start_here(own_node: &str, all_nodes: &[String]) -> (Node, String) {
    let mut config = loopback("", None);
    config.engine = EngineKind::Memory;
    config.listen = own_node.to_owned();
    config.seeds = all_nodes.to_vec();
    config.partitions = 16;
    config.gossip_interval_ms = 50;
    make_patient(&mut config);

    let builder = Node::builder(config).pause_clock(patient_clock());
    let node = builder.start().await.unwrap();
    node.wait_until_next_may_go(TIMEOUT).await.unwrap();
    node.create_keyspace("carts", Default::default(), TIMEOUT)
        .await
        .unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, routes::routes(&node.client())).into_future());
    (node, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn three_copies_share_a_cart_and_leave_the_process_to_the_program() {
    let nodes = [(); COPIES].map(|()| reserved_address());
    let copies = join_all(nodes.iter().map(|own| start_here(own, &nodes))).await;

    let wanted = ["eggs", "milk", "tea"];
    let additions = copies
        .iter()
        .zip(wanted)
        .map(async |((_, address), product)| {
            eventually("it is added", async || add(address, "ada", product).await).await;
        });
    join_all(additions).await;

    let wanted = Some(BTreeSet::from(wanted.map(str::to_owned)));
    for (_, address) in &copies {
        let is_complete = async || products(address, "ada").await == wanted;
        eventually("the cart has all products", is_complete).await;
    }

    for (node, _) in copies {
        node.shutdown().await.unwrap();
    }
    assert!(!handles_a_stop_signal());
    assert!(!tracing::dispatcher::has_been_set());
}

/// Starts a copy as a process, and waits until it passes the probe.
async fn start_process(address: &str, own_node: &str, all_nodes: &[String]) -> Process {
    let mut command = Command::new(process::program().with_file_name("carts"));
    Process::run(command.args([address, own_node]).args(all_nodes)).await
}

#[tokio::test]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn rolling_restarts_under_load_lose_no_acknowledged_write() {
    let nodes = [(); COPIES].map(|()| reserved_address());
    let addresses = [(); COPIES].map(|()| reserved_address());
    let start = |at: usize| start_process(&addresses[at], &nodes[at], &nodes);
    let mut copies = join_all((0..COPIES).map(start)).await;

    // Each copy has a writer. Its lock is held while the copy is down, as a load balancer would
    // take the copy out. The other writers go on, and their writes need the node that stops.
    let in_service = [(); COPIES].map(RwLock::new);
    let acknowledged = RefCell::new(vec![BTreeSet::new(); CARTS]);
    let count = AtomicUsize::new(0);
    let is_done = Cell::new(false);
    let write = async |at: usize| {
        for number in (0..).take_while(|_| !is_done.get()) {
            let _in_service = in_service[at].read().await;
            let cart = number % CARTS;
            let product = format!("{at}-{number}");
            if add(&addresses[at], &cart.to_string(), &product).await {
                acknowledged.borrow_mut()[cart].insert(product);
                count.fetch_add(1, Relaxed);
            }
            sleep(WRITE_PAUSE).await;
        }
    };

    let restart_all = async {
        await_count("writes", &count, 5 * CARTS).await;
        for is_clean in [true, false] {
            for (at, copy) in copies.iter_mut().enumerate() {
                let _out_of_service = in_service[at].write().await;
                let before = count.load(Relaxed);
                match is_clean {
                    true => assert!(copy.terminate().await.success()),
                    false => copy.kill().await,
                }
                *copy = start(at).await;
                await_count("writes", &count, before + CARTS).await;
            }
        }
        is_done.set(true);
        println!("{} writes were acknowledged", count.load(Relaxed));
    };
    tokio::join!(join_all((0..COPIES).map(write)), restart_all);

    for (cart, written) in acknowledged.take().iter().enumerate() {
        for address in &addresses {
            let is_complete = async || {
                let found = products(address, &cart.to_string()).await;
                found.is_some_and(|found| found.is_superset(written))
            };
            eventually("the cart has each acknowledged product", is_complete).await;
        }
    }
}
