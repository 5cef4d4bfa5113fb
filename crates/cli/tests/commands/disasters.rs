//! What operators are told when disks or nodes are lost for good.

use crate::program::{Dynamokv, exit};
use crate::support::{
    TestNode, cluster, cluster_with, eventually, grow, is_recovering, memory, set_keyspace, settle,
};

const LOSS: &str = "linearizable-loss";
const ACCEPT: [&str; 2] = ["settings", "linearizable-loss=accepted"];
const INCREMENT: [&str; 6] = ["increment", "-k", "exact", "n", "--wait-ms", "1000"];

/// Starts three nodes with configured ids. The shell uses the last one.
async fn start(require_catch_up: bool) -> (Vec<TestNode>, Dynamokv) {
    let mut nodes = cluster_with(3, |number, config| {
        config.id = Some(format!("{number:016x}"));
        config.exchange_interval_ms = 50;
        config.require_catch_up = require_catch_up;
        memory()
    })
    .await;

    let last = nodes[2].address().to_owned();
    for node in &mut nodes[..2] {
        node.config.bootstrap = false;
        node.config.seeds = vec![last.clone()];
    }
    (nodes, Dynamokv::through([last.as_str()]))
}

async fn kill(nodes: &mut [TestNode]) {
    for node in nodes {
        node.kill().await;
    }
}

async fn restart(nodes: &mut [TestNode]) {
    kill(nodes).await;
    for node in nodes {
        node.restart().await.unwrap();
    }
}

async fn lose_disks(nodes: &mut [TestNode]) {
    kill(nodes).await;
    for node in nodes {
        node.replace_disk(memory());
        node.restart().await.unwrap();
    }
}

async fn await_report(nodes: &[TestNode]) {
    for node in nodes {
        eventually("the loss is reported", async || {
            node.client().has_problem(LOSS).await
        })
        .await;
    }
}

async fn await_refill(nodes: &[TestNode]) {
    for node in nodes {
        eventually("it has caught up", async || {
            node.client().status().await.ready && !is_recovering(node).await
        })
        .await;
    }
}

async fn await_service(nodes: &[TestNode], shell: &Dynamokv) {
    eventually("the key counts", async || {
        exit(&shell.run(&INCREMENT).await) == 0
    })
    .await;
    await_refill(nodes).await;
}

async fn await_refusal(shell: &Dynamokv) {
    eventually("both nodes name the command", async || {
        let output = shell.run(&INCREMENT).await;
        assert_ne!(exit(&output), 0, "the key is served");
        String::from_utf8_lossy(&output.stderr)
            .matches(ACCEPT[1])
            .count()
            == 2
    })
    .await;
}

async fn accept(nodes: &[TestNode], shell: &Dynamokv) {
    shell.text(&ACCEPT).await;
    for node in nodes {
        eventually("the report ends", async || {
            !node.client().has_problem(LOSS).await
        })
        .await;
    }
}

