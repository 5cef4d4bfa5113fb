//! Backups as an operator makes and restores them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dynamokv::storage::{Family, LogEngine, LogOptions};
use serde_json::json;
use tempfile::TempDir;

use crate::program::{Dynamokv, exit, single};
use crate::support::{Redis, TestNode, cluster, cluster_with, config, eventually, grow, memory};

pub(crate) fn through(nodes: &[TestNode]) -> Dynamokv {
    Dynamokv::through(nodes.iter().map(TestNode::address))
}

pub(crate) fn location() -> (TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory
        .path()
        .join("backups")
        .to_str()
        .unwrap()
        .to_owned();
    (directory, path)
}

/// Starts a cluster of one node whose clock is ahead.
async fn single_ahead(hours: u64) -> TestNode {
    let mut node = single().await;
    node.stop().await;
    node.replace_disk(memory());
    node.ahead = Duration::from_secs(hours * 3_600);
    node.restart().await.unwrap();
    node
}

/// Runs a command whose words have no spaces.
pub(crate) async fn run(shell: &Dynamokv, line: &str) -> serde_json::Value {
    shell.json(&line.split(' ').collect::<Vec<_>>()).await
}

/// Returns the exit code and the error output.
pub(crate) async fn fails(shell: &Dynamokv, line: &str) -> (i32, String) {
    let output = shell.run(&line.split(' ').collect::<Vec<_>>()).await;
    (exit(&output), String::from_utf8(output.stderr).unwrap())
}

pub(crate) async fn export(shell: &Dynamokv, keyspace: &str) -> String {
    shell.text(&["export", "-k", keyspace]).await
}

