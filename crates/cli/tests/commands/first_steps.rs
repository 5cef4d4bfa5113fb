//! The first steps of a new user: common forms of addresses and variables, and nodes that cannot
//! serve yet.

use crate::program::{Dynamokv, exit, single};
use crate::support::{TestNode, cluster, config, eventually, reserved_address};

/// Runs a command that must fail. Returns its exit code and its error output.
async fn failure(shell: &Dynamokv, args: &[&str]) -> (i32, String) {
    let mut command = shell.command(args);
    let output = command.env("DYNAMOKV_WAIT_MS", "3000").output();
    let output = output.await.unwrap();
    (exit(&output), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn common_forms_of_node_addresses_are_accepted() {
    let mut members = cluster(3).await;
    let dead = members[0].address().to_owned();
    members[0].kill().await;
    let live = members[1].address();
    for nodes in [
        format!("{dead}, {live}"),
        format!("\"{dead},{live}\"\r"),
        format!("http://{live}/"),
        format!("[\"{dead}\", \"{live}\"]"),
    ] {
        let shell = Dynamokv::through([nodes.as_str()]);
        shell.text(&["put", "cart", "tea"]).await;
        assert!(shell.text(&["status"]).await.contains(live), "{nodes}");
    }
    for invalid in ["127.0.0.1", "https://127.0.0.1:1"] {
        let (code, message) = failure(&Dynamokv::through([live]), &["status", "-n", invalid]).await;
        assert_eq!(code, 2, "{message}");
        assert!(
            message.contains("host:port") && message.contains(invalid),
            "{message}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_variables_and_quotes_are_ignored() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.create(&["orders"]).await;

    shell.text(&["put", "cart", "tea", "-k", "orders"]).await;
    let mut command = shell.command(&["get", "cart"]);
    let variables = [
        ("DYNAMOKV_OUTPUT", ""),
        ("DYNAMOKV_WAIT_MS", "'9000'"),
        ("DYNAMOKV_KEYSPACE", "\"orders\"\r"),
        ("DYNAMOKV_CONFIG", ""),
    ];
    let read = command.envs(variables).output().await.unwrap();
    assert_eq!(read.stdout, b"tea\n", "{read:?}");
    let mut command = shell.command(&["serve", "--print-config"]);
    let printed = command.envs(variables).output().await.unwrap();
    assert!(printed.status.success(), "{printed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_serve_returns_the_reason() {
    let mut founder = config("n1");
    founder.bootstrap = true;
    let founder = TestNode::start(founder).await;
    let (code, message) =
        failure(&Dynamokv::through([founder.address()]), &["put", "k", "v"]).await;
    assert_eq!(code, 4, "{message}");
    assert!(
        message.contains("2 replicas must answer, but the cluster has 1 node"),
        "{message}"
    );

    let seed = reserved_address();
    let mut lost = config("n2");
    lost.seeds = vec![seed.clone()];
    let lost = TestNode::start(lost).await;
    let shell = Dynamokv::through([lost.address()]);
    eventually("it is message which seed is silent", async || {
        let (code, message) = failure(&shell, &["get", "k"]).await;
        assert_eq!(code, 4, "{message}");
        assert!(message.contains("knows no cluster"), "{message}");
        message.contains(&seed)
    })
    .await;

    let taken = ["serve", "--engine", "memory", "--listen", founder.address()];
    let (code, message) = failure(&Dynamokv::through([founder.address()]), &taken).await;
    assert_eq!(code, 1, "{message}");
    assert!(
        message.contains("stop the process that uses the port"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn common_mistakes_get_the_command_that_helps() {
    let dead = reserved_address();
    let shell = Dynamokv::through([dead.as_str()]);
    for (args, help) in [
        (&["get", "k"][..], "running and reachable"),
        (&["status"], "running and reachable"),
        (&["set", "k", "v"], "'put'"),
        (&["keyspace", "rm", "shop"], "'drop'"),
        (&["serve", "--port", "7074"], "--listen HOST:PORT"),
        (&["gateway", "--listen=:8080"], "--http-listen HOST:PORT"),
        (&["get", "k", "--host", "n1"], "--node HOST:PORT"),
        (&["serve", "--listen", "7074"], "the host is missing"),
    ] {
        let (_, message) = failure(&shell, args).await;
        assert!(message.contains(help), "{args:?}: {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_keyspace_is_named_in_the_refusal() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.create(&["sessions"]).await;

    let (code, message) = failure(&shell, &["put", "-k", "sesions", "a", "b"]).await;
    assert_eq!(code, 6, "{message}");
    assert!(
        message.contains("\"sesions\" was not created") && message.contains("keyspace list"),
        "{message}"
    );

    let (_, message) = failure(&shell, &["get", "-k", "sessions", "a"]).await;
    assert!(message.contains("in keyspace \"sessions\""), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_take_the_name_of_a_node() {
    let mut nodes = cluster(3).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    for command in ["status", "hints", "exchanges", "workers"] {
        assert_eq!(shell.json(&[command, "n2"]).await["nodes"][0]["name"], "n2");
    }
    for args in [&["leave", "n2"][..], &["set-place", "n2", "--weight", "50"]] {
        assert_eq!(
            shell.json(&[args, &["--dry-run"]].concat()).await["name"],
            "n2"
        );
    }
    assert_eq!(exit(&shell.run(&["leave", "n9", "--yes"]).await), 3);

    for args in [&["members"][..], &["ring"], &["status", "--all"]] {
        let table = shell.text(args).await;
        let rows = ["\nn1 ", "\nn2 ", "\nn3 "].map(|name| table.find(name).unwrap());
        assert!(rows.is_sorted(), "{table}");
    }

    nodes[2].kill().await;
    let (code, message) = failure(&shell, &["leave", "n3", "--yes"]).await;
    assert_eq!(code, 4, "{message}");
    eventually("n3 is down, and not up", async || {
        let members = shell.text(&["members"]).await;
        members
            .lines()
            .any(|line| line.starts_with("n3") && !line.contains(" up "))
    })
    .await;
}
