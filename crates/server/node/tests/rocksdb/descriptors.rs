//! Nodes that cannot open further files for a while.

use std::io::Write;

use tokio::process::Command;

use crate::mounted::{MEMBER, STANDALONE, Store};
use crate::support::eventually;
use crate::support::process::Process;

/// Limits the open files of the process. Those that are open stay so.
async fn allow_files(node: &Process, count: u32) {
    let pid = node.child.id().unwrap().to_string();
    let limit = format!("--nofile={count}:");
    let set = Command::new("prlimit")
        .args(["--pid", &pid, &limit])
        .status();
    assert!(set.await.unwrap().success());
}

async fn takes_writes_again(options: &'static [&'static str]) {
    if Command::new("prlimit")
        .arg("--version")
        .output()
        .await
        .is_err()
    {
        // Not by `eprintln!`, whose output the test harness captures.
        let line = b"not checked: needs prlimit; `apt-get install util-linux` installs it\n";
        std::io::stderr().write_all(line).unwrap();
        return;
    }

    let directory = tempfile::tempdir().unwrap();
    let options = [options, &["--memory-mib=4", "--cache-mib=0"]].concat();
    let mut node = Process::start(directory.path(), &options).await;
    // The node has a port now, and keeps its address after a restart.
    node.terminate().await;
    node.restart_with(&options).await;
    let store = Store::of(
        &node,
        if options.contains(&"--standalone") {
            STANDALONE
        } else {
            MEMBER
        },
    );
    if let Store::Cluster(client) = &store {
        client.await_quarantine_end().await;
    }
    store.put(0).await.unwrap();
    allow_files(&node, 8).await;
    let mut written = vec![0];
    // Each full write buffer needs new files.
    for n in 1.. {
        assert!(n < 1_000, "it must need files");
        match store.put(n).await {
            Ok(()) => written.push(n),
            Err(_) => break,
        }
    }
    allow_files(&node, 1_024).await;
    let mut n = 2_000;
    eventually("writes are taken again", async || {
        n += 1;
        store.put(n).await.is_ok()
    })
    .await;
    written.push(n);
    store.holds(&written).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_node_recovers_after_a_lack_of_file_descriptors() {
    takes_writes_again(STANDALONE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_recovers_after_a_lack_of_file_descriptors() {
    takes_writes_again(MEMBER).await;
}
