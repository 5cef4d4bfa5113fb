//! Writes and reads counters, sets and maps as CSV.
//!
//! An *element* is a counter, a member of a set, or a field of a map. There are two layouts:
//!
//! - An export writes its header before it has seen any record, and programs rely on its six
//!   columns. So the type of an element is a *label* in the column `sibling`, which otherwise has a
//!   number. Earlier releases reject such a row. An element that has both bytes and a number takes
//!   two rows, its *halves*.
//! - Other files can have [columns for elements](ElementColumns), and one row for each element.

use bytes::Bytes;

use crate::{
    Element, Expiry, Kind, Record, Value,
    cell::{bare, expiry, key, optional},
    columns::{are_among, find},
    element::{NOT_PLAIN, Parts},
    error::quoted,
    split::Split,
};

/// The label of the row that has the number of a field. Other rows have the name of their type.
const MAP_COUNTER: &str = "map-counter";
/// The label of the row that has the bytes of a counter.
const STRING: &str = "string";
const COLUMNS: [&str; 7] = [
    "key", "type", "member", "field", "number", "value", "expires",
];

/// Returns the rows of an element in an export, each with its label for the column `sibling`.
pub(crate) fn labelled_rows(element: &Element) -> Vec<(&'static str, Value)> {
    let mut rows = Vec::new();

    if matches!(element.kind, Kind::Set | Kind::Expiry) || element.value.is_some() {
        let value = Value {
            bytes: element.value.clone().unwrap_or_default(),
            content_type: None,
            expiry: element.expiry,
        };
        let label = match element.kind {
            Kind::Counter => STRING,
            kind => kind.name(),
        };
        rows.push((label, value));
    }

    if let Some(number) = element.number {
        let label = match element.kind {
            Kind::Map => MAP_COUNTER,
            kind => kind.name(),
        };
        let value = Value {
            bytes: number.to_string().into(),
            ..Value::default()
        };
        rows.push((label, value));
    }
    rows
}

pub(crate) fn is_label(cell: &str) -> bool {
    cell == MAP_COUNTER || cell == STRING || Kind::named(cell).is_some()
}

/// Returns whether rows with these labels can be the bytes and the number of one element.
pub(crate) fn are_halves(first: &str, second: &str) -> bool {
    Kind::named(first) == Some(Kind::Map) && second == MAP_COUNTER
        || first == STRING && Kind::named(second) == Some(Kind::Counter)
}

/// Reverses [`labelled_rows`], whose rows were read as the siblings of an item.
pub(crate) fn from_labelled(labels: &[String], rows: Record) -> Result<Record, String> {
    let mut element: Option<Element> = None;

    for (label, value) in labels.iter().zip(rows.values) {
        let half = parts_of(label, rows.sort.clone(), value)?.element()?;
        match &mut element {
            // A second row is always the one with the number, as `are_halves` has checked.
            Some(first) => first.number = half.number,
            None => element = Some(half),
        }
    }
    Ok(Record {
        key: rows.key,
        element,
        ..Record::default()
    })
}

/// Converts one labelled row. `name` is its cell in the column `sort`: the member or the field.
fn parts_of(label: &str, name: Option<Bytes>, value: Value) -> Result<Parts, String> {
    if value.content_type.is_some() {
        return Err(NOT_PLAIN.into());
    }

    // Only the label `map-counter` leaves this `None`.
    let kind = Kind::named(label).or((label == STRING).then_some(Kind::Counter));
    let mut parts = Parts {
        kind: Some(kind.unwrap_or(Kind::Map).name().into()),
        field: name,
        expiry: value.expiry,
        ..Parts::default()
    };
    match kind {
        Some(Kind::Set) => {
            parts.member = parts.field.take();
            // A member has no value. An empty cell passes, and any other is refused later.
            parts.value = Some(value.bytes).filter(|bytes| !bytes.is_empty());
        }
        Some(Kind::Map | Kind::Expiry) => parts.value = Some(value.bytes),
        Some(Kind::Counter) if label == STRING => parts.value = Some(value.bytes),
        Some(Kind::Counter) | None => parts.number = Some(number(&value.bytes)?),
    }
    Ok(parts)
}

/// The indexes of the columns of a file in which each row is an element.
pub(crate) struct ElementColumns {
    key: usize,
    kind: usize,
    member: Option<usize>,
    field: Option<usize>,
    number: Option<usize>,
    value: Option<usize>,
    expires: Option<usize>,
}

impl ElementColumns {
    /// Returns `None` if a required column is missing, or one is unknown.
    pub(crate) fn new(names: &[String]) -> Option<Self> {
        let columns = Self {
            key: find(names, "key")?,
            kind: find(names, "type")?,
            member: find(names, "member"),
            field: find(names, "field"),
            number: find(names, "number"),
            value: find(names, "value"),
            expires: find(names, "expires"),
        };

        // Many tables have `key`, `type` and `value`, and mean something else.
        let has_element = columns
            .member
            .or(columns.field)
            .or(columns.number)
            .is_some();
        (has_element && are_among(names, &COLUMNS)).then_some(columns)
    }

    pub(crate) fn record(&self, mut row: Split) -> Result<Record, String> {
        if let Some(fault) = row.fault {
            return Err(fault);
        }

        let digits = optional(&mut row, self.number, "number")?;
        let parts = Parts {
            kind: Some(bare(&row.take(self.kind)).into()),
            member: optional(&mut row, self.member, "member")?,
            field: optional(&mut row, self.field, "field")?,
            number: digits.as_deref().map(number).transpose()?,
            value: optional(&mut row, self.value, "value")?,
            expiry: self
                .expires
                .map_or(Ok(Expiry::Unstated), |column| expiry(&row.take(column)))?,
        };
        Ok(Record {
            key: key(&mut row, self.key)?,
            element: Some(parts.element()?),
            ..Record::default()
        })
    }
}

fn number(cell: &[u8]) -> Result<i64, String> {
    let text = String::from_utf8_lossy(cell);
    text.trim().parse().map_err(|_| {
        let text = quoted(&text);
        format!("the number {text} is not a whole one of 64 bits; write digits, such as -1200")
    })
}
