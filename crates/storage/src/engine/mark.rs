//! Content of the file `SYNCED`, in which an engine notes how far its log was synced: a number and
//! its checksum. It is within one sector, so a crash leaves the old or the new content.

/// Name of the file in the engine's directory. RocksDB and earlier releases of the log ignore it.
pub(super) const FILE: &str = "SYNCED";

pub(super) const BYTES: usize = 12;

pub(super) fn encode(synced: u64) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    let (number, sum) = bytes.split_at_mut(8);
    number.copy_from_slice(&synced.to_be_bytes());
    sum.copy_from_slice(&crc_fast::crc32_iscsi(number).to_le_bytes());
    bytes
}

pub(super) fn decode(bytes: &[u8]) -> Option<u64> {
    let (number, sum) = bytes.split_first_chunk::<8>()?;
    (*sum == crc_fast::crc32_iscsi(number).to_le_bytes()).then(|| u64::from_be_bytes(*number))
}
