//! Finds the header of CSV, and reads the rows below it.

use std::io::Read;

use bytes::Bytes;

use crate::{
    BOM, Error, Options, Row, Value,
    columns::{self, Columns, Field},
    own_csv::OwnColumns,
    source::{MAX_ROW_BYTES, Source, too_long},
    split::{Dialect, Split},
};

const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];
const MAX_TITLE_LINES: u64 = 100;
const MAX_HEADER_LINES: u64 = 64;

/// A CSV file whose header has been read.
pub(crate) struct Table {
    header: Header,
    layout: Layout,
    /// The row that was read to see whether it is a further sibling.
    ahead: Option<Cells>,
    /// What must precede rows for them to be read as they are here.
    pub(crate) preamble: Bytes,
    pub(crate) skipped_lines: u64,
}

enum Layout {
    Own(OwnColumns),
    Named(Columns),
}

struct Header {
    dialect: Dialect,
    /// The trimmed cells, with those that are empty.
    cells: Vec<String>,
    /// The cells that are not empty.
    names: Vec<String>,
}

/// A row with one cell for each name of the header, unless it has a fault.
struct Cells {
    line: u64,
    text: Bytes,
    split: Split,
}

impl Table {
    /// Reads up to the header. Returns `None` if the input has only empty rows.
    pub(crate) fn open<R: Read>(
        source: &mut Source<R>,
        options: &Options,
    ) -> Result<Option<Self>, Error> {
        let mut preamble = BOM.as_bytes().to_vec();
        let mut delimiter = options.delimiter.map(char::from);
        let mut skipped_lines = 0;
        // The likeliest header, which is shown if no row has the key: the widest row, up to the first
        // one that a later row fits.
        let mut widest: Option<(u64, Header, Split)> = None;
        let mut is_fitted = false;

        while skipped_lines <= MAX_TITLE_LINES
            && let Some(line) = source.peek_filled()?
        {
            if let Some(declared) = declared_delimiter(&source.text(&line).0) {
                delimiter.get_or_insert(declared);
                preamble.extend_from_slice(&source.take(line.end, 1).1);
                continue;
            }

            let (header, split) = Header::peek(source, delimiter, options)?;
            if header.has_key(options) {
                let (line, text) = source.take(split.end, split.lines);
                preamble.extend_from_slice(&text);
                let layout = split.fault.map_or_else(|| header.layout(options), Err);
                return Ok(Some(Self {
                    layout: layout.map_err(|cause| Error::at(line, cause))?,
                    header,
                    ahead: None,
                    preamble: preamble.into(),
                    skipped_lines,
                }));
            }

            let (line, _) = source.take(line.end, 1);
            skipped_lines += u64::from(!header.names.is_empty());
            let width = widest.as_ref().map_or(0, |(_, other, _)| other.names.len());
            is_fitted |= width > 1 && header.cells.len() == width;
            if !is_fitted && header.names.len() > width {
                widest = Some((line, header, split));
            }
        }

        let Some((line, header, split)) = widest else {
            return Ok(None);
        };
        let cause = match &options.key {
            Some(key) => columns::missing(&header.names, key, "--key"),
            None => columns::not_an_export(&header.names),
        };
        Err(Error::at(
            line,
            match split.fault {
                Some(fault) => format!("{cause}; also, {fault}"),
                None if header.names.len() == 1 => {
                    format!("{cause}, and check --delimiter and --format")
                }
                None => cause,
            },
        ))
    }

    pub(crate) fn next<R: Read>(&mut self, source: &mut Source<R>) -> Result<Option<Row>, Error> {
        let any_unnamed = matches!(&self.layout, Layout::Named(columns) if columns.value.is_some());
        let first = match self.ahead.take() {
            None => self.header.next(source, any_unnamed)?,
            ahead => ahead,
        };
        let Some(Cells {
            line,
            mut text,
            split,
        }) = first
        else {
            return Ok(None);
        };

        let record = match &self.layout {
            Layout::Named(columns) => match split.fault {
                Some(fault) => Err(fault),
                None => columns.record(&self.header.names, &split.cells),
            },
            Layout::Own(columns) => {
                let mut siblings = vec![split];
                while let Some(next) = self.header.next(source, false)? {
                    if !columns.is_sibling(&siblings[0], &next.split) {
                        self.ahead = Some(next);
                        break;
                    }
                    let mut joined = Vec::from(text);
                    joined.extend_from_slice(&next.text);
                    text = joined.into();
                    if text.len() > MAX_ROW_BYTES {
                        return Err(too_long(line));
                    }
                    siblings.push(next.split);
                }
                columns.record(siblings)
            }
        };
        Ok(Some(Row { line, text, record }))
    }
}

