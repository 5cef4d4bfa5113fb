use super::*;
use crate::Error;
use crate::testing::{Disk, FAMILIES, engine_suite};

struct MemoryDisk(MemoryEngine);

impl Disk for MemoryDisk {
    fn open(&mut self) -> Box<dyn Engine> {
        Box::new(self.0.clone())
    }

    fn lose_power(&mut self) {}
}

struct FaultDisk {
    engine: FaultEngine,
    kept: usize,
}

impl Disk for FaultDisk {
    fn open(&mut self) -> Box<dyn Engine> {
        Box::new(self.engine.clone())
    }

    fn kill_and_open(&mut self, _: Box<dyn Engine>) -> Box<dyn Engine> {
        self.engine = self.engine.kill();
        self.open()
    }

    fn lose_power(&mut self) {
        self.engine = self.engine.crash_keeping(self.kept);
    }

    fn lose_synced(&mut self) -> bool {
        self.engine = self.engine.crash_losing_synced();
        true
    }
}

#[test]
fn memory_engine_conforms() {
    engine_suite(|| MemoryDisk(MemoryEngine::new(FAMILIES)));
}

#[test]
fn fault_engine_conforms_for_every_rest_of_the_log() {
    for kept in [0, 1, 3] {
        engine_suite(|| FaultDisk {
            engine: FaultEngine::new(FAMILIES),
            kept,
        });
    }
}

#[test]
fn a_crash_loses_exactly_the_unsynced_writes_and_ends_old_handles() {
    let old = FaultEngine::new(FAMILIES);
    put(&old, "synced");
    old.sync().unwrap();
    put(&old, "unsynced");
    put(&old, "unsynced too");
    assert_eq!((old.unsynced(), old.syncs()), (2, 1));

    let partly = old.crash_keeping(1);
    assert!(
        holds(&partly, "synced") && holds(&partly, "unsynced") && !holds(&partly, "unsynced too")
    );
    let new = old.crash();
    assert!(holds(&new, "synced") && !holds(&new, "unsynced"));
    for outcome in [
        old.write(Batch::new()),
        old.sync(),
        old.get(&Family::META, b"x").map(|_| ()),
    ] {
        assert!(matches!(
            outcome,
            Err(Error::Engine {
                engine: "fault",
                ..
            })
        ));
    }
    put(&new, "later");
    assert!(holds(&new, "later"), "a crash leaves no faults behind");
}

#[test]
fn a_damaged_value_is_an_error_until_it_is_written_again() {
    let disk = FaultEngine::new(FAMILIES);
    for key in ["a", "b", "c"] {
        put(&disk, key);
    }
    let readable = || {
        let view = disk.snapshot();
        let entries = view.range(&Family::DEFAULT, EVERYTHING).unwrap();
        let keys = entries.map(|entry| match entry {
            Ok((key, _)) => Some(key),
            Err(Error::Corrupted { .. }) => None,
            Err(error) => panic!("{error}"),
        });
        keys.collect::<Vec<_>>()
    };
    disk.damage(&Family::DEFAULT, "b");
    assert_eq!(readable(), [Some("a".into()), None, Some("c".into())]);
    let damaged = disk.get(&Family::DEFAULT, b"b");
    assert!(
        matches!(damaged, Err(Error::Corrupted { .. })),
        "{damaged:?}"
    );
    put(&disk, "b");
    assert!(holds(&disk, "b") && readable().iter().all(Option::is_some));
}

#[test]
fn an_engine_that_stopped_reports_it_and_works_after_reopening() {
    let disk = FaultEngine::new(FAMILIES);
    put(&disk, "before");
    disk.sync().unwrap();
    assert!(disk.failure().is_none());
    disk.give_up();
    assert!(disk.failure().is_some());
    assert!(try_put(&disk, "during").is_err() && disk.sync().is_err());
    assert!(holds(&disk, "before"));
    let opened = disk.kill();
    assert!(opened.failure().is_none());
    put(&opened, "after");
}

#[test]
fn faults_begin_and_end_on_request() {
    let engine = FaultEngine::new(FAMILIES);
    engine.fail(FaultPoint::Write, Failing::Next(2));
    assert!(try_put(&engine, "a").is_err());
    assert!(try_put(&engine, "a").is_err());
    assert!(try_put(&engine, "b").is_ok());
    assert!(!holds(&engine, "a"), "a failed write leaves no trace");

    engine.set_full(true);
    assert!(matches!(try_put(&engine, "c"), Err(Error::DiskFull { .. })));
    assert!(holds(&engine, "b"), "a full disk can be read");
    engine.set_full(false);
    assert!(try_put(&engine, "c").is_ok());

    engine.fail(FaultPoint::Sync, Failing::Always);
    assert!(engine.sync().is_err());
    assert_eq!(engine.unsynced(), 2, "a failed sync makes nothing durable");
    engine.fail(FaultPoint::Sync, Failing::Never);
    assert!(engine.sync().is_ok());

    engine.fail(FaultPoint::Read, Failing::Next(1));
    assert!(engine.get(&Family::DEFAULT, b"b").is_err());
    assert!(holds(&engine, "b"));
}

#[test]
fn a_write_that_failed_after_the_log_reappears_with_it() {
    let engine = FaultEngine::new(FAMILIES);
    engine.fail(FaultPoint::WriteAfterLog, Failing::Next(1));
    assert!(try_put(&engine, "ghost").is_err());
    assert!(!holds(&engine, "ghost"));
    assert!(!holds(&engine.crash(), "ghost"));
    assert!(holds(&engine.crash_keeping(1), "ghost"));
}

#[test]
fn an_engine_without_files_refuses_checkpoints() {
    let path = std::path::Path::new("/somewhere");
    let error = MemoryEngine::new(FAMILIES).checkpoint(path).unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot write a checkpoint to /somewhere: the memory engine has no files; use `log` or `rocksdb`"
    );
}

#[test]
fn the_memory_engine_has_no_statistics() {
    assert_eq!(MemoryEngine::new(FAMILIES).statistics().unwrap(), None);
}

#[test]
fn the_error_for_a_family_name_states_the_rules() {
    assert!(Family::new("write-2_b").is_ok());
    let error = Family::new("Not allowed").unwrap_err().to_string();
    assert_eq!(
        error,
        "invalid column family name \"Not allowed\": use 1..=64 bytes of a-z, 0-9, '_' and '-'"
    );
    assert_eq!(Family::new("objects").unwrap(), Family::OBJECTS);
}

pub(super) fn try_put(engine: &dyn Engine, key: &'static str) -> crate::Result<()> {
    let mut batch = Batch::new();
    batch.put(&Family::DEFAULT, key, "x");
    engine.write(batch)
}

pub(super) fn put(engine: &dyn Engine, key: &'static str) {
    try_put(engine, key).unwrap();
}

pub(super) fn holds(engine: &dyn Engine, key: &str) -> bool {
    engine
        .get(&Family::DEFAULT, key.as_bytes())
        .unwrap()
        .is_some()
}
