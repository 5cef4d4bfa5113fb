//! Computes the two sums of a long record in one pass over its bytes: the checksum that detects
//! damage on the disk, and the hash of its state, by which replicas compare it.

use crc_fast::{CrcAlgorithm, Digest};
use xxhash_rust::xxh3::Xxh3;

use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;

/// Piece size: small enough to stay in the CPU's inner caches until both sums have read it.
pub(crate) const PIECE_BYTES: usize = 32 << 10;

/// Reads a record piece by piece.
pub(super) struct Sums {
    checksum: Digest,
    hash: Xxh3,
}

impl Sums {
    /// `head` precedes the state and is covered by the checksum only.
    pub(super) fn new(key: &ObjectKey, engine_key: &[u8], format: u8, head: &[u8]) -> Self {
        let mut checksum = Digest::new(CrcAlgorithm::Crc32Iscsi);
        for part in [engine_key, &[format], head] {
            checksum.update(part);
        }
        let hash = StateHash::hasher(key);
        Self { checksum, hash }
    }

    /// Reads the next piece of the state.
    pub(super) fn add(&mut self, piece: &[u8]) {
        self.checksum.update(piece);
        self.hash.update(piece);
    }

    pub(super) fn end(self) -> (u32, StateHash) {
        let hash = StateHash(self.hash.digest128());
        (self.checksum.finalize() as u32, hash)
    }
}
