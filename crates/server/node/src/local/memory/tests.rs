use std::fs;
use std::path::Path;

use dynamokv_storage::{Batch, Family, LogEngine, LogOptions, MemoryEngine};

use super::*;
use crate::NodeConfig;

const MIB: u64 = 1 << 20;

/// Copies a file of `/proc/self`, with a line that overrides an earlier one.
fn write(process: &Path, name: &str, line: &str) {
    let real = fs::read_to_string(Path::new("/proc/self").join(name)).unwrap();
    fs::write(process.join(name), real + line).unwrap();
}

fn set_resident(process: &Path, mib: u64) {
    write(process, "status", &format!("RssAnon:\t {} kB\n", mib << 10));
}

#[test]
fn keys_leave_a_part_of_the_limit_of_data_to_the_allocator() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let data = at.join("data");
    let options = LogOptions::default();
    let log = Arc::new(LogEngine::open(&data, [Family::DEFAULT], &options).unwrap());
    let refuses_at = |engine: Arc<dyn Engine>, limit_mib: u64, mib: u64| {
        let limits = format!("Max data size   {}  unlimited  bytes\n", limit_mib * MIB);
        write(at, "limits", &limits);
        write(at, "status", &format!("VmData:\t {} kB\n", mib << 10));
        let limit = MemoryLimit::on(System::at(at, None), engine);
        limit.measure();
        limit.refuses_new_keys()
    };
    // This engine does not tell the size of its index, so the whole reserve holds.
    for (limit_mib, full_mib) in [(128, 72), (256, 144), (1_024, 720)] {
        let refuses = |mib| refuses_at(Arc::new(MemoryEngine::new([])), limit_mib, mib);
        assert_eq!([full_mib - 1, full_mib].map(refuses), [false, true]);
    }
    let refuses = |mib| refuses_at(log.clone(), 256, mib);
    assert_eq!([191, 192].map(refuses), [false, true]);
    let mut batch = Batch::new();
    for number in 0..=255 {
        batch.put(&Family::DEFAULT, vec![number; 60_000], "");
    }
    log.write(batch).unwrap();
    log.sync().unwrap();
    assert_eq!([150, 182].map(refuses), [false, true]);
}

#[tokio::test]
async fn a_warning_comes_first_then_new_keys_are_refused_and_last_tombstones() {
    let directory = tempfile::tempdir().unwrap();
    let system = System::at(directory.path(), Some(100 * MIB));
    let limit = MemoryLimit::on(system, Arc::new(MemoryEngine::new([])));
    let problems = Problems::new(Duration::ZERO);
    for (mib, kind, admitted) in [
        (64, None, [true, true]),
        (65, Some(Kind::MemoryLow), [true, true]),
        (75, Some(Kind::MemoryFull), [false, true]),
        (90, Some(Kind::MemoryFull), [false, false]),
        (74, Some(Kind::MemoryFull), [false, true]),
        (72, Some(Kind::MemoryLow), [true, true]),
        (50, None, [true, true]),
    ] {
        set_resident(directory.path(), mib);
        limit.measure();
        limit.report(&problems);
        assert_eq!(problems.all().first().map(|first| first.kind), kind);
        let admits = |growth| limit.admit(growth, 20).is_ok();
        assert_eq!([Growth::NewKey, Growth::IndexEntry].map(admits), admitted);
    }
}

#[test]
fn memory_that_the_index_has_freed_counts_as_free_while_the_allocator_keeps_it() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let options = LogOptions::default();
    let engine = Arc::new(LogEngine::open(&data, [Family::DEFAULT], &options).unwrap());
    let mut batch = Batch::new();
    for number in 0..100 {
        batch.put(&Family::DEFAULT, vec![number; 60_000], "");
    }
    engine.write(batch).unwrap();
    engine.sync().unwrap();
    let system = System::at(directory.path(), Some(100 * MIB));
    let limit = MemoryLimit::on(system, engine.clone());
    let refuses_at = |mib| {
        set_resident(directory.path(), mib);
        limit.measure();
        limit.refuses_new_keys()
    };
    assert!(refuses_at(76));
    let mut batch = Batch::new();
    batch.delete_range(&Family::DEFAULT, vec![0], vec![100]);
    engine.write(batch).unwrap();
    assert!(!refuses_at(76));
    assert!(refuses_at(85));
}

#[test]
fn only_caches_of_the_default_size_are_fitted_into_the_limit() {
    let fitted = |cache_mib, limit_mib| {
        let mut config = NodeConfig {
            cache_mib,
            ..NodeConfig::default()
        };
        config.fit_into(limit_mib);
        let records = config.idempotency_records_max().get();
        (config.cache_mib, config.memory_mib, records)
    };
    assert_eq!(fitted(160, 256), (25, 64, 119_837));
    assert_eq!(fitted(100, 256), (100, 64, 119_837));
    assert_eq!(fitted(160, 4_096), (160, 128, 393_216));
}

#[test]
fn caches_that_are_not_set_grow_to_their_share_of_limit_or_machine() {
    let grown = |file, limit_mib| {
        let layers = dynamokv_settings::Layers::of::<NodeConfig>();
        let mut loaded = layers
            .file("file".as_ref(), file)
            .unwrap()
            .resolve()
            .unwrap();
        shares::grow_caches_to(
            &mut loaded,
            shares::cache_share(limit_mib, Some(20_000)).unwrap(),
        );
        (loaded.settings.cache_mib, loaded.settings.memory_mib)
    };
    assert_eq!(grown("", None), (1_000, 1_000));
    assert_eq!(grown("", Some(900_000)), (1_000, 1_000));
    assert_eq!(grown("", Some(4_000)), (400, 400));
    assert_eq!(grown("", Some(256)), (160, 128));
    assert_eq!(grown("cache-mib = 160", None), (160, 1_000));
}
