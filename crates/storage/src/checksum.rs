//! The checksum of data that lies in several slices.

use crc_fast::{CrcAlgorithm, Digest};

/// Returns the CRC-32C of the concatenated parts.
pub(crate) fn of_parts(parts: &[&[u8]]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    parts.iter().for_each(|part| digest.update(part));
    digest.finalize() as u32
}
