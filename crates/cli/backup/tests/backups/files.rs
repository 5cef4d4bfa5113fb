//! The files of backups: how they are written, checked and pruned.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use dynamokv_backup::pb::{ReadRecordsResponse, Record, RecordValue};
use dynamokv_backup::{Draft, Error, Found, Location, Manifest, Repository, SHARDS, Shard};
use dynamokv_storage::{ObjectKey, State, Value, encode_state};
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};
use fastrand::Rng;
use tempfile::TempDir;

use crate::tier::by_tier;

type Cluster = BTreeMap<(u32, bool, ObjectKey), Record>;

/// Writes or deletes some keys, items and registers.
fn change(cluster: &mut Cluster, rng: &mut Rng, count: usize) {
    for _ in 0..count {
        let kind = rng.u8(..3);
        let name = format!("k{}", rng.u8(..40));
        let number = rng.u64(1..);
        let mut record = Record {
            keyspace: ["plain", "items", "locks"][usize::from(kind)].to_owned(),
            key: name.into(),
            ..Record::default()
        };
        let mut key = ObjectKey::new(&record.keyspace, record.key.clone()).unwrap();
        if kind == 1 {
            record.sort = vec![rng.u8(..3)].into();
            key = key.with_sort(record.sort.clone()).unwrap();
        }
        if kind == 2 {
            record.version = number;
            record.values = vec![RecordValue::default()];
        } else {
            let dot = Dot::new(ActorId::new(number, Epoch(1)), 1);
            let state = State::delta(dot, Value::new(HybridTime(1), "v"), &CausalContext::new());
            record.state = encode_state(&state).into();
        }
        let at = ((key.token().0 >> 60) as u32, kind == 2, key);
        match rng.u8(..4) {
            0 => cluster.remove(&at),
            _ => cluster.insert(at, record),
        };
    }
}

/// Each file is synced, which takes no time in memory.
pub(crate) fn new_directory() -> TempDir {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    directory.unwrap()
}

pub(crate) async fn open(directory: &Path) -> Repository {
    let location = Location::open(directory.to_str().unwrap()).unwrap();
    Repository::open(location).await.unwrap().0
}

/// Begins a backup at this second, with the base of that name.
async fn begin(directory: &Path, second: u64, base: Option<&str>) -> Draft {
    let repository = open(directory).await;
    let mut plan = Manifest::default();
    plan.began_ms = second * 1_000;
    let base = base.map(|name| repository.choose(Some(name)).unwrap());
    repository.begin(plan, base, 0).await.unwrap()
}

/// Copies pages of two records. Returns `None` if `pages` are too few. Some pages take long, and so
/// are saved.
async fn copy(draft: &Draft, cluster: &Cluster, mut pages: usize) -> Option<[Shard; 16]> {
    let mut shards = Vec::new();
    let mut now_ms = draft.plan().began_ms;
    for number in 0..SHARDS {
        let all = cluster.iter().filter(|(at, _)| at.0 == number);
        let all: Vec<&Record> = all.map(|(_, record)| record).collect();
        let mut writer = draft.shard(number, now_ms).await.unwrap();
        while let Some(cursor) = writer.cursor() {
            pages = pages.checked_sub(1)?;
            now_ms += 3_000;
            let first = cursor.first().map_or(0, |first| usize::from(*first));
            let page = ReadRecordsResponse {
                records: all
                    .iter()
                    .skip(first)
                    .take(2)
                    .map(|record| (*record).clone())
                    .collect(),
                next: (first + 2 < all.len())
                    .then_some(first as u8 + 2)
                    .into_iter()
                    .collect(),
                ..ReadRecordsResponse::default()
            };
            writer.add(page, now_ms).await.unwrap();
        }
        shards.extend(writer.finish());
    }
    shards.try_into().ok()
}

async fn back_up(directory: &Path, cluster: &Cluster, second: u64, base: Option<&str>) -> Manifest {
    let draft = begin(directory, second, base).await;
    let shards = copy(&draft, cluster, usize::MAX).await.unwrap();
    draft.finish(shards, second * 1_000 + 1).await.unwrap()
}

async fn restored(directory: &Path, name: Option<&str>) -> Result<Vec<Record>, Error> {
    let backup = open(directory).await.choose(name)?;
    let mut all = Vec::new();
    backup.verify(|_| ()).await?;
    for shard in 0..SHARDS {
        let mut records = backup.records(shard);
        while let Some(record) = records.next().await? {
            all.push(record);
        }
    }
    Ok(all)
}

