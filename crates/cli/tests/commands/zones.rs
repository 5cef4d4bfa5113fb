//! Commands and gateways that name their zone, and the removal of a lost one.

use dynamokv_client::{Client, Context};
use dynamokv_gateway::Gateway;

use crate::keyspaces::stderr;
use crate::program::{Dynamokv, exit};
use crate::support::{TestNode, cluster_with, eventually, gateway_config, memory};

/// Starts three nodes in the zones `z1` to `z3`.
async fn cluster() -> Vec<TestNode> {
    cluster_with(3, |number, config| {
        config.zone = format!("z{number}");
        memory()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_asks_its_zone_and_warns_of_an_unknown_one() {
    let nodes = cluster().await;
    let shell = Dynamokv::through([nodes[0].address()]);
    for (node, zone) in nodes.iter().zip(["z1", "z2", "z3"]) {
        let written = shell.json(&["put", "key", "v", "--zone", zone]).await;
        assert_eq!(written["coordinator"], node.id());
    }
    for (zone, is_unknown) in [("z2", false), ("z4", true)] {
        let output = shell.run(&["get", "key", "--zone", zone]).await;
        let warns =
            String::from_utf8_lossy(&output.stderr).contains("no known node is in the zone");
        assert_eq!((exit(&output), warns), (0, is_unknown), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_asks_its_zone_while_that_answers() {
    let mut nodes = cluster().await;
    let mut config = gateway_config([nodes[0].address()]);
    config.zone = Some("z2".to_owned());
    let gateway = Gateway::start(config).await.unwrap();
    eventually("the gateway is connected", async || gateway.is_connected()).await;
    let client = Client::connect(gateway.grpc_address()).await.unwrap();
    let coordinator = async |number: u32| {
        let written = client
            .put_with(number.to_string(), "v", &Context::new())
            .await;
        written.unwrap().coordinator.to_string()
    };
    let near = nodes[1].id();
    for number in 0..20 {
        assert_eq!(coordinator(number).await, near);
    }
    nodes[1].stop().await;
    assert_ne!(coordinator(20).await, near);
}

/// Starts two nodes in each of `east` and `west`, with four replicas. The west has the lowest id.
async fn two_sites() -> (Vec<TestNode>, Dynamokv) {
    let nodes = cluster_with(4, |number, config| {
        config.id = Some(format!("{:016x}", 9 - number));
        config.zone = if number <= 2 { "east" } else { "west" }.to_owned();
        config.replicas = 4;
        memory()
    })
    .await;
    let shell = Dynamokv::through([nodes[0].address()]);
    (nodes, shell)
}

async fn await_down(shell: &Dynamokv, count: usize) {
    eventually("the nodes are down", async || {
        let members = shell.text(&["members"]).await;
        members
            .lines()
            .filter(|line| line.contains(" down "))
            .count()
            == count
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_zone_goes_in_one_change_that_also_sets_the_replicas() {
    let (mut nodes, shell) = two_sites().await;
    shell.text(&["set-replicas", "4", "--yes"]).await;
    shell.text(&["put", "key", "kept", "--quorum", "4"]).await;
    let refusal = async |words: &str| stderr(&shell, &format!("remove --yes {words}"), 6).await;

    let live = refusal("--lost-zone west --replicas 2").await;
    assert!(live.contains("the zone has live nodes"), "{live}");

    let lost = nodes[3].id();
    for node in &mut nodes[1..] {
        node.kill().await;
    }
    await_down(&shell, 3).await;
    let down = refusal("--lost-zone west --replicas 2").await;
    assert!(down.contains("must be up"), "{down}");
    nodes[1].restart().await.unwrap();
    await_down(&shell, 2).await;

    for (words, expected) in [
        ("--lost-zone north --replicas 2", "no member is in the zone"),
        ("--lost-zone west --replicas 3", "too few for 3 replicas"),
        ("--lost-zone west --replicas 2", "--without-majority"),
    ] {
        let said = refusal(words).await;
        assert!(said.contains(expected), "{said}");
    }
    let single = stderr(&shell, &format!("remove {lost} --dry-run"), 0).await;
    assert!(single.contains("--lost-zone west"), "{single}");

    let before = shell.json(&["ring"]).await["change"].as_u64().unwrap();
    let removal = "remove --lost-zone west --replicas 2 --without-majority --yes --wait";
    stderr(&shell, removal, 0).await;

    let ring = shell.json(&["ring"]).await;
    assert_eq!(
        (&ring["change"], &ring["replicas"]),
        (&(before + 1).into(), &2.into())
    );
    assert_eq!(shell.text(&["get", "key", "--raw"]).await, "kept");

    let settings = shell.json(&["settings"]).await["settings"].take();
    let mut settings = settings.as_array().unwrap().iter();
    assert!(settings.any(|it| it["name"] == "replicas" && it["value"] == "2"));
}
