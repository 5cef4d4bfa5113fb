//! Linearizable keys: outcomes are known, rounds are few, and expired ones leave no record.

use std::sync::atomic::Ordering;
use std::time::Duration;

use dynamokv::ring::TokenRange;
use dynamokv::storage::ObjectKey;
use dynamokv_api::{Get, Increment, Outcome, Request, Store, Trusted, Write};
use dynamokv_register::Action;
use dynamokv_testkit::by_tier;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::cluster::{Network, Node, members, put, set_keyspace, start, until};

const PAGED_KEYS: usize = 1_200;

async fn cluster(network: &Network) -> [Node; 3] {
    let nodes = members(3, network).await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    nodes
}

fn keys() -> impl Iterator<Item = ObjectKey> {
    (0..200).map(|number| ObjectKey::new("locks", number.to_string()).unwrap())
}

/// Writes through the first node, with 300 ms between the phases. Many such writes in a row meet
/// several sweeps.
async fn put_slowly(network: &Network, nodes: &[Node], key: &ObjectKey) {
    let delay = Duration::from_millis(300);
    let slow = nodes.iter().map(|node| (node.id(), delay));
    network.delays.lock().extend(slow);
    put(&nodes[0], key, "v").await;
    network.delays.lock().clear();
}

/// Between the phases of its first write, a key has no value, like one that may be forgotten.
#[tokio::test(start_paused = true)]
async fn a_key_is_not_forgotten_while_it_is_created() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    for key in keys() {
        put_slowly(&network, &nodes, &key).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_does_not_outbid_a_write_until_its_time_is_over() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    // The owners become voters, so that two are a quorum.
    sleep(Duration::from_secs(30)).await;
    for key in keys() {
        network.apart.lock().insert(nodes[2].id());
        put(&nodes[1], &key, "missed").await;
        network.apart.lock().clear();
        put_slowly(&network, &nodes, &key).await;
    }
}

async fn write(through: &Node, key: &str, write: Write) -> Outcome {
    let request = Request::new("locks", key.to_owned(), write);
    through.service().send(&Trusted, request).await
}

fn count(network: &Network, is_counted: impl Fn(&Action) -> bool) -> usize {
    network.actions.lock().drain(..).filter(is_counted).count()
}

#[tokio::test(start_paused = true)]
async fn a_rival_gets_a_lock_right_after_its_ttl_through_any_node() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    sleep(Duration::from_secs(30)).await;
    for (index, ttl_ms) in [1, 20, by_tier(90, 900), by_tier(50, 5_000), 1, 20]
        .into_iter()
        .enumerate()
    {
        let key = index.to_string();
        let ttl = Duration::from_millis(ttl_ms);
        let mut take = Write::put("holder");
        take.if_version = Some(0);
        take.ttl = Some(ttl);
        let asked = Instant::now();
        write(&nodes[index % 3], &key, take.clone()).await.unwrap();
        while write(&nodes[index / 2], &key, take.clone()).await.is_err() {
            sleep(Duration::from_millis(1)).await;
        }
        let late = asked.elapsed().checked_sub(ttl).unwrap();
        assert!(late <= Duration::from_millis(3), "{late:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_writes_of_all_nodes_share_the_rounds_of_one_owner() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    sleep(Duration::from_secs(30)).await;
    let add = |index: usize| {
        write(
            &nodes[index % 3],
            "hits",
            Write::increment(Increment::by(1)),
        )
    };
    let mut numbers = Vec::new();
    for outcome in join_all((0..600).map(add)).await {
        let values = dynamokv_api::Values::try_from(outcome.unwrap()).unwrap();
        let number = str::from_utf8(&values.values[0].bytes).unwrap().parse();
        numbers.push((values.version, number.unwrap()));
    }
    numbers.sort_unstable();
    assert!(
        numbers
            .into_iter()
            .map(|(_, number): (_, u32)| number)
            .eq(1..=600)
    );
    let accepts = count(&network, |action| matches!(action, Action::Accept(_)));
    assert!((2..=2 * 10).contains(&accepts), "{accepts}");
}

/// Reads 100 keys at once, and checks their values.
async fn read_all(through: &Node, expected: &str) {
    let read = async |key: u32| {
        let request = Request::new("locks", key.to_string(), Get::default());
        let read: dynamokv_api::Values = through.service().send(&Trusted, request).await.unwrap();
        assert_eq!(read.values[0].bytes, format!("{expected} {key}"));
    };
    join_all((0..100).map(read)).await;
}

#[tokio::test(start_paused = true)]
async fn reads_ask_for_single_keys_only_where_the_copy_is_old_or_an_owner_silent() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    sleep(Duration::from_secs(30)).await;
    let write_all = async |value| {
        for key in 0..100 {
            let put = Write::put(format!("{value} {key}"));
            write(&nodes[1], &key.to_string(), put).await.unwrap();
        }
    };
    let single_reads = || count(&network, |action| matches!(action, Action::Read(_)));

    write_all("old").await;
    sleep(Duration::from_secs(60)).await;
    read_all(&nodes[0], "old").await;
    assert_eq!(single_reads(), 0);

    network
        .mute_links
        .lock()
        .insert((nodes[0].id(), nodes[1].id()));
    let began = Instant::now();
    read_all(&nodes[0], "old").await;
    let slow = Duration::from_millis(dynamokv::NodeConfig::default().slow_ms);
    assert!(began.elapsed() < 2 * slow, "{:?}", began.elapsed());
    assert!(single_reads() > 0);

    network.mute_links.lock().clear();
    sleep(Duration::from_secs(60)).await;
    network.apart.lock().insert(nodes[0].id());
    write_all("new").await;
    network.apart.lock().clear();
    read_all(&nodes[0], "new").await;
}

