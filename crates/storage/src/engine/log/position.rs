//! Addresses in the log engine. The log is a sequence of numbered files, its *segments*. A position
//! converts to one `u64` with the same order, for the file `SYNCED` and the cursor of a scrub.

/// A position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// Number of the segment.
    pub(super) segment: u32,
    pub(super) offset: u32,
}

impl From<Position> for u64 {
    fn from(at: Position) -> Self {
        Self::from(at.segment) << 32 | Self::from(at.offset)
    }
}

impl From<u64> for Position {
    fn from(number: u64) -> Self {
        let segment = (number >> 32) as u32;
        let offset = number as u32;
        Self { segment, offset }
    }
}
