//! What one member has of some partitions, as an owner or as hints.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_antientropy::Ranges;
use dynamokv_coordinator::{Fence, ReplicaError, View};
use dynamokv_ring::{PartitionId, Token, TokenRange};
use dynamokv_rpc::pb;
use dynamokv_storage::{ObjectKey, encode_state};
use prost::Message;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::read::record_value;
use crate::base::question::question;
use crate::objects::Versioned;
use crate::registers::restore;
use crate::registers::votes::Walk;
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
    /// Whether registers are read, instead of objects.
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
    /// The epoch of a sender that wants [votes](crate::registers::votes) on registers.
    #[prost(uint64, optional, tag = "10")]
    pub(super) readers_epoch: Option<u64>,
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
    /// The indexes of the known hashes on which this member casts the same vote.
    #[prost(uint32, repeated, tag = "7")]
    pub(super) shared: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OwnCopy {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(fixed64, tag = "2")]
    hash_high: u64,
    #[prost(fixed64, tag = "3")]
    hash_low: u64,
    /// For a register its [`register_record`], or nothing if this is no vote.
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) state: Bytes,
}

impl OwnCopy {
    pub(super) fn hash(&self) -> u128 {
        u128::from(self.hash_high) << 64 | u128::from(self.hash_low)
    }
}

/// A record counts as so much more than it has, so that a page of small ones is no more work.
const OVERHEAD_BYTES: u64 = 128;

/// Reads the records of a scan. Blocks on the disk.
///
/// # Errors
/// A malformed key, or the failure of the store.
pub(crate) fn own(
    core: &DataPath,
    view: &View,
    fence: Fence,
    scan: &Scan,
) -> Result<Scanned, ReplicaError> {
    let ring = view.current.as_ref();
    let partitions = scan.partitions.iter().filter(|id| **id < ring.partitions());
    let partitions: Vec<PartitionId> = partitions.map(|id| PartitionId(*id)).collect();
    let (known, _) = scan.known.as_chunks();
    let mut page = Page {
        scan,
        after: scan.after.as_ref().map(ObjectKey::decode).transpose()?,
        until: scan.until.as_ref().map(ObjectKey::decode).transpose()?,
        known: known
            .iter()
            .copied()
            .map(u128::from_le_bytes)
            .zip(0..)
            .collect(),
        scanned: Scanned::default(),
    };

    let damaged_before = core.store.counters().damaged_records;
    if scan.is_linearizable {
        page.read_registers(core, view, fence, &partitions)?;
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
    /// Each with its index in the request.
    known: BTreeMap<u128, u32>,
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

    fn read_registers(
        &mut self,
        core: &DataPath,
        view: &View,
        fence: Fence,
        partitions: &[PartitionId],
    ) -> Result<(), ReplicaError> {
        self.scanned.version_floor = restore::floor(&core.registers, partitions)?;
        let ring = view.current.as_ref();
        let epoch = self.scan.readers_epoch;
        let walk = Walk::begin(&core.registers, ring, partitions, fence, epoch)?;

        let mut after = self.after.clone();
        loop {
            let room = self.scan.bytes_max.saturating_sub(self.scanned.bytes);
            let page = walk.page(after.as_ref(), room as usize)?;
            if page.is_empty() {
                return Ok(());
            }

            for walked in page {
                let key = after.insert(walked.key);
                let floor = &mut self.scanned.version_floor;
                *floor = walked.accepted.max(*floor);

                let digest = walked.digest.map_or(0, NonZeroU64::get);
                let hash = key.with_encoded(|key| xxh3_128_with_seed(key, digest));
                let state = || match walked.digest {
                    Some(_) => register_record(&walked.content).encode_to_vec().into(),
                    None => Bytes::new(),
                };
                let is_full =
                    self.has_reached(key) && self.add(key, hash, walked.bytes, state).is_break();
                if is_full || key.token().0 > self.scan.last_token {
                    return Ok(());
                }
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

        if let Some(index) = self.known.get(&hash) {
            let is_counted = self.scan.readers_epoch.is_some();
            self.scanned.shared.extend(is_counted.then_some(*index));
        } else if self.scan.filter.accepts(key) {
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

/// Returns the record of a register without its names. That of a deleted one has no value.
pub(super) fn register_record(content: &Versioned) -> pb::Record {
    pb::Record {
        version: content.version,
        values: Vec::from_iter(record_value(&content.value)),
        ..pb::Record::default()
    }
}
