//! The keys of an engine in memory: one copy-on-write tree, a *table*, for each column family. The
//! memory engine keeps its values there, and the log engine their places in its files.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::cow::CowMap;
use super::{Batch, Entries, Family, KeyRange, Op, Snapshot};
use crate::{Error, Result};

/// All families of an engine in memory. Maps each key to its value, or to the extent of its value
/// in a file. A clone is a snapshot and costs O(families).
#[derive(Clone)]
pub(super) struct Tables<V = Bytes> {
    /// Sorted by name. They are searched linearly: there are few, and most names differ in length.
    families: Vec<(Family, CowMap<V>)>,
}

impl<V: Clone> Tables<V> {
    pub(super) fn new(families: impl IntoIterator<Item = Family>) -> Self {
        let families: BTreeSet<Family> = families.into_iter().collect();
        Self {
            families: families
                .into_iter()
                .map(|family| (family, CowMap::default()))
                .collect(),
        }
    }

    pub(super) fn names(&self) -> Vec<Family> {
        self.families.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Heap of the keys and the trees, without what values point to. O(families).
    pub(super) fn memory_bytes(&self) -> u64 {
        let tables = self.families.iter();
        tables.map(|(_, table)| table.memory_bytes() as u64).sum()
    }

    /// Refuses a batch with an unknown family before any of it is applied.
    pub(super) fn check(&self, batch: &Batch) -> Result<()> {
        batch
            .ops()
            .try_for_each(|op| self.table(op.family()).map(|_| ()))
    }

    pub(super) fn table(&self, family: &Family) -> Result<&CowMap<V>> {
        self.find(family.as_str())
            .map(|(_, table)| table)
            .ok_or_else(|| Error::UnknownFamily {
                family: family.clone(),
            })
    }

    pub(super) fn find(&self, family: &str) -> Option<(&Family, &CowMap<V>)> {
        let (family, table) = &self.families[self.position(family)?];
        Some((family, table))
    }

    fn position(&self, family: &str) -> Option<usize> {
        let mut names = self.families.iter().map(|(name, _)| name.as_str());
        names.position(|name| name == family)
    }

    /// Returns the table, and creates it if there is none. Returns `None` if the family's name is
    /// invalid.
    pub(super) fn table_mut(&mut self, family: &str) -> Option<&mut CowMap<V>> {
        let at = self.position(family).or_else(|| {
            let family = Family::new(family).ok()?;
            let at = self.families.partition_point(|(name, _)| *name < family);
            self.families.insert(at, (family, CowMap::default()));
            Some(at)
        })?;
        Some(&mut self.families[at].1)
    }

    /// Removes the empty tables that are not in `known`. Returns an unknown family that has
    /// entries, if there is one.
    pub(super) fn keep(&mut self, known: &[Family]) -> Option<Family> {
        self.families
            .retain(|(family, table)| known.contains(family) || !table.is_empty());
        let mut families = self.families.iter().map(|(name, _)| name);
        families.find(|family| !known.contains(family)).cloned()
    }
}

impl Tables {
    /// Applies a batch that passed [`check`](Self::check).
    pub(super) fn apply(&mut self, batch: Batch) {
        for op in batch.into_ops() {
            let Some(table) = self.table_mut(op.family().as_str()) else {
                continue;
            };
            match op {
                Op::Put { key, value, .. } => drop(table.insert(&key, value)),
                Op::Delete { key, .. } => drop(table.remove(&key)),
                Op::DeleteRange { start, end, .. } => drop(table.remove_range(&start, &end)),
            }
        }
    }
}

impl Snapshot for Tables {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.table(family)?.get(key).cloned())
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let entries = self.table(family)?.range(range);
        Ok(Box::new(
            entries.map(|(key, value)| Ok((key, value.clone()))),
        ))
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let entries = self.table(family)?.range(range).rev();
        Ok(Box::new(
            entries.map(|(key, value)| Ok((key, value.clone()))),
        ))
    }
}
