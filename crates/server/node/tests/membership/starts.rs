//! Starts of nodes: at other addresses, on stale, copied and emptied disks, all at once, and after
//! a long time.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::gossip::KEY_RECOVERING;
use dynamokv::rpc::pb::{HintsRequest, PutRequest, QuorumMode};
use dynamokv::rpc::{PeerRequest, PeerResponse, PeerService};
use dynamokv::storage::{Batch, Engine, Family, FaultEngine, ObjectStore};
use dynamokv::{DurabilityMode, Error, NodeConfig};
use dynamokv_testkit::{
    Client, TIMEOUT, TestNode, bodies, cluster, cluster_with, config, eventually, grow,
    is_recovering, memory, network, on_all_replicas,
};
use tonic::{Code, Status};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const KEYS: usize = 20;

/// Starts three members whose disks can be copied, and which compare their replicas all the time.
async fn three() -> (Vec<TestNode>, Vec<FaultEngine>) {
    let disks: Vec<_> = (0..3).map(|_| FaultEngine::new(Family::CLUSTER)).collect();
    let set = |number: usize, config: &mut NodeConfig| {
        config.exchange_interval_ms = 50;
        Arc::new(disks[number - 1].clone()) as Arc<dyn Engine>
    };
    let mut nodes = cluster_with(3, set).await;
    for node in &mut nodes {
        node.config.bootstrap = false;
    }
    (nodes, disks)
}

/// Returns the settings of a founder that has the only copies, and syncs them at intervals.
fn single_copy() -> NodeConfig {
    let mut founder = config("n1");
    founder.bootstrap = true;
    founder.durability = DurabilityMode::Interval;
    founder.exchange_interval_ms = 50;
    founder.replicas = 1;
    founder
}

/// Makes the disk one of a machine that has started anew since the node ran.
fn reboot(disk: &FaultEngine) {
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, "cluster/boot", "an earlier one");
    disk.write(batch).unwrap();
}

/// Writes with W = 2.
async fn put_twice(client: &Client, key: &str, value: &str) -> Result<(), Status> {
    let context = match client.get(key).await {
        Ok(read) => read.context,
        Err(_) => Default::default(),
    };
    let request = PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        context,
        w: Some(2),
        mode: QuorumMode::Strict.into(),
        timeout_ms: Some(1_000),
        ..PutRequest::default()
    };
    client.put_request(request).await.map(drop)
}

async fn fill(client: &Client, value: &str) {
    for n in 0..KEYS {
        put_twice(client, &format!("key-{n}"), value).await.unwrap();
    }
}

/// Restarts the node. Returns a copy of its disk while it was stopped.
async fn copied_at_a_stop(node: &mut TestNode, disk: &FaultEngine) -> Arc<dyn Engine> {
    node.stop().await;
    let copy = Arc::new(disk.image(0));
    node.restart().await.unwrap();
    eventually("it serves", async || node.running().parts().is_ready()).await;
    copy
}

