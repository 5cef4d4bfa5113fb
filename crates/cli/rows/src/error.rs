//! The failures that end the reading of a file to import, and helpers that word them.

use std::io;

/// A failure that ends reading. A bad row is not one: see [`Row::record`](crate::Row::record).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The input could not be read. The caller can open it again.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// An option is wrong. The caller can show the message, which has the remedy.
    #[error("{0}")]
    Options(String),
    /// The file is wrong, or does not fit the options. The caller can show the message.
    #[error("line {line}: {cause}")]
    File {
        /// The line of the file, from 1.
        line: u64,
        /// What is wrong, and the remedy.
        cause: String,
    },
    /// A JSON number would be out of order as a sort key. The caller can read the file again with
    /// other [`SortNumbers`](crate::SortNumbers), and should discard the rows so far.
    #[error(
        "line {line}: the number {} would be out of order, since sort keys are compared as text; \
         pass --sort-digits N to pad all numbers with zeros, or --sort-as-text to keep their text",
        quoted(number)
    )]
    SortOrder {
        /// The line of the file, from 1.
        line: u64,
        /// Its text.
        number: String,
    },
}

impl Error {
    pub(crate) fn at(line: u64, cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self::File { line, cause }
    }
}

/// Describes an error without the parser's line number, which is always 1.
pub(crate) fn describe(error: serde_json::Error) -> String {
    let cause = error
        .to_string()
        .replace(" at line 1 column ", " at column ");
    if error.is_data() {
        cause
    } else {
        format!("the row is not valid JSON: {cause}")
    }
}

/// Quotes the beginning of a text, so that a message stays short whatever the file has.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(80).collect::<String>())
}
