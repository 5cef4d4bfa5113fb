//! Whole counters, sets and maps, with their expiry, in backups and files.

use std::fs;

use crate::backups::{export, fails, location, run};
use crate::program::{Dynamokv, exit, single};
use crate::support::TestNode;

const CART: &str = r#"{"key":"cart","type":"expiry","value":"","expires_ms":4102444800000}
{"key":"cart","type":"map","field":"milk","number":2}
{"key":"cart","type":"map","field":"tea","value":"green","expires_ms":null}
"#;

async fn start() -> (TestNode, Dynamokv) {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    node.client().await_setting("format-9", Some("on")).await;
    run(&shell, "keyspace create carts --crdt-ttl 1h").await;
    (node, shell)
}

/// Returns the exit code, and the rejected rows.
async fn import(shell: &Dynamokv, keyspace: &str, rows: &str) -> (i32, String) {
    let (_directory, rejects) = location();
    let args = ["import", "-k", keyspace, "--rejects", &rejects];
    let output = shell.run_with_input(&args, rows.as_bytes()).await;
    (
        exit(&output),
        fs::read_to_string(rejects).unwrap_or_default(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwrite_resets_sets_and_maps_as_a_whole() {
    let (_directory, location) = location();
    let (_node, shell) = start().await;
    shell.create(&["app"]).await;

    let member = |name| format!("{{\"key\":\"tags\",\"type\":\"set\",\"member\":\"{name}\"}}\n");
    import(
        &shell,
        "app",
        &String::from_iter((1..1_200).step_by(2).map(member)),
    )
    .await;
    import(&shell, "app", CART).await;
    run(&shell, "set remove -k app tags 7").await;
    let saved = export(&shell, "app").await;
    run(&shell, &format!("backup create --to {location}")).await;

    import(&shell, "app", &String::from_iter((0..1_200).map(member))).await;
    for line in [
        "set add -k app tags z",
        "map delete -k app cart",
        "counter add -k app cart",
    ] {
        run(&shell, line).await;
    }

    run(
        &shell,
        &format!("backup restore --from {location} --yes --overwrite"),
    )
    .await;
    assert_eq!(export(&shell, "app").await, saved);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_expiries_and_the_ttl_of_its_keyspace() {
    let (_directory, location) = location();
    let (_node, shell) = start().await;
    import(&shell, "carts", CART).await;
    run(
        &shell,
        &format!("backup create --to {location} --keyspaces carts"),
    )
    .await;

    let verified = shell.text(&["backup", "verify", "--from", &location]).await;
    assert!(verified.contains(" 2 keys"), "{verified}");
    let directory = fs::read_dir(&location).unwrap().next().unwrap().unwrap();
    let manifest = fs::read_to_string(directory.path().join("manifest.json")).unwrap();
    assert!(manifest.contains(r#""format": 2"#));

    let restore = format!("backup restore --from {location} --yes --keyspaces carts");
    run(&shell, &format!("{restore}=copy")).await;
    assert_eq!(export(&shell, "copy").await, CART);
    run(&shell, "counter add -k copy likes").await;
    assert_eq!(export(&shell, "copy").await.matches("expiry").count(), 2);

    // That addition has recorded the end of its key, which readers of format 2 would misread.
    let (_later_directory, later) = crate::backups::location();
    run(&shell, &format!("backup create --to {later}")).await;
    let directory = fs::read_dir(&later).unwrap().next().unwrap().unwrap();
    let manifest = fs::read_to_string(directory.path().join("manifest.json")).unwrap();
    assert!(manifest.contains(r#""format": 3"#));

    run(&shell, "keyspace create cache --last-writer").await;
    for mode in ["", " --merge", " --overwrite"] {
        let (code, said) = fails(&shell, &format!("{restore}=cache{mode}")).await;
        assert!(code != 0 && said.contains("keeps siblings"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_writes_nothing_that_has_expired_or_would_be_unreadable() {
    let (_node, shell) = start().await;
    shell.create(&["copy"]).await;

    import(&shell, "default", CART).await;
    let csv = shell.text(&["export", "--format", "csv"]).await;
    assert_eq!(import(&shell, "copy", &csv).await.0, 0);
    assert_eq!(export(&shell, "copy").await, CART);

    let expired = CART.replace("4102444800000", "1000");
    assert_eq!(import(&shell, "carts", &expired).await.0, 0);

    let lone_expiry = CART.lines().next().unwrap();
    let redis_set =
        r#"{"key":"s","value":"\u0001a","content_type":"application/vnd.dynamokv.set"}"#;
    for row in [lone_expiry, redis_set] {
        assert_eq!(import(&shell, "carts", row).await, (2, format!("{row}\n")));
    }
    assert_eq!(export(&shell, "carts").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_string_and_its_expiry_pass_through_files_and_backups() {
    let session = r#"{"key":"s","type":"expiry","value":"","expires_ms":4102444800000}
{"key":"s","type":"counter","value_base64":"AP8=","expires_ms":null}
"#;
    let (_directory, location) = location();
    let (_node, shell) = start().await;
    import(&shell, "default", session).await;

    let csv = shell.text(&["export", "--format", "csv"]).await;
    import(&shell, "carts", &csv).await;
    run(&shell, &format!("backup create --to {location}")).await;
    run(
        &shell,
        &format!("backup restore --from {location} --yes --keyspaces carts=copy"),
    )
    .await;
    assert_eq!(export(&shell, "copy").await, session);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_string_has_its_own_expiry_or_none() {
    let endless = "{\"key\":\"s\",\"type\":\"counter\",\"value\":\"a\",\"expires_ms\":null}\n";
    let expiring = r#"{"key":"s","type":"expiry","value":"","expires_ms":4102444800000}
{"key":"s","type":"counter","value":"b","expires_ms":null}
"#;
    let (_node, shell) = start().await;
    for rows in [endless, expiring, endless] {
        import(&shell, "default", rows).await;
        assert_eq!(export(&shell, "default").await, rows);
    }
}
