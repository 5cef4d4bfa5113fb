//! Issues epochs that this node has never used.
//!
//! A write is identified by its *dot*: a node, an *epoch* and a counter. If the node does not know
//! its last counter for a key, it takes a new epoch, so that it cannot issue a dot twice.

use dynamokv_vclock::{Epoch, EpochLease};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::meta;
use crate::engine::Batch;
use crate::engine::sync::GroupCommit;
use crate::{Error, Result};

/// Issues epochs from a durable counter in blocks. The end of a block is on disk before its first
/// epoch is used.
pub(super) struct Epochs {
    lease: Mutex<Lease>,
    seed: u64,
}

struct Lease {
    left: Option<EpochLease>,
    /// Start of the next block.
    end: u64,
}

const LEASE_END_ENTRY: &str = "epoch-lease-end";

/// One sync for this many new keys. The rest of a block is lost at a stop, and there are 2^26
/// blocks.
const BLOCK: u64 = 1 << 14;

impl Epochs {
    pub(super) fn open(sync: &GroupCommit, seed: u64) -> Result<Self> {
        let end = meta::read_number(sync.engine().as_ref(), LEASE_END_ENTRY)?.unwrap_or(0);
        Ok(Self {
            lease: Mutex::new(Lease { left: None, end }),
            seed,
        })
    }

    /// Returns an epoch that was never issued before. One call in 16,384 syncs the engine.
    pub(super) fn draw(&self, sync: &GroupCommit) -> Result<Epoch> {
        let mut lease = self.lease.lock();
        if let Some(epoch) = lease.left.as_mut().and_then(Iterator::next) {
            return Ok(epoch);
        }

        // Reserve the next block durably, so that a restart continues after it.
        let first = lease.end;
        let end = lease.end.saturating_add(BLOCK).min(EpochLease::END);
        let mut batch = Batch::new();
        meta::stage_number(&mut batch, LEASE_END_ENTRY, end);
        sync.write(batch)?;
        sync.sync_now()?;
        // The random bits keep epochs apart if an old copy of the disk repeats a block.
        let random = xxh3_64_with_seed(&first.to_be_bytes(), self.seed) as u32;
        let mut block = EpochLease::new(first, end, random).map_err(|_| Error::EpochsExhausted)?;
        let epoch = block.next().ok_or(Error::EpochsExhausted)?;
        *lease = Lease {
            left: Some(block),
            end,
        };
        Ok(epoch)
    }
}
