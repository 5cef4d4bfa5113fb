//! The first steps of a new user: common forms of addresses and variables, and nodes that cannot
//! serve yet.

use crate::program::{Dynamokv, exit};
use crate::support::{TestNode, config, eventually, reserved_address};

async fn single() -> TestNode {
    let mut config = config("n1");
    config.single = true;
    TestNode::start(config).await
}

/// Runs a command that must fail. Returns its exit code and its error output.
async fn failure(shell: &Dynamokv, args: &[&str]) -> (i32, String) {
    let mut command = shell.command(args);
    let output = command.env("DYNAMOKV_WAIT_MS", "3000").output();
    let output = output.await.unwrap();
    (exit(&output), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn common_forms_of_node_addresses_are_accepted() {
    let node = single().await;
    let dead = reserved_address();
    let live = node.address();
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
