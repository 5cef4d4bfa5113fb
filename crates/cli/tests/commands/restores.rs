//! Restores beside clients, interruptions and damage. `crates/cli/backup` has the model of their rules.

use std::fs;
use std::path::Path;

use dynamokv_testkit::from_earlier_release;
use serde_json::json;

use crate::backups::{export, fails, fill, location, run, through};
use crate::program::{Dynamokv, single};
use crate::support::{cluster, eventually};

async fn run_all(shell: &Dynamokv, lines: &[&str]) {
    for line in lines {
        run(shell, line).await;
    }
}

async fn is_restoring(shell: &Dynamokv) -> bool {
    let status = shell.run(&["status"]).await;
    String::from_utf8_lossy(&status.stdout).contains("the restore of a keyspace is unfinished")
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_deletes_and_lowered_limits_meet_a_restore() {
    let (_directory, location) = location();
    let nodes = cluster(3).await;
    let shell = through(&nodes);
    run_all(
        &shell,
        &[
            "keyspace create app --kind linearizable",
            "put -k app balance 100",
            "put -k app lock ada --ttl 1h",
            "put cart tea",
            "put name ada",
            &format!("backup create --to {location} --verify"),
            "put -k app lock bob --ttl 9h",
            "delete -k app balance",
            "delete cart",
            "keyspace update app --value-bytes-max 1",
        ],
    )
    .await;
    let restore = format!("backup restore --from {location} --yes");
    let held = export(&shell, "app").await;
    let lock = async || {
        shell
            .text(&["export", "-k", "app", "--prefix", "lock"])
            .await
    };

    let (code, said) = fails(&shell, &format!("{restore} --merge")).await;
    assert!(code == 6 && said.contains("--revive-deleted"), "{said}");
    let merged = &run(&shell, &format!("{restore} --merge --revive-deleted")).await["records"];
    assert_eq!(
        [&merged["kept"], &merged["unchanged"], &merged["total"]],
        [3, 4, 4]
    );
    assert_eq!(export(&shell, "app").await, held);

    let spared = &run(&shell, &format!("{restore} --overwrite --keep-leases")).await["records"];
    assert_eq!([&spared["kept"], &spared["written"]], [1, 2]);
    assert_eq!(lock().await, held);

    let (code, said) = fails(&shell, &format!("{restore} --overwrite")).await;
    assert!(
        code == 1 && said.contains("--reset-leases") && said.contains("--keep-leases"),
        "{said}"
    );
    assert_eq!(lock().await, held);

    run(&shell, &format!("{restore} --overwrite --reset-leases")).await;
    assert_eq!(lock().await, held.replace("bob", "ada"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_beyond_the_grace_time_is_merged_only_into_what_was_emptied() {
    let (_directory, location) = location();
    let mut nodes = [single().await];
    let shell = through(&nodes);
    run_all(
        &shell,
        &["put k v", &format!("backup create --to {location}")],
    )
    .await;
    let merge = format!("backup restore --from {location} --yes --merge");
    run(&shell, &merge).await;

    nodes[0].stop().await;
    nodes[0].ahead = std::time::Duration::from_secs(11 * 24 * 3_600);
    nodes[0].restart().await.unwrap();
    let (code, said) = fails(&shell, &merge).await;
    assert!(code == 6 && said.contains("tombstone-grace-s"), "{said}");

    run_all(&shell, &["keyspace clear default --yes", &merge, "get k"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_one_keyspace_keeps_denials_and_names_the_old_cluster() {
    let (_directory, location) = location();
    let clusters = [[single().await], [single().await]];
    let [old, new] = [0, 1].map(|at| through(&clusters[at]));
    let backup = format!("backup create --to {location}");
    run_all(&old, &["put k v", "certs deny 1a2b", &backup]).await;
    let old_id = clusters[0][0].client().status().await.cluster_id;

    let restore = format!("backup restore --from {location} --yes --keyspaces default");
    run(&new, &format!("{restore}=copy")).await;
    let settings = new.text(&["settings"]).await;
    assert!(settings.contains("certificate/1a2b") && !settings.contains(&old_id));

    run(&new, &restore).await;
    assert!(new.text(&["settings"]).await.contains(&old_id));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_that_keeps_an_outdated_session_is_incomplete() {
    let (_directory, location) = location();
    let clusters = [cluster(3).await, cluster(3).await];
    let [old, new] = [0, 1].map(|at| through(&clusters[at]));
    let backup = format!("backup create --to {location}");
    let restore = format!("backup restore --from {location} --yes");

    let create = "keyspace create app --kind linearizable";
    run_all(&old, &[create, "put -k app ada 1 --ttl 1h", &backup]).await;
    run(&new, &restore).await;
    run_all(&old, &["put -k app ada 2 --ttl 1h", &backup]).await;

    let (code, said) = fails(&new, &format!("{restore} --merge --revive-deleted")).await;
    assert!(
        code == 1 && said.contains("--overwrite --reset-leases"),
        "{said}"
    );
    assert!(!said.contains("clients have written"), "{said}");

    run(&new, "put -k app ada 3 --ttl 1h").await;
    let (code, said) = fails(&new, &format!("{restore} --merge --revive-deleted")).await;
    assert!(code == 0 && said.contains("clients have written"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_keyspaces_come_back_although_clients_have_written_on_and_a_node_is_down() {
    let (_directory, location) = location();
    let mut nodes = cluster(3).await;
    // Only there clients can write to a dropped name.
    from_earlier_release(&mut nodes).await;
    let shell = through(&nodes[..2]);
    let kinds = [
        ("carts", "--strict"),
        ("sessions", "--ttl-max 1h"),
        ("locks", "--kind linearizable"),
    ];
    for (name, settings) in kinds {
        run(&shell, &format!("keyspace create {name} {settings}")).await;
        run(&shell, &format!("put -k {name} key before")).await;
    }
    run(&shell, &format!("backup create --to {location}")).await;

    nodes[2].kill().await;
    for (name, _) in kinds {
        run(&shell, &format!("keyspace drop {name} --yes")).await;
        run(&shell, &format!("put -k {name} key since")).await;
    }
    let (code, warnings) = fails(&shell, &format!("backup restore --from {location} --yes")).await;
    assert_eq!(code, 0, "{warnings}");
    assert!(warnings.contains("as by --merge"), "{warnings}");
    assert!(warnings.contains("as siblings"), "{warnings}");
    assert!(!warnings.contains("only this node has"), "{warnings}");

    let merged = export(&shell, "carts").await;
    assert!(
        merged.contains("before") && merged.contains("since"),
        "{merged}"
    );
    for name in ["sessions", "locks"] {
        assert!(export(&shell, name).await.contains("before"));
        assert!(
            shell
                .text(&["export", "-k", name, "--late-keys"])
                .await
                .contains("since")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_restore_is_shown_and_goes_on_with_its_own_backup() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let create = format!("backup create --to {location}");
    let restore = format!("backup restore --from {location} --overwrite --yes");
    let interrupt = async |line: &str| {
        let words: Vec<&str> = line.split(' ').chain(["--rate", "0.001"]).collect();
        let mut slow = shell.command(&words).spawn().unwrap();
        eventually("the restore is shown", async || is_restoring(&shell).await).await;
        slow.kill().await.unwrap();
    };

    fill(&shell, 200, 500).await;
    let good = export(&shell, "default").await;
    let first = run(&shell, &create).await;
    let first = first["name"].as_str().unwrap();
    fill(&shell, 200, 1).await;

    interrupt(&restore).await;
    assert_eq!(run(&shell, &create).await["restoring"], json!(["default"]));
    let (code, said) = fails(&shell, &format!("{restore} --anew")).await;
    assert!(
        code == 6 && said.contains(&format!("--backup {first}")),
        "{said}"
    );

    run(&shell, &restore).await;
    assert_eq!(export(&shell, "default").await, good);
    assert!(!is_restoring(&shell).await);

    interrupt(&format!("{restore} --backup {first}")).await;
    run(&shell, &format!("{restore} --abandon")).await;
    assert!(!is_restoring(&shell).await);
    assert!(shell.text(&["events"]).await.contains("restore abandoned"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_after_a_loss_names_the_earlier_one() {
    for (loss, choice) in [("clear", ""), ("drop", " --keyspaces carts")] {
        let (_directory, location) = location();
        let node = single().await;
        let shell = Dynamokv::through([node.address()]);
        let create = format!("backup create --to {location}");

        run_all(&shell, &["keyspace create carts", "put -k carts cart tea"]).await;
        let good = run(&shell, &create).await;
        run_all(&shell, &[&format!("keyspace {loss} carts --yes"), &create]).await;

        let (code, said) = fails(
            &shell,
            &format!("backup restore --from {location} --yes{choice}"),
        )
        .await;
        assert!(
            code == 3 && said.contains(good["name"].as_str().unwrap()),
            "{said}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_restores_or_names_each_key() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    fill(&shell, 200, 1).await;

    let made = run(&shell, &format!("backup create --to {location}")).await;
    for file in fs::read_dir(Path::new(&location).join(made["name"].as_str().unwrap())).unwrap() {
        let file = file.unwrap();
        let name = file.file_name().into_string().unwrap();
        if name == "manifest.json" || name.starts_with("07-") && name.contains("data") {
            fs::write(file.path(), "damaged").unwrap();
        }
    }

    let salvage =
        format!("backup restore --from {location} --keyspaces default=copy --salvage --yes");
    let (code, said) = fails(&shell, &salvage).await;
    let restored = export(&shell, "copy").await;
    assert!(code == 1 && restored.lines().count() > 150, "{said}");
    for key in (0..200).map(|number| format!("\"k{number}\"")) {
        assert_ne!(restored.contains(&key), said.contains(&key), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "not checked: too slow for CI; `make verify-all` runs it"]
async fn a_restore_writes_no_more_after_a_clear_or_a_takeover() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let create = format!("backup create --to {location}");
    let restore = format!("backup restore --from {location} --overwrite --anew --yes");

    fill(&shell, 40, 1_500).await;
    let wrong = run(&shell, &create).await;
    let slow = format!(
        "{restore} --backup {} --rate 0.001",
        wrong["name"].as_str().unwrap()
    );
    fill(&shell, 40, 1).await;
    run(&shell, &create).await;
    let right = export(&shell, "default").await;

    for (rival, expected) in [
        (restore.as_str(), right.as_str()),
        ("keyspace clear default --yes", ""),
    ] {
        let disturb = async {
            eventually("the restore has begun", async || is_restoring(&shell).await).await;
            run(&shell, rival).await;
        };
        let ((code, said), ()) = tokio::join!(fails(&shell, &slow), disturb);

        assert!(code != 0 && said.contains("dropped or cleared"), "{said}");
        assert_eq!(export(&shell, "default").await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_merge_replaces_what_only_a_restore_has_written() {
    let (_directory, location) = location();
    let nodes = [single().await, single().await];
    let old = through(&nodes[..1]);
    let new = through(&nodes[1..]);
    let create = format!("backup create --to {location}");
    let restore = format!("backup restore --from {location} --yes");

    run_all(
        &old,
        &[
            "keyspace create stock --kind linearizable",
            "settings feature-delay-s=77",
            "put -k stock pots 10",
            "put -k stock pans 10",
        ],
    )
    .await;
    let first = run(&old, &create).await;
    assert_eq!(
        run(&new, &restore).await["settings"],
        json!({"feature-delay-s": "77"})
    );

    run(&new, "put -k stock pans 7").await;
    run_all(
        &old,
        &["put -k stock pots 3", "put -k stock pans 3", &create],
    )
    .await;

    let earlier = format!(" --backup {}", first["name"].as_str().unwrap());
    for choice in ["", &earlier] {
        let merge = format!("{restore} --merge{choice}");
        let (code, said) = fails(&new, &merge).await;
        assert!(code == 6 && said.contains("clear it first"), "{said}");

        run(&new, &format!("{merge} --revive-deleted")).await;
        assert_eq!(new.text(&["get", "-k", "stock", "pots"]).await, "3\n");
        assert_eq!(new.text(&["get", "-k", "stock", "pans"]).await, "7\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_fill_keeps_the_deletes_of_linearizable_keys() {
    let (_directory, location) = location();
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let restore = format!("backup restore --from {location} --keyspaces jobs=copy --yes");
    run_all(
        &shell,
        &[
            "keyspace create jobs --kind linearizable",
            "keyspace create copy --kind linearizable --ttl-max 1h",
            "put -k jobs done 1 --ttl 30m",
            "put -k jobs open 1 --ttl 30m",
            "put -k jobs lasting 1",
            &format!("backup create --to {location}"),
        ],
    )
    .await;

    // The refusal of one record leaves the restore unfinished.
    assert_eq!(fails(&shell, &restore).await.0, 6);
    run(&shell, "delete -k copy done").await;

    let (_, said) = fails(&shell, &restore).await;
    assert!(said.contains("clients have written or deleted"), "{said}");
    assert_eq!(fails(&shell, "get -k copy done").await.0, 3);
}
