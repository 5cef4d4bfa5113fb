//! `dynamokv cancel`, and what it means for the commands that wait for a change.

use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use crate::program::{Dynamokv, exit};
use crate::support::{TIMEOUT, eventually, set_keyspace, settle};
use crate::waits::{add, restart_the_two, run_until, start, start_without_two};

/// Waits until the open change has so many nodes in a list.
async fn await_open(shell: &Dynamokv, list: &str, nodes: usize) {
    eventually(&format!("{nodes} are {list}"), async || {
        let ring = shell.json(&["ring"]).await;
        ring["open"][list].as_array().map(Vec::len) == Some(nodes)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_is_cancelled_only_after_a_confirmation() {
    let (mut nodes, shell) = start_without_two().await;
    assert_eq!(exit(&shell.run(&["cancel", "--yes"]).await), 6);
    add(&mut nodes, None).await;
    await_open(&shell, "joining", 1).await;

    assert_eq!(exit(&shell.run(&["cancel"]).await), 7);
    assert_eq!(exit(&shell.run(&["cancel", "n4", "--yes"]).await), 6);
    assert_eq!(exit(&shell.run(&["cancel", "gone", "--yes"]).await), 6);
    let dry = shell.json(&["cancel", "--dry-run"]).await;
    assert_eq!(dry["withdrawn"][0]["what"], "the request of n6 to join");
    assert_eq!(
        dry["aborted"],
        shell.json(&["ring"]).await["open"]["number"]
    );
    assert!(!shell.text(&["events"]).await.contains(": cancel"));

    let done = shell.json(&["cancel", "n6", "--yes"]).await;
    assert_eq!(done["withdrawn"], dry["withdrawn"]);
    assert!(shell.text(&["events"]).await.contains("n6: cancel"));
    restart_the_two(&mut nodes).await;
    settle(&nodes[..5], 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_waits_fails_when_its_request_is_cancelled() {
    let (_nodes, shell) = start_without_two().await;
    let confirmed = |line: &'static str| Vec::from_iter(line.split(' ').chain(["--yes", "--wait"]));

    for (order, cancel) in [
        ("leave n5", "cancel"),
        ("set-place n4 --weight 300", "cancel n4"),
        ("set-replicas 4", "cancel --replicas"),
    ] {
        let (mut child, mut errors) = run_until(&shell, &confirmed(order), "n2, n3").await;
        assert_eq!(shell.json(&confirmed(cancel)).await["finished"], true);
        assert!(shell.json(&["ring"]).await["open"].is_null(), "{order}");

        let mut told = String::new();
        let read = timeout(TIMEOUT, errors.read_to_string(&mut told)).await;
        assert!(
            read.is_ok() && told.contains("cancelled"),
            "{order}: {told}"
        );
        assert_eq!(child.wait().await.unwrap().code(), Some(6));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_keeps_waiting_when_its_request_is_planned_anew() {
    let (mut nodes, shell) = start_without_two().await;

    // The requests that queue behind a change are planned together.
    shell
        .text(&["set-place", "n4", "--weight", "300", "--yes"])
        .await;
    await_open(&shell, "altered", 1).await;
    shell
        .text(&["set-place", "n1", "--weight", "300", "--yes"])
        .await;
    let leave = ["leave", "n5", "--yes", "--wait"];
    let (mut child, _errors) = run_until(&shell, &leave, "n2, n3").await;

    for node in ["n4", "n1"] {
        let cancelled = shell.json(&["cancel", node, "--yes", "--wait"]).await;
        assert!(cancelled["aborted"].is_u64(), "{cancelled}");
        await_open(&shell, "leaving", 1).await;
    }
    assert!(child.try_wait().unwrap().is_none());

    restart_the_two(&mut nodes).await;
    assert!(
        timeout(TIMEOUT, child.wait())
            .await
            .unwrap()
            .unwrap()
            .success()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_is_removed_without_a_warning_of_loss() {
    let (mut nodes, shell) = start(5).await;
    set_keyspace(&nodes, "exact", "linearizable").await;
    nodes[1].kill().await;
    nodes[2].kill().await;
    add(&mut nodes, None).await;
    await_open(&shell, "joining", 1).await;

    let removed = shell.run(&["remove", "n6", "--yes", "--wait"]).await;
    assert_eq!(exit(&removed), 0, "{removed:?}");
    assert!(removed.stdout.starts_with(b"0 copies"), "{removed:?}");
    assert!(!format!("{removed:?}").contains("lost"), "{removed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_replacement_warns_of_the_removal_and_awaits_no_other_join() {
    let (mut nodes, shell) = start_without_two().await;
    add(&mut nodes, Some("0000000000000002".to_owned())).await;
    await_open(&shell, "joining", 1).await;
    add(&mut nodes, None).await;
    eventually("n7 waits", async || {
        shell.text(&["ring"]).await.contains("n7 will join")
    })
    .await;

    for flags in ["--dry-run", "-yw"] {
        let told = timeout(TIMEOUT, shell.text(&["cancel", "n6", flags]))
            .await
            .unwrap();
        assert_eq!(told.matches("n2 stays removed").count(), 1, "{told}");
    }
}
