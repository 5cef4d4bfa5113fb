//! The layout of the outbox's log file: its header, and the *frame* that gives each record a length
//! and checksums. A *seal* after the last record shows that this record was synced, so that damage
//! to it is not mistaken for a torn write. Numbers are little-endian.
//!
//! ```text
//! file   = header frame* seal?
//! header = "dkvoutbx" format:u32 last_id:u64 checksum:u64
//! frame  = length:u32 checksum_of_record:u64 checksum:u64 record
//! seal   = a frame whose record is empty
//! ```
//!
//! A checksum is XXH3. That of a frame has the frame's offset as its seed, so bytes that look like
//! a frame are not valid as one at any other offset.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const MAGIC: [u8; 8] = *b"dkvoutbx";
pub(super) const FORMAT: u32 = 1;
pub(super) const HEADER_BYTES: usize = 28;
pub(super) const FRAME_BYTES: usize = 20;

/// Takes `N` bytes from the front of `bytes`.
pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

fn with_checksum(mut bytes: Vec<u8>, offset: u64) -> Vec<u8> {
    bytes.extend(xxh3_64_with_seed(&bytes, offset).to_le_bytes());
    bytes
}

/// Returns the bytes without their trailing checksum; `None` if that does not match.
fn checked(bytes: &[u8], offset: u64) -> Option<&[u8]> {
    let (bytes, checksum) = bytes.split_last_chunk()?;
    (xxh3_64_with_seed(bytes, offset).to_le_bytes() == *checksum).then_some(bytes)
}

/// The start of a file. Later formats keep its layout, so that this release can name them.
pub(super) struct Header {
    pub(super) format: u32,
    /// The greatest id before the file was written. Its message may be gone.
    pub(super) last_id: u64,
}

impl Header {
    pub(super) fn encode(&self) -> Vec<u8> {
        let format = self.format.to_le_bytes();
        let last_id = self.last_id.to_le_bytes();
        with_checksum([&MAGIC[..], &format, &last_id].concat(), 0)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut bytes = checked(bytes, 0)?.strip_prefix(&MAGIC)?;
        Some(Self {
            format: u32::from_le_bytes(take(&mut bytes)?),
            last_id: u64::from_le_bytes(take(&mut bytes)?),
        })
    }
}

/// The bytes before a record.
pub(super) struct Frame {
    pub(super) length: u32,
    checksum: u64,
}

impl Frame {
    /// Returns `None` if the record has 4 GiB or more.
    pub(super) fn of(record: &[u8]) -> Option<Self> {
        Some(Self {
            length: record.len().try_into().ok()?,
            checksum: xxh3_64(record),
        })
    }

    pub(super) fn seal() -> Self {
        Self {
            length: 0,
            checksum: xxh3_64(&[]),
        }
    }

    /// Returns whether `record` has the checksum of this frame.
    pub(super) fn holds(&self, record: &[u8]) -> bool {
        xxh3_64(record) == self.checksum
    }

    pub(super) fn encode(&self, offset: u64) -> Vec<u8> {
        let length = self.length.to_le_bytes();
        let checksum = self.checksum.to_le_bytes();
        with_checksum([&length[..], &checksum].concat(), offset)
    }

    pub(super) fn decode(bytes: &[u8], offset: u64) -> Option<Self> {
        let mut bytes = checked(bytes, offset)?;
        Some(Self {
            length: u32::from_le_bytes(take(&mut bytes)?),
            checksum: u64::from_le_bytes(take(&mut bytes)?),
        })
    }
}
