//! Marks records so that they replace their counters, sets and maps as a whole.
//!
//! Each element, such as a member of a set, is a record of its own. Writing these records alone
//! would leave the other elements that the key has in the cluster. So the elements are divided into
//! *spans*, ranges of sort keys, and one record of each span lists the elements that are to stay.

use bytes::Bytes;
use dynamokv_proto::pb::{Record, RecordValue};
use dynamokv_storage::crdt::records::{FROM, KEPT, TO};
use dynamokv_storage::crdt::{SORT_END, SORT_PREFIX};

/// Limits the size of a record, however large its set is.
const SPAN_ELEMENTS: usize = 256;

/// Divides the elements of each key into spans. The last record of a span gets the
/// [notes](dynamokv_storage::crdt::records) by which a node removes all other elements in it. So
/// the records can be written in any order.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Spans {
    /// Only the next record shows whether this one ends its span.
    held: Option<Record>,
    /// The start of the open span, unless that is the first of its key.
    from: Option<Bytes>,
    /// The sort keys of the open span.
    kept: Vec<Bytes>,
}

impl Spans {
    /// Takes a record, and returns the one before it. Those of a key must come together, ascending.
    pub fn push(&mut self, next: Record) -> Option<Record> {
        let is_same_key = |held: &Record| held.key == next.key && held.keyspace == next.keyspace;
        let before = if !self.held.as_ref().is_some_and(is_same_key) {
            self.finish()
        } else if self.kept.len() >= SPAN_ELEMENTS {
            self.end_span(Some(next.sort.clone()))
        } else {
            self.held.take()
        };

        self.kept.push(next.sort.clone());
        self.held = Some(next);
        before
    }

    /// Ends the open span, and returns the last record.
    pub fn finish(&mut self) -> Option<Record> {
        self.end_span(None)
    }

    fn end_span(&mut self, to: Option<Bytes>) -> Option<Record> {
        let mut last = self.held.take()?;
        let from = std::mem::replace(&mut self.from, to.clone());

        let notes = &mut last.values;
        notes.push(note(FROM, from.unwrap_or(SORT_PREFIX.into())));
        notes.push(note(TO, to.unwrap_or(SORT_END.into())));
        notes.extend(self.kept.drain(..).map(|sort| note(KEPT, sort)));
        Some(last)
    }
}

/// Returns a note: a value whose content type says what the sort key in it means.
fn note(content_type: &str, sort: Bytes) -> RecordValue {
    RecordValue {
        value: sort,
        content_type: Some(content_type.to_owned()),
        ..RecordValue::default()
    }
}
