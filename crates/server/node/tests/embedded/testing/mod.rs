//! The cluster for the unit tests of a program.

mod guide;

use std::time::Duration;

use dynamokv::client::{Client, Lock, Outcome};
use dynamokv::testing::{Cluster, eventually};

use super::client::assert_stopped;

const MINUTE: Duration = Duration::from_secs(60);

async fn write(client: &Client, number: u32) {
    client.latest().put("key", &number).await.unwrap();
}

async fn read(client: &Client) -> Option<u32> {
    client.latest().get("key").await.unwrap()
}

async fn create_exact(cluster: &Cluster) {
    let settings = "linearizable".parse().unwrap();
    cluster.create_keyspace("exact", settings).await;
}

#[test]
fn the_guide_shows_the_test_that_runs_here() {
    let page = include_str!("../../../../../../docs/guides/testing-applications.md");
    assert!(page.contains(include_str!("guide.rs")));
}

#[tokio::test]
#[should_panic(expected = "start_paused = true")]
async fn a_test_in_real_time_is_told_to_pause_its_clock() {
    Cluster::start(1).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "node 0 does not start")]
async fn an_invalid_setting_fails_the_test() {
    Cluster::start_with(1, |_, config| config.partitions = 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_any_size_serves_at_once_and_keeps_its_data_over_a_crash_of_all() {
    for size in [1, 2, 5] {
        let mut cluster = Cluster::start(size).await;
        create_exact(&cluster).await;
        write(&cluster.client(size - 1).in_keyspace("exact"), 1).await;

        for number in 0..size {
            cluster.kill(number).await;
        }
        for number in 0..size {
            cluster.restart(number).await;
        }
        cluster.settle().await;

        let exact = cluster.client(0).in_keyspace("exact");
        assert_eq!(read(&exact).await, Some(1), "{size} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_kill_ends_the_own_client_of_a_node_and_a_remote_one_goes_on() {
    let mut cluster = Cluster::start(3).await;
    let own = cluster.client(0);
    let remote = cluster.connect().await;
    write(&own, 1).await;

    cluster.kill(0).await;
    assert_stopped(&own.get("key").await.unwrap_err());
    assert_eq!(read(&remote).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_return_empty_in_turn_lose_nothing() {
    let mut cluster = Cluster::start(3).await;
    write(&cluster.client(0), 1).await;

    for number in 0..3 {
        let former = cluster.node(number).id();
        cluster.restart_empty(number).await;
        cluster.settle().await;
        assert_ne!(cluster.node(number).id(), former);
    }
    assert_eq!(read(&cluster.client(0)).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_single_node_that_returns_empty_begins_anew() {
    let mut cluster = Cluster::start(1).await;
    write(&cluster.client(0), 1).await;

    cluster.restart_empty(0).await;
    cluster.settle().await;
    assert_eq!(read(&cluster.client(0)).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_cut_takes_the_lock_from_the_minority_until_it_heals() {
    let mut cluster = Cluster::start(3).await;
    create_exact(&cluster).await;
    let exact = |cluster: &Cluster, number| cluster.client(number).in_keyspace("exact");
    let acquire = async |client: Client| {
        let lock = Lock::acquire(&client, "leader", "copy", Duration::from_secs(6));
        lock.await.unwrap()
    };
    let first = acquire(exact(&cluster, 0)).await;

    cluster.cut(&[0]);
    first.lost().await;
    let second = acquire(exact(&cluster, 1)).await;
    assert!(second.fencing_number() > first.fencing_number());
    write(&exact(&cluster, 1), 1).await;

    cluster.restart(0).await;
    let refusal = exact(&cluster, 0).get("key").await.unwrap_err();
    assert_eq!(refusal.outcome(), Outcome::NotApplied);

    cluster.heal();
    cluster.settle().await;
    assert_eq!(read(&exact(&cluster, 0)).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_cut_write_and_their_values_meet_afterwards() {
    let cluster = Cluster::start(4).await;
    cluster.cut(&[0, 1]);
    let sees_the_cut = |number| cluster.node(number).parts().view().live.len() == 2;
    eventually("all see the cut", async || (0..4).all(sees_the_cut)).await;

    let sums = |number| cluster.client(number).json(|one: u32, other| one + other);
    sums(0).put("key", &1).await.unwrap();
    sums(3).put("key", &2).await.unwrap();

    cluster.heal();
    cluster.settle().await;
    assert_eq!(sums(1).get("key").await, Ok(Some(3)));
}

#[tokio::test(start_paused = true)]
async fn the_time_of_day_follows_the_paused_clock() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0).with_ttl(MINUTE).unwrap();
    let began_ms = cluster.now_ms();
    write(&client, 1).await;

    cluster.advance(MINUTE - Duration::from_secs(1)).await;
    assert_eq!(read(&client).await, Some(1));
    cluster.advance(Duration::from_secs(2)).await;
    assert_eq!(read(&client).await, None);
    assert_eq!((cluster.now_ms() - began_ms) / 1_000, 61);
}

#[tokio::test(start_paused = true)]
async fn each_node_has_the_settings_of_the_test() {
    let cluster = Cluster::start_with(2, |number, config| {
        config.value_bytes_max = 1_024 << number;
    })
    .await;

    let large = vec![0; 1_500];
    assert!(cluster.client(0).put("key", large).await.is_err());
    write(&cluster.client(0), 1).await;
}

#[tokio::test(start_paused = true)]
async fn values_of_each_kind_expire_in_a_skipped_month_also_while_a_node_is_down() {
    const MONTH: Duration = Duration::from_hours(30 * 24);

    let mut cluster = Cluster::start(3).await;
    create_exact(&cluster).await;
    let remote = cluster.connect().await;
    let clients = [cluster.client(0), remote.in_keyspace("exact")];

    for is_one_down in [false, true] {
        if is_one_down {
            cluster.kill(2).await;
        }

        for client in &clients {
            write(&client.with_ttl(MONTH).unwrap(), 1).await;
            cluster.skip(MONTH - MINUTE).await;
            assert_eq!(read(client).await, Some(1));
            cluster.skip(MINUTE).await;
            assert_eq!(read(client).await, None, "{client:?}, {is_one_down}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_typed_put_of_a_last_writer_works_with_two_of_five_nodes_down() {
    let mut cluster = Cluster::start(5).await;
    let settings = "last-writer".parse().unwrap();
    cluster.create_keyspace("sessions", settings).await;
    cluster.kill(3).await;
    cluster.kill(4).await;
    cluster.advance(MINUTE / 4).await;

    let sessions = cluster.client(0).in_keyspace("sessions").latest();
    for number in 0..30 {
        sessions.put(number.to_string(), &number).await.unwrap();
    }
}
