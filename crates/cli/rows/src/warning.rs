//! Collects the warnings of an import: the places where a file may mean something other than what
//! was read.

use std::fmt;

const LINES_NAMED_MAX: usize = 10;

/// A decision of the reader that the user should check, with the lines that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Warning {
    /// What was decided, and how to get the other reading.
    pub cause: &'static str,
    /// The lines in which the first ten of the rows begin.
    pub lines: Vec<u64>,
    /// The number of all rows concerned.
    pub rows: u64,
}

impl fmt::Display for Warning {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        let noun = if self.rows == 1 { "line" } else { "lines" };
        let lines: Vec<_> = self.lines.iter().map(u64::to_string).collect();
        write!(out, "{noun} {}", lines.join(", "))?;

        let more = self.rows.saturating_sub(lines.len() as u64);
        if more > 0 {
            write!(out, " and {more} more")?;
        }
        write!(out, ": {}", self.cause)
    }
}

/// One warning for each cause, so that their size does not grow with the file.
#[derive(Default)]
pub(crate) struct Warnings(pub(crate) Vec<Warning>);

impl Warnings {
    pub(crate) fn add(&mut self, line: u64, cause: &'static str) {
        let Some(warning) = self.0.iter_mut().find(|known| known.cause == cause) else {
            self.0.push(Warning {
                cause,
                lines: vec![line],
                rows: 1,
            });
            return;
        };

        warning.rows += 1;
        if warning.lines.len() < LINES_NAMED_MAX {
            warning.lines.push(line);
        }
    }
}

pub(crate) const JOINED: &str = "quotes join the following lines to this row, though they could \
    be rows of their own; if quotes are plain text in this file, pass --no-quotes";
pub(crate) const UNQUOTED: &str =
    "the quotes around a cell are removed; if quotes are plain text in this file, pass --no-quotes";
pub(crate) const SECOND_HEADER: &str = "the row is read as data, though it has the name of the \
    key's column; if it is the header, remove the lines above it";
pub(crate) const REPEATED_HEADER: &str = "the row equals the header, and is left out";
pub(crate) const SPACED: &str = "the header has spaces after its delimiters, so those at the \
    start of each cell are removed; to keep them, remove those of the header";
pub(crate) const UNNAMED_KEPT: &str = "a column without a name is kept under its number, such as \
    \"column1\"; to change that, name or remove the column";
pub(crate) const UNNAMED_LEFT_OUT: &str =
    "a column without a name is left out; to keep it, pass --key COLUMN";
pub(crate) const EXTRA_COLUMNS: &str = "the columns that an export does not have are left out";
pub(crate) const SORT_ORDER: &str = "sort keys are compared as text, so this number is out of \
    order; --sort-digits N pads all numbers with zeros";
pub(crate) const KEY_TRIMMED: &str = "the spaces around the key or sort key are removed";
pub(crate) const KEY_SPACED: &str = "the key or sort key has spaces around it, which are kept";
pub(crate) const TOTAL: &str = "the row is read as data; if it is a sum of other rows, remove it";
pub(crate) const UNESCAPED: &str = "a cell that begins with ' or base64: is decoded as in an \
    export; to keep its text, pass --key key --value value";
pub(crate) const LINE_ENDS: &str = "a line break in a cell becomes LF, as the export wrote it; \
    write a value that has a CR as base64";
