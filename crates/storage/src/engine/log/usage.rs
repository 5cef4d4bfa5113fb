//! Tracks how much of each segment (file of the log) is still needed, so that compaction can choose
//! a segment and copy only that part.
//!
//! A put is *live* until its key is overwritten or deleted, and *dead* from then on. The puts of a
//! segment are numbered in order (`Extent::nth`), and a bitmap has one bit for each dead one.
//!
//! A *manifest* is a copy of these bitmaps in the log. [Compaction](super::compact) writes one
//! before it deletes a segment, since the deletes and overwrites in that segment vanish with it.

use std::collections::BTreeMap;

use super::step::Extent;
use crate::planted;

/// The live and dead puts of all segments.
#[derive(Default)]
pub(super) struct Usage {
    segments: BTreeMap<u32, SegmentUsage>,
    /// Size of all live entries in the log.
    pub(super) live_bytes: u64,
}

/// The live and dead puts of one segment.
#[derive(Clone, Default)]
pub(super) struct SegmentUsage {
    pub(super) puts: u32,
    pub(super) live_puts: u32,
    pub(super) live_bytes: u64,
    /// The bitmap of [`DeadPuts`].
    dead: Vec<u8>,
}

static UNUSED: SegmentUsage = SegmentUsage {
    puts: 0,
    live_puts: 0,
    live_bytes: 0,
    dead: Vec::new(),
};

/// The dead puts of a segment.
#[derive(Clone, Copy)]
pub(super) struct DeadPuts<'a> {
    /// Number of all its puts, live or dead.
    pub(super) puts: u32,
    /// One bit for each, set if it was overwritten or deleted. Missing bits are not set.
    bits: &'a [u8],
}

impl DeadPuts<'_> {
    pub(super) fn contains(self, value: Extent) -> bool {
        let byte = self.bits.get(value.nth as usize / 8);
        byte.is_some_and(|byte| byte >> (value.nth % 8) & 1 == 1)
    }
}

impl SegmentUsage {
    pub(super) fn is_alive(&self, value: Extent) -> bool {
        let puts = self.puts;
        let bits = self.dead.as_slice();
        value.nth < puts && !DeadPuts { puts, bits }.contains(value)
    }
}

impl Usage {
    pub(super) fn of(&self, segment: u32) -> &SegmentUsage {
        self.segments.get(&segment).unwrap_or(&UNUSED)
    }

    pub(super) fn is_alive(&self, value: Extent) -> bool {
        self.of(value.at.segment).is_alive(value)
    }

    /// Counts the next put of a segment.
    pub(super) fn add(&mut self, key: &[u8], value: Extent) {
        let used = self.segments.entry(value.at.segment).or_default();
        used.puts += 1;
        used.live_puts += 1;
        used.live_bytes += entry_bytes(key, value);
        self.live_bytes += entry_bytes(key, value);
    }

    /// Notes that a put was overwritten or deleted.
    pub(super) fn mark_dead(&mut self, key: &[u8], value: Extent) {
        let used = self.segments.entry(value.at.segment).or_default();
        let byte = value.nth as usize / 8;
        if used.dead.len() <= byte {
            used.dead.resize(byte + 1, 0);
        }
        used.dead[byte] |= 1 << (value.nth % 8);
        used.live_puts -= 1;
        used.live_bytes -= entry_bytes(key, value);
        self.live_bytes -= entry_bytes(key, value);
    }

    /// Forgets a segment without live puts.
    pub(super) fn remove(&mut self, segment: u32) {
        self.segments.remove(&segment);
    }

    /// Encodes a manifest of these segments: for each its number, the number of its puts, the
    /// length of its [bits](DeadPuts), and the bits.
    pub(super) fn manifest(&self, segments: impl Iterator<Item = u32>) -> Vec<u8> {
        let mut manifest = Vec::new();
        for number in segments {
            let used = self.of(number);
            // `planted::is` switches on a deliberate bug, and only in tests.
            let is_dropped = planted::is("log-deletion-dropped");
            let bits = if is_dropped { &UNUSED.dead } else { &used.dead };
            for number in [number, used.puts, bits.len() as u32] {
                manifest.extend_from_slice(&number.to_le_bytes());
            }
            manifest.extend_from_slice(bits);
        }
        manifest
    }

    /// Size of the manifest of all segments with live puts.
    pub(super) fn manifest_bytes(&self) -> u64 {
        let listed = self.segments.values().filter(|used| used.live_puts > 0);
        // Three numbers of 4 bytes precede each bitmap.
        listed.map(|used| 12 + used.dead.len() as u64).sum()
    }
}

/// Reads a [manifest](Usage::manifest).
pub(super) fn read_manifest(mut manifest: &[u8]) -> impl Iterator<Item = (u32, DeadPuts<'_>)> {
    std::iter::from_fn(move || {
        let (number, rest) = manifest.split_first_chunk()?;
        let (puts, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (bits, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        manifest = rest;
        let puts = u32::from_le_bytes(*puts);
        Some((u32::from_le_bytes(*number), DeadPuts { puts, bits }))
    })
}

/// Approximate size of a put in the log, in the short encoding of [`step`](super::step).
fn entry_bytes(key: &[u8], value: Extent) -> u64 {
    // An empty value is stored without an offset and a checksum.
    let overhead = if value.length == 0 { 3 } else { 12 };
    overhead + key.len() as u64 + u64::from(value.length)
}
