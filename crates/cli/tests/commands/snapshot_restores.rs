//! `restore`, `verify` and `rejoin` on directories of the engine `log`.

use dynamokv::NodeConfig;
use tempfile::TempDir;

use crate::backups::{fails, run};
use crate::losses::{DOOMED, damage, open};
use crate::program::Dynamokv;
use crate::support::{TestNode, config, eventually};

const RESTORE: &str = "restore --from DIR/monday --to DIR/restored";

/// A node with one key, and its snapshot `monday`.
struct Scene {
    shell: Dynamokv,
    _node: TestNode,
    directory: TempDir,
}

impl Scene {
    async fn new(adjust: fn(&mut NodeConfig)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config("n1");
        config.single = true;
        config.snapshot_dir = Some(directory.path().to_owned());
        adjust(&mut config);

        let disk = open(&directory.path().join("data"));
        let node = TestNode::try_start(config, disk).await.unwrap();
        let shell = Dynamokv::through([node.address()]);
        run(&shell, &format!("put cart {DOOMED}")).await;
        run(&shell, "snapshot monday").await;
        Self {
            shell,
            _node: node,
            directory,
        }
    }

    /// Returns the exit code and the error output. `DIR` stands for the directory.
    async fn run(&self, line: &str) -> (i32, String) {
        let directory = self.directory.path().to_str().unwrap();
        fails(&self.shell, &line.replace("DIR", directory)).await
    }

    async fn expect(&self, line: &str, code: i32, part: &str) {
        let (found, said) = self.run(line).await;
        assert!(
            found == code && said.contains(part),
            "{line}: {found}, {said}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restore_of_a_damaged_snapshot_fails_and_keeps_its_copy() {
    let scene = Scene::new(|_| ()).await;
    damage(&scene.directory.path().join("monday"));

    scene.expect(RESTORE, 1, "monday is damaged").await;
    scene.expect(RESTORE, 2, "not empty").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_and_backups_name_their_own_commands() {
    let scene = Scene::new(|_| ()).await;
    for (line, code, part) in [
        ("backup create --to DIR/b", 0, ""),
        (
            "restore --from DIR/b --to DIR/c",
            2,
            "backup restore --from",
        ),
        ("verify DIR/b", 2, "backup verify --from"),
        ("backup restore --from DIR/monday", 3, "it is a snapshot"),
        ("backup list --from DIR/monday", 3, "it is a snapshot"),
    ] {
        scene.expect(line, code, part).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_knows_the_grace_time_of_its_node() {
    let scene = Scene::new(|config| {
        config.tombstone_grace_s = 5;
        config.hint_age_max_s = 1;
    })
    .await;

    eventually("the snapshot is too old", async || {
        let _ = std::fs::remove_dir_all(scene.directory.path().join("restored"));
        scene.run(RESTORE).await.1.contains("older than the 5 s")
    })
    .await;
    scene
        .expect(&format!("{RESTORE} --tombstone-grace-s 900"), 0, "")
        .await;
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn new_files_belong_to_the_owner_of_the_given_directory() {
    use std::os::unix::fs::{MetadataExt, chown};

    let scene = Scene::new(|_| ()).await;
    let snapshot = scene.directory.path().join("monday");
    let restored = scene.directory.path().join("restored");
    // Only root can give the snapshot away.
    let _ = chown(&snapshot, Some(4_321), Some(4_321));
    let owner = snapshot.metadata().unwrap().uid();

    for (line, code) in [
        (RESTORE, 0),
        ("rejoin DIR/restored", 6),
        ("rejoin DIR/restored --force", 0),
    ] {
        scene.expect(line, code, "").await;
        assert_eq!(restored.metadata().unwrap().uid(), owner);
        for file in restored.read_dir().unwrap() {
            assert_eq!(file.unwrap().metadata().unwrap().uid(), owner, "{line}");
        }
    }
}
