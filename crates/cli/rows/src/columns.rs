//! Turns a row of an arbitrary table, in CSV or JSON Lines, into a record to import.
//!
//! The options name the column of the key, and perhaps those of the sort key, the value and the
//! expiry. Without a column for the value, the value is a JSON object of all columns but the keys.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use bytes::Bytes;

use crate::{
    Expiry, Options, Record, TimeUnit, Value,
    error::quoted,
    expiry,
    limits::{BoundedValue, MAX_ROW_BYTES},
};

/// A cell of CSV, or a field of JSON.
pub(crate) trait Field {
    /// Returns the text that serves as a key, or `None` if the field cannot be one.
    fn as_key(&self) -> Option<String>;
    /// Returns the text that may be a time; it is empty if the field has none.
    fn as_time(&self) -> String;
    /// Returns the field as a value of its own.
    fn as_value(&self) -> Result<Value, String>;
    /// Appends the field as JSON.
    fn write_json(&self, out: &mut impl Write) -> serde_json::Result<()>;
}

/// The indexes of the columns that the options name.
pub(crate) struct Columns {
    key: usize,
    pub(crate) sort: Option<usize>,
    value: Option<usize>,
    expires: Option<usize>,
    expires_unit: Option<TimeUnit>,
    /// The columns without a name in the header. The JSON object leaves them out where they are
    /// empty.
    pub(crate) unnamed: BTreeSet<usize>,
}

impl Columns {
    pub(crate) fn new(names: &[String], key: &str, options: &Options) -> Result<Self, String> {
        let index_of =
            |name: &str, option| find(names, name).ok_or_else(|| missing(names, name, option));
        let optional = |name: &Option<String>, option| {
            name.as_deref()
                .map(|name| index_of(name, option))
                .transpose()
        };
        Ok(Self {
            key: index_of(key, "--key")?,
            sort: optional(&options.sort, "--sort")?,
            value: optional(&options.value, "--value")?,
            expires: optional(&options.expires, "--expires")?,
            expires_unit: options.expires_unit,
            unnamed: BTreeSet::new(),
        })
    }

    /// Returns the indexes of the key and the sort key.
    pub(crate) fn keys(&self) -> impl Iterator<Item = usize> {
        [self.key].into_iter().chain(self.sort)
    }

    /// Returns whether the value is an object that has this column.
    pub(crate) fn is_in_object(&self, column: usize) -> bool {
        self.value.is_none() && self.keys().all(|key| key != column)
    }

    /// Returns the record of a row, given as the name and the field of each column.
    pub(crate) fn record(&self, names: &[String], fields: &[impl Field]) -> Result<Record, String> {
        let key_of = |column: usize, what| {
            let name = &names[column];
            match fields[column].as_key() {
                Some(text) if text.trim().is_empty() => {
                    Err(format!("the {what} {name:?} is empty; fill it in"))
                }
                Some(text) => Ok(Bytes::from(text)),
                None => Err(format!(
                    "the {what} {name:?} must be a string or a number; name a field inside an \
                     object as OUTER.INNER"
                )),
            }
        };
        let key = key_of(self.key, "key")?;
        let sort = self
            .sort
            .map(|column| key_of(column, "sort key"))
            .transpose()?;

        let mut value = match self.value {
            Some(column) => fields[column].as_value()?,
            None => json_value(
                self.object(names, fields)
                    .map_err(|error| error.to_string())?,
            ),
        };
        if let Some(column) = self.expires {
            value.expiry = expiry::of_field(&fields[column].as_time(), self.expires_unit)?;
        }

        Ok(Record {
            element: None,
            key,
            sort,
            values: vec![value],
        })
    }

    /// Returns the columns other than the keys as a JSON object.
    fn object(&self, names: &[String], fields: &[impl Field]) -> io::Result<Vec<u8>> {
        let mut out = BoundedValue::new(MAX_ROW_BYTES);
        out.write_all(b"{")?;
        for (column, (name, field)) in names.iter().zip(fields).enumerate() {
            let is_padding = self.unnamed.contains(&column)
                && field.as_key().is_some_and(|text| text.is_empty());
            if is_padding || !self.is_in_object(column) {
                continue;
            }
            if out.bytes.len() > 1 {
                out.write_all(b",")?;
            }
            serde_json::to_writer(&mut out, name)?;
            out.write_all(b":")?;
            field.write_json(&mut out)?;
        }
        out.write_all(b"}")?;
        Ok(out.bytes)
    }
}

/// Returns whether a text has white space around other characters.
pub(crate) fn is_spaced(text: &str) -> bool {
    (1..text.len()).contains(&text.trim().len())
}

pub(crate) fn text_value(text: String) -> Value {
    Value {
        bytes: text.into(),
        ..Value::default()
    }
}

pub(crate) fn json_value(json: Vec<u8>) -> Value {
    Value {
        bytes: json.into(),
        content_type: Some("application/json".into()),
        expiry: Expiry::Unstated,
    }
}

/// Returns the index of a name: spelled exactly, or else trimmed and in any case.
pub(crate) fn find(names: &[String], wanted: &str) -> Option<usize> {
    names.iter().position(|name| name == wanted).or_else(|| {
        let wanted = wanted.trim().to_lowercase();
        names
            .iter()
            .position(|name| name.trim().to_lowercase() == wanted)
    })
}

/// Returns whether each name that is not empty is one of the known ones.
pub(crate) fn are_among(names: &[String], known: &[&str]) -> bool {
    let found = known.iter().filter_map(|name| find(names, name)).count();
    found == names.iter().filter(|name| !name.is_empty()).count()
}

pub(crate) fn check_distinct(names: &[String]) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    match names.iter().find(|name| !seen.insert(*name)) {
        Some(name) => Err(format!(
            "the name {} occurs twice; rename one of them",
            quoted(name)
        )),
        None => Ok(()),
    }
}

pub(crate) fn missing(names: &[String], wanted: &str, option: &str) -> String {
    format!(
        "no column or field is named {wanted:?}; found {}; \
         pass one of them to {option}",
        list(names)
    )
}

pub(crate) fn not_an_export(names: &[String]) -> String {
    format!(
        "the file is not in the format of an export; found {}; if it was one, restore its names, \
         and otherwise pass --key COLUMN to name the key",
        list(names)
    )
}

/// Lists names, cut so that a file of the wrong kind does not fill the screen.
fn list(names: &[String]) -> String {
    const SHOWN: usize = 40;
    let shown = names
        .iter()
        .take(SHOWN)
        .map(|name| quoted(name))
        .collect::<Vec<_>>()
        .join(", ");
    match names.len() {
        0 => "none".into(),
        1..=SHOWN => shown,
        count => format!("{shown} and {} more", count - SHOWN),
    }
}
