//! Scrubbing and verification: look for damaged records in a running store, or in one that is
//! closed.
//!
//! The family `objects` has the records of objects, and behind them, from `BEYOND_ALL` on, those of
//! *registers* (linearizable keys). An *engine key* is the key of a record in the engine.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dynamokv_ring::TokenRange;

use super::bounds::{BEYOND_ALL, Bounds, Cursor};
use super::{ObjectStore, identity, meta, registers};
use crate::Result;
use crate::engine::{EVERYTHING, Engine, Family, Loss, Snapshot};
use crate::error::Damage;
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::objects::record;
use crate::objects::value::State;

/// A record that is unreadable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRecord {
    /// Its key, if that is readable.
    pub key: Option<ObjectKey>,
    /// Its key in the engine.
    pub engine_key: Bytes,
    /// What is wrong with it.
    pub reason: Damage,
}

/// Result of one step of [`ObjectStore::scrub`].
#[derive(Clone, Debug, Default)]
pub struct Scrubbed {
    /// Number of records read, including damaged ones.
    pub records: u64,
    /// Their stored size in bytes, including keys; useful for a rate limit.
    pub bytes: u64,
    /// The unreadable records.
    pub damaged: Vec<DamagedRecord>,
    /// Where the next step continues; `None` at the end of the store.
    pub next: Option<Cursor>,
}

/// Result of [`ObjectStore::verify`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct VerifyReport {
    /// Id of the node that the store belongs to; `None` if there is no store, or if the id is
    /// unreadable.
    pub owner: Option<u64>,
    /// Number of records read, including damaged ones.
    pub records: u64,
    /// Their stored size in bytes, including keys.
    pub bytes: u64,
    /// Number of unreadable records.
    pub damaged_records: u64,
    /// The first 1,000 unreadable records.
    pub damaged: Vec<DamagedRecord>,
    /// Unreadable entries of the family `meta`.
    pub damaged_entries: Vec<Arc<str>>,
    /// Number of entries in other families, which have no checksums besides the engine's.
    pub other_entries: u64,
    /// Families with parts that the engine could not read, each with its error message, one for
    /// each part.
    pub cut_short: Vec<(Family, Arc<str>)>,
    /// Whether synced writes are missing, because the disk lost them or the log is damaged.
    pub lost_synced_writes: bool,
    /// What the engine has lost, with the files and, where it knows them, the keys.
    pub losses: Vec<Loss>,
    /// Whether writes are missing whose keys are unknown. Any key may then have an older value than
    /// its last one.
    pub keys_unknown: bool,
}

const DAMAGED_LISTED_MAX: usize = 1_000;

impl VerifyReport {
    /// Returns whether everything is readable.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.damaged_records == 0
            && self.damaged_entries.is_empty()
            && self.cut_short.is_empty()
            && !self.lost_synced_writes
            && self.losses.is_empty()
    }
}

impl ObjectStore {
    /// Checks every record from `after` on, or from the beginning, until about `limit_bytes` were
    /// read, but at least one record. Repeated calls check the whole store while it is in use. Data
    /// in a block cache is checked there, not on the disk.
    ///
    /// # Errors
    /// The engine's failure. Damaged records are listed in the result.
    pub fn scrub(&self, after: Option<&Cursor>, limit_bytes: usize) -> Result<Scrubbed> {
        let bounds = Bounds::of(TokenRange::ALL);
        let snapshot = self.engine().snapshot();
        let mut found = Scrubbed::default();
        let mut last = None;
        for entry in self.records(snapshot.as_ref(), bounds.after(after))? {
            let (engine_key, stored) = entry?;
            if found.bytes >= limit_bytes as u64
                && let Some(last) = last.take()
            {
                found.next = Some(Cursor(last));
                break;
            }
            found.records += 1;
            found.bytes += (engine_key.len() + stored.len()) as u64;
            if let Err(damaged) = read(&engine_key, &stored) {
                // The cache must no longer confirm the hash of a record that cannot be read.
                self.cache.remove_fingerprint(&engine_key);
                self.meters.count_damaged();
                found.damaged.push(damaged);
            }
            last = Some(engine_key);
        }
        Ok(found)
    }

