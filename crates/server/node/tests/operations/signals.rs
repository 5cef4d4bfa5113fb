//! How processes stop.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use dynamokv_testkit::process::{Process, command, program, spawn};
use dynamokv_testkit::{TIMEOUT, eventually};

const NODE: [&str; 5] = ["--single", "--engine", "memory", "--listen", "127.0.0.1:0"];

#[tokio::test]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn sighup_stops_a_node_cleanly() {
    for name in ["HUP", "TERM", "INT"] {
        let mut node = Process::run(&mut command(&NODE)).await;
        node.signal(name).await;
        assert!(node.ended().await.success(), "{name}");
    }
}

/// Other systems do not show whether a signal is ignored.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn a_node_started_with_nohup_survives_its_terminal() {
    let mut nohup = Command::new("nohup");
    nohup.arg(program()).args(NODE).stderr(Stdio::null());
    let mut node = Process::run(&mut nohup).await;
    node.signal("HUP").await;
    let ended = tokio::time::timeout(Duration::from_millis(500), node.child.wait()).await;
    assert!(ended.is_err(), "{ended:?}");
}

/// The first process of a container never receives a signal that was sent before its handler was
/// set.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "not checked: needs processes; `make test` runs it"]
async fn a_node_can_be_stopped_while_it_starts() {
    let mut child = spawn(&mut command(&NODE));
    let status = format!("/proc/{}/status", child.id().unwrap());
    eventually("it listens for signals", async || {
        let status = std::fs::read_to_string(&status).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = u64::from_str_radix(caught.unwrap().trim(), 16).unwrap();
        caught & 1 << 14 != 0
    })
    .await;
    let pid = child.id().unwrap().to_string();
    let sent = Command::new("kill").args(["-s", "TERM", &pid]).status();
    assert!(sent.await.unwrap().success());
    let ended = tokio::time::timeout(TIMEOUT, child.wait()).await;
    assert!(ended.expect("it ends").unwrap().success());
}
