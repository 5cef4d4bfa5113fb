//! A large cluster, in which some node is always down.

use std::sync::Arc;

use dynamokv::storage::ObjectKey;
use tokio::time::timeout;

use super::{A_WHILE, Cluster, until};

const NODES: usize = 50;
const JOINS: usize = 10;
/// The node that is never down, and never leaves.
const WITNESS: usize = 0;

#[tokio::test(start_paused = true)]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn ten_joins_and_ten_leaves_finish_each_while_another_node_is_down() {
    let mut plan = Cluster::plan(NODES);
    plan.spare = JOINS;
    plan.partitions = 64;
    let cluster = Cluster::start(plan).await;

    let key = |number: u32| ObjectKey::new("app", number.to_string()).unwrap();
    let keys: Vec<ObjectKey> = (0..200).map(key).collect();
    for key in &keys {
        cluster.put(WITNESS, key).await;
    }

    let mut outages = Outages {
        cluster: &cluster,
        waiting: (JOINS + 1..NODES).collect(),
        down: None,
    };
    for round in 0..JOINS {
        outages.move_on();
        join(&mut outages, NODES + round).await;
        outages.move_on();
        leave(&mut outages, 1 + round).await;
    }
    outages.restart();
    println!("{} outages", NODES - JOINS - 1 - outages.waiting.len());

    let world = &cluster.world;
    until("ten nodes have ended", || world.running().len() == NODES).await;
    cluster.rest().await;
    let is_at_its_owners = |key: &ObjectKey| {
        world.running().into_iter().all(|place| {
            let view = cluster.node(place).view();
            view.stores(view.me, key.token()) == cluster.record(place, key).is_some()
        })
    };
    until("each key has moved", || keys.iter().all(is_at_its_owners)).await;
}

/// Keeps one node down, and each at most once.
struct Outages<'a> {
    cluster: &'a Cluster,
    waiting: Vec<usize>,
    down: Option<usize>,
}

impl Outages<'_> {
    /// Kills the next node, and starts the last one.
    fn move_on(&mut self) {
        let place = self.waiting.pop().unwrap();
        self.cluster.kill(place);
        self.restart();
        self.down = Some(place);
    }

    /// Lets the outage move on until a change has finished. That takes a second one if a partition
    /// lacks two owners: the node that is down, and the last one, which has yet to refill it.
    async fn last_until(&mut self, is_finished: impl Fn() -> bool) {
        while timeout(A_WHILE, until("it has finished", &is_finished))
            .await
            .is_err()
        {
            self.move_on();
        }
    }

    fn restart(&mut self) {
        if let Some(place) = self.down.take() {
            self.cluster.world.start(place).unwrap();
        }
    }
}

async fn join(outages: &mut Outages<'_>, place: usize) {
    let cluster = outages.cluster;
    let world = &cluster.world;
    let seeds = vec![world.host(WITNESS, |host| host.address().to_owned())];
    world.host(place, |host| host.replace_disk(seeds, None));
    world.start(place).unwrap();

    let id = cluster.node(place).id();
    let has_joined = || cluster.node(WITNESS).view().current.contains(id);
    outages.last_until(has_joined).await;
}

async fn leave(outages: &mut Outages<'_>, place: usize) {
    let cluster = outages.cluster;
    let node = cluster.node(place);
    node.service().leave(Default::default()).await.unwrap();

    let has_left = || !cluster.node(WITNESS).view().has_member(node.id());
    outages.last_until(has_left).await;

    // The node ends once it has handed its data over.
    let world = Arc::clone(&cluster.world);
    tokio::spawn(async move {
        node.ended().await;
        world.crash(place, 0);
        world.host(place, |host| host.vacate());
    });
}
