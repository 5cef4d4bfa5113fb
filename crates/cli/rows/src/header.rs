//! Recognises the header row of a CSV file, and detects its delimiter and its columns.
//!
//! A *title* is text above the header, as spreadsheets often have it. It must not be taken for the
//! header, even if it mentions the column of the key.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};

use crate::{
    BOM, Error, Options, columns,
    source::Source,
    split::{Dialect, Reach, Split},
    warning,
};

const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];
pub(crate) const HEADER_REACH: Reach = Reach::Lines(64);
/// How far below a possible header a better one is looked for.
const LOOKAHEAD_LINES: u64 = 10;
const LOOKAHEAD_BYTES: usize = 64 << 10;

pub(crate) struct Header {
    pub(crate) dialect: Dialect,
    /// The trimmed cells, with those that are empty.
    pub(crate) cells: Vec<String>,
    /// The cells that are not empty.
    pub(crate) names: Vec<String>,
    /// The cells up to the last name. An empty one is named by its number.
    pub(crate) columns: Vec<String>,
    pub(crate) has_quotes: bool,
}

impl Header {
    /// Splits a row at the delimiter that yields the key column, and the most names.
    pub(crate) fn peek<R: Read>(
        source: &mut Source<R>,
        start: usize,
        reach: Reach,
        delimiter: Option<char>,
        options: &Options,
    ) -> Result<(Self, Split), Error> {
        let mut split_at = |delimiter| {
            let mut dialect = Dialect::new(delimiter, options);
            let split = Split::peek(source, start, dialect, reach)?;
            dialect.spaced = split.cells.iter().skip(1).any(|cell| cell.starts_with(' '));
            Ok((Self::new(dialect, &split.cells, split.has_quotes), split))
        };
        if let Some(delimiter) = delimiter {
            return split_at(delimiter);
        }

        // Tuples compare in order, so the first criterion that differs decides.
        let rank = |(header, split): &(Self, Split)| {
            (
                header.has_key(options),
                header.names.is_empty(),
                split.fault.is_none(),
                header.cells.len(),
            )
        };

        let mut best = split_at(DELIMITERS[0])?;
        for &delimiter in &DELIMITERS[1..] {
            let other = split_at(delimiter)?;
            if rank(&other) > rank(&best) {
                best = other;
            }
        }
        Ok(best)
    }

    /// Returns the header that the options give to a file without one.
    pub(crate) fn given<R: Read>(
        source: &mut Source<R>,
        delimiter: Option<char>,
        options: &Options,
    ) -> Result<Self, Error> {
        let delimiter = delimiter.map_or_else(|| fitting_delimiter(source, options), Ok)?;
        Ok(Self::new(
            Dialect::new(delimiter, options),
            &options.columns,
            false,
        ))
    }

    fn new(dialect: Dialect, cells: &[String], has_quotes: bool) -> Self {
        let trimmed = |cell: &String| cell.trim_start_matches(BOM).trim().to_owned();
        let cells: Vec<_> = cells.iter().map(trimmed).collect();
        Self {
            dialect,
            names: cells
                .iter()
                .filter(|cell| !cell.is_empty())
                .cloned()
                .collect(),
            columns: name_columns(&cells),
            cells,
            has_quotes,
        }
    }

    pub(crate) fn has_key(&self, options: &Options) -> bool {
        columns::find(&self.columns, options.key.as_deref().unwrap_or("key")).is_some()
    }

