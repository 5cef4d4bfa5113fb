//! Applies the expiry of a whole counter, set or map to the rows of its elements in an import.
//!
//! An export states that expiry in a row of its own, before the elements. The cluster instead needs
//! it in the record of each element.

use bytes::Bytes;
use dynamokv::objects::crdt::element_of;
use dynamokv::storage::crdt::LIFETIME_SORT;

use super::row::Row;

const MISPLACED: &str =
    "an expiry must stand directly before the rows of its counter, set or map; move it there";

#[derive(Default)]
pub(super) struct KeyExpiry {
    /// The key of the last row.
    key: Bytes,
    /// As in [`Row::key_expires_ms`].
    expires_ms: Option<u64>,
    /// The text of the row that says so.
    text: Bytes,
    /// That row, until an element has followed it.
    unused: Option<Row>,
}

impl KeyExpiry {
    /// Appends a row to `rows`, unless it is an expiry.
    pub(super) fn pass(&mut self, mut row: Row, rows: &mut Vec<Row>) {
        let Ok(record) = &row.record else {
            return rows.push(row);
        };
        if record.key != self.key {
            rows.extend(self.finish());
            self.key = record.key.clone();
        }

        if record.sort == LIFETIME_SORT {
            self.expires_ms = record.values.first().and_then(|value| value.expires_ms);
            self.text = row.text.clone();
            self.unused = Some(row);
            return;
        }

        if self.expires_ms.is_some() && element_of(&record.sort).is_some() {
            self.unused = None;
            row.key_expires_ms = self.expires_ms;
            row.expiry_text = self.text.clone();
        }
        rows.push(row);
    }

    /// Ends the rows of a key. Returns its expiry as a bad row if no element has followed that.
    pub(super) fn finish(&mut self) -> Option<Row> {
        let mut row = std::mem::take(self).unused?;
        row.record = Err(MISPLACED.to_owned());
        Some(row)
    }
}
