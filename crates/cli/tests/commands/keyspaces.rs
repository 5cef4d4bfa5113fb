//! Keyspaces as operators handle them.

use dynamokv_testkit::from_earlier_release;
use dynamokv_testkit::{cluster, eventually};

use crate::program::{Dynamokv, exit, single, without_waits};

pub(crate) async fn stderr(shell: &Dynamokv, command: &str, code: i32) -> String {
    let output = shell.run(&command.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(exit(&output), code, "{command}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn update_changes_what_it_names_and_set_warns_of_what_it_takes_away() {
    let nodes = cluster(3).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    let shown = async || shell.json(&["keyspace", "show", "s"]).await["keyspaces"][0].clone();
    stderr(&shell, "keyspace update s --strict", 6).await;
    stderr(
        &shell,
        "keyspace create s --ttl 30m --last-writer --strict",
        0,
    )
    .await;
    assert!(
        stderr(&shell, "keyspace create s --last-writer", 6)
            .await
            .contains("`strict` is on, not unset")
    );
    stderr(
        &shell,
        "keyspace create s --ttl 30m --last-writer --strict",
        0,
    )
    .await;
    stderr(&shell, "keyspace update s", 2).await;
    stderr(&shell, "keyspace update s --ttl 1h --unset ttl", 2).await;
    let mistyped = stderr(&shell, "keyspace drop t --yes", 0).await;
    assert!(mistyped.contains("was not created"), "{mistyped}");
    stderr(&shell, "keyspace update s --kind linearizable --strict", 2).await;
    let said = stderr(&shell, "keyspace update s --keys-max 9 --unset strict", 0).await;
    assert!(without_waits(&said).is_empty(), "{said}");
    let updated = shown().await;
    let values =
        ["ttl_s", "last_writer", "strict", "keys_max"].map(|name| updated[name].to_string());
    assert_eq!(values, ["1800", "true", "false", "9"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_keyspaces_with_data_are_found_whichever_nodes_have_it() {
    let mut nodes = cluster(5).await;
    from_earlier_release(&mut nodes).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    stderr(&shell, "keyspace create locks --kind linearizable", 0).await;
    for keyspace in ["a", "b", "c", "d", "e", "gone", "locks"] {
        stderr(&shell, &format!("put -k {keyspace} key value"), 0).await;
    }
    stderr(&shell, "keyspace clear gone --yes", 0).await;
    let sizes = async || {
        let all = shell.json(&["keyspace", "list", "--all"]).await;
        let all = all["keyspaces"].as_array().unwrap().iter();
        all.map(|of| {
            format!(
                "{} {} {}",
                of["name"].as_str().unwrap(),
                of["keys"],
                of["bytes"]
            )
        })
        .collect::<Vec<_>>()
    };
    // One owner counts, and it may get its copy after the write is acknowledged.
    let expected = ["a 1 8", "b 1 8", "c 1 8", "d 1 8", "e 1 8", "locks 1 8"];
    eventually("all are counted", async || sizes().await == expected).await;
    for keyspace in ["a", "b", "c", "d", "e"] {
        let shown = shell.json(&["keyspace", "show", keyspace]).await;
        assert_eq!(shown["keyspaces"][0]["created"], false, "{shown}");
    }
    stderr(&shell, "keyspace show gone", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_names_the_members_that_lack_it_and_those_that_it_waits_for() {
    let mut nodes = cluster(3).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    shell.create(&["carts"]).await;
    nodes[2].kill().await;
    let warnings = stderr(&shell, "keyspace drop carts --yes", 0).await;
    assert!(
        warnings.contains("not yet applied on n3") && warnings.contains("discard them"),
        "{warnings}"
    );
    nodes[1].kill().await;
    let waited = stderr(&shell, "keyspace create carts --wait-ms 3000", 5).await;
    assert!(
        waited.starts_with("waiting for n") && waited.contains("it has waited for n"),
        "{waited}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn late_keys_are_reported_exported_and_discarded() {
    let mut nodes = cluster(3).await;
    from_earlier_release(&mut nodes).await;
    nodes[0].kill().await;
    nodes[1].kill().await;
    let alone = Dynamokv::through([nodes[2].address()]);
    stderr(&alone, "put -k locks door late --blind --quorum 1", 0).await;
    nodes[2].kill().await;

    nodes[0].restart().await.unwrap();
    nodes[1].restart().await.unwrap();
    let shell = Dynamokv::through([nodes[0].address()]);
    let warnings = stderr(&shell, "keyspace create locks --kind linearizable", 0).await;
    assert!(warnings.contains("already has keys on n3"), "{warnings}");
    stderr(&shell, "put -k locks door new --if-absent", 0).await;

    nodes[2].restart().await.unwrap();
    eventually("the key is reported", async || {
        stderr(&shell, "keyspace list", 0)
            .await
            .contains("late keys")
    })
    .await;
    let late = shell.text(&["export", "-k", "locks", "--late-keys"]).await;
    assert!(late.contains("late") && !late.contains("new"), "{late}");
    let warnings = stderr(&shell, "keyspace drop locks --dry-run", 0).await;
    assert!(warnings.contains("late keys are deleted"), "{warnings}");

    stderr(&shell, "keyspace discard locks --dry-run", 0).await;
    stderr(&shell, "keyspace discard locks --yes", 0).await;
    stderr(&shell, "keyspace discard locks --yes", 6).await;
    stderr(&shell, "export -k locks --late-keys", 6).await;
    assert!(shell.text(&["export", "-k", "locks"]).await.contains("new"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crdt_ttl_is_set_shown_and_removed_like_other_settings() {
    let nodes = cluster(3).await;
    let shell = Dynamokv::through([nodes[0].address()]);

    for (command, warning, ttl_s) in [
        ("create carts --crdt-ttl 1h", "", Some(3_600)),
        ("update carts --ttl 1h", "additions", Some(3_600)),
        ("update carts --crdt-ttl 1m", "", Some(60)),
        ("update carts --unset crdt-ttl", "", None),
        ("update carts --crdt-ttl 2m", "", Some(120)),
    ] {
        let said = stderr(&shell, &format!("keyspace {command}"), 0).await;
        assert!(said.contains(warning), "{command}: {said}");

        let shown = shell.json(&["keyspace", "show", "carts"]).await;
        assert_eq!(shown["keyspaces"][0]["crdt_ttl_s"].as_u64(), ttl_s);
    }

    let listed = shell.text(&["keyspace", "list"]).await;
    assert!(listed.contains("after their last write"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_strands_data_needs_consent_whichever_nodes_have_it() {
    let nodes = cluster(5).await;
    let shell = Dynamokv::through([nodes[0].address()]);
    shell.create(&["shop"]).await;
    stderr(&shell, "counter add -k shop likes --quorum 3", 0).await;
    for node in &nodes {
        let shell = Dynamokv::through([node.address()]);
        stderr(&shell, "keyspace update shop --ttl 1h", 7).await;
    }

    for (command, warning) in [
        ("keyspace update shop --ttl 1h", "use --crdt-ttl"),
        ("settings keyspace/shop=ttl-s=60", "has counters"),
    ] {
        let said = stderr(&shell, command, 7).await;
        assert!(said.contains(warning) && said.contains("--yes"), "{said}");
    }
    assert_eq!(
        shell.text(&["counter", "get", "-k=shop", "likes"]).await,
        "1\n"
    );

    for (command, code) in [
        ("settings require-keyspaces=on keyspace/shop=strict", 0),
        ("settings keyspace/shop=", 0),
        ("keyspace create other --last-writer --ttl 1h", 0),
        ("keyspace update shop --crdt-ttl 1h", 0),
        ("keyspace update shop --unset crdt-ttl", 7),
        ("keyspace update shop --unset crdt-ttl --yes", 0),
        ("keyspace update shop --ttl 1h --yes", 0),
        // Only a new obstacle needs consent, and only for data that is not deleted.
        ("keyspace update shop --ttl 2h", 0),
        ("keyspace update shop --unset ttl", 0),
        ("counter delete -k shop likes --quorum 3", 0),
        ("keyspace update shop --ttl 1h", 0),
    ] {
        stderr(&shell, command, code).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_keeps_its_kind() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let kinds = ["siblings", "last-writer", "linearizable"];

    for own in kinds {
        stderr(&shell, &format!("keyspace create {own} --kind {own}"), 0).await;
        for asked in kinds {
            for (verb, refused) in [("create", 6), ("update", 2)] {
                let code = if asked == own { 0 } else { refused };
                let said = stderr(
                    &shell,
                    &format!("keyspace {verb} {own} --kind {asked}"),
                    code,
                )
                .await;
                assert_eq!(said.contains("keeps its kind"), asked != own, "{said}");
            }
        }
    }
    stderr(&shell, "keyspace create s --kind siblings --last-writer", 2).await;
}
