//! The limits of an imported row. Each is checked as the row is read, since a few bytes of text can
//! stand for an entry that takes many times their memory.

use std::io::{self, Write};

pub(crate) const MAX_ROW_BYTES: usize = 256 << 20;
pub(crate) const MAX_CELLS: usize = 65_536;
/// Far above a node's default, since that is a setting, and a merge of replicas can exceed it.
pub(crate) const MAX_SIBLINGS: usize = 65_536;
/// No JSON object of 64 MiB, the largest value that a node can take, has so many distinct names.
pub(crate) const MAX_FIELDS: usize = 1 << 23;

/// A value that is being written. Escapes can make it six times as long as its row.
pub(crate) struct BoundedValue {
    pub(crate) bytes: Vec<u8>,
    limit: usize,
}

impl BoundedValue {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(128),
            limit,
        }
    }
}

impl Write for BoundedValue {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.limit {
            let mib = self.limit >> 20;
            return Err(io::Error::other(format!(
                "the value is longer than {mib} MiB as JSON; shorten the row, or pass --value"
            )));
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_do_not_grow_a_value_beyond_its_limit() {
        let mut value = BoundedValue::new(1 << 20);
        let error = serde_json::to_writer(&mut value, &"\x01".repeat(200_000)).unwrap_err();

        assert!(error.to_string().contains("longer than 1 MiB"), "{error}");
        assert!(value.bytes.len() <= 1 << 20);
    }
}
