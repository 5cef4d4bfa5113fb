//! Reads a CSV file for an import: finds its header, and turns the rows below it into records.
//!
//! A *title* is text above the header, which is skipped. A row's *fault* is the reason why its
//! cells cannot be trusted. It rejects that row, whereas an `Error` ends the file.

use std::io::{Read, Write};

use bytes::Bytes;

use crate::{
    Error, Options, Row, Value, cell,
    columns::{self, Columns, Field},
    element_csv::ElementColumns,
    header::{HEADER_REACH, Header, Title},
    limits::{MAX_ROW_BYTES, MAX_SIBLINGS},
    own_csv::{self, OwnColumns, Siblings},
    source::Source,
    split::{Reach, Split},
    warning,
};

const MAX_TITLE_LINES: u64 = 100;
/// What spreadsheets call a row of sums.
const TOTALS: [&str; 5] = ["total", "totals", "subtotal", "grand total", "sum"];
const JOINED_ROWS: &str = "the lines of a quoted cell look like rows; if they are, pass \
    --no-quotes, and otherwise put the names in the header in quotes";

/// A CSV file whose header has been read.
pub(crate) struct Table {
    header: Header,
    layout: Layout,
    reach: Reach,
    /// Whether the file has all columns of an export, whose quotes and escapes leave no doubt.
    is_export: bool,
    /// The row that was read to see whether it is a further sibling.
    ahead: Option<Result<Cells, Error>>,
    /// The `sep=` line and the header, which a copy of some rows needs to be read in the same way.
    pub(crate) preamble: Vec<u8>,
    pub(crate) skipped_lines: u64,
}

/// How the columns of a file become records.
enum Layout {
    /// The format of an export.
    Own(OwnColumns),
    /// One row for each counter, member of a set, or field of a map.
    Elements(ElementColumns),
    /// Any table. The options name the column of the key.
    Named(Columns),
}

