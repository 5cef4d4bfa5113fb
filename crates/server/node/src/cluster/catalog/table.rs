//! All catalog records of a member, arranged for anti-entropy.
//!
//! The hash of a name selects its bucket. A member that fetches sends the digests of its buckets,
//! and gets all records of the buckets whose digests differ.
//!
//! Invariant: the digest of a bucket is the XOR of the hashes of its records. So a change updates
//! it without reading the others, and equal records give equal digests in any order of arrival.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::message::Fetch;
use super::record::{Ballot, CatalogRecord};

/// Number of buckets. In a full catalog each has about 100 records.
const BUCKETS: u64 = 1_024;
/// Size of a page, which ends with a whole bucket.
const PAGE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Table {
    buckets: BTreeMap<u32, Bucket>,
    /// The names with a ballot above that of their entry. Some member may have a proposal for them.
    pub(super) open: BTreeSet<String>,
    /// The sum of the versions, without those of membership changes.
    pub(super) version: u64,
    pub(super) latest: LatestCommand,
    /// The highest number of any ballot.
    pub(super) highest: u64,
    /// Entries whose `kept_until_s` is before this time are deleted. A merge ignores them, since a
    /// member that still has one would otherwise bring it back.
    horizon_s: u64,
}

/// The confirmed command with the highest ballot.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LatestCommand {
    ballot: Ballot,
    /// The node that took it.
    pub(super) writer: u64,
}

#[derive(Default)]
struct Bucket {
    /// The XOR of the hashes of the records.
    digest: u64,
    records: BTreeMap<String, CatalogRecord>,
}

/// The records of some whole buckets.
pub(super) struct RecordPage {
    pub(super) records: Vec<CatalogRecord>,
    /// The bucket at which the next page begins.
    pub(super) next: Option<u32>,
}

/// What a merge has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Changed {
    Nothing,
    Votes,
    Entry,
}

