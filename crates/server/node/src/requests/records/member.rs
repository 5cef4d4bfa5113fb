//! Reads what this member has of some partitions, for one page of a backup or an export: it answers
//! a [`Scan`]. A [`search`] finds the records of its filter.
//!
//! A *register* is a linearizable key, and an *object* any other record. The copy of a register is
//! sent as a *vote*: equal votes of a majority decide its value (see `registers::votes`). An
//! *incarnation* is one life of a keyspace, until it is cleared.
//!
//! A search first *walks* over all records. Once few of them match, it *seeks* the matching keys in
//! the store's key index. A *token* is the hash of a key.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_antientropy::Ranges;
use dynamokv_coordinator::{Fence, ReplicaError, View};
use dynamokv_register::Slot;
use dynamokv_ring::{PartitionId, Placement, Token, TokenRange};
use dynamokv_storage::{
    Error as StorageError, KeyIndexSnapshot, Keyspace, ObjectKey, RecordKind, ScannedRecord,
    encode_state,
};
use prost::Message;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::scan::{OwnCopy, Scan, Scanned, register_record};
use crate::registers::restore;
use crate::registers::votes::Walk;
use crate::requests::data_path::DataPath;
use crate::requests::search::{self, MATCHES_MAX, Search, Skips, Stop};

/// Added to the size of each record, so that a page of small records is no more work than one of
/// large records.
const OVERHEAD_BYTES: u64 = 128;
/// A walk reads about so many bytes of registers before it first judges how many match.
const FIRST_STEP_BYTES: u64 = 2 << 10;

/// Reads the records of a scan. Blocks on the disk.
///
/// # Errors
/// A malformed key, or the failure of the store.
pub(crate) fn scan(
    core: &DataPath,
    view: &View,
    fence: Fence,
    scan: &Scan,
) -> Result<Scanned, ReplicaError> {
    let ring = view.current.as_ref();
    let partitions = scan.partitions.iter().filter(|id| **id < ring.partitions());
    let partitions: Vec<PartitionId> = partitions.map(|id| PartitionId(*id)).collect();
    let damaged_before = core.store.counters().damaged_records;

    let mut page = Page::new(core, ring, scan)?;
    if scan.is_linearizable {
        let registers = &core.registers;
        // The floor lies above all versions that the registers have had, so that a restore can
        // avoid repeating one.
        page.scanned.version_floor = restore::floor(registers, &partitions)?;
        let votes = Walk::begin(registers, ring, &partitions, fence, scan.readers_epoch)?;
        page.votes = Some(votes);
    }
    let after = page.after.clone();
    search::run(&mut page, core, ring, &partitions, after.as_ref())?;

    let lost = core.store.lost_records();
    // After damage whose keys are unknown, any partition may lack a record, so none counts as
    // whole.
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
        // A copy is *whole* if this node owns the partition, and is not still catching up with it.
        let is_whole = match scan.is_linearizable {
            _ if !view.answers(ring.range_of(id).first) => false,
            true => core.registers.acceptor.is_voter(id)?,
            false => core.replica.check_complete(view, id).is_ok(),
        };
        page.scanned.whole.extend(is_whole.then_some(id.0));
    }
    Ok(page.scanned)
}

/// The answer to a scan, while it is being filled.
struct Page<'a> {
    core: &'a DataPath,
    ring: &'a dyn Placement,
    scan: &'a Scan,
    incarnations: Vec<Keyspace>,
    after: Option<ObjectKey>,
    until: Option<ObjectKey>,
    /// The hashes of the copies that the sender has, each with its index in the request.
    known: BTreeMap<u128, u32>,
    /// `None` if objects are read.
    votes: Option<Walk<'a>>,

    scanned: Scanned,
    matches: usize,
    skips: Skips,
}

impl Search for Page<'_> {
    fn walk(
        &mut self,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        may_seek: bool,
    ) -> Result<Option<Stop>, ReplicaError> {
        // The index is searched by keyspace, so a scan that names none must walk.
        let may_seek = may_seek && !self.incarnations.is_empty();
        match self.scan.is_linearizable {
            true => self.walk_registers(partitions, after, may_seek),
            false => self.walk_objects(partitions, after, may_seek),
        }
    }

    fn seek(
        &mut self,
        index: &KeyIndexSnapshot<'_>,
        partition: PartitionId,
        after: &ObjectKey,
    ) -> Result<Option<ControlFlow<()>>, ReplicaError> {
        let Some(keys) = self.keys_in(index, partition)? else {
            return Ok(None);
        };

        // The items of the key at which the page begins may go on behind it.
        let first = after.representative();
        for key in keys.iter().filter(|key| **key >= first) {
            let flow = match self.scan.filter.accepts(key) {
                false if key > after && self.has_reached(key) => self.skip(key, 0),
                true if self.is_in_shard(key) => self.read(index, partition, key, after)?,
                _ => ControlFlow::Continue(()),
            };
            if flow.is_break() {
                return Ok(Some(flow));
            }
        }
        Ok(Some(ControlFlow::Continue(())))
    }
}

