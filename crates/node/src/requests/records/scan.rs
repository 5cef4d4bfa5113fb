//! What one member has of some partitions, as an owner or as hints.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_antientropy::Ranges;
use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_ring::{PartitionId, Token, TokenRange};
use dynamokv_storage::{ObjectKey, encode_state};
use prost::Message;
use xxhash_rust::xxh3::xxh3_128;

use crate::base::question::question;
use crate::registers::restore;
use crate::requests::data_path::DataPath;

question! {
    /// Reads a page of the records of a member.
    6: ScanRecords(Scan as message) -> Scanned
}

/// Which keys a caller wants.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Filter {
    /// Ascending; empty for all.
    #[prost(string, repeated, tag = "1")]
    pub(super) keyspaces: Vec<String>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) prefix: Bytes,
}

impl Filter {
    pub(super) fn accepts(&self, key: &ObjectKey) -> bool {
        let names = &self.keyspaces;
        let name = key.keyspace().as_str();
        let is_named = || names.binary_search_by_key(&name, String::as_str).is_ok();
        key.key().starts_with(&self.prefix) && (names.is_empty() || is_named())
    }
}

/// The request to a member. Keys are encoded.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scan {
    #[prost(message, required, tag = "1")]
    pub(super) filter: Filter,
    /// Whether the keys of registers are listed, instead of objects.
    #[prost(bool, tag = "2")]
    pub(super) is_linearizable: bool,
    /// Ascending.
    #[prost(uint32, repeated, tag = "3")]
    pub(super) partitions: Vec<u32>,
    #[prost(fixed64, tag = "4")]
    pub(super) first_token: u64,
    #[prost(fixed64, tag = "5")]
    pub(super) last_token: u64,
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub(super) after: Option<Bytes>,
    /// The last key that is wanted.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub(super) until: Option<Bytes>,
    /// The hashes of the copies that the sender has, 16 bytes each. These are left out.
    #[prost(bytes = "bytes", tag = "8")]
    pub(super) known: Bytes,
    #[prost(uint64, tag = "9")]
    pub(super) bytes_max: u64,
}

/// The answer of a member.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scanned {
    #[prost(message, repeated, tag = "1")]
    pub(super) copies: Vec<OwnCopy>,
    /// The last key that was read, if more follow.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) end: Option<Bytes>,
    /// The partitions in which this member counts as an owner that lacks no write.
    #[prost(uint32, repeated, tag = "3")]
    pub(super) whole: Vec<u32>,
    /// Keys whose records are damaged.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(super) lost: Vec<Bytes>,
    #[prost(uint64, tag = "5")]
    pub(super) bytes: u64,
    #[prost(uint64, tag = "6")]
    pub(super) version_floor: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OwnCopy {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(fixed64, tag = "2")]
    hash_high: u64,
    #[prost(fixed64, tag = "3")]
    hash_low: u64,
    /// Empty for a register.
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) state: Bytes,
}

impl OwnCopy {
    pub(super) fn hash(&self) -> [u8; 16] {
        (u128::from(self.hash_high) << 64 | u128::from(self.hash_low)).to_le_bytes()
    }
}

/// A record counts as so much more than it has, so that a page of small ones is no more work.
const OVERHEAD_BYTES: u64 = 128;

