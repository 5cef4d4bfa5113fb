//! The index of all keys, in memory. It maps each key to the *extent* of its value: where that is
//! in the log. It changes by the [steps](super::step) of each record, which are its operations
//! without their values.
//!
//! A *segment* is one file of the log. A put is *live* until its key is overwritten or deleted, and
//! *dead* from then on.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::fault::Fault;
use super::segment::{self, Segment};
use super::step::{Extent, Step, Steps};
use super::usage::Usage;
use crate::engine::tables::Tables;
use crate::engine::{Family, Loss};

/// What is known about the keys of all segments.
pub(super) struct Index {
    pub(super) view: View,
    pub(super) usage: Usage,
    /// The live puts that could not be read, by their segment and their number in it.
    pub(super) damaged: BTreeMap<(u32, u32), Damaged>,
}

/// What readers need. A clone is a snapshot, which keeps the files that it refers to.
#[derive(Clone)]
pub(super) struct View {
    pub(super) tables: Tables<Extent>,
    pub(super) segments: Arc<BTreeMap<u32, Arc<Segment>>>,
}

/// A put that could not be read.
pub(super) struct Damaged {
    pub(super) loss: Loss,
    /// Whether the failure may be temporary, so that a later read may work.
    pub(super) may_pass: bool,
}

impl Index {
    pub(super) fn new(families: impl IntoIterator<Item = Family>) -> Self {
        let view = View {
            tables: Tables::new(families),
            segments: Arc::default(),
        };
        Self {
            view,
            usage: Usage::default(),
            damaged: BTreeMap::new(),
        }
    }

    /// Applies the steps of the next record of `segment`.
    pub(super) fn apply(&mut self, segment: u32, steps: &[u8]) {
        // The puts of a segment are numbered, so continue after those that it has already.
        let steps = Steps::of(segment, steps).after(self.usage.of(segment).puts);
        for step in steps.flatten() {
            self.apply_step(step);
        }
    }

    /// Applies one step. Returns the extent of the value that a put has replaced.
    pub(super) fn apply_step(&mut self, step: Step<'_>) -> Option<Extent> {
        let tables = &mut self.view.tables;
        match step {
            Step::Put { family, key, value } => return self.put(family, key, value),
            Step::Delete { family, key } => {
                let old = tables.table_mut(family)?.remove(key)?;
                self.mark_dead(key, old);
            }
            Step::DeleteRange { family, start, end } => {
                for (key, old) in tables.table_mut(family)?.remove_range(start, end) {
                    self.mark_dead(&key, old);
                }
            }
            Step::Mark { .. } | Step::End | Step::Loss | Step::Manifest(_) | Step::Format => {}
        }
        None
    }

    fn put(&mut self, family: &str, key: &[u8], value: Extent) -> Option<Extent> {
        let Some(table) = self.view.tables.table_mut(family) else {
            self.skip(key, value);
            return None;
        };
        let old = table.insert(key, value);
        self.usage.add(key, value);
        if value.lost_in().is_some() {
            self.note_damage(family, key, value, &Fault::Lost);
        }
        old.inspect(|old| self.mark_dead(key, *old))
    }

    /// Counts a put that is known to be dead.
    pub(super) fn skip(&mut self, key: &[u8], value: Extent) {
        self.usage.add(key, value);
        self.usage.mark_dead(key, value);
    }

    fn mark_dead(&mut self, key: &[u8], value: Extent) {
        self.usage.mark_dead(key, value);
        self.clear_damage(value);
    }

    /// Notes that a value cannot be read, unless it was replaced. Returns the loss if it is new.
    pub(super) fn note_damage(
        &mut self,
        family: &str,
        key: &[u8],
        value: Extent,
        fault: &Fault,
    ) -> Option<Loss> {
        let (family, _) = self.view.tables.find(family)?;
        if !self.usage.is_alive(value) {
            return None;
        }
        let file = segment::log_name(value.lost_in().unwrap_or(value.at.segment));
        let entry = (family.clone(), Bytes::copy_from_slice(key));
        let loss = Loss::new(&file, &fault.reason(value), Some(entry));
        let damaged = Damaged {
            loss: loss.clone(),
            may_pass: matches!(fault, Fault::Unreadable(_)),
        };
        let known = self.damaged.insert((value.at.segment, value.nth), damaged);
        known.is_none().then_some(loss)
    }

    pub(super) fn clear_damage(&mut self, value: Extent) {
        self.damaged.remove(&(value.at.segment, value.nth));
    }

    /// Returns whether the disk fails to read a live value of the segment.
    pub(super) fn is_unreadable(&self, segment: u32) -> bool {
        let mut damaged = self.damaged.range((segment, 0)..=(segment, u32::MAX));
        damaged.any(|(_, damaged)| damaged.may_pass)
    }

    pub(super) fn add(&mut self, segment: Arc<Segment>) {
        Arc::make_mut(&mut self.view.segments).insert(segment.number, segment);
    }

    pub(super) fn remove(&mut self, number: u32) {
        Arc::make_mut(&mut self.view.segments).remove(&number);
        self.usage.remove(number);
    }
}