pub(crate) async fn fill(shell: &Dynamokv, keys: usize, value_bytes: usize) {
    let line = |number| {
        json!({"key": format!("k{number}"), "value": "v".repeat(value_bytes)}).to_string() + "\n"
    };
    let lines: String = (0..keys).map(line).collect();
    let output = shell.run_with_input(&["import"], lines.as_bytes()).await;
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_delete_is_undone_only_by_an_overwrite() {
    let (_directory, location) = location();
    let nodes = cluster(3).await;
    let shell = through(&nodes);
    for line in [
        "put cart tea",
        "put cart milk --blind",
        "put room hi --sort 1",
        "put name ada",
    ] {
        run(&shell, line).await;
    }
    let before = export(&shell, "default").await;
    let context = run(&shell, "get cart").await["context"].clone();
    run(&shell, &format!("backup create --to {location}")).await;
    run(&shell, "delete cart").await;
    run(&shell, "put name bob").await;

    let restore = format!("backup restore --from {location}");
    let changed = export(&shell, "default").await;
    assert_eq!(fails(&shell, &format!("{restore} --yes")).await.0, 6);
    assert_eq!(fails(&shell, &format!("{restore} --overwrite")).await.0, 7);
    run(&shell, &format!("{restore} --overwrite --dry-run")).await;
    run(&shell, &format!("{restore} --merge --yes")).await;
    assert_eq!(export(&shell, "default").await, changed);
    for written in [2, 0] {
        let done = run(&shell, &format!("{restore} --overwrite --yes")).await;
        assert_eq!(done["records"]["written"], written);
        assert_eq!(export(&shell, "default").await, before);
    }

    // Empty by deletes, whose tombstones cover the backup, and then by a clear.
    for line in ["delete cart", "delete name", "delete room --items"] {
        run(&shell, line).await;
    }
    run(&shell, &format!("{restore} --yes")).await;
    assert_eq!(export(&shell, "default").await, before);
    run(&shell, "keyspace clear default --yes").await;
    run(&shell, &format!("{restore} --yes")).await;
    assert_eq!(run(&shell, "get cart").await["context"], context);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_backup_fits_another_cluster_with_clocks_that_are_behind() {
    let (_directory, location) = location();
    let ahead = single_ahead(24).await;
    let old = Dynamokv::through([ahead.address()]);
    run(&old, "keyspace create locks --kind linearizable").await;
    old.create(&["typo"]).await;

    for line in [
        "put gone 1",
        "put -k locks gone 1",
        "put -k locks held ada",
        "put -k typo a 1",
    ] {
        run(&old, line).await;
    }
    let create = format!("backup create --to {location}");
    assert_eq!(run(&old, &create).await["kind"], "full");
    let released = run(&old, "delete -k locks gone").await["version"].as_u64();
    let held = run(&old, "put -k locks held bob").await["version"].as_u64();
    for line in ["delete gone", "put new 2", "keyspace drop typo --yes"] {
        run(&old, line).await;
    }
    assert_eq!(run(&old, &create).await["kind"], "differential");

    let nodes = cluster_with(4, |_, config| {
        config.partitions = 8;
        memory()
    });
    let nodes = nodes.await;
    let new = through(&nodes);
    run(&new, &format!("backup restore --from {location} --yes")).await;
    for keyspace in ["default", "locks"] {
        assert_eq!(export(&new, keyspace).await, export(&old, keyspace).await);
    }
    assert_eq!(fails(&new, "export -k typo").await.0, 3);
    assert!(run(&new, "get -k locks held").await["version"].as_u64() > held);
    assert!(run(&new, "put -k locks gone eve").await["version"].as_u64() > released);
    let other_kind =
        format!("backup restore --from {location} --keyspaces default=locks --merge --yes");
    assert_eq!(fails(&new, &other_kind).await.0, 6);
    run(&new, &create).await;
    let (code, said) = fails(&new, &format!("backup verify --from {location}")).await;
    assert!(code == 2 && said.contains("different clusters"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_expired_since_stays_gone() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    run(&shell, "keyspace create locks --kind linearizable").await;
    for line in [
        "put a 1 --ttl 1h",
        "put b 1 --ttl 3h",
        "put -k locks a 1 --ttl 1h",
        "put -k locks b 1 --ttl 3h",
    ] {
        run(&shell, line).await;
    }
    run(&shell, &format!("backup create --to {location}")).await;
    let later = single_ahead(2).await;
    let new = Dynamokv::through([later.address()]);
    let done = run(&new, &format!("backup restore --from {location} --yes")).await;
    assert_eq!(
        (&done["records"]["written"], &done["records"]["expired"]),
        (&json!(2), &json!(2))
    );
    for keyspace in ["default", "locks"] {
        let lasting = shell
            .text(&["export", "-k", keyspace, "--prefix", "b"])
            .await;
        assert_eq!(export(&new, keyspace).await, lasting);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_redis_clients_come_back_with_their_types_and_far_ends() {
    let (_directory, location) = location();
    let mut node = single().await;
    node.stop().await;
    node.config.redis_listen = Some("127.0.0.1:0".to_owned());
    node.restart().await.unwrap();
    let shell = Dynamokv::through([node.address()]);
    let mut redis = Redis::connect(node.running().redis_address()).await;
    redis
        .check("ZADD z 1.5 a; EXPIREAT z 9000000000", ":1; :1")
        .await;
    run(&shell, &format!("backup create --to {location}")).await;
    let rows = export(&shell, "redis").await;
    let kept = "$3 1.5; :9000000000";
    let import = [
        "import",
        "-k",
        "redis",
        "--rejects",
        &format!("{location}.jsonl"),
    ];
    let import = async || shell.run_with_input(&import, rows.as_bytes()).await;

    run(&shell, "keyspace drop redis --yes").await;
    let refused = String::from_utf8(import().await.stderr).unwrap();
    assert!(refused.contains("--kind linearizable"), "{refused}");
    run(&shell, &format!("backup restore --from {location} --yes")).await;
    redis.check("ZSCORE z a; EXPIRETIME z", kept).await;
    redis.check("FLUSHDB", "+OK").await;
    assert!(import().await.status.success());
    redis.check("ZSCORE z a; EXPIRETIME z", kept).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_writes_that_are_only_hints() {
    let (_directory, location) = location();
    let mut nodes = cluster(5).await;
    nodes[3].kill().await;
    nodes[4].kill().await;
    let shell = through(&nodes[..3]);
    for number in 0..20 {
        run(&shell, &format!("put k{number} v --blind")).await;
    }
    let made = run(&shell, &format!("backup create --to {location} --quorum 1")).await;
    assert_eq!(
        (&made["keys"], &made["absent"]),
        (&json!(20), &json!(["n4", "n5"]))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_of_the_site_that_is_left_never_passes_for_complete() {
    let (_directory, location) = location();
    let nodes = cluster_with(2, |number, config| {
        config.zone = format!("site-{number}");
        config.replicas = 2;
        memory()
    });
    let mut nodes = nodes.await;
    let shell = through(&nodes[1..]);
    let create = format!("backup create --to {location} --full");
    run(&shell, "keyspace create locks --kind linearizable").await;
    run(&shell, &create).await;
    let earlier = run(&shell, &create).await;
    run(&shell, "put -k locks door ada").await;
    run(&shell, "put cart tea").await;
    let locks = export(&shell, "locks").await;

    nodes[0].kill().await;
    for line in [
        format!("{create} --quorum 1"),
        format!("backup verify --from {location}"),
        "export -k locks --quorum 1".to_owned(),
    ] {
        let (code, said) = fails(&shell, &line).await;
        assert!(code == 1 && said.contains("missing nodes"), "{said}");
    }

    // It displaces none of the complete backups.
    run(&shell, &format!("backup prune --from {location} --keep 2")).await;
    let listed = run(&shell, &format!("backup list --from {location}")).await;
    let made = &listed["backups"][2];
    assert_eq!(earlier["complete"], true);
    assert_eq!(made["complete"], false);
    assert_eq!(made["keys"], 2);
    assert_eq!(made["gaps"]["unconfirmed"][0], 0);

    let new = single().await;
    let new = Dynamokv::through([new.address()]);
    let restore = format!("backup restore --from {location} --yes --overwrite");
    let (code, said) = fails(&new, &restore).await;
    assert_eq!(code, 6, "{said}");
    assert!(said.contains(earlier["name"].as_str().unwrap()), "{said}");

    // Both replicas have acknowledged each ordinary write, so that keyspace lacks nothing.
    run(&new, &format!("{restore} --keyspaces default")).await;
    assert_eq!(fails(&new, &format!("{restore} --salvage")).await.0, 1);
    assert_eq!(export(&new, "locks").await, locks);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_commands_go_on_through_a_join() {
    let (_directory, location) = location();
    let mut nodes = cluster(3).await;
    let shell = through(&nodes);
    fill(&shell, 2_000, 500).await;
    let create = ["backup", "create", "--to", &location];
    let mut slow = shell
        .command(&[&create[..], &["--rate", "0.1"]].concat())
        .spawn()
        .unwrap();
    let directories = || fs::read_dir(&location).into_iter().flatten();
    let has_begun = async || {
        directories().any(|directory| directory.unwrap().path().join("progress-00.json").exists())
    };
    eventually("a shard is complete", has_begun).await;
    grow(&mut nodes, 4).await;
    slow.kill().await.unwrap();
    let continued = shell.run(&create).await;
    assert!(
        continued.status.success() && directories().count() == 1,
        "{continued:?}"
    );

    let restore = [
        "backup",
        "restore",
        "--from",
        &location,
        "--keyspaces",
        "default=copy",
        "--yes",
    ];
    let interrupt = async || {
        let mut slow = shell
            .command(&[&restore[..], &["--rate", "0.01"]].concat())
            .spawn()
            .unwrap();
        eventually("a key is restored", async || {
            !shell.run(&["export", "-k", "copy"]).await.stdout.is_empty()
        })
        .await;
        slow.kill().await.unwrap();
    };
    interrupt().await;
    assert_eq!(shell.json(&restore).await["continued"], true);
    // The name of a keyspace decides the order of its keys.
    let copy = export(&shell, "copy").await;
    let original = export(&shell, "default").await;
    assert!(copy.lines().collect::<BTreeSet<_>>() == original.lines().collect());
    assert_eq!(exit(&shell.run(&restore).await), 6, "it has ended");

    run(&shell, "keyspace clear copy --yes").await;
    interrupt().await;
    run(&shell, "keyspace clear copy --yes").await;
    assert_eq!(shell.json(&restore).await["continued"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_command_does_not_join_a_running_backup() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    fill(&shell, 2_000, 500).await;
    let slow = ["backup", "create", "--to", &location, "--rate", "0.05"];
    let mut slow = shell.command(&slow).spawn().unwrap();
    let directories = || fs::read_dir(&location).into_iter().flatten();
    let has_begun = async || {
        directories().any(|directory| directory.unwrap().path().join("progress-00.json").exists())
    };
    eventually("a shard is complete", has_begun).await;
    let made = run(&shell, &format!("backup create --to {location}")).await;
    slow.kill().await.unwrap();
    assert_eq!((&made["keys"], directories().count()), (&json!(2_000), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_places_and_keyspaces_fail_and_hide_no_backup() {
    let (directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.create(&["carts"]).await;

    run(&shell, "put -k carts cart tea").await;
    for line in [
        "backup create --to s3:/bucket",
        "backup create --to ~/backups",
        "export --to s3://bucket/file",
        "export --to carts.xlsx",
    ] {
        assert_eq!(fails(&shell, line).await.0, 2, "{line}");
    }
    let whole = run(&shell, &format!("backup create --to {location}")).await;
    let typo = format!("backup create --to {location} --keyspaces cartz");
    assert_eq!(fails(&shell, &typo).await.0, 3);
    for choice in ["", " --keyspaces carts"] {
        let restore = format!("backup restore --from {location} --merge --dry-run{choice}");
        assert_eq!(run(&shell, &restore).await["backup"], whole);
    }

    let file = directory.path().join("carts.csv");
    run(&shell, &format!("export -k carts --to {}", file.display())).await;
    let typo = format!("export -k cartz --to {}", file.display());
    assert_eq!(fails(&shell, &typo).await.0, 3);
    assert!(fs::read_to_string(file).unwrap().contains("tea"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_is_restored_with_its_settings_from_a_whole_or_a_partial_backup() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    run(&shell, "keyspace create carts").await;
    run(&shell, "put -k carts cart tea").await;

    for (name, choice) in [("whole", ""), ("partial", " --keyspaces carts")] {
        run(
            &shell,
            &format!("backup create --to {location}/{name}{choice}"),
        )
        .await;
        let restore = format!("backup restore --from {location}/{name} --keyspaces carts={name}");
        run(&shell, &format!("{restore} --yes")).await;

        let restored = run(&shell, &format!("keyspace show {name}")).await;
        assert_eq!(restored["keyspaces"][0]["redis_siblings"], false, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_writes_nothing_and_replaces_no_other() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    run(&shell, "keyspace create default --strict").await;
    fill(&shell, 100, 1).await;
    let create = format!("backup create --to {location}");
    let list = format!("backup list --from {location}");
    run(&shell, &create).await;
    let made = run(&shell, &format!("{create} --full")).await;
    let files = fs::read_dir(Path::new(&location).join(made["name"].as_str().unwrap())).unwrap();
    let files = files.map(|file| file.unwrap().path().to_str().unwrap().to_owned());
    let last = files
        .filter(|path| path.ends_with("data.zst"))
        .max()
        .unwrap();
    fs::write(&last, "").unwrap();
    let restore = format!("backup restore --from {location} --keyspaces default=copy --yes");
    let (code, said) = fails(&shell, &restore).await;
    assert!(code == 1 && said.contains(&last), "{said}");
    assert_eq!(fails(&shell, "keyspace show copy").await.0, 3);

    let prune = format!("backup prune --from {location} --keep 1");
    assert_eq!(fails(&shell, &prune).await.0, 1);
    let listed = &run(&shell, &list).await["backups"];
    assert!(listed[0]["problem"].is_null() && listed[1]["problem"].is_string());
    assert_eq!(run(&shell, &create).await["kind"], "full");
    assert_eq!(run(&shell, &prune).await["kept"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_limit_a_backup_and_revoked_tokens_stay_revoked() {
    let (directory, location) = location();
    let certs = directory.path().join("certs");
    let anywhere = Dynamokv::through(["127.0.0.1:1"]);
    let dir = certs.display();
    run(&anywhere, &format!("certs create --dir {dir}")).await;
    run(&anywhere, &format!("certs node n1 --dir {dir}")).await;
    let start = async || {
        let mut config = config("n1");
        config.single = true;
        config.tls_cert = Some(certs.join("n1.crt"));
        let node = TestNode::start(config).await;
        (Dynamokv::through([node.address()]), node)
    };
    let (old, _old) = start().await;
    let (new, _new) = start().await;
    let admin = format!("--tls-cert {dir}/admin.crt");
    let token = async |options: &str| {
        let made = run(&old, &format!("token create {options} {admin}")).await;
        format!("--tls-ca {dir}/ca.crt --token {}", {
            let file = certs.join(options.split(' ').next().unwrap());
            fs::write(&file, made["token"].as_str().unwrap()).unwrap();
            file.display().to_string()
        })
    };
    run(&old, &format!("keyspace create shop {admin}")).await;
    let reader = token("reader --role read").await;
    let shop = token("shop --role write --keyspace shop").await;
    run(&old, &format!("put -k shop cart tea {shop}")).await;

    let create = format!("backup create --to {location}");
    for line in [
        format!("{create} {shop}"),
        format!("{create} --tokens {reader}"),
        format!("export {shop}"),
    ] {
        assert_eq!(fails(&old, &line).await.0, 6, "{line}");
    }
    assert!(!Path::new(&location).exists());
    assert_eq!(
        run(&old, &format!("{create}-shop --keyspaces shop {shop}")).await["keys"],
        1
    );
    assert_eq!(
        run(&old, &format!("{create} {reader}")).await["tokens"],
        json!(null)
    );
    let first = run(&old, &format!("{create} --tokens {admin}")).await;
    run(&old, &format!("token revoke reader {admin}")).await;
    let restore = format!(
        "backup restore --from {location} --backup {} --yes",
        first["name"].as_str().unwrap()
    );
    assert_eq!(
        fails(&old, &format!("{restore} --merge --keyspaces shop {shop}"))
            .await
            .0,
        6
    );
    run(&old, &format!("{restore} --merge {admin}")).await;
    let daily = run(&old, &format!("{create} --keyspaces shop {shop}")).await;
    assert_eq!(daily["tokens_left_out"], 1);
    let (_, said) = fails(
        &new,
        &format!("backup restore --from {location}-shop --dry-run {admin}"),
    )
    .await;
    assert!(said.contains("need new access tokens"), "{said}");
    run(&new, &format!("{restore} {admin}")).await;
    for shell in [&old, &new] {
        run(shell, &format!("get -k shop cart {shop}")).await;
        let (_, said) = fails(shell, &format!("get -k shop cart {reader}")).await;
        assert!(said.contains("revoked"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_taken_on_each_node_that_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = cluster_with(2, |number, config| {
        config.snapshot_dir = Some(directory.path().join(format!("n{number}-snapshots")));
        let data = directory.path().join(number.to_string());
        Arc::new(LogEngine::open(&data, Family::CLUSTER, &LogOptions::default()).unwrap())
    });
    let mut nodes = nodes.await;
    let both = through(&nodes);
    let first = through(&nodes[..1]);
    for (shell, line, count) in [
        (&both, "a", 2),
        (&first, "b", 1),
        (&first, "c --all", 2),
        (&first, "d n1 n2", 2),
    ] {
        let taken = run(shell, &format!("snapshot {line}")).await;
        assert_eq!(
            taken["snapshots"].as_array().unwrap().len(),
            count,
            "{line}"
        );
    }
    nodes[1].kill().await;
    let (code, said) = fails(&first, "snapshot e --all").await;
    assert!(code == 4 && said.contains("1 of 2 nodes"), "{said}");
    assert!(directory.path().join("n1-snapshots/e").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn events_say_who_has_restored_which_keyspace() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    shell.create(&["carts"]).await;

    run(&shell, "put cart tea -k carts").await;
    run(&shell, &format!("backup create --to {location}")).await;
    for consent in ["--dry-run", "--yes"] {
        run(
            &shell,
            &format!("backup restore --from {location} --overwrite {consent}"),
        )
        .await;
    }

    let events = shell.text(&["events"]).await;
    for step in [
        "restore started (overwrite from backup ",
        "restore finished",
    ] {
        let lines = Vec::from_iter(events.lines().filter(|line| line.contains(step)));
        assert_eq!(lines.len(), 1, "{events}");
        assert!(
            lines[0].contains("keyspace carts") && lines[0].contains("127.0.0.1"),
            "{events}"
        );
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_export_is_private_and_a_replaced_one_keeps_its_mode() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    let (_directory, file) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    run(&shell, "put cart tea").await;

    for mode in [0o600, 0o640] {
        run(&shell, &format!("export --to {file}")).await;
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, mode);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    }
}
