//! Writes records as the file of `dynamokv export`, in JSON Lines or CSV.

use std::io::{self, BufWriter, Write};

use crate::{BOM, Format, Record, own_csv, own_json};

/// A writer of records. It buffers the output.
#[derive(Debug)]
pub struct Writer<W: Write> {
    out: BufWriter<W>,
    /// `None` for JSON Lines.
    delimiter: Option<char>,
}

impl<W: Write> Writer<W> {
    /// Begins a file: CSV with a byte-order mark and the header. Fails if the output does.
    pub fn new(out: W, format: Format) -> io::Result<Self> {
        Self::begin(out, (format == Format::Csv).then_some(','))
    }

    /// Begins a file of CSV with tabs in place of commas. Fails if the output does.
    pub fn tab_separated(out: W) -> io::Result<Self> {
        Self::begin(out, Some('\t'))
    }

    fn begin(out: W, delimiter: Option<char>) -> io::Result<Self> {
        let mut out = BufWriter::with_capacity(64 << 10, out);
        if let Some(delimiter) = delimiter {
            let header = own_csv::HEADER.join(&delimiter.to_string());
            write!(out, "{BOM}{header}\r\n")?;
        }
        Ok(Self { out, delimiter })
    }

    /// Writes a record, or nothing if it is empty. Fails if the output does.
    ///
    /// The values are sorted, so that equal data gives equal files.
    pub fn write(&mut self, record: &Record) -> io::Result<()> {
        if let Some(element) = &record.element {
            let out = &mut self.out;
            return match self.delimiter {
                None => own_json::write_element(out, &record.key, element),
                Some(delimiter) => own_csv::write_element(out, &record.key, element, delimiter),
            };
        }

        let mut values: Vec<_> = record.values.iter().collect();
        values.sort_unstable();
        match self.delimiter {
            _ if values.is_empty() => Ok(()),
            None => own_json::write(&mut self.out, record, &values),
            Some(delimiter) => own_csv::write(&mut self.out, record, &values, delimiter),
        }
    }

    /// Flushes the output, and returns it. Fails if the output does.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.flush()?;
        Ok(self.out.into_inner()?)
    }
}