/// Checks through every node that two replicas have all keys.
async fn all_have(nodes: &[TestNode], value: &str) {
    for node in nodes {
        for n in 0..KEYS {
            let key = format!("key-{n}");
            eventually("two replicas answer", async || {
                let read = node.client().read(&key, 2, QuorumMode::Strict).await;
                // The first answer must be right already.
                read.is_ok_and(|values| {
                    assert_eq!(values, [value], "{key} through {}", node.config.name);
                    true
                })
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_swap_their_addresses_are_not_confused() {
    let (mut nodes, _) = three().await;
    fill(&nodes[0].client(), "v").await;
    for node in &mut nodes {
        node.kill().await;
    }
    let first = nodes[0].config.listen.clone();
    for n in 0..3 {
        nodes[n].config.listen = match nodes.get(n + 1) {
            Some(next) => next.config.listen.clone(),
            None => first.clone(),
        };
    }
    // The node is alone, at an address where it knows another one.
    nodes[1].restart().await.unwrap();
    let refused = put_twice(&nodes[1].client(), "key-0", "w").await;
    assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
    let refused = nodes[1].client().read("key-0", 2, QuorumMode::Strict).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
    nodes[0].restart().await.unwrap();
    nodes[2].restart().await.unwrap();
    all_have(&nodes, "v").await;
}

#[tokio::test(start_paused = true)]
async fn a_stale_disk_is_refilled_before_the_node_counts_in_reads() {
    let (mut nodes, disks) = three().await;
    fill(&nodes[2].client(), "old").await;
    let copy = copied_at_a_stop(&mut nodes[2], &disks[2]).await;
    fill(&nodes[2].client(), "new").await;
    nodes[2].stop().await;
    nodes[2].replace_disk(copy);
    nodes[2].restart().await.unwrap();
    // Its first writes must not reuse the dots of those that the disk has lost.
    let client = nodes[2].client();
    for n in 0..KEYS {
        let key = format!("key-{n}");
        eventually("it takes a write", async || {
            client.put(&key, "newest", b"").await.is_ok()
        })
        .await;
    }
    for n in 0..KEYS {
        let key = format!("key-{n}");
        eventually("it is refilled", async || {
            let own = bodies(&client.own(&key).await.values);
            own.contains(&"new".to_owned()) && own.contains(&"newest".to_owned())
        })
        .await;
    }
    eventually("it counts again", async || !is_recovering(&nodes[2]).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_refill_ends_in_gossip_although_the_node_owns_only_some_partitions() {
    let mut nodes = cluster(4).await;
    let disk = FaultEngine::new(Family::CLUSTER);
    nodes[3].config.id = Some(nodes[3].id());
    nodes[3].kill().await;
    nodes[3].replace_disk(Arc::new(disk));
    // The refill waits for the first round of anti-entropy.
    nodes[3].config.exchange_interval_ms = 1_000;
    nodes[3].restart().await.unwrap();

    let parts = nodes[3].running().parts();
    eventually("it no longer gossips a refill", async || {
        let gossip = parts.gossip();
        let is_told = gossip.with(|gossip| gossip.kv(parts.id(), KEY_RECOVERING).is_some());
        !parts.view().forgotten.is_empty() && !is_told
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_alone_tells_clients_the_addresses_that_it_remembers() {
    let (mut nodes, _) = three().await;
    let addresses = Vec::from_iter(nodes.iter().map(|node| node.address().to_owned()));
    for node in &mut nodes {
        node.stop().await;
    }
    nodes[0].restart().await.unwrap();

    let client = network::connect(vec![nodes[0].address()]).await.unwrap();
    let topology = client.topology();
    for address in addresses {
        let mut told = topology.nodes().iter();
        assert!(told.any(|told| told.address == address));
    }
}

#[tokio::test(start_paused = true)]
async fn a_clone_serves_no_requests_while_the_original_is_live() {
    let (mut nodes, disks) = three().await;
    fill(&nodes[2].client(), "v").await;
    let copy = copied_at_a_stop(&mut nodes[2], &disks[2]).await;
    // If both start at once, either may win.
    eventually("the original serves", async || {
        put_twice(&nodes[2].client(), "key-0", "v").await.is_ok()
    })
    .await;
    let mut config = nodes[2].config.clone();
    config.listen = "127.0.0.1:0".to_owned();
    let clone = TestNode::try_start(config, copy).await.unwrap();
    for n in 0..KEYS {
        let key = format!("key-{n}");
        put_twice(&nodes[2].client(), &key, "w").await.unwrap();
        assert!(put_twice(&clone.client(), &key, "x").await.is_err());
    }
    all_have(&nodes, "w").await;
    // The other one is gone, so this one is accepted.
    nodes[2].kill().await;
    eventually("the clone takes over", async || {
        put_twice(&clone.client(), "key-0", "x").await.is_ok()
    })
    .await;
    nodes[2] = clone;
    eventually("all know", async || {
        nodes[0]
            .client()
            .read("key-0", 2, QuorumMode::Strict)
            .await
            .is_ok_and(|values| values.contains(&"x".to_owned()))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_emptied_disk_has_no_age_although_it_ran_alone_long_ago() {
    let (mut nodes, _) = three().await;
    fill(&nodes[0].client(), "v").await;
    // The others must know more starts than the emptied disk will have.
    for _ in 0..3 {
        nodes[1].stop().await;
        nodes[1].restart().await.unwrap();
        all_have(&nodes[1..2], "v").await;
    }
    nodes[1].config.id = Some(nodes[1].id());
    for node in &mut nodes {
        node.kill().await;
    }
    nodes[1].replace_disk(memory());
    nodes[1].restart().await.unwrap();
    nodes[1].kill().await;
    for node in &mut nodes {
        node.ahead = 11 * DAY;
        node.restart().await.unwrap();
    }
    all_have(&nodes, "v").await;
}

#[tokio::test(start_paused = true)]
async fn an_emptied_disk_is_refilled_even_if_all_nodes_start_at_once() {
    for all in [false, true] {
        let (mut nodes, _) = three().await;
        fill(&nodes[0].client(), "v").await;
        let id = nodes[1].id();
        for node in nodes.iter_mut().filter(|node| all || node.id() == id) {
            node.kill().await;
        }
        nodes[1].replace_disk(memory());
        nodes[1].config.id = Some(id);
        nodes[1].restart().await.unwrap();
        if all {
            nodes[0].restart().await.unwrap();
            // One of the two remaining disks is empty. A read with R = 2 is refused, and never
            // answers that the key does not exist.
            for node in &nodes[..2] {
                let refused = node.client().read("key-0", 2, QuorumMode::Strict).await;
                assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
            }
            nodes[2].restart().await.unwrap();
        }
        all_have(&nodes, "v").await;
        eventually("it counts again", async || !is_recovering(&nodes[1]).await).await;
        on_all_replicas(&nodes[1].client(), KEYS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hints_are_delivered_after_a_long_downtime_of_their_holder() {
    let (mut nodes, _) = three().await;
    grow(&mut nodes, 4).await;
    let client = nodes[3].client();
    let owned_by_first = async |key: &str| !client.owners(key).await.contains(&nodes[3].id());
    let mut key = None;
    for n in 0..100 {
        let candidate = format!("key-{n}");
        if owned_by_first(&candidate).await {
            key = Some(candidate);
            break;
        }
    }
    let key = key.expect("a key that node 4 does not own");
    nodes[0].kill().await;
    eventually("node 4 holds it", async || {
        client.put(&key, "v", b"").await.unwrap();
        client.hints().await > 0
    })
    .await;
    nodes[3].kill().await;
    nodes[3].ahead = 11 * DAY;
    nodes[3].restart().await.unwrap();
    nodes[0].restart().await.unwrap();
    let first = nodes[0].client();
    eventually("node 1 has it", async || {
        bodies(&first.own(&key).await.values).contains(&"v".to_owned())
    })
    .await;
}

/// Returns three members that have been down beyond the grace time. The last has a stale disk.
async fn down_with_an_old_disk() -> Vec<TestNode> {
    let (mut nodes, disks) = three().await;
    fill(&nodes[2].client(), "v").await;
    let copy = copied_at_a_stop(&mut nodes[2], &disks[2]).await;
    fill(&nodes[2].client(), "w").await;
    for node in &mut nodes {
        node.kill().await;
        node.ahead = 11 * DAY;
    }
    nodes[2].replace_disk(copy);
    nodes
}

#[tokio::test(start_paused = true)]
async fn a_disk_older_than_the_grace_time_is_refused_permanently() {
    let mut nodes = down_with_an_old_disk().await;
    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    let ended = nodes[2].ended().await;
    assert!(matches!(*ended, Error::OlderDisk { .. }), "{ended}");
    nodes[2].kill().await;
    // Further starts change nothing, since the disk is marked.
    let again = nodes[2].restart().await.unwrap_err();
    assert_eq!(again.to_string(), ended.to_string());
}

/// Starts the last node on a disk that may be too old, with a clock that no other node confirms.
async fn start_with_spent_ticket(nodes: &mut [TestNode]) {
    fill(&nodes[2].client(), "v").await;
    let id = nodes[2].running().id();
    nodes[2].stop().await;

    // Another ticket is the only trace that a copy of the disk has run.
    for keeper in &nodes[..2] {
        let service = keeper.running().parts().service();
        let request = PeerRequest::RestartTicket {
            node: id,
            ticket: 7,
            redeem: false,
        };
        let done = service.answer(Default::default(), request).await;
        assert_eq!(done, Ok(PeerResponse::Done(true)));
    }

    nodes[2].ahead = 11 * DAY;
    nodes[2].restart().await.unwrap();
    let read = nodes[2].client().read("key-0", 1, QuorumMode::Sloppy).await;
    assert!(read.is_err(), "the stale disk has answered");
}

#[tokio::test(start_paused = true)]
async fn a_restart_does_not_make_a_disk_with_a_spent_ticket_trusted() {
    let (mut nodes, _) = three().await;
    start_with_spent_ticket(&mut nodes).await;
    eventually("it saves that its disk is in doubt", async || {
        let store = nodes[2].parts().store();
        let refill = store.meta_get("cluster/forgotten").unwrap();
        refill.is_some_and(|partitions| !partitions.is_empty())
    })
    .await;

    nodes[2].kill().await;
    assert!(matches!(
        nodes[2].restart().await,
        Err(Error::OlderDisk { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn a_disk_with_a_spent_ticket_serves_nothing_until_the_clocks_tell_its_age() {
    let (mut nodes, _) = three().await;
    start_with_spent_ticket(&mut nodes).await;

    for node in &nodes[..2] {
        node.adjust_clock(11 * DAY);
    }
    let ended = nodes[2].ended().await;
    assert!(matches!(*ended, Error::OlderDisk { .. }), "{ended}");
}

#[tokio::test(start_paused = true)]
async fn an_old_disk_that_ran_alone_first_is_refused_by_the_others() {
    let mut nodes = down_with_an_old_disk().await;
    nodes[2].restart().await.unwrap();
    eventually("it is accepted, since no other node runs", async || {
        let client = nodes[2].client();
        client.read("key-0", 1, QuorumMode::Sloppy).await.is_ok()
    })
    .await;
    nodes[2].kill().await;
    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    let ended = tokio::time::timeout(TIMEOUT, nodes[2].running().ended()).await;
    let ended = ended.expect("it ends");
    assert!(matches!(*ended, Error::OlderDisk { .. }), "{ended}");
}

#[tokio::test(start_paused = true)]
async fn a_loss_of_power_makes_no_disk_too_old_however_long_it_lasts() {
    let mut founder = single_copy();
    founder.read_quorum = 1;
    founder.write_quorum = 1;
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut node = TestNode::try_start(founder, Arc::new(disk.clone()))
        .await
        .unwrap();
    node.client().put("key", "v", b"").await.unwrap();
    node.kill().await;
    for loses_power in [false, true] {
        if loses_power {
            node.kill().await;
            reboot(&disk);
        }
        node.ahead += 11 * DAY;
        node.restart().await.unwrap();
        eventually("it serves", async || node.client().get("key").await.is_ok()).await;
        assert_eq!(node.client().values("key").await, ["v"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_copy_in_doubt_is_served_and_moved_although_a_change_is_open() {
    let founder = single_copy();
    let disk = FaultEngine::new(Family::CLUSTER);
    let mut node = TestNode::try_start(founder, Arc::new(disk.clone()))
        .await
        .unwrap();
    let value = "v".repeat(64 << 10);
    for n in 0..64 {
        let key = format!("key-{n}");
        node.client().put(&key, &value, b"").await.unwrap();
    }
    let mut joiner = config("n2");
    joiner.seeds = vec![node.address().to_owned()];
    // The transfer takes seconds.
    joiner.transfer_mib_per_second = 1;
    let joiner = TestNode::start(joiner).await;
    eventually("the change is open", async || {
        node.client().ring(None).await.open.is_some()
    })
    .await;
    node.kill().await;
    reboot(&disk);
    node.restart().await.unwrap();
    eventually("the change ends", async || {
        let ring = joiner.client().ring(None).await;
        ring.shares.len() == 2 && ring.open.is_none()
    })
    .await;
    for n in 0..64 {
        let values = joiner.client().values(&format!("key-{n}")).await;
        assert_eq!(values, std::slice::from_ref(&value));
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_only_a_wrong_clock_makes_old_is_refilled_once_the_clock_is_right() {
    let (mut nodes, disks) = three().await;
    fill(&nodes[2].client(), "v").await;
    let copy = copied_at_a_stop(&mut nodes[2], &disks[2]).await;
    fill(&nodes[2].client(), "w").await;
    nodes[2].kill().await;
    nodes[2].replace_disk(copy);
    nodes[2].ahead = 365 * DAY;
    nodes[2].restart().await.unwrap();
    eventually("it hears that its clock is wrong", async || {
        nodes[2].client().has_problem("clock").await
    })
    .await;
    nodes[2].adjust_clock(Duration::ZERO);
    let client = nodes[2].client();
    for n in 0..KEYS {
        eventually("it is refilled", async || {
            let own = client.own(&format!("key-{n}")).await;
            bodies(&own.values) == ["w"]
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_a_newcomer_that_nobody_accepts_never_fall_back() {
    let mut nodes = cluster(3).await;
    let mut joining = config("n4");
    joining.seeds = vec![nodes[0].address().to_owned()];
    // Liveness records are written several times a second then.
    joining.hint_age_max_s = 1;
    joining.tombstone_grace_s = 4;

    // With this switch a change opens only by the vote of a majority, which is then gone.
    let client = nodes[0].client();
    client.await_setting("absent-members", Some("on")).await;
    nodes[1].kill().await;
    nodes[2].kill().await;

    let mut newcomer = TestNode::start(joining).await;
    eventually("it knows the members", async || {
        let gossip = newcomer.parts().gossip();
        gossip.with(|gossip| gossip.snapshot()).members.len() == 4
    })
    .await;
    assert!(client.ring(None).await.open.is_none());

    drop(nodes);
    newcomer.kill().await;
    newcomer.restart().await.unwrap();
    let heartbeats = |node: &TestNode| {
        let gossip = node.parts().gossip();
        gossip.with(|gossip| gossip.heartbeats(gossip.id()).unwrap_or_default())
    };
    let record = |node: &TestNode| {
        let store = node.parts().store();
        store.meta_get("cluster/alive").unwrap()
    };
    let began = heartbeats(&newcomer);
    let first = record(&newcomer);
    eventually("it sends heartbeats, and saves that it runs", async || {
        heartbeats(&newcomer) > began + 2 && record(&newcomer) != first
    })
    .await;
    let made = heartbeats(&newcomer);
    newcomer.kill().await;
    newcomer.restart().await.unwrap();
    let continued = heartbeats(&newcomer);
    assert!(continued >= made, "{continued} after {made}");
}

#[tokio::test(start_paused = true)]
async fn expired_hints_for_a_live_node_go_to_the_other_owners() {
    let disk = FaultEngine::new(Family::CLUSTER);
    let set = |number: usize, config: &mut NodeConfig| match (config.hint_age_max_s = 1, number) {
        (_, 4) => Arc::new(disk.clone()),
        _ => memory(),
    };
    let nodes = cluster_with(4, set).await;
    disk.set_full(true);
    let client = nodes[0].client();
    for n in 0..40 {
        // Refused if the node with the full disk would coordinate it.
        let _ = client.put(&format!("key-{n}"), "v", b"").await;
    }
    let hints = async |node: &TestNode| {
        let hints = node.client().admin().hints(HintsRequest {}).await;
        hints.unwrap().into_inner().targets
    };
    eventually("the others have it", async || {
        let mut held = 0;
        let mut delivered = 0;
        for node in &nodes[..3] {
            for target in hints(node).await {
                held += target.count;
                delivered += target.delivered;
            }
        }
        held == 0 && delivered > 0
    })
    .await;
    let members = nodes[0].client().members().await;
    assert!(members.iter().all(|member| member.live), "{members:?}");
}

/// A disk with the mark of a member and without its ring otherwise belongs to a removed node.
#[tokio::test(start_paused = true)]
async fn a_member_that_has_lost_its_ring_with_a_file_starts() {
    let (mut nodes, disks) = three().await;
    fill(&nodes[0].client(), "v").await;
    nodes[1].kill().await;

    let disk = disks[1].crash();
    let mut batch = Batch::new();
    assert!(
        ObjectStore::meta_in(&disk, "cluster/facts")
            .unwrap()
            .is_some()
    );
    ObjectStore::stage_meta_removal(&mut batch, "cluster/facts");
    // The disk reports a loss by undoing its last sync, so the removal is synced twice.
    for _ in 0..2 {
        disk.write(batch.clone()).unwrap();
        disk.sync().unwrap();
    }

    nodes[1].replace_disk(Arc::new(disk.crash_losing_synced()));
    nodes[1].restart().await.unwrap();
    all_have(&nodes, "v").await;
}
