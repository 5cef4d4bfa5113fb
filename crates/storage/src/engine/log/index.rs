//! In-memory index of all keys, with the places of their values.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::record::{PUT_BYTES, Place, Step, Steps};
use super::segment::{self, Segment};
use crate::engine::Family;
use crate::engine::tables::Tables;
use crate::{Error, Result};

/// Index of all segments. A clone is a snapshot, which keeps the files open that it refers to.
#[derive(Clone)]
pub(super) struct Index {
    pub(super) tables: Tables<Place>,
    pub(super) segments: Arc<BTreeMap<u32, Arc<Segment>>>,
    pub(super) size: Size,
}

/// Total size of the live entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    /// In the log, without older versions.
    pub(super) log_bytes: u64,
}

impl Index {
    pub(super) fn new(families: impl IntoIterator<Item = Family>) -> Self {
        Self {
            tables: Tables::new(families),
            segments: Arc::default(),
            size: Size::default(),
        }
    }

    /// Applies the steps of a record, or of a whole segment.
    pub(super) fn apply(&mut self, steps: Steps<'_>) {
        for step in steps.flatten() {
            match step {
                Step::Put { family, key, value } => self.put(family, key, value),
                Step::Delete { family, key } => {
                    let table = self.tables.table_mut(family);
                    if let Some(old) = table.and_then(|table| table.remove(key)) {
                        self.size.take_off(family, key, old);
                    }
                }
                Step::DeleteRange { family, start, end } => {
                    let table = self.tables.table_mut(family);
                    let removed = table.map(|table| table.remove_range(start, end));
                    for (key, old) in removed.unwrap_or_default() {
                        self.size.take_off(family, &key, old);
                    }
                }
                Step::Mark { .. } | Step::End | Step::Loss => {}
            }
        }
    }

    fn put(&mut self, family: &str, key: &[u8], value: Place) {
        let Some(table) = self.tables.table_mut(family) else {
            return;
        };
        if let Some(old) = table.insert(key, value) {
            self.size.take_off(family, key, old);
        }
        self.size.add(family, key, value);
    }

    pub(super) fn add(&mut self, segment: Arc<Segment>) {
        Arc::make_mut(&mut self.segments).insert(segment.number, segment);
    }

    pub(super) fn remove(&mut self, number: u32) {
        Arc::make_mut(&mut self.segments).remove(&number);
    }

    /// The segment that has the value.
    pub(super) fn segment(&self, value: Place) -> Result<&Arc<Segment>> {
        let segment = self.segments.get(&value.at.segment);
        segment.ok_or_else(|| Error::Corrupted {
            engine: super::NAME,
            reason: format!("{} is missing", segment::log_name(value.at.segment)).into(),
        })
    }

    /// Returns the family if `value` is the newest value of the key.
    pub(super) fn newest(&self, family: &str, key: &[u8], value: Place) -> Option<Family> {
        let (family, table) = self.tables.find(family)?;
        (table.get(key) == Some(&value)).then(|| family.clone())
    }
}

impl Size {
    fn add(&mut self, family: &str, key: &[u8], value: Place) {
        self.log_bytes += log_bytes(family, key, value);
    }

    fn take_off(&mut self, family: &str, key: &[u8], value: Place) {
        self.log_bytes -= log_bytes(family, key, value);
    }
}

fn log_bytes(family: &str, key: &[u8], value: Place) -> u64 {
    (PUT_BYTES + family.len() + key.len()) as u64 + u64::from(value.length)
}