/// Reads the records of a scan. Blocks on the disk.
///
/// # Errors
/// A malformed key, or the failure of the store.
pub(crate) fn own(core: &DataPath, view: &View, scan: &Scan) -> Result<Scanned, ReplicaError> {
    let ring = view.current.as_ref();
    let partitions = scan.partitions.iter().filter(|id| **id < ring.partitions());
    let partitions: Vec<PartitionId> = partitions.map(|id| PartitionId(*id)).collect();
    let (known, _) = scan.known.as_chunks();
    let mut page = Page {
        scan,
        after: scan.after.as_ref().map(ObjectKey::decode).transpose()?,
        until: scan.until.as_ref().map(ObjectKey::decode).transpose()?,
        known: known.iter().copied().map(u128::from_le_bytes).collect(),
        scanned: Scanned::default(),
    };

    let damaged_before = core.store.counters().damaged_records;
    if scan.is_linearizable {
        page.list_registers(core, view, &partitions)?;
    } else {
        page.read_objects(core, view, &partitions)?;
    }

    let lost = core.store.lost_records();
    let has_unknown_loss =
        lost.is_empty() && core.store.counters().damaged_records > damaged_before;
    let lost = lost.into_iter().filter(|lost| {
        lost.is_register == scan.is_linearizable
            && partitions.contains(&ring.partition_of(lost.key.token()))
            && page.has_reached(&lost.key)
            && scan.filter.accepts(&lost.key)
    });
    page.scanned.lost = lost.map(|lost| lost.key.encode()).collect();

    for id in partitions.into_iter().filter(|_| !has_unknown_loss) {
        let is_whole = match scan.is_linearizable {
            _ if !view.answers(ring.range_of(id).first) => false,
            true => core.registers.acceptor.is_voter(id)?,
            false => core.replica.check_complete(view, id).is_ok(),
        };
        page.scanned.whole.extend(is_whole.then_some(id.0));
    }
    Ok(page.scanned)
}

struct Page<'a> {
    scan: &'a Scan,
    after: Option<ObjectKey>,
    until: Option<ObjectKey>,
    known: BTreeSet<u128>,
    scanned: Scanned,
}

impl Page<'_> {
    fn read_objects(
        &mut self,
        core: &DataPath,
        view: &View,
        partitions: &[PartitionId],
    ) -> Result<(), ReplicaError> {
        let snapshot = core.store.snapshot();
        let after = self.after.clone();
        let ranges = partitions.iter().map(|id| view.current.range_of(*id));
        let mut flow = ControlFlow::Continue(());
        for range in Ranges::union(ranges.collect()).iter() {
            let first = range.first.max(Token(self.scan.first_token));
            let last = range.last.min(Token(self.scan.last_token));
            if flow.is_continue() && first <= last {
                snapshot.walk_after(TokenRange { first, last }, after.as_ref(), |record| {
                    let state = || encode_state(&record.state).into();
                    flow = self.add(&record.key, record.hash.0, record.bytes, state);
                    flow
                })?;
            }
        }
        Ok(())
    }

    fn list_registers(
        &mut self,
        core: &DataPath,
        view: &View,
        partitions: &[PartitionId],
    ) -> Result<(), ReplicaError> {
        self.scanned.version_floor = restore::floor(&core.registers, partitions)?;
        let acceptor = &core.registers.acceptor;
        let mut after = self.after.clone();
        loop {
            let page = acceptor.list(view.current.as_ref(), partitions, after.as_ref())?;
            for listed in page.listed {
                let key = after.insert(ObjectKey::decode(&listed.key)?);
                let floor = &mut self.scanned.version_floor;
                *floor = listed.accepted.max(*floor);
                let hash = xxh3_128(&listed.key);
                let bytes = listed.key.len();
                let is_full =
                    self.has_reached(key) && self.add(key, hash, bytes, Bytes::new).is_break();
                if is_full || key.token().0 > self.scan.last_token {
                    return Ok(());
                }
            }
            if !page.more {
                return Ok(());
            }
        }
    }

    /// Returns whether a key lies within the tokens of the scan, and after its start.
    fn has_reached(&self, key: &ObjectKey) -> bool {
        (self.scan.first_token..=self.scan.last_token).contains(&key.token().0)
            && Some(key) > self.after.as_ref()
    }

    /// Adds the next record, and breaks where the page ends.
    fn add(
        &mut self,
        key: &ObjectKey,
        hash: u128,
        bytes: usize,
        state: impl FnOnce() -> Bytes,
    ) -> ControlFlow<()> {
        if self.until.as_ref().is_some_and(|until| key > until) {
            return ControlFlow::Break(());
        }
        if self.scan.filter.accepts(key) && !self.known.contains(&hash) {
            self.scanned.copies.push(OwnCopy {
                key: key.encode(),
                hash_high: (hash >> 64) as u64,
                hash_low: hash as u64,
                state: state(),
            });
        }
        self.scanned.bytes += bytes as u64 + OVERHEAD_BYTES;
        if self.scanned.bytes < self.scan.bytes_max {
            return ControlFlow::Continue(());
        }
        self.scanned.end = Some(key.encode());
        ControlFlow::Break(())
    }
}