impl Header {
    /// Splits the first row at the delimiter that yields the key column, and the most names.
    fn peek<R: Read>(
        source: &mut Source<R>,
        delimiter: Option<char>,
        options: &Options,
    ) -> Result<(Self, Split), Error> {
        let mut split_at = |delimiter| {
            let dialect = Dialect {
                delimiter,
                spaced: false,
            };
            Split::peek(source, dialect, MAX_HEADER_LINES)
                .map(|split| (Self::new(delimiter, &split.cells), split))
        };
        if let Some(delimiter) = delimiter {
            return split_at(delimiter);
        }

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

    fn new(delimiter: char, cells: &[String]) -> Self {
        let spaced = cells.iter().skip(1).any(|cell| cell.starts_with(' '));
        let cells: Vec<_> = cells.iter().map(|cell| cell.trim().to_owned()).collect();
        Self {
            dialect: Dialect { delimiter, spaced },
            names: cells
                .iter()
                .filter(|cell| !cell.is_empty())
                .cloned()
                .collect(),
            cells,
        }
    }

    fn has_key(&self, options: &Options) -> bool {
        columns::find(&self.names, options.key.as_deref().unwrap_or("key")).is_some()
    }

    fn layout(&self, options: &Options) -> Result<Layout, String> {
        columns::check_distinct(&self.names)?;
        match &options.key {
            Some(key) => Columns::new(&self.names, key, options).map(Layout::Named),
            None => OwnColumns::new(&self.names)
                .map(Layout::Own)
                .ok_or_else(|| columns::not_an_export(&self.names)),
        }
    }

    /// Reads the next row that is neither empty nor this header again.
    fn next<R: Read>(
        &self,
        source: &mut Source<R>,
        any_unnamed: bool,
    ) -> Result<Option<Cells>, Error> {
        while source.peek_filled()?.is_some() {
            let mut split = Split::peek(source, self.dialect, u64::MAX)?;
            let (line, text) = source.take(split.end, split.lines);
            if split.is_blank() || split.cells.iter().map(|cell| cell.trim()).eq(&self.cells) {
                continue;
            }
            split.fault = split
                .fault
                .or_else(|| self.misfit(&split.cells, any_unnamed));
            if split.lines > 1
                && let Some(fault) = &mut split.fault
            {
                *fault += &format!(" (quotes join lines {line} to {})", source.line - 1);
            }
            let mut header = self.cells.iter();
            split
                .cells
                .retain(|_| header.next().is_some_and(|name| !name.is_empty()));
            return Ok(Some(Cells { line, text, split }));
        }
        Ok(None)
    }

    /// Returns the cause if the cells do not fit the columns. `any_unnamed` allows content in
    /// a column without a name, before the last named one.
    fn misfit(&self, cells: &[String], any_unnamed: bool) -> Option<String> {
        let width = self
            .cells
            .iter()
            .rposition(|name| !name.is_empty())
            .map_or(0, |last| last + 1);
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
                 quote cells that contain {:?}",
                self.dialect.delimiter
            ));
        }

        let lost = |(name, cell): (&String, &String)| name.is_empty() && !cell.trim().is_empty();
        let column = self
            .cells
            .iter()
            .zip(cells)
            .position(lost)
            .filter(|_| !any_unnamed)?;
        Some(format!(
            "column {} has content but no name; name it in the header",
            column + 1
        ))
    }
}

/// Returns the delimiter of a line such as `sep=;`, which Excel reads.
fn declared_delimiter(line: &str) -> Option<char> {
    let line = line.trim_matches('"');
    let mut rest = line
        .strip_prefix("sep=")
        .or_else(|| line.strip_prefix("SEP="))?
        .chars();
    rest.next()
        .filter(|&delimiter| rest.all(|c| c == delimiter || c == ' '))
}

impl Field for String {
    fn as_key(&self) -> Option<String> {
        Some(self.clone())
    }

    fn as_value(&self) -> Result<Value, String> {
        Ok(columns::text_value(self.clone()))
    }

    fn write_json(&self, out: &mut Vec<u8>) -> serde_json::Result<()> {
        serde_json::to_writer(out, self)
    }
}
