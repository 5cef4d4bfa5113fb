//! The encoding of a *record*: one write to the outbox's log file, which appends or removes
//! messages. The module `frame` adds the length and the checksums. Numbers are little-endian.
//!
//! ```text
//! record = 1 entry*      messages were appended
//!        | 2 id:u64*     messages were removed
//! entry  = id:u64 length:u64 receiver length:u64 body
//! ```

use super::frame::take;

pub(super) const APPENDED: u8 = 1;
pub(super) const REMOVED: u8 = 2;

/// One message, with its body encoded.
pub(super) struct Entry<'a> {
    pub(super) id: u64,
    pub(super) receiver: &'a str,
    pub(super) body: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(super) fn encode(&self, record: &mut Vec<u8>) {
        record.extend(self.id.to_le_bytes());
        for field in [self.receiver.as_bytes(), self.body] {
            record.extend((field.len() as u64).to_le_bytes());
            record.extend(field);
        }
    }

    /// Takes an entry from the front of `bytes`.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        Some(Self {
            id: take_number(bytes)?,
            receiver: str::from_utf8(take_field(bytes)?).ok()?,
            body: take_field(bytes)?,
        })
    }
}

pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_le_bytes)
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_number(bytes)?).ok()?;
    bytes.split_off(..length)
}
