//! What operators see and can do while a membership change waits for nodes that are down.

use std::future::pending;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, ChildStderr, Command};

use crate::program::{Dynamokv, exit};
use crate::support::{
    TIMEOUT, TestNode, cluster_with, config, eventually, memory, set_keyspace, settle,
};

/// Starts nodes with configured ids. The shell uses the first one.
pub(crate) async fn start(size: usize) -> (Vec<TestNode>, Dynamokv) {
    let nodes = cluster_with(size, |number, config| {
        config.id = Some(format!("{number:016x}"));
        config.exchange_interval_ms = 50;
        memory()
    })
    .await;
    let shell = Dynamokv::through([nodes[0].address()]);
    (nodes, shell)
}

/// Starts five nodes, and kills n2 and n3. A change can begin then, but not finish.
pub(crate) async fn start_without_two() -> (Vec<TestNode>, Dynamokv) {
    let (mut nodes, shell) = start(5).await;
    nodes[1].kill().await;
    nodes[2].kill().await;
    (nodes, shell)
}

pub(crate) async fn restart_the_two(nodes: &mut [TestNode]) {
    nodes[1].restart().await.unwrap();
    nodes[2].restart().await.unwrap();
}

pub(crate) async fn add(nodes: &mut Vec<TestNode>, replace: Option<String>) {
    let mut config = config(&format!("n{}", nodes.len() + 1));
    config.seeds = vec![nodes[0].address().to_owned()];
    config.replace = replace;
    nodes.push(TestNode::start(config).await);
}

async fn await_blocker(node: &TestNode, blocker: &str) {
    eventually("the change waits for it", async || {
        let open = node.client().ring(None).await.open;
        open.is_some_and(|open| open.blocked_by.iter().any(|id| id == blocker))
    })
    .await;
}

async fn await_problem(node: &TestNode, kind: &str, text: &str) {
    eventually(&format!("{kind}: {text}"), async || {
        let mut problems = node.client().status().await.problems.into_iter();
        problems.any(|problem| problem.kind == kind && problem.what.contains(text))
    })
    .await;
}

/// Starts a command, and reads its error output until it has told this wait.
pub(crate) async fn run_until(
    shell: &Dynamokv,
    args: &[&str],
    wait: &str,
) -> (Child, BufReader<ChildStderr>) {
    let mut child = shell.command(args).spawn().unwrap();
    let mut errors = BufReader::new(child.stderr.take().unwrap());
    let mut told = String::new();
    while !told.contains(wait) {
        let read = tokio::time::timeout(TIMEOUT, errors.read_line(&mut told)).await;
        assert!(matches!(read, Ok(Ok(1..))), "{told}");
    }
    (child, errors)
}

