//! Splits a row of CSV into cells.
//!
//! The usual CSV parsers accept any quoting, so that a stray quote joins rows without a sign.

use std::{io::Read, mem};

use crate::{Error, Options, limits::MAX_CELLS, source::Source};

const NO_QUOTES: &str = "pass --no-quotes if all quotes in this file are plain text";
const BACKSLASH: &str = "has a quote after a backslash, but such escapes are not read; write the \
    quote twice instead, or export the data as JSON Lines";

/// How a file separates and quotes its cells.
#[derive(Clone, Copy)]
pub(crate) struct Dialect {
    pub(crate) delimiter: char,
    /// Whether the spaces after a delimiter are layout, not content.
    pub(crate) spaced: bool,
    /// Whether a quote at the start of a cell encloses it.
    quotes: bool,
}

impl Dialect {
    pub(crate) fn new(delimiter: char, options: &Options) -> Self {
        Self {
            delimiter,
            spaced: false,
            quotes: !options.no_quotes,
        }
    }
}

/// The limit on a quoted cell that spans lines. Without one, a quote that is never closed would
/// take in the rows after it.
#[derive(Clone, Copy)]
pub(crate) enum Reach {
    /// The row ends with a fault after so many lines, and reading can go on. The search for the
    /// header uses this to try out rows.
    Lines(u64),
    /// Reading fails if a cell has more bytes than this after its first line.
    Bytes(usize),
}

/// The cells of one row.
#[derive(Default)]
pub(crate) struct Split {
    pub(crate) cells: Vec<String>,
    /// The cause for which the cells cannot be trusted.
    pub(crate) fault: Option<String>,
    /// The offset after the row.
    pub(crate) end: usize,
    pub(crate) lines: u64,
    pub(crate) has_quotes: bool,
    /// The beginning of a quoted cell that goes on in the next line.
    open: Option<String>,
}

impl Split {
    /// Splits the row that begins at the offset `start`, without taking it from the source. At the
    /// end of the input, the result has no cells.
    pub(crate) fn peek<R: Read>(
        source: &mut Source<R>,
        start: usize,
        dialect: Dialect,
        reach: Reach,
    ) -> Result<Self, Error> {
        let mut split = Self {
            end: start,
            ..Self::default()
        };
        // The offset up to which `find_cell_end` has searched. A cell that is open at a line end
        // beyond it is a new one.
        let mut cell_end = start;
        while let Some(line) = source.peek(split.end)? {
            let (text, fault) = source.text(&line);
            split.fault = split.fault.or(fault);
            split.end = line.end;
            split.lines += 1;
            split.push_line(&text, dialect);

            let Some(cell) = &mut split.open else {
                return Ok(split);
            };
            cell.push_str(source.line_end(&line));
            match reach {
                Reach::Lines(limit) if split.lines >= limit => break,
                // Measure each such cell once, before its further lines are copied. A cell above
                // the limit then fails without a copy, and any other gets its memory at once.
                Reach::Bytes(limit) if cell_end < line.end => {
                    let opened_in = source.line + split.lines - 1;
                    // The extra byte is for the line end that `Source` adds if the input lacks one.
                    cell_end = find_cell_end(source, line.end, limit, opened_in)? + 1;
                    cell.reserve(cell_end - line.end);
                }
                _ => {}
            }
        }

        if let Some(cell) = split.open.take() {
            split.fail_for_quotes(&cell, "opens a quote that is not closed; close it");
            split.cells.push(cell);
        }
        Ok(split)
    }

    pub(crate) fn is_blank(&self) -> bool {
        self.fault.is_none() && self.cells.iter().all(|cell| cell.trim().is_empty())
    }

    fn push_line(&mut self, mut rest: &str, dialect: Dialect) {
        let is_space = |c| c == ' ' && c != dialect.delimiter;
        loop {
            let unspaced = rest.trim_start_matches(is_space);
            if dialect.quotes
                && self.open.is_none()
                && let Some(inner) = unspaced.strip_prefix('"')
            {
                self.open = Some(String::new());
                self.has_quotes = true;
                rest = inner;
            }

            let mut quoted = self.open.take();
            if let Some(cell) = &mut quoted {
                let Some(after) = read_quoted(rest, cell) else {
                    self.open = quoted;
                    return;
                };
                rest = after.trim_start_matches(is_space);
            } else if dialect.spaced {
                rest = unspaced;
            }

            let next = rest.split_once(dialect.delimiter);
            let bare = next.map_or(rest, |(bare, _)| bare);
            if let Some(cell) = quoted.as_ref().filter(|_| !bare.is_empty()) {
                self.fail_for_quotes(cell, "has a stray quote; write it twice");
            }
            if self.cells.len() < MAX_CELLS {
                self.cells.push(quoted.unwrap_or_else(|| bare.to_owned()));
            } else {
                self.fail("is above the limit of 65,536 cells; check --delimiter");
            }

            match next {
                Some((_, after)) => rest = after,
                None => return,
            }
        }
    }

    /// Notes a fault in the quotes of a cell. It does not advise `--no-quotes` for a file that
    /// escapes its quotes, which would then be stored with the backslashes.
    fn fail_for_quotes(&mut self, cell: &str, cause: &str) {
        match cell.ends_with('\\') || cell.contains("\\\"") {
            true => self.fail(BACKSLASH),
            false => self.fail(&format!("{cause}, or {NO_QUOTES}")),
        }
    }

    fn fail(&mut self, cause: &str) {
        let number = self.cells.len() + 1;
        self.fault
            .get_or_insert_with(|| format!("cell {number} {cause}"));
    }

    /// Moves a cell out of the row.
    pub(crate) fn take(&mut self, column: usize) -> String {
        self.cells
            .get_mut(column)
            .map(mem::take)
            .unwrap_or_default()
    }
}

/// Returns the offset after the quote that closes a cell, or that of the end of the input.
fn find_cell_end<R: Read>(
    source: &mut Source<R>,
    start: usize,
    limit: usize,
    opened_in: u64,
) -> Result<usize, Error> {
    let mut length = 0;
    let mut is_after_quote = false;
    source.search(start, |byte| {
        if byte == b'"' {
            is_after_quote = !is_after_quote;
        } else if is_after_quote {
            return Ok(true);
        }

        // A doubled quote is one byte of the cell.
        length += usize::from(!is_after_quote);
        if length > limit {
            let cause =
                format!("a quote is not closed within {limit} bytes; close it, or {NO_QUOTES}");
            return Err(Error::at(opened_in, cause));
        }
        Ok(false)
    })
}

/// Appends quoted text to a cell. Returns what follows the closing quote, if the line has one.
fn read_quoted<'a>(mut rest: &'a str, cell: &mut String) -> Option<&'a str> {
    while let Some((text, after)) = rest.split_once('"') {
        cell.push_str(text);
        let Some(after) = after.strip_prefix('"') else {
            return Some(after);
        };
        cell.push('"');
        rest = after;
    }
    cell.push_str(rest);
    None
}