fn records(cluster: &Cluster) -> Result<Vec<Record>, Error> {
    Ok(cluster.values().cloned().collect())
}

pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[tokio::test]
async fn each_backup_has_its_cluster_however_it_was_interrupted() {
    for seed in 0..by_tier(1, 4) {
        let directory = new_directory();
        let mut rng = Rng::with_seed(seed);
        let directory = directory.path();
        let mut cluster = Cluster::new();
        let mut made = Vec::new();
        for second in 1..4 {
            let count = rng.usize(..300);
            change(&mut cluster, &mut rng, count);
            let base = made.first().map(|(name, _): &(String, _)| name.as_str());
            let mut draft = begin(directory, second, base).await;
            let name = draft.plan().name.clone();
            let shards = loop {
                match copy(&draft, &cluster, rng.usize(..20)).await {
                    Some(shards) => break shards,
                    None => {
                        draft = open(directory)
                            .await
                            .resume(&name, rng.u32(..))
                            .await
                            .unwrap()
                    }
                }
            };
            let manifest = draft.finish(shards, 1).await.unwrap();
            let keys: u64 = manifest.usage().values().map(|usage| usage.keys).sum();
            assert_eq!(keys, cluster.len() as u64, "seed {seed}");
            made.push((name, records(&cluster)));
        }
        for (name, records) in made {
            assert_eq!(
                restored(directory, Some(&name)).await,
                records,
                "seed {seed}"
            );
        }
    }
}

#[tokio::test]
async fn two_commands_that_continue_one_backup_leave_the_first_whole() {
    let directory = new_directory();
    let mut rng = Rng::with_seed(1);
    let directory = directory.path();
    let mut cluster = Cluster::new();
    change(&mut cluster, &mut rng, 200);
    let first = begin(directory, 1, None).await;
    let second = open(directory)
        .await
        .resume(&first.plan().name, 7)
        .await
        .unwrap();
    let shards = copy(&first, &cluster, usize::MAX).await;
    let expected = records(&cluster);
    change(&mut cluster, &mut rng, 200);
    let others = copy(&second, &cluster, usize::MAX).await;
    let manifest = first.finish(shards.unwrap(), 1).await;
    assert_eq!(second.finish(others.unwrap(), 2).await, manifest);
    assert_eq!(restored(directory, None).await, expected);
}

#[tokio::test]
async fn an_unchanged_cluster_needs_no_file() {
    let directory = new_directory();
    let mut cluster = Cluster::new();
    change(&mut cluster, &mut Rng::with_seed(1), 200);
    let full = back_up(directory.path(), &cluster, 1, None).await;
    let later = back_up(directory.path(), &cluster, 2, Some(&full.name)).await;
    let later = directory.path().join(later.name);
    assert_eq!(
        files(&later),
        ["manifest.json", "manifest.json.zst"].map(|name| later.join(name))
    );
}

#[tokio::test]
async fn every_file_that_is_missing_cut_changed_or_misplaced_is_named() {
    let directory = new_directory();
    let mut rng = Rng::with_seed(2);
    let directory = directory.path();
    let mut cluster = Cluster::new();
    change(&mut cluster, &mut rng, 6);
    let full = back_up(directory, &cluster, 1, None).await;
    change(&mut cluster, &mut rng, 4);
    back_up(directory, &cluster, 2, Some(&full.name)).await;
    let all: Vec<PathBuf> = files(directory)
        .iter()
        .flat_map(|backup| files(backup))
        .filter(|path| !path.ends_with("manifest.json.zst"))
        .collect();
    for (at, path) in all.iter().enumerate() {
        let intact = fs::read(path).unwrap();
        let mut changed = intact.clone();
        let digit = intact
            .iter()
            .rposition(u8::is_ascii_digit)
            .filter(|_| path.ends_with("manifest.json"));
        changed[digit.unwrap_or(intact.len() / 2)] ^= 1;
        let other = fs::read(&all[(at + 1) % all.len()]).unwrap();
        for wrong in [
            None,
            Some(vec![]),
            Some(intact[..intact.len() - 2].to_vec()),
            Some(changed),
            Some(other),
        ] {
            match wrong {
                Some(bytes) => fs::write(path, bytes).unwrap(),
                None => fs::remove_file(path).unwrap(),
            }
            let error = restored(directory, None).await.unwrap_err().to_string();
            assert!(
                error.starts_with(path.to_str().unwrap()),
                "{path:?}: {error}"
            );
            fs::write(path, &intact).unwrap();
        }
    }
    assert_eq!(restored(directory, None).await, records(&cluster));

    let manifest = directory.join(&full.name).join("manifest.json");
    let later = fs::read_to_string(&manifest)
        .unwrap()
        .replace("\"format\": 1", "\"format\": 4");
    fs::write(&manifest, later).unwrap();
    let error = restored(directory, None).await.unwrap_err();
    assert!(
        matches!(error, Error::LaterFormat { format: 4, .. }),
        "{error}"
    );
    assert_eq!(
        open(directory).await.obsolete(1.try_into().unwrap(), 0),
        Err(error)
    );
    fs::remove_dir_all(directory.join(&full.name)).unwrap();
    let error = restored(directory, None).await.unwrap_err().to_string();
    assert!(
        error.contains(&format!("{} is missing", full.name)),
        "{error}"
    );
}

