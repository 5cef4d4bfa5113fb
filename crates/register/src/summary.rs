//! What an owner knows of the registers of a partition without reading them.

use std::collections::BTreeMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::acceptor::{PAGE_ITEMS, PAGE_KEY_BYTES};
use crate::{Listed, Standing};

/// The digest of a partition, and a page of its registers that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outline {
    /// Equal for owners that have the same ballots, floor and generations.
    pub digest: u64,
    /// The keys whose values have expired.
    pub expired: Vec<Bytes>,
    /// The registers that were deleted long enough ago.
    pub deleted: Vec<Listed>,
}

/// The ballots of keys, by a time.
type Index = BTreeMap<(u64, Bytes), (u64, u64)>;

#[derive(Default)]
pub(crate) struct Summary {
    digest: u64,
    expiring: Index,
    deleted: Index,
}

impl Summary {
    pub(crate) fn insert(&mut self, listed: &Listed) {
        if let Some((index, entry)) = self.toggle(listed) {
            index.insert(entry, (listed.promised, listed.accepted));
        }
    }

    pub(crate) fn remove(&mut self, listed: &Listed) {
        if let Some((index, entry)) = self.toggle(listed) {
            index.remove(&entry);
        }
    }

    /// Adds a register to the digest or takes it out, and returns its place in an index.
    fn toggle(&mut self, listed: &Listed) -> Option<(&mut Index, (u64, Bytes))> {
        let of_key = xxh3_64_with_seed(&listed.key, listed.promised);
        self.digest ^= mix(of_key, listed.accepted);
        let (index, ms) = match listed.deleted_ms {
            Some(ms) => (&mut self.deleted, ms),
            None => (&mut self.expiring, listed.expires_ms?),
        };
        Some((index, (ms, listed.key.clone())))
    }

    pub(crate) fn outline(&self, standing: &Standing, due_ms: Option<(u64, u64)>) -> Outline {
        let generations = standing.generations.iter();
        let numbers = generations.flat_map(|(node, generation)| [*node, *generation]);
        let mut outline = Outline {
            digest: numbers.fold(mix(self.digest, standing.floor), mix),
            ..Outline::default()
        };
        if let Some((expired_ms, deleted_ms)) = due_ms {
            let expired = page(&self.expiring, expired_ms).map(|((_, key), _)| key.clone());
            let deleted = page(&self.deleted, deleted_ms).map(|((ms, key), ballots)| Listed {
                key: key.clone(),
                promised: ballots.0,
                accepted: ballots.1,
                deleted_ms: Some(*ms),
                expires_ms: None,
            });
            outline.expired = expired.collect();
            outline.deleted = deleted.collect();
        }
        outline
    }
}

fn page(index: &Index, until_ms: u64) -> impl Iterator<Item = (&(u64, Bytes), &(u64, u64))> {
    let mut key_bytes = 0;
    let due = index.iter().take_while(move |((ms, key), _)| {
        key_bytes += key.len();
        *ms <= until_ms && key_bytes <= PAGE_KEY_BYTES
    });
    due.take(PAGE_ITEMS)
}

fn mix(digest: u64, number: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), digest)
}
