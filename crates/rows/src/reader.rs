//! Reads a file of either format.

use std::io::Read;

use bytes::Bytes;

use crate::{
    Error, Format, Options, Row, Warning, csv::Table, decoder::Decoder, json, source::Source,
};

/// An iterator over the rows of a file or pipe. It buffers the input, and ends after an error.
pub struct Reader<R> {
    source: Source<R>,
    options: Options,
    format: Format,
    /// `None` for JSON Lines, and for an input without rows.
    table: Option<Table>,
    failed: bool,
}

impl<R: Read> Reader<R> {
    /// Detects the encoding and the format, and reads up to the first row.
    ///
    /// # Errors
    ///
    /// Fails if an option is wrong, or the beginning of the input does not fit the options.
    pub fn new(input: R, options: &Options) -> Result<Self, Error> {
        check(options).map_err(|cause| Error::Options(cause.into()))?;
        let mut source = Source::new(Decoder::new(input, options.encoding.as_deref())?);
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
            failed: false,
        })
    }
}

impl<R> Reader<R> {
    /// Returns the format, as given or detected.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns what must precede the texts of rows to make a file of them: for CSV a byte-order
    /// mark, the `sep=` line if there is one, and the header; for JSON Lines nothing.
    pub fn header(&self) -> Bytes {
        self.table
            .as_ref()
            .map(|table| table.preamble.clone())
            .unwrap_or_default()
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
        let row = match &mut self.table {
            Some(table) => table.next(&mut self.source),
            None => json::next(&mut self.source, &self.options),
        };
        self.failed = row.is_err();
        row.transpose()
    }
}

fn needs_csv(options: &Options) -> bool {
    options.no_quotes || !options.columns.is_empty()
}

fn check(options: &Options) -> Result<(), &'static str> {
    if options.key.is_none() && (options.sort.is_some() || options.value.is_some()) {
        return Err("--sort and --value need the key's column too; pass --key COLUMN");
    }
    if matches!(options.delimiter, Some(b'"' | b'\r' | b'\n' | 0x80..)) {
        return Err("--delimiter must be an ASCII character other than a quote or a line end");
    }
    if options.format == Some(Format::JsonLines) && needs_csv(options) {
        return Err("--columns and --no-quotes apply only to CSV; leave them out, or --format");
    }
    Ok(())
}
