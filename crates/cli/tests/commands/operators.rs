//! The operators' commands, run as a program against real nodes with the memory engine.

use crate::program::{Dynamokv, exit};
use crate::support::{TestNode, cluster, eventually, reserved_address, settle};

fn shell(nodes: &[TestNode]) -> Dynamokv {
    Dynamokv::through(nodes.iter().map(TestNode::address))
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_show_the_cluster() {
    let mut nodes = cluster(3).await;
    nodes[0].client().put("cart", "tea", b"").await.unwrap();
    let shell = shell(&nodes);

    let status = shell.json(&["status"]).await;
    assert_eq!(status["nodes"][0]["name"], "n1");
    assert_eq!(status["nodes"][0]["ready"], true);
    let all = shell.json(&["status", "--all"]).await;
    assert_eq!(all["nodes"].as_array().unwrap().len(), 3);
    let ring = shell.json(&["ring"]).await;
    assert_eq!(
        (ring["partitions"].as_u64(), ring["replicas"].as_u64()),
        (Some(64), Some(3))
    );
    let shares = ring["members"].as_array().unwrap();
    let sum: f64 = shares
        .iter()
        .map(|share| share["share"].as_f64().unwrap())
        .sum();
    assert!((sum - 1.0).abs() < 1e-9, "{ring}");
    eventually("all replicas hold the key", async || {
        let located = shell.json(&["locate", "cart"]).await;
        assert_eq!(located["copies"].as_array().unwrap().len(), 3);
        located["agreed"] == true
    })
    .await;
    let located = shell.json(&["locate", "cart"]).await;
    assert_eq!(located["copies"][0]["copy"]["values"][0]["bytes"], 3);
    eventually("every node scrubs", async || {
        let asked = shell.json(&["workers", "--all"]).await;
        let nodes = asked["nodes"].as_array().unwrap().iter();
        let workers = nodes.flat_map(|node| node["workers"].as_array().unwrap());
        workers
            .filter(|worker| worker["unit"].to_string().contains("scrubbed"))
            .count()
            == 3
    })
    .await;
    for command in ["hints", "transfers", "exchanges"] {
        let asked = shell.json(&[command]).await;
        assert_eq!(
            asked["unreachable"].as_array().unwrap().len(),
            0,
            "{command}"
        );
    }
    let table = shell.text(&["members"]).await;
    assert!(table.starts_with("NAME"), "{table}");
    assert!(
        !table.contains('\u{1b}'),
        "no colours where nobody looks: {table}"
    );
    assert_eq!(table.lines().count(), 4, "{table}");

    let third = nodes[2].id();
    nodes[2].kill().await;
    let all = shell.json(&["status", "--all"]).await;
    assert_eq!(all["unreachable"][0]["node"], third.as_str());
    let located = shell.json(&["locate", "cart"]).await;
    assert_eq!(located["agreed"], false, "{located}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_change_the_cluster() {
    let mut nodes = cluster(5).await;
    let fifth = Dynamokv::through([nodes[4].address()]);
    let id = nodes[4].id();

    let refused = fifth.run(&["leave"]).await;
    assert_eq!(exit(&refused), 7, "{refused:?}");
    let dry = fifth.json(&["leave", "--dry-run"]).await;
    assert_eq!(
        (&dry["ordered"], &dry["node"]),
        (&false.into(), &id.as_str().into())
    );
    assert!(dry["preview"]["moves"].as_u64() > Some(0), "{dry}");
    let status = fifth.json(&["status"]).await;
    assert_eq!(
        status["nodes"][0]["status"], "up",
        "nothing was ordered yet"
    );
    let left = fifth.json(&["leave", "--yes", "--wait"]).await;
    assert_eq!(left["finished"], true, "{left}");

    // The command has followed one member. The others learn of the end by gossip.
    let mut sizes = Vec::new();
    for node in &nodes[..4] {
        sizes.push(node.client().ring(None).await.shares.len());
    }
    assert!(sizes.contains(&4), "{sizes:?}");
    settle(&nodes[..4], 4).await;

    let rest = shell(&nodes[..4]);
    let shares = rest.json(&["ring"]).await["members"].clone();
    assert_eq!(shares.as_array().unwrap().len(), 4);

    nodes[3].kill().await;
    let removed = rest.json(&["remove", "n4", "--yes", "--wait"]).await;
    assert_eq!(removed["finished"], true, "{removed}");
    let shares = rest.json(&["ring"]).await["members"].clone();
    assert_eq!(shares.as_array().unwrap().len(), 3);

    let first = Dynamokv::through([nodes[0].address()]);
    let placed = first
        .json(&["set-place", "--zone", "east", "--yes", "--wait"])
        .await;
    assert_eq!(placed["finished"], true, "{placed}");
    let zones = rest.json(&["ring"]).await["zones"].clone();
    let zones: Vec<_> = zones
        .as_array()
        .unwrap()
        .iter()
        .map(|zone| zone["zone"].clone())
        .collect();
    assert_eq!(zones, ["default", "east"]);

    // With three members, the admin command is only recorded.
    let copies = first.json(&["set-replicas", "4", "--yes", "--wait"]).await;
    assert_eq!(
        (&copies["replicas"], &copies["postponed"]),
        (&4.into(), &true.into())
    );
    let warnings = copies["preview"]["warnings"].to_string();
    assert!(warnings.contains("4 copies need 4 members"), "{warnings}");
    let fewer = first.json(&["set-replicas", "2", "--yes", "--wait"]).await;
    assert_eq!(fewer["finished"], true, "{fewer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_settings_reach_all_nodes_and_survive_restarts() {
    let mut nodes = cluster(3).await;
    let first = Dynamokv::through([nodes[0].address()]);
    let value = |settings: &serde_json::Value, name: &str| {
        let settings = settings["settings"].as_array().unwrap();
        let setting = settings.iter().find(|setting| setting["name"] == name);
        setting.unwrap()["value"].as_str().unwrap().to_owned()
    };
    let before = first.json(&["settings"]).await;
    assert_eq!(value(&before, "require-keyspaces"), "on");
    assert_eq!(value(&before, "catalog"), "on");
    let changed = first
        .json(&[
            "settings",
            "feature-delay-s=0",
            "require-keyspaces=on",
            "replicas=3",
        ])
        .await;
    assert_eq!(changed["version"], 3, "each change counts: {changed}");
    for node in &mut nodes {
        let shell = Dynamokv::through([node.address()]);
        eventually("it has heard of it", async || {
            shell.json(&["settings"]).await == changed
        })
        .await;
        node.kill().await;
    }
    for node in &mut nodes {
        node.restart().await.unwrap();
    }
    let last = Dynamokv::through([nodes[2].address()]);
    assert_eq!(last.json(&["settings"]).await["version"], 3);
    let table = last.text(&["settings", "feature-delay-s="]).await;
    assert!(
        table.contains("version 4") && table.contains("3600"),
        "{table}"
    );
    for (wrong, code) in [
        ("colour=red", 2),
        ("require-keyspaces=off", 2),
        ("require-keyspaces", 2),
    ] {
        let answer = last.run(&["settings", wrong]).await;
        assert_eq!(exit(&answer), code, "{wrong}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_is_dropped_after_a_confirmation() {
    let nodes = cluster(3).await;
    let shell = shell(&nodes);
    shell.create(&["old"]).await;
    let put = ["put", "-k", "old", "cart", "tea"];
    shell.text(&put).await;
    let asked = shell.run(&["keyspace", "drop", "old"]).await;
    assert_eq!(exit(&asked), 7, "{asked:?}");
    let dry = shell.json(&["keyspace", "drop", "old", "--dry-run"]).await;
    assert_eq!((&dry["keys"], &dry["ordered"]), (&1.into(), &false.into()));

    let drop = ["keyspace", "drop", "old", "--yes", "--wait"];
    shell.text(&drop).await;
    assert_eq!(exit(&shell.run(&["get", "-k", "old", "cart"]).await), 6);
    shell.create(&["old"]).await;
    assert_eq!(exit(&shell.run(&["get", "-k", "old", "cart"]).await), 3);
    shell.text(&put).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_without_majority_is_refused_with_a_hint() {
    let mut nodes = cluster(2).await;
    let mut ids = [nodes[0].id(), nodes[1].id()];
    let lowest = usize::from(ids[1] < ids[0]);
    nodes[lowest].kill().await;
    let shell = Dynamokv::through([nodes[1 - lowest].address()]);
    let refused = shell.run(&["remove", &ids[lowest], "--yes"]).await;
    assert_eq!(exit(&refused), 6, "{refused:?}");
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(
        message.contains("1 of 2") && message.contains("--without-majority"),
        "{message}"
    );
    let dry = shell.json(&["remove", &ids[lowest], "--dry-run"]).await;
    let warnings = dry["preview"]["warnings"].to_string();
    assert!(warnings.contains("--without-majority"), "{warnings}");
    let command = [
        "remove",
        &ids[lowest],
        "--without-majority",
        "--yes",
        "--wait",
    ];
    assert_eq!(shell.json(&command).await["finished"], true);
    ids.sort();
    let members = shell.json(&["ring"]).await["members"].clone();
    assert_eq!(members[0]["node"], ids[1].as_str());
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_have_exit_codes_and_hints() {
    let free = reserved_address();
    let nobody = Dynamokv::through([free.as_str()]);
    let error = nobody.run(&["status"]).await;
    assert_eq!(exit(&error), 4, "{error:?}");
    let message = String::from_utf8(error.stderr).unwrap();
    assert!(
        message.contains(&free) && message.contains("try:"),
        "{message}"
    );
    let error = nobody.run(&["--output", "json", "status"]).await;
    let message: serde_json::Value = serde_json::from_slice(&error.stderr).unwrap();
    assert_eq!(
        (&message["error"]["kind"], &message["error"]["exit_code"]),
        (&"not-done".into(), &4.into())
    );

    let nodes = cluster(1).await;
    let shell = shell(&nodes);
    for (args, code) in [
        (&["status", "--no-such-option"][..], 2),
        (&["set-place"], 2),
        (&["locate", ""], 2),
        (&["locate", "k", "-k", "No Such Name"], 2),
        (&["remove", "n9", "--yes"], 3),
        (&["leave", "--yes"], 2),
        (&["snapshot", "monday"], 6),
    ] {
        let answer = shell.run(args).await;
        assert_eq!(exit(&answer), code, "{args:?}: {answer:?}");
        assert!(
            answer.stdout.is_empty() && !answer.stderr.is_empty(),
            "{args:?}"
        );
    }
}

#[tokio::test]
async fn shells_get_completions_and_manual_pages() {
    let shell = Dynamokv::through(["127.0.0.1:1"]);
    for name in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = shell.text(&["completions", name]).await;
        assert!(script.contains("set-place"), "{name}");
    }
    let directory = tempfile::tempdir().unwrap();
    shell
        .text(&["man", directory.path().to_str().unwrap()])
        .await;
    let page = std::fs::read_to_string(directory.path().join("dynamokv-locate.1")).unwrap();
    assert!(page.contains("Shows the replicas of a key"), "{page}");
}