/// A row with one cell for each column of the header, unless it has a fault.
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
        if let Some(limit) = options.quoted_bytes_max {
            // A cell of quotes has twice its length, and its line has other cells.
            source.line_bytes_max = 2 * limit.min(MAX_ROW_BYTES) + (1 << 20);
        }

        let mut preamble = Vec::new();
        let mut title = Title::default();
        let mut delimiter = options.delimiter.map(char::from);
        let mut skipped_lines = 0;
        // The likeliest header, which is shown if no row has the key: the widest row, up to the first
        // one that a later row fits.
        let mut widest: Option<(u64, Header, Split)> = None;
        // Whether a later row has had as many cells as `widest`.
        let mut is_fitted = false;
        let mut line_with_key = None;

        while skipped_lines <= MAX_TITLE_LINES
            && let Some(line) = source.peek_filled()?
        {
            if let Some(declared) = declared_delimiter(&source.text(&line).0) {
                delimiter.get_or_insert(declared);
                let (_, text) = source.take(line.end, 1);
                // Only the first of these lines has an effect.
                if preamble.is_empty() {
                    preamble.extend_from_slice(&text);
                }
                continue;
            }

            if !options.columns.is_empty() {
                let header = Header::given(source, delimiter, options)?;
                let table = Self::new(header, preamble, skipped_lines, options);
                return table.map(Some).map_err(Error::Options);
            }

            let (header, split) = Header::peek(source, 0, HEADER_REACH, delimiter, options)?;
            if header.has_key(options) && !header.is_title(source, &split, delimiter, options)? {
                // A row above is as wide as this one, so it may be the header and this row data.
                if !title.is_narrower_than(&header) {
                    line_with_key = Some(source.line);
                    break;
                }

                let (line, text) = source.take(split.end, split.lines);
                preamble.extend_from_slice(&text);
                if header.dialect.spaced {
                    source.warnings.add(line, warning::SPACED);
                }

                let table = match split.fault {
                    Some(fault) => Err(fault),
                    None => Self::new(header, preamble, skipped_lines, options),
                };
                let table = table.map_err(|cause| Error::at(line, cause))?;
                if table.is_export && table.header.names.len() > own_csv::HEADER.len() {
                    source.warnings.add(line, warning::EXTRA_COLUMNS);
                }
                return Ok(Some(table));
            }

            // This line is not the header, so it counts as a part of the title.
            let (line, _) = source.take(line.end, 1);
            title.add(&header);
            skipped_lines += u64::from(!header.names.is_empty());
            let width = widest.as_ref().map_or(0, |(_, other, _)| other.names.len());
            is_fitted |= width > 1 && header.cells.len() == width;
            if !is_fitted && header.names.len() > width {
                widest = Some((line, header, split));
            }
        }

        // No header was found. The rest words the error.
        let Some((line, header, split)) = widest else {
            return Ok(None);
        };
        let cause = match &options.key {
            Some(key) if !header.has_key(options) => {
                columns::missing(&header.columns, key, "--key")
            }
            Some(_) => "this row or a later one may be the header".to_owned(),
            None => columns::not_an_export(&header.names),
        };
        if let Some(below) = line_with_key {
            let remedy = format!("if line {below} is the header, remove the lines above it");
            return Err(Error::at(line, format!("{cause}; {remedy}")));
        }
        Err(Error::at(
            line,
            match split.fault {
                Some(fault) => format!("{cause}; also, {fault}"),
                None if header.names.len() == 1 => {
                    format!("{cause}, and check --delimiter and --format")
                }
                None => format!("{cause}, or --columns if the file has no header"),
            },
        ))
    }

    fn new(
        header: Header,
        preamble: Vec<u8>,
        skipped_lines: u64,
        options: &Options,
    ) -> Result<Self, String> {
        columns::check_distinct(&header.names)?;
        let layout = match &options.key {
            Some(key) => {
                let mut columns = Columns::new(&header.columns, key, options)?;
                columns.unnamed = header.unnamed().collect();
                Layout::Named(columns)
            }
            None => OwnColumns::new(&header.cells)
                .map(Layout::Own)
                .or_else(|| ElementColumns::new(&header.cells).map(Layout::Elements))
                .ok_or_else(|| columns::not_an_export(&header.names))?,
        };

        Ok(Self {
            is_export: options.key.is_none() && own_csv::has_all_columns(&header.names),
            header,
            layout,
            reach: options
                .quoted_bytes_max
                .map_or(Reach::Lines(u64::MAX), Reach::Bytes),
            ahead: None,
            preamble,
            skipped_lines,
        })
    }

    pub(crate) fn next<R: Read>(&mut self, source: &mut Source<R>) -> Result<Option<Row>, Error> {
        let first = match self.ahead.take() {
            None => self.next_cells(source)?,
            ahead => ahead.transpose()?,
        };
        let Some(Cells { line, text, split }) = first else {
            return Ok(None);
        };

        let record = match &self.layout {
            Layout::Named(columns) => match split.fault {
                Some(fault) => Err(fault),
                None => columns.record(&self.header.columns, &split.cells),
            },
            Layout::Elements(columns) => columns.record(split),
            &Layout::Own(columns) => {
                let first = Cells { line, text, split };
                return self.with_siblings(source, columns, first).map(Some);
            }
        };
        Ok(Some(Row { line, text, record }))
    }

    /// Reads the rows that continue the record of `first`, and returns all as one.
    fn with_siblings<R: Read>(
        &mut self,
        source: &mut Source<R>,
        columns: OwnColumns,
        first: Cells,
    ) -> Result<Row, Error> {
        let line = first.line;
        let mut bytes = first.text.len();
        let mut texts = vec![first.text];
        let mut siblings = Siblings::new(columns, first.split);

        while let Some(next) = self.next_cells(source).transpose() {
            let next = match next {
                Ok(next) if siblings.is_continued_by(&next.split) => next,
                // The unread row may be a sibling, without which the record is incomplete.
                Err(error) if columns.has_siblings() => return Err(error),
                other => {
                    self.ahead = Some(other);
                    break;
                }
            };

            bytes += next.text.len();
            if texts.len() == MAX_SIBLINGS || bytes > MAX_ROW_BYTES {
                let mib = MAX_ROW_BYTES >> 20;
                let cause = format!(
                    "the column \"sibling\" continues this key in line {}, above the limit of \
                     {MAX_SIBLINGS} siblings or {mib} MiB; remove some, or give them sort keys",
                    next.line
                );
                return Err(Error::at(line, cause));
            }
            texts.push(next.text);
            siblings.push(next.split);
        }

        let text = match &texts[..] {
            [only] => only.clone(),
            all => all.concat().into(),
        };
        let record = siblings.record();
        Ok(Row { line, text, record })
    }

    /// Reads the next row that is neither empty nor the header again.
    fn next_cells<R: Read>(&self, source: &mut Source<R>) -> Result<Option<Cells>, Error> {
        let header = &self.header;
        while source.peek_filled()?.is_some() {
            let mut split = Split::peek(source, 0, header.dialect, self.reach)?;
            let (line, text) = source.take(split.end, split.lines);
            if split.is_blank() {
                if let Some(cause) = self.doubt_about_quotes(&split) {
                    source.warnings.add(line, cause);
                }
                continue;
            }
            if split.cells.iter().map(|cell| cell.trim()).eq(&header.cells) {
                source.warnings.add(line, warning::REPEATED_HEADER);
                continue;
            }

            split.fault = split.fault.or_else(|| header.misfit(&split.cells));
            if split.lines > 1 && self.are_rows(&String::from_utf8_lossy(&text)) {
                split.fault.get_or_insert_with(|| JOINED_ROWS.to_owned());
            }
            match &mut split.fault {
                Some(fault) if split.lines > 1 => {
                    *fault += &format!(" (quotes join lines {line} to {})", source.line - 1);
                }
                Some(_) => {}
                None => self.check(&split, |cause| source.warnings.add(line, cause)),
            }

            // An export writes CR as base64, so an editor has converted these line ends.
            if self.is_export
                && split.cells.iter().any(|cell| cell.contains('\r'))
                && split.fault.is_none()
            {
                source.warnings.add(line, warning::LINE_ENDS);
                for cell in &mut split.cells {
                    *cell = cell.replace("\r\n", "\n").replace('\r', "\n");
                }
            }
            return Ok(Some(Cells { line, text, split }));
        }
        Ok(None)
    }

    /// Warns of each way in which a row that fits the header may be misread.
    fn check(&self, split: &Split, mut warn: impl FnMut(&'static str)) {
        if let Some(cause) = self.doubt_about_quotes(split) {
            warn(cause);
        }

        let cells = &split.cells;
        let mut unnamed = self
            .header
            .unnamed()
            .filter(|&column| !cells[column].trim().is_empty());
        match &self.layout {
            Layout::Own(_) | Layout::Elements(_) => {
                if unnamed.next().is_some() {
                    warn(warning::UNNAMED_LEFT_OUT);
                }
                let may_be_text = !self.is_export && matches!(self.layout, Layout::Own(_));
                if may_be_text && cells.iter().any(|text| cell::is_escaped(text)) {
                    warn(warning::UNESCAPED);
                }
            }
            Layout::Named(columns) => {
                if unnamed.any(|column| columns.is_in_object(column)) {
                    warn(warning::UNNAMED_KEPT);
                }
                if columns
                    .keys()
                    .any(|column| columns::is_spaced(&cells[column]))
                {
                    warn(warning::KEY_TRIMMED);
                }

                let first = cells[0].trim().trim_end_matches(':');
                if TOTALS.iter().any(|total| first.eq_ignore_ascii_case(total)) {
                    warn(warning::TOTAL);
                }
            }
        }
    }

    /// Returns whether the lines that quotes have joined are more likely rows than the text of a cell.
    /// Only tab-separated text leaves that open, since RFC 4180 does not cover it.
    fn are_rows(&self, text: &str) -> bool {
        let header = &self.header;
        if self.is_export || header.has_quotes || header.dialect.delimiter != '\t' {
            return false;
        }

        // A doubled quote is a sign of correct quoting.
        let is_row =
            |line: &str| line.split('\t').count() == header.cells.len() && !line.contains("\"\"");

        // One row in ten may be invalid by itself.
        let lines = text.split(['\n', '\r']).filter(|line| !line.is_empty());
        let fits: Vec<bool> = lines.map(is_row).collect();
        let misfits = fits.iter().filter(|fits| !**fits).count();
        matches!(fits[..], [true, .., true]) && misfits * 10 <= fits.len()
    }

    /// Returns a warning if the quotes of a row may have been meant as plain text.
    fn doubt_about_quotes(&self, split: &Split) -> Option<&'static str> {
        if self.is_export || !split.has_quotes {
            return None;
        }

        // Two stray quotes leave a row of the right width only if they enclose the delimiters of
        // whole rows.
        let delimiter = self.header.dialect.delimiter;
        let could_be_rows = |cell: &String| {
            cell.contains(['\n', '\r'])
                && cell.split(delimiter).count() >= self.header.columns.len()
        };
        if split.lines > 1 && split.cells.iter().any(could_be_rows) {
            return Some(warning::JOINED);
        }

        // Spreadsheets quote tab-separated text, and databases do not.
        (delimiter == '\t' && !self.header.has_quotes).then_some(warning::UNQUOTED)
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
        Some(self.trim().to_owned())
    }

    fn as_time(&self) -> String {
        self.clone()
    }

    fn as_value(&self) -> Result<Value, String> {
        Ok(columns::text_value(self.clone()))
    }

    fn write_json(&self, out: &mut impl Write) -> serde_json::Result<()> {
        serde_json::to_writer(out, self)
    }
}
