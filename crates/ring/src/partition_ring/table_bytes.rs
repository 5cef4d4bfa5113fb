//! The table of a ring as bytes, for programs that use [`PartitionRing::next`]. DynamoKV uses
//! [`PartitionRing::new`], which needs only the members.
//!
//! The bytes are the owners of each partition in order. Each is a little-endian *member number*:
//! the position of the member in the order of ids.

use alloc::vec::Vec;

use super::{PartitionRing, RingInput, number_of};
use crate::{Error, Member, Result};

impl PartitionRing {
    /// Returns the owners as bytes, for a node that did not go through the changes that led to this
    /// ring, or for a start from disk. They take 2 bytes a replica, or 4 with more than 65,536
    /// members. To read them, one also needs the number of partitions, `replicas`, the members and
    /// the fingerprint.
    pub fn to_table(&self) -> Vec<u8> {
        let width = number_width(&self.members);
        let mut bytes = Vec::with_capacity(self.table.len() * width);
        for &owner in &self.table {
            bytes.extend_from_slice(&number_of(&self.members, owner).to_le_bytes()[..width]);
        }
        bytes
    }

    /// Restores a ring that [`next`](Self::next) created, from the bytes of
    /// [`to_table`](Self::to_table). The bytes need not be trusted: they are accepted only if they
    /// match the fingerprint.
    ///
    /// # Errors
    /// [`Error::Table`] if the fingerprint is not that of this table, and the errors of
    /// [`new`](Self::new).
    pub fn from_table(
        partitions: u32,
        replicas: usize,
        members: impl IntoIterator<Item = Member>,
        table: &[u8],
        fingerprint: u64,
    ) -> Result<Self> {
        let input = RingInput::new(partitions, replicas, members)?;
        let width = number_width(&input.members);
        let read = |bytes: &[u8]| {
            let number = bytes
                .iter()
                .rev()
                .fold(0, |number, &byte| number << 8 | u32::from(byte));
            ((number as usize) < input.members.len()).then_some(number)
        };
        let fits = table.len() == (input.spread.copies * width) << input.bits;
        let owners: Option<Vec<u32>> = table.chunks_exact(width).map(read).collect();
        let ring = owners
            .filter(|_| fits)
            .map(|owners| input.into_successor(replicas, &owners));
        ring.filter(|ring| ring.fingerprint == fingerprint)
            .ok_or(Error::Table { fingerprint })
    }
}

/// Returns the number of bytes of a member number.
fn number_width(members: &[Member]) -> usize {
    if members.len() <= 1 << 16 { 2 } else { 4 }
}
