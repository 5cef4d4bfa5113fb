//! Linearizable keys in two sites: the round trips of writes and catch-ups, and who proposes.

use std::time::Duration;

use dynamokv_api::{Increment, Outcome, Request, Store, Trusted, Values, Write};
use dynamokv_register::Action;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::cluster::{Network, Node, ROUND_TRIP, members, order, set_keyspace, until};

/// Starts three nodes in each site, with N = 4 and the keyspaces `locks` and `near`. Neighbours in
/// the array are in different sites.
pub(crate) async fn cluster(network: &Network) -> [Node; 6] {
    let nodes = members(4, network).await;
    let local = "read-quorum=local write-quorum=local";
    until(async || order(&nodes[0], "near", local).await.is_ok()).await;
    set_keyspace(&nodes, "locks", "linearizable").await;
    nodes
}

async fn write(through: &Node, key: usize, write: Write) -> Outcome {
    let request = Request::new("locks", key.to_string(), write);
    through.service().send(&Trusted, request).await
}

fn trips_since(began: Instant) -> u128 {
    began.elapsed().as_millis() / ROUND_TRIP.as_millis()
}

/// Writes 24 keys at once through the nodes of a site, and returns the most round trips of any.
async fn trips_of_puts(nodes: &[Node; 6], site: usize, shift: usize) -> u128 {
    let put = async |key: usize| {
        let through = &nodes[(key + shift) % 3 * 2 + site];
        write(through, key, Write::put("v")).await.unwrap();
    };
    let began = Instant::now();
    join_all((0..24).map(put)).await;
    trips_since(began)
}

#[tokio::test(start_paused = true)]
async fn a_site_that_writes_alone_needs_two_round_trips_and_then_one() {
    let nodes = cluster(&Network::of_two_sites()).await;

    for site in [0, 1] {
        sleep(Duration::from_secs(11)).await;
        assert_eq!(trips_of_puts(&nodes, site, 0).await, 2);
        assert_eq!(trips_of_puts(&nodes, site, 1).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn sites_that_share_a_key_settle_on_one_proposer_and_count_each_write_once() {
    let network = Network::of_two_sites();
    let nodes = cluster(&network).await;

    // The second site begins in each phase of the first one's rounds, a key for each.
    let count = async |key: usize, additions: usize| {
        let add = async |(index, node): (usize, &Node)| {
            sleep(ROUND_TRIP / 4 * (index % 2 * key) as u32).await;
            let mut sums = Vec::<usize>::new();
            for _ in 0..additions {
                let began = Instant::now();
                let added = write(node, key, Write::increment(Increment::by(1))).await;
                assert!(trips_since(began) <= 7, "{}", trips_since(began));

                let sum = &Values::try_from(added.unwrap()).unwrap().values[0].bytes;
                sums.push(str::from_utf8(sum).unwrap().parse().unwrap());
            }
            sums
        };
        let mut sums = join_all(nodes.iter().enumerate().map(add)).await.concat();
        sums.sort_unstable();
        sums
    };
    for sums in join_all((0..16).map(|key| count(key, 4))).await {
        assert_eq!(sums, Vec::from_iter(1..=24));
    }

    // This takes longer than the time after which a quiet key may change its proposer.
    network.actions.lock().clear();
    assert_eq!(count(0, 80).await, Vec::from_iter(25..=504));
    let actions = network.actions.lock();
    assert!(!actions.iter().any(|it| matches!(it, Action::Prepare(_))));
}

#[tokio::test(start_paused = true)]
async fn a_retry_in_the_other_site_finds_its_receipt() {
    let nodes = cluster(&Network::of_two_sites()).await;

    let attempt = async |key: usize, site: usize| {
        sleep(ROUND_TRIP / 4 * (site * key) as u32).await;
        let mut add = Write::increment(Increment::by(1));
        add.idempotency_key = "once".into();
        let added = write(&nodes[site], key, add).await.unwrap();
        assert_eq!(Values::try_from(added).unwrap().values[0].bytes, "1");
    };
    join_all((0..32).map(|number| attempt(number / 2, number % 2))).await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_ends_on_time_for_the_other_site() {
    let nodes = cluster(&Network::of_two_sites()).await;
    let ttl = Duration::from_secs(2);

    let pass_lock = async |key: usize| {
        let mut take = Write::put("holder");
        take.if_version = Some(0);
        take.ttl = Some(ttl);
        write(&nodes[key % 6], key, take.clone()).await.unwrap();
        sleep(ttl).await;
        write(&nodes[(key + 1) % 6], key, take).await.unwrap();
    };
    join_all((0..12).map(pass_lock)).await;
}

#[tokio::test(start_paused = true)]
async fn all_sets_of_owners_catch_up_in_the_same_two_round_trips() {
    let network = Network::of_two_sites().with_anti_entropy(32);
    let nodes: [_; 6] = members(4, &network).await;

    let catch_up = async |node: &Node| {
        while node.partitions_without_vote() == 0 {
            sleep(ROUND_TRIP / 8).await;
        }
        let all = node.partitions_without_vote();
        while node.partitions_without_vote() == all {
            sleep(ROUND_TRIP / 8).await;
        }

        sleep(ROUND_TRIP / 2).await;
        assert_eq!(node.partitions_without_vote(), 0);
    };
    tokio::join!(
        set_keyspace(&nodes, "locks", "linearizable"),
        join_all(nodes.iter().map(catch_up))
    );
}

#[tokio::test(start_paused = true)]
async fn rival_admin_commands_of_far_members_all_succeed() {
    let network = Network::of_two_sites();
    let nodes = cluster(&network).await;
    let delays = nodes.iter().map(|node| (node.id(), 3 * ROUND_TRIP));
    network.delays.lock().extend(delays);

    let set_ttl = async |node: &Node| order(node, "rival", &format!("ttl-s={}", node.id().0)).await;
    for answer in join_all(nodes[..2].iter().map(set_ttl)).await {
        answer.unwrap();
    }
}
