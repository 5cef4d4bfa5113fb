//! The end of a process, on a [`Disk`] that has only the required methods.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::Result;
use crate::engine::{Batch, Engine, Family, MemoryEngine, Snapshot};
use crate::testing::kill::open_beside;
use crate::testing::{Disk, FAMILIES, engine_suite};

/// The batches that the operating system has.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<Batch>>>);

impl Disk for Log {
    fn open(&mut self) -> Box<dyn Engine> {
        let visible = MemoryEngine::new(FAMILIES);
        for batch in self.0.lock().iter() {
            visible.write(batch.clone()).unwrap();
        }
        Box::new(Buffering {
            visible,
            buffer: Mutex::default(),
            log: self.clone(),
        })
    }

    fn lose_power(&mut self) {}
}

/// Empties its buffer when it syncs or closes, but keeps the default of [`Engine::flush`].
struct Buffering {
    visible: MemoryEngine,
    buffer: Mutex<Vec<Batch>>,
    log: Log,
}

impl Engine for Buffering {
    fn name(&self) -> &'static str {
        "buffering"
    }

    fn families(&self) -> Vec<Family> {
        self.visible.families()
    }

    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.visible.get(family, key)
    }

    fn write(&self, batch: Batch) -> Result<()> {
        self.visible.write(batch.clone())?;
        self.buffer.lock().push(batch);
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        self.visible.snapshot()
    }

    fn sync(&self) -> Result<()> {
        self.log.0.lock().append(&mut self.buffer.lock());
        Ok(())
    }
}

impl Drop for Buffering {
    fn drop(&mut self) {
        self.sync().unwrap();
    }
}

#[test]
#[should_panic(expected = "flushed writes survive the process")]
fn an_engine_with_a_buffer_and_without_a_flush_fails() {
    engine_suite(Log::default);
}

#[test]
fn an_engine_is_closed_if_the_next_one_waits_for_its_lock() {
    let mut log = Log::default();
    let engine = log.open();
    let mut batch = Batch::new();
    batch.put(&Family::DEFAULT, "key", "value");
    engine.write(batch).unwrap();

    let open_when_closed = || {
        while Arc::strong_count(&log.0) > 1 {
            std::thread::yield_now();
        }
        log.open()
    };
    let next = open_beside(engine, open_when_closed, Duration::from_millis(1));

    assert!(next.get(&Family::DEFAULT, b"key").unwrap().is_some());
}
