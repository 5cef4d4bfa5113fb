//! Finds the *records* of a Redis hash or sorted set by their name, which is the field or the
//! member. A record has `HEAD` bytes and then `ELEMENTS` strings, of which the first is its name
//! (see `records`).

use std::ops::Deref;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::records::{Id, Records};
use super::sequence::Sequence;

#[derive(Clone, Debug, Default)]
pub(super) struct Named<const HEAD: usize, const ELEMENTS: usize> {
    records: Records<HEAD, ELEMENTS>,
    /// Sorted by the hash of the name and then by the name. So a search seldom reads a record, and
    /// stays a binary one if hashes collide.
    index: Sequence<(u32, Id)>,
}

impl<const HEAD: usize, const ELEMENTS: usize> Named<HEAD, ELEMENTS> {
    /// Indexes the records with these ids. Returns `None` if one repeats a name.
    pub(super) fn decode(body: Bytes, ids: &[Id]) -> Option<Self> {
        let records = Records::new(body);
        let mut index: Vec<_> = ids.iter().map(|&id| (hash(records.name(id)), id)).collect();
        index.sort_unstable_by_key(|&(hash, _)| hash);

        for colliding in index.chunk_by_mut(|a, b| a.0 == b.0) {
            colliding.sort_unstable_by_key(|&(_, id)| records.name(id));
            // The order is strict, so this fails only if two names are equal.
            if !colliding.is_sorted_by(|a, b| records.name(a.1) < records.name(b.1)) {
                return None;
            }
        }

        let index = Sequence::new(&index);
        Some(Self { records, index })
    }

    pub(super) fn id(&self, name: &[u8]) -> Option<Id> {
        let (_, id) = self.index.get(self.rank(name))?;
        (self.records.name(id) == name).then_some(id)
    }

    /// Adds a record with a new name.
    pub(super) fn add(&mut self, head: [u8; HEAD], elements: [&[u8]; ELEMENTS]) -> Id {
        let name = elements[0];
        let id = self.records.add(head, elements);
        self.index.insert(self.rank(name), (hash(name), id));
        id
    }

    pub(super) fn remove(&mut self, id: Id) {
        self.index.remove(self.rank(self.records.name(id)));
        self.records.remove(id);
    }

    /// Notes whether sorting has changed the order of the stored records, which the encoding must
    /// know. See [`Records::note_order`].
    pub(super) fn note_order(&mut self, ids: impl Iterator<Item = Id>) {
        self.records.note_order(ids);
    }

    /// Returns the position that a name has in the index, or would get.
    fn rank(&self, name: &[u8]) -> usize {
        let sought = hash(name);
        self.index
            .partition_point(|(hash, id)| match hash == sought {
                true => self.records.name(id) < name,
                false => hash < sought,
            })
    }
}

impl<const HEAD: usize, const ELEMENTS: usize> Deref for Named<HEAD, ELEMENTS> {
    type Target = Records<HEAD, ELEMENTS>;

    fn deref(&self) -> &Self::Target {
        &self.records
    }
}

fn hash(name: &[u8]) -> u32 {
    xxh3_64(name) as u32
}
