//! Writes and reads the CSV format of `dynamokv export`.
//!
//! Each sibling of a key has its own row. These rows are consecutive, and the column `sibling`
//! numbers them from 1. For counters, sets and maps, see `element_csv`.

use std::{
    fmt::Display,
    io::{self, Write},
    time::{Duration, UNIX_EPOCH},
};

use crate::{
    Element, Expiry, Kind, Record, Value,
    cell::{bare, escape, expiry, key, optional},
    columns::{are_among, find},
    element_csv,
    error::quoted,
    expiry::END_OF_DATES_MS,
    split::Split,
};

pub(crate) const HEADER: [&str; 6] = ["key", "sort", "value", "content_type", "expires", "sibling"];

pub(crate) fn write(
    out: &mut impl Write,
    record: &Record,
    values: &[&Value],
    delimiter: char,
) -> io::Result<()> {
    let rows = (1u64..).zip(values.iter().copied());
    write_rows(out, &record.key, record.sort.as_deref(), rows, delimiter)
}

pub(crate) fn write_element(
    out: &mut impl Write,
    key: &[u8],
    element: &Element,
    delimiter: char,
) -> io::Result<()> {
    let name = matches!(element.kind, Kind::Set | Kind::Map).then_some(&element.name[..]);
    let rows = element_csv::labelled_rows(element);
    let rows = rows.iter().map(|(label, value)| (label, value));
    write_rows(out, key, name, rows, delimiter)
}

/// Each value comes with its cell for the column `sibling`.
fn write_rows<'a>(
    out: &mut impl Write,
    key: &[u8],
    sort: Option<&[u8]>,
    rows: impl Iterator<Item = (impl Display, &'a Value)>,
    delimiter: char,
) -> io::Result<()> {
    let optional = |bytes: Option<&[u8]>| {
        bytes
            .map(|bytes| escape(bytes, delimiter).into_owned())
            .unwrap_or_default()
    };
    let key = escape(key, delimiter);
    let sort = optional(sort);
    for (sibling, value) in rows {
        let content = if value.bytes.is_empty() {
            "".into()
        } else {
            escape(&value.bytes, delimiter)
        };
        let content_type = optional(value.content_type.as_deref().map(str::as_bytes));
        for cell in [&*key, &sort, &content, &content_type] {
            write!(out, "{cell}{delimiter}")?;
        }
        // The apostrophe keeps a spreadsheet from converting the time.
        match value.expiry {
            Expiry::At(ms @ ..END_OF_DATES_MS) => {
                let time = UNIX_EPOCH + Duration::from_millis(ms);
                write!(out, "'{}", humantime::format_rfc3339_millis(time))?;
            }
            Expiry::At(ms) => write!(out, "'{ms}ms")?,
            Expiry::Never | Expiry::Unstated => {}
        }
        write!(out, "{delimiter}{sibling}\r\n")?;
    }
    Ok(())
}

pub(crate) fn has_all_columns(names: &[String]) -> bool {
    HEADER.iter().all(|column| find(names, column).is_some())
}

/// The indexes of the columns of an export.
#[derive(Clone, Copy)]
pub(crate) struct OwnColumns {
    key: usize,
    sort: Option<usize>,
    value: usize,
    content_type: Option<usize>,
    expires: Option<usize>,
    sibling: Option<usize>,
}

impl OwnColumns {
    /// Returns `None` if a required column is missing. Only a whole export may have unknown ones.
    pub(crate) fn new(names: &[String]) -> Option<Self> {
        (are_among(names, &HEADER) || has_all_columns(names)).then_some(Self {
            key: find(names, "key")?,
            sort: find(names, "sort"),
            value: find(names, "value")?,
            content_type: find(names, "content_type"),
            expires: find(names, "expires"),
            sibling: find(names, "sibling"),
        })
    }

    pub(crate) fn has_siblings(&self) -> bool {
        self.sibling.is_some()
    }

    /// Returns the cells that the rows of one record have in common.
    fn address<'a>(&self, row: &'a Split) -> [Option<&'a String>; 2] {
        [Some(self.key), self.sort].map(|column| row.cells.get(column?))
    }

    /// Returns the cell in the column `sibling`: a number, which is 1 by default, or the label that
    /// gives the type of a counter, set or map.
    fn number<'a>(&self, row: &'a Split) -> &'a str {
        let cell = self.sibling.and_then(|column| row.cells.get(column));
        cell.map(|cell| bare(cell))
            .filter(|number| !number.is_empty())
            .unwrap_or("1")
    }
}

/// The consecutive rows of one record. Each becomes a value at once, since its cells can take many
/// times the memory of its text.
pub(crate) struct Siblings {
    columns: OwnColumns,
    /// The cells of the first row for the key and the sort key.
    address: [Option<String>; 2],
    /// The cell of the first row in the column `sibling`.
    first_number: String,
    /// The cells in the column `sibling` that name a type instead of a number.
    labels: Vec<String>,
    record: Record,
    /// The cause for which the first bad row is bad.
    fault: Option<String>,
}

impl Siblings {
    pub(crate) fn new(columns: OwnColumns, first: Split) -> Self {
        let mut siblings = Self {
            columns,
            address: columns.address(&first).map(Option::<&String>::cloned),
            first_number: columns.number(&first).to_owned(),
            labels: Vec::new(),
            record: Record::default(),
            fault: None,
        };
        siblings.push(first);
        siblings
    }

    /// Returns whether a row belongs to this record: as a further sibling, or as the number of an
    /// element whose bytes were in the first row.
    pub(crate) fn is_continued_by(&self, row: &Split) -> bool {
        let follows = match self.columns.number(row) {
            "1" => false,
            label if element_csv::is_label(label) => {
                // A third row repeats the number, and is a record of its own like any repeated row.
                self.labels.len() < 2 && element_csv::are_halves(&self.first_number, label)
            }
            _ => !element_csv::is_label(&self.first_number),
        };
        follows && self.columns.address(row) == self.address.each_ref().map(Option::as_ref)
    }

    pub(crate) fn push(&mut self, row: Split) {
        if self.fault.is_none() {
            self.fault = self.convert(row).err();
        }
    }

    fn convert(&mut self, mut row: Split) -> Result<(), String> {
        if let Some(fault) = row.fault {
            return Err(fault);
        }

        let columns = self.columns;
        let number = columns.number(&row);
        let expected = self.record.values.len() + 1;
        if element_csv::is_label(number) {
            self.labels.push(number.to_owned());
        } else if number.parse() != Ok(expected) {
            return Err(format!(
                "the sibling is {} where {expected} is due; \
                 keep the rows of a key together, numbered from 1",
                quoted(number)
            ));
        }

        self.record.key = key(&mut row, columns.key)?;
        self.record.sort = optional(&mut row, columns.sort, "sort key")?;
        self.record.values.push(Value {
            bytes: optional(&mut row, Some(columns.value), "value")?.unwrap_or_default(),
            content_type: optional(&mut row, columns.content_type, "content type")?
                .map(|bytes| String::from_utf8(bytes.into()))
                .transpose()
                .map_err(|_| "the content type is not UTF-8; write it as text")?,
            expiry: columns
                .expires
                .map_or(Ok(Expiry::Unstated), |column| expiry(&row.take(column)))?,
        });
        Ok(())
    }

    pub(crate) fn record(self) -> Result<Record, String> {
        match self.fault {
            Some(fault) => Err(fault),
            None if self.labels.is_empty() => Ok(self.record),
            None => element_csv::from_labelled(&self.labels, self.record),
        }
    }
}