    /// Reads an engine that no store has open, and checks every record and every entry of the
    /// store. Changes nothing. O(data). For a directory, use
    /// [`open_directory_read_only`](crate::open_directory_read_only).
    ///
    /// # Errors
    /// The engine's failure to begin. All other problems are in the report.
    pub fn verify(engine: &dyn Engine) -> Result<VerifyReport> {
        let lost_synced_writes = engine.lost_synced_writes();
        let losses = engine.losses();
        // Lost meta entries count as lost writes: an opening sets them back to older values, and
        // reports that unknown keys are missing.
        let mut entries = losses.iter().filter_map(|loss| loss.entry.as_ref());
        let has_lost_meta = entries.any(|(family, _)| *family == Family::META);
        let mut report = VerifyReport {
            lost_synced_writes,
            keys_unknown: has_lost_meta || Loss::are_keys_unknown(lost_synced_writes, &losses),
            ..VerifyReport::default()
        };
        let snapshot = engine.snapshot();
        for family in engine.families() {
            for entry in snapshot.range(&family, EVERYTHING)? {
                match entry {
                    Ok((key, value)) => report.take(snapshot.as_ref(), &family, &key, &value),
                    Err(error) => {
                        let words = error.to_string().into();
                        report.cut_short.push((family.clone(), words));
                    }
                }
            }
        }
        report.add_losses(engine.losses());
        report.owner = identity::owner(engine).ok().flatten();
        Ok(report)
    }
}

impl VerifyReport {
    /// Stores the losses of the engine. A family leaves `cut_short` if they name the keys of all
    /// its unreadable parts.
    fn add_losses(&mut self, losses: Vec<Loss>) {
        let mut unnamed = BTreeMap::<Family, usize>::new();
        for (family, _) in &self.cut_short {
            *unnamed.entry(family.clone()).or_default() += 1;
        }
        for (family, _) in losses.iter().filter_map(|loss| loss.entry.as_ref()) {
            if let Some(count) = unnamed.get_mut(family) {
                *count = count.saturating_sub(1);
            }
        }
        self.cut_short
            .retain(|(family, _)| unnamed.get(family) != Some(&0));
        self.losses = losses;
    }

    /// Counts and checks one entry of the engine.
    fn take(&mut self, snapshot: &dyn Snapshot, family: &Family, key: &Bytes, value: &Bytes) {
        if *family == Family::OBJECTS {
            self.records += 1;
            self.bytes += (key.len() + value.len()) as u64;
            let damaged = if key.starts_with(&BEYOND_ALL) {
                registers::check(snapshot, key, value)
                    .err()
                    .map(|reason| DamagedRecord {
                        key: None,
                        engine_key: key.clone(),
                        reason,
                    })
            } else {
                read(key, value).err()
            };

            if let Some(damaged) = damaged {
                self.damaged_records += 1;
                if self.damaged.len() < DAMAGED_LISTED_MAX {
                    self.damaged.push(damaged);
                }
            }
        } else if *family == Family::META {
            if meta::open(key, value).is_none() {
                let name = String::from_utf8_lossy(key).as_ref().into();
                self.damaged_entries.push(name);
            }
        } else {
            self.other_entries += 1;
        }
    }
}

/// Decodes a record.
pub(super) fn read(
    engine_key: &Bytes,
    stored: &Bytes,
) -> Result<(ObjectKey, State), DamagedRecord> {
    read_encoded(engine_key, stored).map(|(key, state, _)| (key, state))
}

/// As [`read`], with the hash of the state.
pub(super) fn read_hashed(
    engine_key: &Bytes,
    stored: &Bytes,
) -> Result<(ObjectKey, State, StateHash), DamagedRecord> {
    let (key, state, encoded) = read_encoded(engine_key, stored)?;
    let hash = StateHash::of_encoded(&key, encoded);
    Ok((key, state, hash))
}

/// As [`read`], with the encoded state.
fn read_encoded<'a>(
    engine_key: &Bytes,
    stored: &'a Bytes,
) -> Result<(ObjectKey, State, &'a [u8]), DamagedRecord> {
    let damaged = |key, reason| DamagedRecord {
        key,
        engine_key: engine_key.clone(),
        reason,
    };
    let Ok(key) = ObjectKey::decode(engine_key) else {
        return Err(damaged(None, Damage::Key));
    };
    // `records` returns a record that the engine has lost as an empty one.
    if stored.is_empty() {
        return Err(damaged(Some(key), Damage::Disk));
    }
    match record::decode(engine_key, stored) {
        Ok((record, encoded)) => Ok((key, record.state, encoded)),
        Err(reason) => Err(damaged(Some(key), reason)),
    }
}
