//! A node as a service: its start, its directories, its replacement, and the check of its cluster.

use std::fs;
use std::path::Path;

use dynamokv_testkit::process::Process;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixDatagram;
use tokio::process::Command;

use crate::program::{Dynamokv, exit};
use crate::support::{TIMEOUT, cluster_with, eventually, memory, reserved_address};

/// Returns the command that the systemd unit runs, with its directories in `root`.
fn service(root: &Path, settings: &str) -> Command {
    fs::write(root.join("node.toml"), settings).unwrap();
    let directories = ["dynamokv", "dynamokv-single"].map(|name| root.join(name));

    let mut command = Dynamokv::through([]).command(&["serve", "--config", "node.toml"]);
    command
        .args(["--listen", &reserved_address()])
        .env(
            "STATE_DIRECTORY",
            std::env::join_paths(directories).unwrap(),
        )
        .current_dir(root);
    command
}

async fn await_ready(shell: &Dynamokv) {
    eventually("the check passes", async || {
        exit(&shell.run(&["status", "--check=ready"]).await) == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_starts_without_its_peers_and_outlives_a_hangup() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let mut command = service(root.path(), &format!("seeds = ['{}']", reserved_address()));
    let mut node = Process::run(command.env("NOTIFY_SOCKET", path)).await;

    let mut message = [0; 64];
    let received = tokio::time::timeout(TIMEOUT, socket.recv(&mut message)).await;
    assert_eq!(&message[..received.unwrap().unwrap()], b"READY=1");

    node.signal("HUP").await;
    let mut log = BufReader::new(node.child.stderr.take().unwrap()).lines();
    while !log.next_line().await.unwrap().unwrap().contains("SIGHUP") {}

    let shell = Dynamokv::through([node.address.as_str()]);
    assert_eq!(exit(&shell.run(&["status", "--all"]).await), 0);
    assert_eq!(exit(&shell.run(&["status", "--check=ready"]).await), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_keys_does_not_become_an_empty_member() {
    let root = tempfile::tempdir().unwrap();
    let as_member = async || {
        let mut command = service(root.path(), "seeds = ['127.0.0.1:1']");
        command.arg("--print-config").output().await.unwrap()
    };

    for (line, code) in [(&["keys"][..], 0), (&["put", "k", "v"], 2)] {
        let mut single = service(root.path(), "single = true");
        single.env("DYNAMOKV_DATA_DIR", root.path().join("dynamokv-single"));
        let mut node = Process::run(&mut single).await;
        Dynamokv::through([node.address.as_str()]).text(line).await;
        node.child.kill().await.unwrap();

        assert_eq!(exit(&as_member().await), code);
    }

    let directory = root.path().join("dynamokv-single");
    fs::rename(&directory, directory.with_extension("old")).unwrap();
    assert_eq!(exit(&as_member().await), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_follows_its_data_into_the_configured_directory() {
    for own in ["dynamokv", "dynamokv-single"] {
        let root = tempfile::tempdir().unwrap();
        let old = root.path().join(own);
        let new = root.path().join("disk");

        // Each start counts itself, so a wrong directory shows as a wrong count.
        let mut starts = 0;
        let mut start = async |settings: &str, problem: Option<&str>| {
            let mut command = service(root.path(), settings);
            if own == "dynamokv-single" {
                command.env("DYNAMOKV_DATA_DIR", &old);
            }
            let mut node = Process::run(command.arg("--single")).await;
            let shell = Dynamokv::through([node.address.as_str()]);
            await_ready(&shell).await;

            starts += 1;
            let name = format!("start-{starts}");
            shell.text(&["put", &name, "v"]).await;
            assert_eq!(
                shell.text(&["keys"]).await.matches("start-").count(),
                starts
            );
            shell.text(&["snapshot", &name]).await;

            let check = shell.run(&["status", "--check"]).await;
            let shown = String::from_utf8_lossy(&check.stdout);
            assert_eq!(exit(&check), i32::from(problem.is_some()), "{shown}");
            assert!(shown.contains(problem.unwrap_or_default()), "{shown}");
            node.terminate().await;
        };
        let copy = async || {
            let copied = Command::new("cp").arg("-aT").args([&old, &new]).status();
            assert!(copied.await.unwrap().success());
        };

        let on_disk = "data-dir = 'disk'";
        start("", None).await;
        start(on_disk, Some("disk has older data or none")).await;

        copy().await;
        start("", None).await;
        start(on_disk, Some("disk has older data or none")).await;

        fs::remove_dir_all(&new).unwrap();
        copy().await;
        start(on_disk, Some("has an unused copy")).await;

        let mut unmounted = service(root.path(), "data-dir = 'missing'");
        if own == "dynamokv-single" {
            unmounted.env("DYNAMOKV_DATA_DIR", &old);
        }
        let printed = unmounted.arg("--print-config").output().await.unwrap();
        assert!(String::from_utf8_lossy(&printed.stdout).contains("data-dir = \"missing\""));

        fs::remove_dir_all(&old).unwrap();
        start(on_disk, None).await;
        assert!(new.join("snapshots/start-6").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_keeps_what_it_does_not_set() {
    for (own, zone, weight) in [("", "z3", 200), ("weight = 100", "z3", 100)] {
        let mut nodes = cluster_with(3, |number, config| {
            config.zone = format!("z{number}");
            config.weight = 200.try_into().unwrap();
            memory()
        })
        .await;
        let shell = Dynamokv::through([nodes[0].address()]);
        await_ready(&shell).await;
        let cluster = &shell.json(&["status"]).await["nodes"][0]["cluster"];
        let seed = nodes[0].address();
        let settings = format!("name = 'heir'\ncluster = {cluster}\nseeds = ['{seed}']\n{own}");

        let dead = nodes[2].id();
        nodes[2].stop().await;
        assert_eq!(exit(&shell.run(&["status", "--check=ready"]).await), 1);

        let root = tempfile::tempdir().unwrap();
        for flags in [&["--replace", &dead][..], &[]] {
            let mut command = service(root.path(), &settings);
            let mut heir = Process::run(command.arg("--gossip-interval-ms=50").args(flags)).await;
            await_ready(&shell).await;

            let listed = shell.json(&["members"]).await;
            let mut members = listed["members"].as_array().unwrap().iter();
            let member = members.find(|member| member["name"] == "heir").unwrap();
            assert!(
                member["zone"] == zone && member["weight"] == weight,
                "{member}"
            );
            heir.terminate().await;
        }
    }
}
