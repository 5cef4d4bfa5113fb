//! The entry point for reading a file to import. It detects whether the file is CSV or JSON Lines,
//! and returns its rows as records.

use std::io::Read;

use bytes::Bytes;

use crate::{
    BOM, Error, Format, Options, Record, Row, Warning, csv::Table, decoder::Decoder, json,
    sort_numbers::whole_digits, source::Source, warning,
};

/// An iterator over the rows of a file or pipe. It buffers the input, and ends after an error.
pub struct Reader<R> {
    source: Source<R>,
    options: Options,
    format: Format,
    /// `None` for JSON Lines, and for an input without rows.
    table: Option<Table>,
    /// Whether a copy of some rows needs a byte-order mark.
    needs_mark: bool,
    failed: bool,
}

impl<R: Read> Reader<R> {
    /// Detects the format, and reads up to the first row.
    ///
    /// # Errors
    ///
    /// Fails if an option is wrong, or the beginning of the input does not fit the options.
    pub fn new(input: R, options: &Options) -> Result<Self, Error> {
        check(options).map_err(|cause| Error::Options(cause.into()))?;
        let decoder = Decoder::new(input, options.encoding.as_deref())?;
        let needs_mark = decoder.needs_mark();
        let mut source = Source::new(decoder);

        let mut format = options.format.unwrap_or_default();
        let mut table = None;
        if let Some(line) = source.peek_filled()? {
            let (first, _) = source.text(&line);
            if options.format.is_none() && (needs_csv(options) || !json::resembles(&first)) {
                format = Format::Csv;
            }
            match format {
                Format::JsonLines => json::check_first(&first, options)
                    .map_err(|cause| Error::at(source.line, cause))?,
                Format::Csv => table = Table::open(&mut source, options)?,
            }
        }
        Ok(Self {
            source,
            options: options.clone(),
            format,
            table,
            needs_mark,
            failed: false,
        })
    }

    fn next_row(&mut self) -> Result<Option<Row>, Error> {
        let next = match &mut self.table {
            Some(table) => table.next(&mut self.source)?.map(|row| (row, false)),
            None => json::next(&mut self.source, &self.options)?,
        };
        let Some((mut row, is_json_number)) = next else {
            return Ok(None);
        };

        if self.options.sort.is_some() {
            self.order_sort_key(&mut row, is_json_number)?;
        }
        Ok(Some(row))
    }

    /// Pads the sort key of a row, or checks that it keeps the order of numbers.
    fn order_sort_key(&mut self, row: &mut Row, is_json_number: bool) -> Result<(), Error> {
        let Ok(Record {
            sort: Some(sort), ..
        }) = &mut row.record
        else {
            return Ok(());
        };

        let numbers = &mut self.options.sort_numbers;
        let is_number = is_json_number || whole_digits(sort).is_some();
        if is_number && numbers.misorders(sort) {
            let line = row.line;
            if is_json_number {
                let number = String::from_utf8_lossy(sort).into();
                return Err(Error::SortOrder { line, number });
            }
            self.source.warnings.add(line, warning::SORT_ORDER);
        }

        if let Err(cause) = numbers.pad(sort) {
            row.record = Err(cause);
        }
        Ok(())
    }
}

impl<R> Reader<R> {
    /// Returns the format, as given or detected.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns what must precede the texts of rows to make a file of them: a byte-order mark if the
    /// input has one or was converted, and for CSV its `sep=` line and its header.
    pub fn header(&self) -> Bytes {
        let mark = if self.needs_mark { BOM } else { "" };
        let preamble = self.table.as_ref().map(|table| &table.preamble[..]);
        [mark.as_bytes(), preamble.unwrap_or_default()]
            .concat()
            .into()
    }

    /// Returns the options for a further file, whose sort keys must fit those so far.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Returns the number of lines above the header that are not empty, such as a title.
    pub fn skipped_lines(&self) -> u64 {
        self.table.as_ref().map_or(0, |table| table.skipped_lines)
    }

    /// Returns the warnings about the rows so far, one for each cause.
    pub fn warnings(&self) -> &[Warning] {
        &self.source.warnings.0
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = Result<Row, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let row = self.next_row();
        self.failed = row.is_err();
        row.transpose()
    }
}

fn needs_csv(options: &Options) -> bool {
    options.no_quotes || !options.columns.is_empty()
}

fn check(options: &Options) -> Result<(), &'static str> {
    let columns = [&options.sort, &options.value, &options.expires];
    if options.key.is_none() && columns.iter().any(|column| column.is_some()) {
        return Err("--sort, --value and --expires need the key's column too; pass --key COLUMN");
    }
    if matches!(options.delimiter, Some(b'"' | b'\r' | b'\n' | 0x80..)) {
        return Err("--delimiter must be an ASCII character other than a quote or a line end");
    }
    if options.format == Some(Format::JsonLines) && needs_csv(options) {
        return Err("--columns and --no-quotes apply only to CSV; leave them out, or --format");
    }
    Ok(())
}
