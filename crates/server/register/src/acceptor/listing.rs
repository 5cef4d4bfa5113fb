//! Reads many registers of the acceptor: in pages, or by the [`Summary`] of a partition.
//!
//! A *register* is a linearizable key, and its *slot* is this node's promise and accepted value for
//! it. The summary keeps a digest, counts and expiry times in memory. To *demote* the node is to
//! stop its votes from counting until it has caught up with the other owners.

use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_ring::{PartitionId, Placement, TokenRange};
use dynamokv_storage::{Keyspace, ObjectKey, RegisterSpan, Result};

use super::{Acceptor, Partition, SeqCst, decode};
use crate::message::{PAGE_ITEMS, PAGE_KEY_BYTES};
use crate::summary::Summary;
use crate::{Outline, Present, Response, Slot};

/// Limit of the bytes that are read for a page.
const PAGE_READ_BYTES: usize = 4 << 20;

impl Acceptor {
    /// Lists a page of ascending partitions. Damaged records are deleted, and demote the node,
    /// unless it [keeps](Self::keep_damaged) them.
    pub fn list(
        &self,
        ring: &dyn Placement,
        ids: &[PartitionId],
        after: Option<&ObjectKey>,
    ) -> Result<Response> {
        let (records, more) = self.records(ring, ids, after, PAGE_READ_BYTES)?;
        let listed = records
            .into_iter()
            .map(|(key, record)| Ok(decode::<Slot>(record)?.listed(key.encode())));

        Ok(Response {
            listed: listed.collect::<Result<_>>()?,
            more,
            ..Response::default()
        })
    }

    /// Visits the records of ascending partitions after a key, until `visit` returns `Break`.
    /// Returns whether the visit has ended at damaged records instead. They are deleted, and demote
    /// the node, unless it [keeps](Self::keep_damaged) them.
    pub fn visit(
        &self,
        ring: &dyn Placement,
        ids: &[PartitionId],
        after: Option<&ObjectKey>,
        visit: impl FnMut(ObjectKey, Bytes) -> ControlFlow<()>,
    ) -> Result<bool> {
        let ranges = ids.iter().map(|id| ring.range_of(*id));
        let Some((index, span)) = self.walk(ranges, after, visit)? else {
            return Ok(false);
        };

        tracing::warn!(partition = %ids[index], "damaged linearizable key");
        self.demote(ids[index], Some(span))?;
        Ok(true)
    }

    /// Reads the records of a [page](Self::list), and returns whether more may follow.
    pub(super) fn records(
        &self,
        ring: &dyn Placement,
        ids: &[PartitionId],
        after: Option<&ObjectKey>,
        bytes_max: usize,
    ) -> Result<(Vec<(ObjectKey, Bytes)>, bool)> {
        loop {
            let mut records = Vec::new();
            let mut more = false;
            let mut key_bytes = 0;
            let mut read_bytes = 0;
            let was_damaged = self.visit(ring, ids, after, |key, record| {
                key_bytes += key.key().len();
                read_bytes += record.len();
                records.push((key, record));
                more = records.len() >= PAGE_ITEMS
                    || key_bytes >= PAGE_KEY_BYTES
                    || read_bytes >= bytes_max;
                if more {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;

            // A visit that met damaged records has deleted them, so the page is read again.
            if !was_damaged {
                return Ok((records, more));
            }
        }
    }

    /// Returns the digest of a partition; `None` if it has a damaged record. With `due_ms`, it also
    /// lists the registers that have expired by the first of the two times, and those that were
    /// deleted by the second. Only the first call after the opening, a loss or reported damage
    /// reads the registers.
    pub fn outline(
        &self,
        ring: &dyn Placement,
        id: PartitionId,
        due_ms: Option<(u64, u64)>,
    ) -> Result<Option<Outline>> {
        self.locked(id, |partition| {
            self.summarize(partition, ring.range_of(id))?;

            let summary = partition.summary.as_ref();
            Ok(summary.map(|summary| summary.outline(&partition.saved.voter_state, due_ms)))
        })
    }

    /// Returns the registers of a keyspace in a partition that have a value at `now_ms`. Returns
    /// `None` if a record is damaged, or if values expire there and the time is unknown. Reads the
    /// registers when [`outline`](Self::outline) would; otherwise O(expired registers).
    pub fn present(
        &self,
        ring: &dyn Placement,
        id: PartitionId,
        keyspace: &Keyspace,
        now_ms: Option<u64>,
    ) -> Result<Option<Present>> {
        self.locked(id, |partition| {
            let records_read = self.summarize(partition, ring.range_of(id))?;

            let summary = partition.summary.as_ref();
            let present = summary.and_then(|summary| summary.present(keyspace, now_ms));
            Ok(present.map(|present| Present {
                records_read,
                ..present
            }))
        })
    }

    /// Returns the highest ballot of the deleted registers of a partition, or 0; `None` if it has a
    /// damaged record. Reads the registers when [`outline`](Self::outline) would; otherwise
    /// O(deleted registers).
    pub fn last_delete(&self, ring: &dyn Placement, id: PartitionId) -> Result<Option<u64>> {
        self.locked(id, |partition| {
            self.summarize(partition, ring.range_of(id))?;
            Ok(partition.summary.as_ref().map(Summary::last_delete))
        })
    }

    /// Makes the summary of a partition that has none, unless a record is damaged. Returns the number
    /// of records that it has read.
    fn summarize(&self, partition: &mut Partition, range: TokenRange) -> Result<usize> {
        if partition.summary.is_some() {
            return Ok(0);
        }

        let mut summary = Summary::default();
        let mut is_intact = true;
        let mut records = 0;
        let damaged = self.walk([range], None, |key, record| {
            records += 1;
            match decode::<Slot>(record) {
                Ok(slot) => summary.insert(&slot.listed(key.encode())),
                Err(_) => is_intact = false,
            }
            ControlFlow::Continue(())
        })?;

        partition.summary = (is_intact && damaged.is_none()).then_some(summary);
        Ok(records)
    }

    /// Visits registers. Unless damaged records are kept, it stops at the first ones, and returns
    /// the index of their range and the span of keys that they cover.
    fn walk(
        &self,
        ranges: impl IntoIterator<Item = TokenRange>,
        after: Option<&ObjectKey>,
        visit: impl FnMut(ObjectKey, Bytes) -> ControlFlow<()>,
    ) -> Result<Option<(usize, RegisterSpan)>> {
        if self.keeps_damaged.load(SeqCst) {
            self.store.walk_intact_registers(ranges, after, visit)?;
            return Ok(None);
        }
        self.store.walk_registers(ranges, after, visit)
    }
}
