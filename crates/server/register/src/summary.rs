//! The *summary*: what an owner keeps in memory about the registers of a partition, so that it can
//! compare them with other owners, count them and find expired ones without reading the disk.
//!
//! The digest is the XOR of a hash of each key with its ballots, so a write updates it in constant
//! time. Two indexes by time have the registers that expire, and those that are deleted. For each
//! keyspace, the registers that have a value are counted and hashed in the same way.
//!
//! A *register* is a linearizable key, and `Listed` is its key, ballots and times without its
//! value. The *floor* is the promise for all keys without a record. The *generation* of an owner
//! rises when it may have lost data.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_storage::{Keyspace, keyspace_in};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::message::{PAGE_ITEMS, PAGE_KEY_BYTES};
use crate::{Listed, VoterState};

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

/// The registers of a keyspace in a partition that have a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Present {
    /// Their number.
    pub keys: u64,
    /// Equal for owners that have accepted the same ballots for them.
    pub hash: u64,
    /// The number of records that the acceptor had to read for this answer.
    pub records_read: usize,
}

impl Present {
    /// Adds a register (1), or takes it out (-1).
    fn change(&mut self, key: &[u8], accepted: u64, by: i64) {
        self.keys = self.keys.wrapping_add_signed(by);
        self.hash ^= xxh3_64_with_seed(key, accepted);
    }
}

type Index = BTreeMap<TimedKey, SlotBallots>;

/// A key with the time of its expiry or delete, by which it sorts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TimedKey {
    ms: u64,
    key: Bytes,
}

struct SlotBallots {
    promised: u64,
    accepted: u64,
}

/// The summary of one partition. The acceptor updates it with each write.
#[derive(Default)]
pub(crate) struct Summary {
    digest: u64,
    expiring: Index,
    deleted: Index,
    /// By the stored name of the keyspace. Includes values that have expired.
    present: BTreeMap<Box<str>, Present>,
}

impl Summary {
    pub(crate) fn insert(&mut self, listed: &Listed) {
        self.count(listed, 1);
        if let Some((index, entry)) = self.toggle(listed) {
            let ballots = SlotBallots {
                promised: listed.promised,
                accepted: listed.accepted,
            };
            index.insert(entry, ballots);
        }
    }

    pub(crate) fn remove(&mut self, listed: &Listed) {
        self.count(listed, -1);
        if let Some((index, entry)) = self.toggle(listed) {
            index.remove(&entry);
        }
    }

    /// Adds a register that has a value to the count of its keyspace (1), or takes it out (-1).
    fn count(&mut self, listed: &Listed, by: i64) {
        let Some(keyspace) = keyspace_in(&listed.key).filter(|_| listed.deleted_ms.is_none())
        else {
            return;
        };

        // The name is copied only for the first register of a keyspace.
        let present = match self.present.get_mut(keyspace) {
            Some(present) => present,
            None => self.present.entry(keyspace.into()).or_default(),
        };
        present.change(&listed.key, listed.accepted, by);
        if present.keys == 0 {
            self.present.remove(keyspace);
        }
    }

    /// See [`Acceptor::present`](crate::Acceptor::present).
    pub(crate) fn present(&self, keyspace: &Keyspace, now_ms: Option<u64>) -> Option<Present> {
        let name = keyspace.stored_name();
        let mut present = self.present.get(name).copied().unwrap_or_default();

        // Take out the values that have expired, but are not deleted yet.
        for (TimedKey { ms, key }, ballots) in &self.expiring {
            if *ms > now_ms? {
                break;
            }
            if keyspace_in(key) == Some(name) {
                present.change(key, ballots.accepted, -1);
            }
        }
        Some(present)
    }

    /// See [`Acceptor::last_delete`](crate::Acceptor::last_delete).
    pub(crate) fn last_delete(&self) -> u64 {
        let ballots = self.deleted.values().map(|ballots| ballots.accepted);
        ballots.max().unwrap_or(0)
    }

    /// Adds a register to the digest or takes it out, and returns its place in an index.
    fn toggle(&mut self, listed: &Listed) -> Option<(&mut Index, TimedKey)> {
        let of_key = xxh3_64_with_seed(&listed.key, listed.promised);
        self.digest ^= mix(of_key, listed.accepted);

        let (index, ms) = match listed.deleted_ms {
            Some(ms) => (&mut self.deleted, ms),
            None => (&mut self.expiring, listed.expires_ms?),
        };
        let key = listed.key.clone();
        Some((index, TimedKey { ms, key }))
    }

    /// See [`Acceptor::outline`](crate::Acceptor::outline).
    pub(crate) fn outline(&self, voter_state: &VoterState, due_ms: Option<(u64, u64)>) -> Outline {
        let generations = voter_state.generations.iter();
        let numbers = generations.flat_map(|(node, generation)| [*node, *generation]);
        let mut outline = Outline {
            digest: numbers.fold(mix(self.digest, voter_state.floor), mix),
            ..Outline::default()
        };

        if let Some((expired_ms, deleted_ms)) = due_ms {
            let expired = page(&self.expiring, expired_ms).map(|(entry, _)| entry.key.clone());
            let deleted = page(&self.deleted, deleted_ms).map(|(entry, ballots)| Listed {
                key: entry.key.clone(),
                promised: ballots.promised,
                accepted: ballots.accepted,
                deleted_ms: Some(entry.ms),
                expires_ms: None,
            });
            outline.expired = expired.collect();
            outline.deleted = deleted.collect();
        }
        outline
    }
}

/// Returns the oldest entries up to a time, as many as fit into a page.
fn page(index: &Index, until_ms: u64) -> impl Iterator<Item = (&TimedKey, &SlotBallots)> {
    let mut key_bytes = 0;
    let due = index.iter().take_while(move |(entry, _)| {
        key_bytes += entry.key.len();
        entry.ms <= until_ms && key_bytes <= PAGE_KEY_BYTES
    });
    due.take(PAGE_ITEMS)
}

/// Folds a number into a hash.
pub(crate) fn mix(digest: u64, number: u64) -> u64 {
    xxh3_64_with_seed(&number.to_le_bytes(), digest)
}
