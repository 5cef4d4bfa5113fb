//! Handles records that a scrub or the engine has found damaged on the disk. The record cache may
//! still have an intact copy, which hides the damage from readers and can mend it.
//!
//! The engine keys from `BEYOND_ALL` on are those of *registers*, the linearizable keys.

use bytes::Bytes;

use super::bounds::BEYOND_ALL;
use super::{LostRecord, ObjectStore, check, registers};
use crate::engine::{Batch, Family};

impl ObjectStore {
    /// Returns whether an entry of the family `objects` is a readable object or register. O(size).
    #[must_use]
    pub fn is_readable(engine_key: &Bytes, stored: &Bytes) -> bool {
        if engine_key.starts_with(&BEYOND_ALL) {
            registers::is_readable(engine_key, stored)
        } else {
            check::read(engine_key, stored).is_ok()
        }
    }

    /// Reports that the disk has damaged an entry of the family `objects`. An object that is still
    /// in the record cache is written again from there. Returns the key; `None` if it is unreadable.
    pub fn report_damage(&self, engine_key: &Bytes) -> Option<LostRecord> {
        let record = LostRecord::at(engine_key)?;
        if record.is_register {
            // A register is not rewritten here: that needs the acceptor's lock, which the caller
            // takes.
            return Some(record);
        }
        let _lock = self.stripes.lock(record.key.token());
        self.cache.remove_fingerprint(engine_key);
        if let Some(cached) = self.cache.get(engine_key).flatten() {
            self.meters.count_damaged();
            let mut batch = Batch::new();
            batch.put(&Family::OBJECTS, engine_key.clone(), cached.record);
            // After a failure the record must leave the cache. A repair would take it for the
            // stored one, and write nothing.
            if self.write(batch).is_err() {
                self.cache.remove(engine_key);
            }
        }
        Some(record)
    }
}