#[tokio::test(start_paused = true)]
async fn idle_registers_are_not_listed_and_yet_expire() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    for key in 0..50 {
        let mut put = Write::put("v");
        put.ttl = Some(Duration::from_secs(100));
        write(&nodes[0], &key.to_string(), put).await.unwrap();
    }
    sleep(Duration::from_secs(30)).await;
    network.actions.lock().clear();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(
        count(&network, |action| matches!(action, Action::Scan(_))),
        0
    );
    sleep(Duration::from_secs(200)).await;
    for node in &nodes {
        assert!(!node.store().has_registers(TokenRange::ALL).unwrap());
    }
}

/// Writes more keys than a page of a survey holds, and waits until the owners agree.
async fn fill(network: &Network, through: &Node) {
    for number in 0..PAGED_KEYS {
        let written = write(through, &number.to_string(), Write::put("v")).await;
        written.unwrap();
    }
    sleep(Duration::from_secs(30)).await;
    network.actions.lock().clear();
}

#[tokio::test(start_paused = true)]
async fn a_join_copies_chosen_values_without_rounds() {
    let network = Network::with_majorities();
    let nodes = cluster(&network).await;
    fill(&network, &nodes[0]).await;

    let joining = start(4, 3, &network).await;
    until(async || joining.0.sees_members(4)).await;
    sleep(Duration::from_secs(30)).await;

    let is_round = |action: &Action| matches!(action, Action::Prepare(_) | Action::Accept(_));
    assert_eq!(count(&network, is_round), 0);

    let view = joining.view();
    for key in keys().filter(|key| view.stores(joining.id(), key.token())) {
        let record = |node: &Node| node.store().register(&key).unwrap();
        assert!(record(&joining).is_some());
        assert!(nodes.iter().any(|node| record(node) == record(&joining)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_lists_only_the_partitions_that_differ() {
    let network = Network::with_majorities();
    let mut nodes = cluster(&network).await;
    fill(&network, &nodes[0]).await;

    let missed = keys().next().unwrap();
    network.apart.lock().insert(nodes[2].id());
    put(&nodes[0], &missed, "new").await;
    nodes[2].0.stop().await;
    nodes[2].0.restart().await.unwrap();
    network.apart.lock().clear();
    sleep(Duration::from_secs(30)).await;

    let record = |node: &Node| node.store().register(&missed).unwrap();
    assert_eq!(record(&nodes[2]), record(&nodes[0]));

    let lists = |action: &Action| matches!(action, Action::Scan(it) if it.after.is_some());
    assert_eq!(count(&network, lists), 0);
}

#[tokio::test(start_paused = true)]
async fn registers_expire_and_are_repaired_while_a_change_is_open() {
    let network = Network::default();
    let nodes: [_; 5] = members(3, &network).await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    network.stalls_transfers.store(true, Ordering::Relaxed);
    let joining = start(6, 3, &network).await;
    sleep(Duration::from_secs(30)).await;

    // One owner misses the writes and their expiry. Only its own keys wait for it.
    network.apart.lock().insert(nodes[2].id());
    for key in 0..50 {
        let mut put = Write::put("v");
        put.ttl = Some(Duration::from_secs(1));
        write(&nodes[0], &key.to_string(), put).await.unwrap();
    }
    sleep(Duration::from_secs(60)).await;

    let view = joining.view();
    for key in keys().take(50) {
        let has_record = |node: &Node| node.store().register(&key).unwrap().is_some();
        let awaits_owner = view.stores(nodes[2].id(), key.token());
        assert_eq!(nodes.iter().any(has_record), awaits_owner);
    }

    network.apart.lock().clear();
    let is_empty = |node: &Node| !node.store().has_registers(TokenRange::ALL).unwrap();
    until(async || nodes.iter().chain([&joining]).all(is_empty)).await;
    assert!(joining.view().next.is_some());
}

#[tokio::test(start_paused = true)]
async fn commands_that_time_out_in_a_queue_do_not_make_their_owner_count_as_down() {
    let network = Network::default();
    let nodes = cluster(&network).await;
    sleep(Duration::from_secs(30)).await;

    network.has_long_queues.store(true, Ordering::Relaxed);
    let burst = (0..60).map(async |number: u32| {
        let outcome = write(&nodes[0], &number.to_string(), Write::put("v")).await;
        outcome.is_err()
    });
    assert!(join_all(burst).await.contains(&true));

    sleep(Duration::from_millis(1)).await;
    assert_eq!(nodes[0].view().live, nodes[1].view().live);
}