impl Table {
    pub(super) fn get(&self, name: &str) -> Option<&CatalogRecord> {
        self.buckets.get(&bucket_of(name))?.records.get(name)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &CatalogRecord> {
        self.buckets
            .values()
            .flat_map(|bucket| bucket.records.values())
    }

    pub(super) fn merge(&mut self, other: CatalogRecord) -> Changed {
        let absent = CatalogRecord::prepare(&other.name, Ballot::default());
        let known = self.get(&other.name);
        let before = known.unwrap_or(&absent);
        let mut merged = before.clone();
        merged.merge(other);
        if merged == *before || is_forgotten(&merged, self.horizon_s) {
            return Changed::Nothing;
        }

        let changed = if merged.entry == before.entry {
            Changed::Votes
        } else {
            Changed::Entry
        };
        // XOR takes the old record out of the digest, and puts the new one in.
        let difference = known.map_or(0, hash) ^ hash(&merged);

        // Update the summaries of the table.
        let is_command = !merged.name.starts_with(super::CHANGE);
        if is_command {
            self.version = self.version - before.entry.version + merged.entry.version;
        }
        self.highest = self.highest.max(merged.promised.number);
        if is_command && merged.entry.version > 0 {
            self.latest = self.latest.max(LatestCommand {
                ballot: merged.entry.ballot,
                writer: merged.entry.writer,
            });
        }
        if merged.promised > merged.entry.ballot {
            self.open.insert(merged.name.clone());
        } else {
            self.open.remove(&merged.name);
        }

        let bucket = self.buckets.entry(bucket_of(&merged.name)).or_default();
        bucket.digest ^= difference;
        bucket.records.insert(merged.name.clone(), merged);
        changed
    }

    /// Deletes the entries whose `kept_until_s` is before `horizon_s`, and returns their names.
    pub(super) fn forget(&mut self, horizon_s: u64) -> Vec<String> {
        let mut names = Vec::new();
        if std::mem::replace(&mut self.horizon_s, horizon_s) == horizon_s {
            return names;
        }

        for Bucket { digest, records } in self.buckets.values_mut() {
            records.retain(|name, record| {
                let is_kept = !is_forgotten(record, horizon_s);
                if !is_kept {
                    *digest ^= hash(record);
                    self.open.remove(name);
                    names.push(name.clone());
                }
                is_kept
            });
        }
        names
    }

    /// Equal on members that have the same records.
    pub(super) fn digest(&self) -> u64 {
        self.buckets
            .values()
            .fold(0, |sum, bucket| sum ^ bucket.digest)
    }

    /// Returns the request for what another member has beyond this one, from a bucket on.
    pub(super) fn fetch(&self, first: u32) -> Fetch {
        let digests = self
            .buckets
            .range(first..)
            .map(|(id, bucket)| (*id, bucket.digest));
        Fetch {
            first,
            digests: digests.collect(),
        }
    }

    /// Returns a page of the records in the buckets that differ.
    pub(super) fn page(&self, fetch: &Fetch) -> RecordPage {
        let mut page = Vec::new();
        let mut bytes = 0;
        for (id, bucket) in self.buckets.range(fetch.first..) {
            if bytes >= PAGE_BYTES {
                return RecordPage {
                    records: page,
                    next: Some(*id),
                };
            }
            if fetch.digests.get(id) != Some(&bucket.digest) {
                bytes += bucket
                    .records
                    .values()
                    .map(Message::encoded_len)
                    .sum::<usize>();
                page.extend(bucket.records.values().cloned());
            }
        }
        RecordPage {
            records: page,
            next: None,
        }
    }
}

fn is_forgotten(record: &CatalogRecord, horizon_s: u64) -> bool {
    record
        .entry
        .kept_until_s
        .is_some_and(|until_s| until_s < horizon_s)
}

fn bucket_of(name: &str) -> u32 {
    (xxh3_64(name.as_bytes()) % BUCKETS) as u32
}

fn hash(record: &CatalogRecord) -> u64 {
    xxh3_64(&record.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::cluster::catalog::Entry;

    fn record() -> impl Strategy<Value = CatalogRecord> {
        ("[a-c]", 0_u64..6, 0..3).prop_map(|(name, number, phase)| {
            let ballot = Ballot { number, nonce: 1 };
            let entry = Entry {
                rank: number / 3,
                ballot,
                version: number,
                ..Entry::default()
            };
            match phase {
                0 => CatalogRecord::prepare(&name, ballot),
                1 => CatalogRecord::propose(&name, entry),
                _ => CatalogRecord::of(name, entry),
            }
        })
    }

    fn table(records: impl IntoIterator<Item = CatalogRecord>) -> Table {
        let mut table = Table::default();
        for record in records {
            table.merge(record);
        }
        table
    }

    /// Returns the numbers of records and pages that were fetched.
    fn pull(to: &mut Table, from: &Table) -> (usize, usize) {
        let mut next = Some(0);
        let mut records = 0;
        let mut pages = 0;
        while let Some(first) = next {
            let page = from.page(&to.fetch(first));
            next = page.next;
            records += page.records.len();
            pages += 1;
            for record in page.records {
                to.merge(record);
            }
        }
        (records, pages)
    }

    fn token(number: u64, rank: u64) -> CatalogRecord {
        let value = Some("x".repeat(200));
        let kept_until_s = Some(number);
        let entry = Entry {
            rank,
            value,
            kept_until_s,
            ..Entry::default()
        };
        CatalogRecord::of(format!("token/{number}"), entry)
    }

    proptest! {
        #[test]
        fn two_members_that_fetch_from_each_other_have_all_records_in_any_order(
            ours in vec(record(), 0..8),
            theirs in vec(record(), 0..8),
        ) {
            let all = table(ours.iter().chain(&theirs).rev().cloned());
            let mut ours = table(ours);
            let mut theirs = table(theirs);
            pull(&mut ours, &theirs);
            pull(&mut theirs, &ours);
            for merged in [&ours, &theirs] {
                prop_assert!(merged.records().eq(all.records()));
                prop_assert_eq!(merged.digest(), all.records().map(hash).fold(0, |a, b| a ^ b));
                prop_assert_eq!((merged.version, &merged.open), (all.version, &all.open));
            }
        }
    }

    #[test]
    fn only_the_difference_is_fetched() {
        let mut ours = Table::default();
        let mut theirs = table((0..10_000).map(|n| token(n, 0)));
        assert_eq!(pull(&mut ours, &theirs), (10_000, 3));
        assert_eq!(pull(&mut ours, &theirs), (0, 1));
        theirs.merge(token(5, 1));
        assert!(matches!(pull(&mut ours, &theirs), (1..30, 1)));
        assert_eq!(ours.digest(), theirs.digest());
    }

    #[test]
    fn a_forgotten_entry_is_not_taken_again() {
        let [mut ours, theirs] = [(); 2].map(|()| table([token(1, 0), token(2, 0)]));
        assert_eq!(ours.forget(2), ["token/1"]);
        pull(&mut ours, &theirs);
        assert_eq!(ours.digest(), table([token(2, 0)]).digest());
    }

    #[test]
    fn a_forgotten_entry_leaves_no_open_ballot() {
        let ballot = Ballot {
            number: 1,
            nonce: 1,
        };
        let mut ours = table([token(1, 0), CatalogRecord::prepare("token/1", ballot)]);
        assert_eq!(ours.open.len(), 1);

        ours.forget(2);
        assert!(ours.open.is_empty());
    }
}