/// Only a cluster that has never reported a loss refuses the consent.
async fn assert_no_report(shell: &Dynamokv) {
    assert_eq!(exit(&shell.run(&ACCEPT).await), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_majority_is_reported_until_it_is_accepted() {
    let (mut nodes, shell) = start(false).await;
    set_keyspace(&nodes, "exact", "linearizable").await;

    lose_disks(&mut nodes[..2]).await;
    await_refusal(&shell).await;
    await_report(&nodes).await;
    eventually("it is an event", async || {
        shell.text(&["events"]).await.contains("lost their disks")
    })
    .await;

    restart(&mut nodes).await;
    await_refusal(&shell).await;
    let status = shell.text(&["status"]).await;
    assert!(
        status.contains("n1, n2") && status.contains(ACCEPT[1]),
        "{status}"
    );
    assert_eq!(
        exit(&shell.run(&["settings", "linearizable-loss=no"]).await),
        2
    );
    accept(&nodes, &shell).await;
    await_service(&nodes, &shell).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_require_catch_up_each_loss_needs_its_own_consent() {
    let (mut nodes, shell) = start(true).await;
    set_keyspace(&nodes, "exact", "linearizable").await;

    for _ in 0..2 {
        lose_disks(&mut nodes[..2]).await;
        await_refusal(&shell).await;
        await_report(&nodes).await;

        restart(&mut nodes).await;
        await_refusal(&shell).await;

        accept(&nodes, &shell).await;
        await_service(&nodes, &shell).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn learners_are_no_loss_while_a_majority_has_its_votes() {
    let (mut nodes, shell) = start(true).await;
    lose_disks(&mut nodes[..2]).await;
    await_refill(&nodes).await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    await_service(&nodes, &shell).await;

    restart(&mut nodes).await;
    await_service(&nodes, &shell).await;

    for index in 0..2 {
        lose_disks(&mut nodes[index..=index]).await;
        await_service(&nodes, &shell).await;
    }

    grow(&mut nodes, 5).await;
    await_service(&nodes, &shell).await;
    assert_no_report(&shell).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_is_consent() {
    let (mut nodes, shell) = start(true).await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    nodes[0].kill().await;
    lose_disks(&mut nodes[1..2]).await;
    eventually("n2 is back, and misses n1", async || {
        nodes[1].client().has_problem("down").await
    })
    .await;

    shell
        .text(&["remove", "n1", "--without-majority", "--yes"])
        .await;
    settle(&nodes, 2).await;
    await_service(&nodes[1..], &shell).await;
    assert_no_report(&shell).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_says_how_much_has_no_other_copy() {
    const KEYS: usize = 300;
    let mut nodes = cluster(5).await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    let client = dynamokv_client::Client::connect([nodes[0].address()]).await;
    let client = client.unwrap().in_keyspace("exact");
    for key in 0..KEYS {
        client.create(key.to_string(), "x").await.unwrap();
    }

    let doomed = Vec::from_iter(client.owners(b"0").iter().map(ToString::to_string));
    nodes.sort_by_key(|node| doomed.contains(&node.id()));
    kill(&mut nodes[2..]).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    eventually("the first dry run shows the whole loss", async || {
        let output = shell.run(&["remove", &doomed[0], "--dry-run"]).await;
        let warnings = String::from_utf8_lossy(&output.stderr);
        warnings.contains("no other copy") && warnings.contains("--without-majority")
    })
    .await;

    for node in &doomed[..2] {
        let told = shell
            .text(&["remove", node, "--without-majority", "--yes"])
            .await;
        assert!(!told.contains("no other copy"), "{told}");
    }

    let dry = shell.json(&["remove", &doomed[2], "--dry-run"]).await;
    for share in dry["preview"]["nodes"].as_array().unwrap() {
        let is_doomed = doomed.iter().any(|node| share["node"] == *node);
        assert!(!is_doomed || share["gains"] == 0, "{dry}");
    }

    let told = shell
        .text(&["remove", &doomed[2], "--without-majority", "--yes"])
        .await;
    let line = told.lines().find(|line| line.contains("no other copy"));
    let numbers = line
        .expect(&told)
        .split(' ')
        .filter_map(|word| word.parse().ok());
    let [lost, partitions, keys] = numbers.collect::<Vec<usize>>()[..] else {
        panic!("{told}");
    };
    let expected = KEYS * lost / partitions;
    assert!((expected / 2..=expected * 2).contains(&keys), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_returns_empty_is_told_from_the_member_that_it_was() {
    let (mut nodes, shell) = start(false).await;
    let old = nodes[1].id();
    nodes[1].config.id = None;
    lose_disks(&mut nodes[1..2]).await;
    eventually("it is noticed", async || {
        nodes[2].client().has_problem("displaced").await
    })
    .await;

    let status = shell.text(&["status", "--all"]).await;
    assert!(
        status.contains(&format!("or run `dynamokv remove {old}`")),
        "{status}"
    );
    assert!(
        status.contains("runs there") && !status.contains("two nodes"),
        "{status}"
    );

    let told = shell.text(&["remove", "n2", "--yes", "--wait"]).await;
    assert!(
        told.contains(&format!("n2 ({old})")) && !told.contains("is down"),
        "{told}"
    );
    settle(&nodes, 3).await;
}