#[tokio::test]
async fn pruning_keeps_the_latest_with_their_bases_and_all_foreign_files() {
    let directory = new_directory();
    let mut cluster = Cluster::new();
    let directory = directory.path();
    let mut names = Vec::<String>::new();
    let mut abandoned = String::new();
    change(&mut cluster, &mut Rng::with_seed(1), 10);
    for (second, base) in [
        (1, None),
        (2, Some(0)),
        (3, None),
        (4, Some(2)),
        (6, Some(2)),
        (7, Some(2)),
    ] {
        if second == 6 {
            abandoned.clone_from(&begin(directory, 5, None).await.plan().name);
        }
        let base = base.map(|at: usize| names[at].clone());
        names.push(
            back_up(directory, &cluster, second, base.as_deref())
                .await
                .name,
        );
    }
    let running = begin(directory, 8, Some(&names[0]))
        .await
        .plan()
        .name
        .clone();
    let notes = [
        directory.join("notes.zst"),
        directory.join(&names[1]).join("notes.txt"),
    ];
    notes
        .iter()
        .for_each(|path| fs::write(path, "mine").unwrap());

    let repository = open(directory).await;
    let obsolete = repository.obsolete(2.try_into().unwrap(), 6_000).unwrap();
    assert_eq!(
        obsolete,
        [&abandoned, &names[3], &names[1]].map(String::clone)
    );
    repository.prune(&obsolete).await.unwrap();
    assert!(notes.iter().all(|path| path.exists()));
    let left = open(directory).await;
    let left = left
        .all()
        .into_iter()
        .filter(|(_, found)| !matches!(found, Found::Unreadable(_)));
    let left: Vec<&str> = left.map(|(name, _)| name).collect();
    assert_eq!(left, [&names[0], &names[2], &names[4], &names[5], &running]);
    assert_eq!(restored(directory, None).await, records(&cluster));
}

#[tokio::test]
async fn a_backup_that_cannot_be_read_blocks_no_other_and_keeps_its_base() {
    let directory = new_directory();
    let directory = directory.path();
    let mut cluster = Cluster::new();
    change(&mut cluster, &mut Rng::with_seed(1), 10);

    let oldest = back_up(directory, &cluster, 1, None).await;
    let base = back_up(directory, &cluster, 2, None).await;
    let unreadable = back_up(directory, &cluster, 3, Some(&base.name)).await;
    // Unlike a mode, this stops root too.
    let manifest = directory.join(unreadable.name).join("manifest.json");
    fs::remove_file(&manifest).unwrap();
    fs::create_dir(&manifest).unwrap();

    back_up(directory, &cluster, 4, None).await;
    assert_eq!(restored(directory, None).await, records(&cluster));
    let obsolete = open(directory).await.obsolete(1.try_into().unwrap(), 0);
    assert_eq!(obsolete, Ok(vec![oldest.name]));
}

#[tokio::test]
async fn the_last_backup_is_the_latest_despite_its_clock_and_a_damaged_manifest() {
    let directory = new_directory();
    let directory = directory.path();
    for second in [5, 900, 6, 7, 1, 8] {
        let name = back_up(directory, &Cluster::new(), second, None).await.name;
        fs::write(directory.join(&name).join("manifest.json"), "").unwrap();
        assert_eq!(
            open(directory).await.latest(&Default::default()),
            Ok(name.as_str())
        );
    }
}