impl<'a> Page<'a> {
    fn new(
        core: &'a DataPath,
        ring: &'a dyn Placement,
        scan: &'a Scan,
    ) -> Result<Self, StorageError> {
        let (known, _) = scan.known.as_chunks();
        let known = known.iter().copied().map(u128::from_le_bytes);
        let names = scan.incarnations.iter();
        let incarnations = names.map(|name| Keyspace::from_stored_name(name));

        Ok(Self {
            core,
            ring,
            scan,
            incarnations: incarnations.collect::<Result<_, _>>()?,
            after: scan.after.as_ref().map(ObjectKey::decode).transpose()?,
            until: scan.until.as_ref().map(ObjectKey::decode).transpose()?,
            known: known.zip(0..).collect(),
            votes: None,
            scanned: Scanned::default(),
            matches: 0,
            skips: Skips::default(),
        })
    }

    fn walk_objects(
        &mut self,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        may_seek: bool,
    ) -> Result<Option<Stop>, ReplicaError> {
        let snapshot = self.core.store.snapshot();
        let ranges = partitions.iter().map(|id| self.ring.range_of(*id));
        let mut stop = None;

        for range in Ranges::union(ranges.collect()).iter() {
            let first = range.first.max(Token(self.scan.first_token));
            let last = range.last.min(Token(self.scan.last_token));
            if stop.is_some() || first > last {
                continue;
            }

            snapshot.skim_after(TokenRange { first, last }, after, |record| {
                let flow = if !self.scan.filter.accepts(&record.key) {
                    self.skip(&record.key, record.bytes())
                } else if let Some(record) = record.decode() {
                    self.add_object(&record)
                } else {
                    ControlFlow::Continue(())
                };

                stop = self.stop_after(&record.key, flow, may_seek);
                match stop {
                    Some(_) => ControlFlow::Break(()),
                    None => ControlFlow::Continue(()),
                }
            })?;
        }
        Ok(stop)
    }

    fn walk_registers(
        &mut self,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        may_seek: bool,
    ) -> Result<Option<Stop>, ReplicaError> {
        let acceptor = &self.core.registers.acceptor;
        let mut after = after.cloned();
        loop {
            let mut room = self.scan.bytes_max.saturating_sub(self.scanned.bytes);
            if may_seek {
                // The steps grow, so that little is read in vain if few registers match.
                room = room.min(FIRST_STEP_BYTES + self.scanned.bytes);
            }
            let slots = acceptor.copies(self.ring, partitions, after.as_ref(), room as usize)?;
            let Some((last, _)) = slots.last() else {
                return Ok(None);
            };

            let last = after.insert(last.clone());
            let flow = self.add_registers(slots)?;
            if let Some(stop) = self.stop_after(last, flow, may_seek) {
                return Ok(Some(stop));
            }
        }
    }

    fn stop_after(&self, key: &ObjectKey, flow: ControlFlow<()>, may_seek: bool) -> Option<Stop> {
        if flow.is_break() {
            return Some(Stop::Full);
        }
        (may_seek && self.skips.outweigh(self.matches)).then(|| Stop::Sparse(key.clone()))
    }

    /// Returns the keys of a partition that may be wanted, in the order of records; `None` if the
    /// index cannot tell. All items of a key have one entry, their *representative*.
    fn keys_in(
        &mut self,
        index: &KeyIndexSnapshot<'_>,
        partition: PartitionId,
    ) -> Result<Option<Vec<ObjectKey>>, StorageError> {
        // The key index lacks deleted keys. Deleted objects are added, since their tombstones must
        // outweigh the value on an owner that has missed the delete. Such an old value of a
        // register finds no majority anyway, so a deleted one only raises the version floor: the
        // version of the delete must never be given again.
        let (kind, mut keys) = if self.scan.is_linearizable {
            let acceptor = &self.core.registers.acceptor;
            let Some(last_delete) = acceptor.last_delete(self.ring, partition)? else {
                return Ok(None);
            };
            self.scanned.version_floor = self.scanned.version_floor.max(last_delete);
            (RecordKind::Register, Vec::new())
        } else {
            let range = self.ring.range_of(partition);
            let Some(deleted) = index.deleted_keys(range, MATCHES_MAX)? else {
                return Ok(None);
            };
            (RecordKind::Object, deleted)
        };

        let prefix = &self.scan.filter.prefix;
        for keyspace in &self.incarnations {
            // Seeks count too, so that the sender asks for few partitions of many keyspaces.
            self.scanned.bytes += OVERHEAD_BYTES;

            let limit = MATCHES_MAX.saturating_sub(keys.len());
            match index.keys(kind, partition, keyspace, prefix, limit)? {
                Some(found) => keys.extend(found),
                None => return Ok(None),
            }
        }

        keys.sort();
        keys.dedup();
        Ok(Some(keys))
    }

