//! The options for reading a file to import, such as its format, its encoding and the column of the
//! key.

use crate::SortNumbers;

/// A file format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// One JSON object a line.
    #[default]
    JsonLines,
    /// A header, and rows of delimited cells.
    Csv,
}

/// What a number counts since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimeUnit {
    /// As in a TTL attribute of DynamoDB.
    Seconds,
    /// As in JavaScript and Java.
    Milliseconds,
}

/// The options of a [`Reader`](crate::Reader). The default reads an export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The format; detected from the content if `None`.
    pub format: Option<Format>,
    /// The column or field of the key; `None` for the format of an export.
    pub key: Option<String>,
    /// The column or field of the sort key. Needs `key`.
    pub sort: Option<String>,
    /// The column or field of the value; all others as a JSON object if `None`. Needs `key`.
    pub value: Option<String>,
    /// How numbers in the column `sort` become sort keys.
    pub sort_numbers: SortNumbers,
    /// The column or field with the time at which the value expires. Needs `key`.
    pub expires: Option<String>,
    /// The unit of numbers in the column `expires`; without one, they are bad.
    pub expires_unit: Option<TimeUnit>,
    /// The WHATWG label of the encoding of an input without a byte-order mark; UTF-8 if `None`.
    pub encoding: Option<String>,
    /// The ASCII delimiter of CSV; detected from the header if `None`.
    pub delimiter: Option<u8>,
    /// The names of the columns of CSV that has no header; empty if it has one.
    pub columns: Vec<String>,
    /// Whether quotes in CSV are plain text, so that each line is a row.
    pub no_quotes: bool,
    /// The most bytes that a quoted cell may have after its first line. A line of CSV may then have
    /// twice as many and 1 MiB. More end reading, which bounds the memory that an unclosed quote
    /// takes. If `None`, only the limit of a row applies.
    pub quoted_bytes_max: Option<usize>,
}
