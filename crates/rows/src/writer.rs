//! Writes an export.

use std::io::{self, BufWriter, Write};

use crate::{BOM, Format, Record, own_csv, own_json};

/// A writer of records. It buffers the output.
#[derive(Debug)]
pub struct Writer<W: Write> {
    out: BufWriter<W>,
    format: Format,
}

impl<W: Write> Writer<W> {
    /// Begins a file: CSV with a byte-order mark and the header. Fails if the output does.
    pub fn new(out: W, format: Format) -> io::Result<Self> {
        let mut out = BufWriter::with_capacity(64 << 10, out);
        if format == Format::Csv {
            write!(out, "{BOM}{}\r\n", own_csv::HEADER)?;
        }
        Ok(Self { out, format })
    }

    /// Writes a record, or nothing if it has no values. Fails if the output does.
    ///
    /// The values are sorted, so that equal data gives equal files.
    pub fn write(&mut self, record: &Record) -> io::Result<()> {
        let mut values: Vec<_> = record.values.iter().collect();
        values.sort_unstable();
        match self.format {
            _ if values.is_empty() => Ok(()),
            Format::JsonLines => own_json::write(&mut self.out, record, &values),
            Format::Csv => own_csv::write(&mut self.out, record, &values),
        }
    }

    /// Flushes the output, and returns it. Fails if the output does.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.flush()?;
        Ok(self.out.into_inner()?)
    }
}