    /// Returns whether this row is a label that only mentions the key's column, as `Sorted by,id`
    /// does. Any other row is the header, with a warning if one of the next could be it too.
    pub(crate) fn is_title<R: Read>(
        &self,
        source: &mut Source<R>,
        split: &Split,
        delimiter: Option<char>,
        options: &Options,
    ) -> Result<bool, Error> {
        let Some(key) = &options.key else {
            return Ok(false);
        };

        let below = source.line + split.lines;
        let mut start = split.end;
        for number in below..below + LOOKAHEAD_LINES {
            if !source.has_line_within(start, LOOKAHEAD_BYTES)? {
                break;
            }

            let row = Split::peek(source, start, self.dialect, Reach::Lines(1))?;
            let (other, _) = Self::peek(source, start, Reach::Lines(1), delimiter, options)?;
            // A rival is a later row that also names the key's column, and so could be the header.
            let is_rival = other.names != self.names
                && columns::find(&other.names, key).is_some()
                && !other.names[0].starts_with(|c: char| c.is_ascii_digit());
            if is_rival && self.is_label() {
                return Ok(true);
            } else if is_rival {
                source.warnings.add(number, warning::SECOND_HEADER);
                break;
            }

            // The following lines may be the inside of a cell.
            if row.fault.is_some() {
                break;
            }
            start = row.end;
        }
        Ok(false)
    }

    /// Returns whether the row is a label and its value, as reports have them above a table.
    fn is_label(&self) -> bool {
        let [label, _] = &self.names[..] else {
            return false;
        };
        label.ends_with(':') || label.to_lowercase().ends_with(" by")
    }

    /// Returns the cause if the cells do not fit the columns.
    pub(crate) fn misfit(&self, cells: &[String]) -> Option<String> {
        let width = self.columns.len();
        let count = cells.len();
        if count < width {
            return Some(format!(
                "too few cells: the row has {count}, the header {width}; add the rest"
            ));
        }

        // Even an empty surplus cell counts: an unquoted delimiter may have shifted the others.
        if count > self.cells.len() || cells[width..].iter().any(|cell| !cell.trim().is_empty()) {
            return Some(format!(
                "too many cells: the row has {count}, the header {width}; \
                 quote cells that contain {:?}, or name the last column",
                self.dialect.delimiter
            ));
        }
        None
    }

    /// Returns the indexes of the columns that the file gives no name.
    pub(crate) fn unnamed(&self) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(|&column| self.cells[column].is_empty())
    }
}

/// The rows above the header. They are a title only if the header has more columns than each. A row
/// of data has no more than its own header, so it is never taken for one.
#[derive(Default)]
pub(crate) struct Title {
    /// The most columns of a row, by its delimiter.
    widths: BTreeMap<char, usize>,
}

impl Title {
    pub(crate) fn add(&mut self, row: &Header) {
        let width = self.widths.entry(row.dialect.delimiter).or_default();
        *width = row.columns.len().max(*width);
    }

    pub(crate) fn is_narrower_than(&self, header: &Header) -> bool {
        let width = self.widths.get(&header.dialect.delimiter);
        width.is_none_or(|width| *width < header.columns.len())
    }
}

fn name_columns(cells: &[String]) -> Vec<String> {
    let taken: BTreeSet<_> = cells.iter().map(|cell| cell.to_lowercase()).collect();
    let last = cells.iter().rposition(|cell| !cell.is_empty());
    let mut columns = cells[..last.map_or(0, |last| last + 1)].to_vec();

    for (number, name) in (1..).zip(&mut columns).filter(|(_, name)| name.is_empty()) {
        *name = format!("column{number}");
        while taken.contains(name) {
            name.push('_');
        }
    }
    columns
}

/// Returns the only delimiter that splits the first row into the columns of the options.
fn fitting_delimiter<R: Read>(source: &mut Source<R>, options: &Options) -> Result<char, Error> {
    let width = options.columns.len();
    let mut fitting = Vec::new();
    for delimiter in DELIMITERS {
        let split = Split::peek(source, 0, Dialect::new(delimiter, options), HEADER_REACH)?;
        if split.cells.len() == width {
            fitting.push(delimiter);
        }
    }

    let cause = match fitting[..] {
        [delimiter] => return Ok(delimiter),
        _ if width == 1 && fitting == DELIMITERS => return Ok(DELIMITERS[0]),
        [one, other, ..] if width > 1 => {
            format!("both {one:?} and {other:?} could separate the cells; pass --delimiter")
        }
        _ => format!(
            "the number of cells is not {width}, as in --columns; name each column, or pass \
             --delimiter"
        ),
    };
    Err(Error::at(source.line, cause))
}
