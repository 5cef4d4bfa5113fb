//! Which node creates a cluster, what nodes report while there is none, and settings that differ
//! from those of the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv::{Error, NodeConfig};

use super::changes::joiner;
use dynamokv_testkit::{
    TIMEOUT, TestNode, cluster, cluster_with, config, eventually, gossip_slowly, grow,
    holds_within, memory, reserved_address, settle,
};

/// Returns addresses by which nodes can name each other before they run.
fn addresses<const N: usize>() -> [String; N] {
    [(); N].map(|()| reserved_address())
}

/// Waits until the node reports a problem of this kind. Returns its description.
async fn problem(node: &TestNode, kind: &str) -> String {
    let mut found = None;
    eventually(kind, async || {
        let problems = node.client().status().await.problems.into_iter();
        found = problems
            .filter(|problem| problem.kind == kind)
            .map(|problem| problem.what)
            .next();
        found.is_some()
    })
    .await;
    found.unwrap()
}

#[tokio::test(start_paused = true)]
async fn nodes_with_the_same_settings_create_exactly_one_cluster() {
    let seeds = addresses::<3>();
    let mut nodes = Vec::new();
    for (name, address) in ["n1", "n2", "n3"].into_iter().zip(&seeds) {
        let mut config = config(name);
        config.listen.clone_from(address);
        config.bootstrap = true;
        config.seeds = seeds.to_vec();
        nodes.push(TestNode::start(config).await);
        if name == "n1" {
            let waits = problem(&nodes[0], "no-cluster").await;
            assert!(
                waits.contains(&seeds[1]),
                "it waits for the others: {waits}"
            );
        }
    }
    settle(&nodes, 3).await;
    let founded = nodes[0].client().status().await.cluster_id;
    for lost in 0..3 {
        let id = nodes[lost].id();
        nodes[lost].kill().await;
        nodes[lost].replace_disk(memory());
        nodes[lost].config.replace = Some(id.clone());
        nodes[lost].restart().await.unwrap();
        eventually("it is in the old cluster", async || {
            nodes[lost].client().status().await.cluster_id == founded
        })
        .await;
        assert_ne!(nodes[lost].id(), id, "as another node");
        for witness in &nodes {
            eventually("it takes the old one's place", async || {
                let ring = witness.client().ring(None).await;
                let members: BTreeSet<_> =
                    ring.shares.into_iter().map(|share| share.node).collect();
                ring.open.is_none() && nodes.iter().all(|node| members.contains(&node.id()))
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_member_without_its_disk_stops_when_it_meets_its_old_cluster() {
    let mut nodes = cluster(3).await;
    nodes[1].client().put("key", "value", b"").await.unwrap();
    nodes[0].kill().await;
    nodes[0].replace_disk(memory());
    assert!(nodes[0].config.bootstrap);
    nodes[0].restart().await.unwrap();
    let ended = nodes[0].ended().await;
    assert!(matches!(*ended, Error::SecondCluster { .. }), "{ended}");
    nodes[0].kill().await;
    let again = nodes[0].restart().await.unwrap_err();
    assert_eq!(
        again.to_string(),
        ended.to_string(),
        "it is noted on the disk"
    );
    assert_eq!(nodes[1].client().values("key").await, ["value"]);
}

/// Returns five members with the same settings. The first three are the seeds, and have lost their disks.
async fn cluster_that_has_lost_its_seeds() -> Vec<TestNode> {
    let addresses = addresses::<5>();
    let mut nodes = Vec::new();
    for (number, address) in addresses.iter().enumerate() {
        let mut config = config(&format!("n{number}"));
        config.listen.clone_from(address);
        config.bootstrap = true;
        config.seeds = addresses[..3].to_vec();
        gossip_slowly(&mut config);
        nodes.push(TestNode::start(config).await);
    }
    settle(&nodes, 5).await;

    for seed in &mut nodes[..3] {
        seed.kill().await;
        seed.replace_disk(memory());
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn seeds_without_their_disks_create_no_cluster_beside_the_other_members() {
    let mut nodes = cluster_that_has_lost_its_seeds().await;
    let old = nodes[4].client().status().await.cluster_id;
    for seed in &mut nodes[..3] {
        seed.restart().await.unwrap();
    }

    tokio::time::sleep(Duration::from_secs(10)).await;
    for seed in &nodes[..3] {
        let status = seed.client().status().await;
        assert!(!status.ready || status.cluster_id == old, "{status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_stops_as_a_whole_when_a_member_of_the_old_one_returns() {
    let mut nodes = cluster_that_has_lost_its_seeds().await;
    for member in &mut nodes[3..] {
        member.kill().await;
    }
    for seed in &mut nodes[..3] {
        seed.restart().await.unwrap();
    }
    settle(&nodes[..3], 3).await;

    nodes[4].restart().await.unwrap();
    for seed in &nodes[..3] {
        let ended = seed.ended().await;
        assert!(matches!(*ended, Error::SecondCluster { .. }), "{ended}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_seed_is_reported_with_the_reason() {
    let nobody = addresses::<2>();
    let mut lost = config("n1");
    lost.seeds = vec![format!("http://{}/", nobody[0]), nobody[1].clone()];
    let lost = TestNode::start(lost).await;
    let mut said = BTreeSet::new();
    eventually("both are named", async || {
        let problems = lost.client().status().await.problems.into_iter();
        said.extend(
            problems
                .filter(|problem| problem.kind == "seeds")
                .map(|problem| problem.what),
        );
        said.len() == 2
    })
    .await;
    let said = Vec::from_iter(said).join("; ");
    assert!(said.contains("refused"), "{said}");
    assert!(
        nobody.iter().all(|address| said.contains(address)),
        "{said}"
    );
}

#[tokio::test(start_paused = true)]
async fn bootstrap_names_the_first_seed_if_that_is_another_node() {
    let [first] = addresses::<1>();
    let mut second = config("n2");
    second.bootstrap = true;
    second.seeds = vec![first.clone()];
    let waits = problem(&TestNode::start(second).await, "no-cluster").await;
    assert!(waits.contains(&first) && waits.contains("first"), "{waits}");
}

#[tokio::test(start_paused = true)]
async fn a_single_node_serves_at_once_and_restarts_without_options() {
    let mut single = config("n1");
    single.single = true;
    let mut node = TestNode::start(single).await;
    node.client().put("key", "value", b"").await.unwrap();
    node.stop().await;
    node.config.single = false;
    node.restart().await.unwrap();
    assert_eq!(node.client().values("key").await, ["value"]);
    let status = node.client().status().await;
    assert_eq!(
        (status.replicas, status.read_quorum, status.write_quorum),
        (1, 1, 1)
    );

    let mut nodes = vec![node];
    grow(&mut nodes, 2).await;
    problem(&nodes[0], "single-copy").await;
}

#[tokio::test(start_paused = true)]
async fn quorums_follow_the_cluster_and_settings_without_effect_are_reported() {
    let mut founder = config("n1");
    founder.bootstrap = true;
    founder.replicas = 5;
    let mut nodes = vec![TestNode::start(founder).await];
    let joins = |name: &str, change: fn(&mut NodeConfig)| {
        let mut config = config(name);
        config.seeds = vec![nodes[0].address().to_owned()];
        change(&mut config);
        config
    };
    let follows = joins("n2", |_| {});
    let insists = joins("n3", |config| {
        config.partitions = 1_024;
        config.replicas = 7;
        config.read_quorum = 4;
        config.write_quorum = 6;
    });
    for config in [follows, insists] {
        nodes.push(TestNode::start(config).await);
    }
    settle(&nodes, 3).await;
    let quorums = async |node: &TestNode| {
        let status = node.client().status().await;
        [status.replicas, status.read_quorum, status.write_quorum]
    };
    assert_eq!(quorums(&nodes[1]).await, [5, 3, 3]);
    assert_eq!(quorums(&nodes[2]).await, [5, 4, 5]);
    problem(&nodes[2], "settings").await;
    let problems = nodes[2].client().status().await.problems.into_iter();
    let said: Vec<String> = problems
        .filter(|problem| problem.kind == "settings")
        .map(|problem| problem.subject)
        .collect();
    assert_eq!(said, ["partitions", "replicas", "write-quorum"]);
}

#[tokio::test(start_paused = true)]
async fn too_few_members_are_ready_only_while_the_cluster_is_new() {
    let mut nodes = cluster_with(2, |_, config| {
        config.replicas = 5;
        memory()
    })
    .await;
    nodes[0].stop().await;
    nodes[0].restart().await.unwrap();
    await_readiness(&nodes).await;

    grow(&mut nodes, 3).await;
    for members in [2, 1] {
        // Only removals take a cluster below its quorums.
        let mut last = nodes.pop().unwrap();
        let refusal = last.running().leave(TIMEOUT).await.unwrap_err();
        assert!(refusal.to_string().contains("need 3 members"), "{refusal}");

        let id = last.running().id();
        last.stop().await;
        let removed = nodes[0].running().remove_without_majority(id);
        removed.await.unwrap();
        settle(&nodes, members).await;
        let said = problem(&nodes[0], "quorum").await;
        assert!(said.contains(&format!("of {members} members")), "{said}");
    }

    nodes[0].stop().await;
    nodes[0].restart().await.unwrap();
    assert!(!nodes[0].client().status().await.ready);
    problem(&nodes[0], "quorum").await;

    // A new member has not seen the cluster shrink.
    nodes.push(TestNode::start(joiner("n4", &nodes)).await);
    eventually("it joins", async || nodes[1].sees_members(2)).await;
    problem(&nodes[1], "quorum").await;

    grow(&mut nodes, 3).await;
    await_readiness(&nodes).await;
}

async fn await_readiness(nodes: &[TestNode]) {
    for node in nodes {
        eventually("it is ready", async || node.client().status().await.ready).await;
    }
}

#[tokio::test(start_paused = true)]
async fn settings_that_differ_in_effect_are_reported_with_nodes_and_values() {
    let mut nodes = cluster_with(3, |number, config| {
        config.redis_listen = (number > 1).then(|| "127.0.0.1:0".to_owned());
        if number == 3 {
            config.read_quorum = 2;
            config.write_quorum = 3;
            config.require_catch_up = true;
            config.redis_databases = vec!["0=redis".to_owned(), "1=carts".to_owned()];
        }
        memory()
    })
    .await;

    let expect = async |node: &TestNode, expected: &[&str]| {
        eventually("exactly these are reported", async || {
            let mut problems = node.client().status().await.problems;
            problems.retain(|problem| problem.kind == "settings-differ");
            let mut pairs = problems.iter().zip(expected);
            problems.len() == expected.len() && pairs.all(|(it, end)| it.what.ends_with(end))
        })
        .await;
    };
    let differences = [
        "(redis-databases: 1=carts on n3; unset on n2)",
        "(require-catch-up: false on n1, n2; true on n3)",
        "(write-quorum: 3 on n3; majority on n1, n2)",
    ];
    for node in &nodes {
        expect(node, &differences).await;
    }
    await_readiness(&nodes).await;

    nodes[2].stop().await;
    expect(&nodes[0], &[]).await;
    nodes[2].config.write_quorum = 0;
    nodes[2].restart().await.unwrap();
    expect(&nodes[0], &differences[..2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_seed_recognises_itself_under_another_name() {
    let addresses = addresses::<2>();
    let nodes = cluster_with(2, |number, config| {
        config.listen.clone_from(&addresses[number - 1]);
        config.bootstrap = true;
        config.seeds = Vec::from_iter(
            addresses
                .iter()
                .map(|it| it.replace("127.0.0.1", "localhost")),
        );
        assert_ne!(config.seeds, addresses);
        memory()
    })
    .await;
    await_readiness(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_founder_without_seeds_is_reported_once_it_has_other_members() {
    let mut nodes = cluster_with(1, |_, config| {
        config.listen = "n1:7070".to_owned();
        memory()
    })
    .await;
    let is_reported = async |node: &TestNode| {
        let has_problem = async || node.client().has_problem("bootstrap").await;
        holds_within(Duration::from_secs(3), has_problem).await
    };
    assert!(!is_reported(&nodes[0]).await);

    grow(&mut nodes, 2).await;
    assert!(is_reported(&nodes[0]).await);

    nodes[0].stop().await;
    nodes[0].config.seeds = vec![nodes[1].address().to_owned()];
    nodes[0].restart().await.unwrap();
    assert!(!is_reported(&nodes[0]).await);
}