/// Returns a cluster whose open change waits for n5, which has died while it was leaving.
async fn start_with_dead_leaver() -> (Vec<TestNode>, Dynamokv, String) {
    let (mut nodes, shell) = start_without_two().await;
    let leaver = nodes[4].id();
    for _ in 0..2 {
        shell.text(&["leave", "n5", "--yes"]).await;
        await_blocker(&nodes[0], "0000000000000002").await;
    }

    nodes[4].kill().await;
    await_blocker(&nodes[0], &leaver).await;
    restart_the_two(&mut nodes).await;
    (nodes, shell, leaver)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_leaver_can_be_removed() {
    let (nodes, shell, leaver) = start_with_dead_leaver().await;
    shell.text(&["remove", "n5", "--yes"]).await;
    settle(&nodes, 4).await;

    eventually("it is forgotten", async || {
        let members = nodes[0].client().members().await;
        members.iter().all(|member| member.node != leaver)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_leaver_can_be_replaced() {
    let (mut nodes, shell, leaver) = start_with_dead_leaver().await;
    let seed = nodes[0].address();
    shell
        .text(&["replace", "n5", "--seed", seed, "--dry-run"])
        .await;

    add(&mut nodes, Some(leaver)).await;
    settle(&nodes, 5).await;
    assert!(shell.text(&["ring"]).await.contains("n6"));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_joiners_can_be_removed_within_the_open_change_and_behind_it() {
    let (mut nodes, shell) = start_without_two().await;
    add(&mut nodes, None).await;
    await_blocker(&nodes[0], "0000000000000002").await;
    add(&mut nodes, None).await;
    eventually("n7 waits", async || {
        shell.text(&["ring"]).await.contains("n7 will join")
    })
    .await;

    for node in &mut nodes[5..] {
        node.kill().await;
        shell.text(&["remove", &node.config.name, "--yes"]).await;
    }
    restart_the_two(&mut nodes).await;
    settle(&nodes, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_a_joiner_waits_for_a_majority_as_long_as_it_is_told() {
    let (mut nodes, shell) = start_without_two().await;
    add(&mut nodes, None).await;
    await_blocker(&nodes[0], "0000000000000002").await;
    nodes[3].kill().await;
    nodes[5].kill().await;

    let remove = |wait_ms| ["remove", "n6", "--yes", "--wait-ms", wait_ms];
    assert_eq!(exit(&shell.run(&remove("3000")).await), 5);

    let timeout = TIMEOUT.as_millis().to_string();
    let (mut child, _errors) = run_until(&shell, &remove(&timeout), "has waited for").await;
    restart_the_two(&mut nodes).await;
    nodes[3].restart().await.unwrap();
    assert!(child.wait().await.unwrap().success());
    settle(&nodes, 5).await;
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_wait_has_named_its_cause_and_says_that_the_order_stands() {
    let (mut nodes, shell) = start_without_two().await;
    let leave = ["leave", "n5", "--yes", "--wait"];
    let (mut child, mut errors) = run_until(&shell, &leave, "n2, n3").await;

    let pid = child.id().unwrap().to_string();
    let sent = Command::new("kill").args(["-s", "INT", &pid]).status();
    assert!(sent.await.unwrap().success());
    let mut told = String::new();
    errors.read_to_string(&mut told).await.unwrap();
    assert!(told.contains("the change continues"), "{told}");
    assert_eq!(child.wait().await.unwrap().code(), Some(5));

    restart_the_two(&mut nodes).await;
    settle(&nodes[..4], 4).await;
}

/// Passes connections on to a node while `until` runs, and returns the socket of the first too.
async fn relay<T>(
    listener: &TcpListener,
    node: &str,
    until: impl Future<Output = T>,
) -> (Option<TcpStream>, T) {
    let mut client = None;
    let relaying = async {
        let client = client.insert(listener.accept().await.unwrap().0);
        let mut upstream = TcpStream::connect(node).await.unwrap();

        // A command asks for the id of its cluster on a further connection.
        let further = async {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut upstream = TcpStream::connect(node).await.unwrap();
                tokio::spawn(async move { copy_bidirectional(&mut client, &mut upstream).await });
            }
        };
        let _ = tokio::join!(copy_bidirectional(client, &mut upstream), further);
        pending().await
    };

    let result = tokio::select! {
        result = until => result,
        never = relaying => never,
    };
    (client, result)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_is_repeated_once_if_its_node_closes_the_connection() {
    let (nodes, _) = start(3).await;
    for (closed, code) in [(1, 0), (2, 4)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let shell = Dynamokv::through([listener.local_addr().unwrap().to_string().as_str()]);
        let serving = async {
            for _ in 0..closed {
                await_request(&mut listener.accept().await.unwrap().0).await;
            }
            relay(&listener, nodes[0].address(), pending()).await.1
        };

        let output = tokio::select! {
            output = shell.run(&["members"]) => output,
            never = serving => never,
        };
        assert_eq!(exit(&output), code, "{output:?}");
    }
}

/// Reads a new HTTP/2 connection up to the headers of its first request.
async fn await_request(client: &mut TcpStream) {
    const PREFACE_BYTES: usize = 24;
    const HEADERS: u32 = 1;

    client.read_exact(&mut [0; PREFACE_BYTES]).await.unwrap();
    loop {
        let length_and_type = client.read_u32().await.unwrap();
        if length_and_type & 0xff == HEADERS {
            return;
        }

        // The flags and the stream id come before the payload.
        let mut rest = vec![0; 5 + (length_and_type >> 8) as usize];
        client.read_exact(&mut rest).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_outlasts_a_connection_that_its_node_closes() {
    let (mut nodes, shell) = start_without_two().await;
    shell.text(&["leave", "n5", "--yes"]).await;
    await_blocker(&nodes[0], "0000000000000002").await;

    let node = nodes[0].address().to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let shell = Dynamokv::through([listener.local_addr().unwrap().to_string().as_str()]);
    let waiting = run_until(&shell, &["transfers", "--watch"], "n2, n3");
    let (client, (mut child, _errors)) = relay(&listener, &node, waiting).await;

    // As a node does after a long pause, close the connection while a request waits in it.
    client.unwrap().read_u8().await.unwrap();

    let ending = async {
        restart_the_two(&mut nodes).await;
        tokio::time::timeout(TIMEOUT, child.wait()).await
    };
    let (_, ended) = relay(&listener, &node, ending).await;
    assert!(ended.unwrap().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leave_is_not_finished_while_the_node_keeps_hints() {
    let (mut nodes, shell) = start(4).await;
    nodes[1].kill().await;
    nodes[0].client().fill(100).await;

    let leave = ["leave", "n4", "--yes", "--wait"];
    let wait = "n4 has data to hand over; down: n2";
    let (mut child, _errors) = run_until(&shell, &leave, wait).await;
    await_problem(&nodes[3], "leaving", "hints for n2").await;
    assert!(!shell.text(&["status", "--all"]).await.contains("to join"));
    shell.text(&["leave", "n4", "--yes"]).await;
    assert!(child.try_wait().unwrap().is_none());

    nodes[1].restart().await.unwrap();
    let ended = tokio::time::timeout(TIMEOUT, child.wait()).await;
    assert!(ended.unwrap().unwrap().success());
    assert_eq!(nodes[3].client().hints().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_that_waits_for_a_dead_owner_beside_a_lost_disk_names_it() {
    let (mut nodes, _) = start(5).await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    let dead = nodes[1].id();
    nodes[1].kill().await;
    nodes[2].kill().await;
    nodes[2].replace_disk(memory());
    nodes[2].restart().await.unwrap();
    await_problem(&nodes[2], "refill", "down: n2").await;

    add(&mut nodes, None).await;
    await_problem(&nodes[5], "transfers", "").await;
    await_blocker(&nodes[0], &dead).await;

    add(&mut nodes, Some(dead)).await;
    let advice = "remove n2 --without-majority";
    eventually("the new node tells why it waits", async || {
        let told = format!("{:?}", nodes[6].client().status().await.problems);
        assert!(!told.contains("is live"), "{told}");
        told.contains(advice)
    })
    .await;
    await_problem(&nodes[0], "pending", advice).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_leaves_a_refused_one_refused() {
    let (mut nodes, shell) = start_without_two().await;
    nodes[3].kill().await;
    nodes[4].kill().await;
    shell.text(&["remove", "n2", "--yes"]).await;
    shell.text(&["remove", "n3", "--yes"]).await;
    assert_eq!(exit(&shell.run(&["remove", "n4", "--yes"]).await), 6);

    shell
        .text(&["remove", "n5", "--without-majority", "--yes"])
        .await;
    nodes[3].restart().await.unwrap();
    settle(&nodes, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_moves_no_less_than_its_minimum() {
    let (_nodes, shell) = start(6).await;
    for weight in ["150", "200", "300"] {
        let dry = shell
            .json(&["set-place", "--weight", weight, "--dry-run"])
            .await;
        let count = |name: &str| dry["preview"][name].as_u64().unwrap();
        assert!(count("moves") >= count("moves_least"), "{dry}");
    }
}
