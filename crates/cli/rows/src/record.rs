//! The records and rows that are read from a file or written to one, in any format.

use bytes::Bytes;

use crate::Element;

/// A key with its values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The key. A reader returns no empty one.
    pub key: Bytes,
    /// The sort key, if there is one.
    pub sort: Option<Bytes>,
    /// The siblings. A reader returns at least one, unless the record is an element.
    pub values: Vec<Value>,
    /// The counter, member or field that the record has in place of a sort key and values.
    pub element: Option<Element>,
}

/// One sibling of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Value {
    /// The content.
    pub bytes: Bytes,
    /// The media type of the content, if it has one.
    pub content_type: Option<String>,
    /// The time at which the value expires.
    pub expiry: Expiry,
}

/// The time at which a value expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Expiry {
    /// The file does not say.
    #[default]
    Unstated,
    /// The value does not expire.
    Never,
    /// Milliseconds since the Unix epoch.
    At(u64),
}

/// A row of a file, or the consecutive CSV rows of one key's siblings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    /// The first line of the row, from 1.
    pub line: u64,
    /// The row as the file has it, in UTF-8, always with a line end. Invalid bytes of UTF-8 are
    /// unchanged; a malformed sequence of another encoding is the byte `0xFF`.
    pub text: Bytes,
    /// The record, or the cause for which the row is bad.
    pub record: Result<Record, String>,
}