    /// Adds the records after a key that have this representative. The store counts a damaged one,
    /// and [`scan`] sees that.
    fn read(
        &mut self,
        index: &KeyIndexSnapshot<'_>,
        partition: PartitionId,
        key: &ObjectKey,
        after: &ObjectKey,
    ) -> Result<ControlFlow<()>, StorageError> {
        let mut flow = ControlFlow::Continue(());
        if !self.scan.is_linearizable {
            index.records.walk_key(key, after, |record| {
                flow = self.add_object(&record);
                flow
            })?;
        } else if key > after {
            match self.core.registers.acceptor.read(partition, key) {
                Ok(slot) => flow = self.add_registers(vec![(key.clone(), slot)])?,
                Err(StorageError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(flow)
    }

    fn add_object(&mut self, record: &ScannedRecord) -> ControlFlow<()> {
        let state = || encode_state(&record.state).into();
        self.add(&record.key, record.hash.0, record.bytes, state)
    }

    /// Adds the votes on the next registers, and breaks where the page ends.
    fn add_registers(
        &mut self,
        slots: Vec<(ObjectKey, Slot)>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let votes = self.votes.as_ref().map(|votes| votes.votes(slots));

        for walked in votes.transpose()?.into_iter().flatten() {
            let key = &walked.key;
            self.scanned.version_floor = self.scanned.version_floor.max(walked.accepted);

            let flow = if key.token().0 > self.scan.last_token {
                ControlFlow::Break(())
            } else if !self.has_reached(key) {
                ControlFlow::Continue(())
            } else if self.scan.filter.accepts(key) {
                // Without a digest this node casts no vote, and sends an empty state.
                let digest = walked.digest.map_or(0, NonZeroU64::get);
                let hash = key.with_encoded(|key| xxh3_128_with_seed(key, digest));
                self.add(key, hash, walked.bytes, || match walked.digest {
                    Some(_) => register_record(&walked.content).encode_to_vec().into(),
                    None => Bytes::new(),
                })
            } else {
                self.skip(key, walked.bytes)
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn is_in_shard(&self, key: &ObjectKey) -> bool {
        (self.scan.first_token..=self.scan.last_token).contains(&key.token().0)
    }

    /// Returns whether a key lies within the tokens of the scan, and after its start.
    fn has_reached(&self, key: &ObjectKey) -> bool {
        self.is_in_shard(key) && Some(key) > self.after.as_ref()
    }

    /// Adds the next record, which the filter accepts, and breaks where the page ends.
    fn add(
        &mut self,
        key: &ObjectKey,
        hash: u128,
        bytes: usize,
        state: impl FnOnce() -> Bytes,
    ) -> ControlFlow<()> {
        self.check_until(key)?;

        match self.known.get(&hash) {
            // The sender has this copy already. If it counts votes, it learns that this node
            // agrees.
            Some(index) if self.scan.readers_epoch.is_some() => self.scanned.shared.push(*index),
            Some(_) => {}
            None => self.scanned.copies.push(OwnCopy::new(key, hash, state())),
        }
        self.matches += 1;
        self.count(key, bytes)
    }

    /// Skips the next record, which the filter refuses, and breaks where the page ends.
    fn skip(&mut self, key: &ObjectKey, bytes: usize) -> ControlFlow<()> {
        self.check_until(key)?;
        self.skips.add(bytes);
        self.count(key, bytes)
    }

    fn check_until(&self, key: &ObjectKey) -> ControlFlow<()> {
        match self.until.as_ref().is_some_and(|until| key > until) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    /// Adds a record to the size of the page, and ends the page there if it is full.
    fn count(&mut self, key: &ObjectKey, bytes: usize) -> ControlFlow<()> {
        self.scanned.bytes += bytes as u64 + OVERHEAD_BYTES;
        if self.scanned.bytes < self.scan.bytes_max {
            return ControlFlow::Continue(());
        }
        self.scanned.end = Some(key.encode());
        ControlFlow::Break(())
    }
}
