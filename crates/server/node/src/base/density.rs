//! Estimates the keys and bytes of partitions from samples of this node's store, without reading
//! all of it. A *token* is the hash that places a key on the ring, and a *register* is a
//! linearizable key.

use std::ops::ControlFlow;

use dynamokv_ring::{NodeId, Placement, Token, TokenRange};
use dynamokv_storage::ObjectStore;

const SAMPLES_MAX: usize = 16;
const SAMPLE_ITEMS: usize = 256;
const SAMPLE_BYTES: usize = 1 << 20;

/// The average number of keys and bytes per token, from samples. Keys are spread evenly over the
/// tokens.
#[derive(Debug, Default)]
pub(crate) struct Density {
    keys: u64,
    bytes: u64,
    /// The sampled fraction of all tokens.
    tokens: f64,
}

impl Density {
    /// Samples the first keys of some partitions of `me`. The number of records and bytes is
    /// limited.
    pub(crate) fn sample(
        store: &ObjectStore,
        ring: &dyn Placement,
        me: NodeId,
    ) -> Result<Self, dynamokv_storage::Error> {
        let owned: Vec<_> = ring
            .partition_ids()
            .filter(|at| ring.owns(me, *at))
            .collect();
        let mut density = Self::default();

        for partition in owned
            .iter()
            .step_by(owned.len().div_ceil(SAMPLES_MAX).max(1))
        {
            let range = ring.range_of(*partition);
            let page = store.scan(range, None, SAMPLE_ITEMS, SAMPLE_BYTES)?;
            // Only the part of the partition before the end of the page was read.
            let last = page.next.map_or(range.last, |next| next.token());
            let mut looked = TokenRange {
                first: range.first,
                last: Token(last.0.min(range.last.0)),
            };
            // The sample of registers may end earlier still, and both kinds must cover the same
            // tokens.
            looked.last = density.add_registers(store, looked)?;

            let found = store.range_statistics(looked)?;
            density.keys += found.keys;
            density.bytes += found.bytes;
            density.tokens += (looked.last.0 - looked.first.0) as f64 / u64::MAX as f64;
        }
        Ok(density)
    }

    /// Adds the first registers of a range. Returns the token up to which it has read.
    fn add_registers(
        &mut self,
        store: &ObjectStore,
        range: TokenRange,
    ) -> Result<Token, dynamokv_storage::Error> {
        let mut last = range.last;
        let mut keys = 0;
        let mut bytes = 0;
        store.walk_intact_registers([range], None, |key, record| {
            keys += 1;
            bytes += key.key().len() + record.len();
            if keys < SAMPLE_ITEMS && bytes < SAMPLE_BYTES {
                return ControlFlow::Continue(());
            }
            last = key.token();
            ControlFlow::Break(())
        })?;

        self.keys += keys as u64;
        self.bytes += bytes as u64;
        Ok(last)
    }

    pub(crate) fn bytes(&self, copies: usize, partitions: u32) -> u64 {
        self.scaled(self.bytes, copies, partitions)
    }

    pub(crate) fn keys(&self, copies: usize, partitions: u32) -> u64 {
        self.scaled(self.keys, copies, partitions)
    }

    /// Scales an amount that the samples have `found` to `copies` partitions, of a ring that has
    /// `partitions`.
    fn scaled(&self, found: u64, copies: usize, partitions: u32) -> u64 {
        if self.tokens == 0.0 {
            return 0;
        }
        (found as f64 / self.tokens * copies as f64 / f64::from(partitions)).round() as u64
    }
}
