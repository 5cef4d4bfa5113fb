//! Commands while a node accepts connections, but answers nothing.

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::program::{Dynamokv, exit, single};
use crate::support::{cluster, eventually};

/// Returns a listener that never answers, as that of a frozen process, and its address.
async fn frozen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_first_address_stops_no_command() {
    let (_listener, first) = frozen().await;
    let nodes = cluster(3).await;
    let shell = Dynamokv::through([first.as_str(), nodes[0].address(), nodes[1].address()]);
    let directory = tempfile::tempdir().unwrap();

    for args in [
        ["status"].as_slice(),
        &["members"],
        &["events"],
        &["keyspace", "create", "shop"],
        &["set-place", "n1", "--weight", "50", "--dry-run"],
        &["export"],
        &[
            "backup",
            "create",
            "--to",
            directory.path().to_str().unwrap(),
        ],
    ] {
        shell.text(&[args, &["--wait-ms", "5000"]].concat()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_leaves_in_place_of_a_frozen_one() {
    let (_listener, first) = frozen().await;
    let node = single().await;
    let shell = Dynamokv::through([first.as_str(), node.address()]);

    // Two timers race, and each must give the same message.
    for _ in 0..10 {
        let output = shell.run(&["leave", "--yes", "--wait-ms", "200"]).await;
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(exit(&output), 4, "{error}");
        assert!(
            error.contains(&first) && error.contains("within 200"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_leaves_in_place_of_one_whose_packets_are_dropped() {
    // Linux drops the packets of further connections while the backlog is full.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let first = listener.local_addr().unwrap().to_string();
    let _in_backlog = TcpStream::connect(&first).await.unwrap();

    let node = single().await;
    let shell = Dynamokv::through([first.as_str(), node.address()]);
    let output = shell.run(&["leave", "--yes", "--wait-ms", "200"]).await;

    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(exit(&output), 4, "{error}");
    assert!(error.contains(&first), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn export_and_backup_say_for_which_nodes_they_wait() {
    let mut nodes = cluster(3).await;
    for node in &mut nodes[1..] {
        node.kill().await;
    }
    eventually("they are down", async || {
        nodes[0].client().status().await.nodes_live == 1
    })
    .await;
    let shell = Dynamokv::through([nodes[0].address()]);
    let directory = tempfile::tempdir().unwrap();

    for args in [
        ["export"].as_slice(),
        &[
            "backup",
            "create",
            "--to",
            directory.path().to_str().unwrap(),
        ],
    ] {
        let mut child = shell.command(args).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        loop {
            let line = lines
                .next_line()
                .await
                .unwrap()
                .expect("a line on the wait");
            if line.starts_with("waiting") && line.contains("n2") && line.contains("n3") {
                break;
            }
        }
    }
}
