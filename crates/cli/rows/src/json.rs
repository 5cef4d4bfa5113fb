//! Reads the rows of JSON Lines for an import. With `--key`, any objects are taken, and `columns`
//! makes records of their fields. Without it, `own_json` reads them as an export.

use std::{
    fmt,
    io::{Read, Write},
};

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::{
    Error, Options, Record, Row, Value,
    columns::{self, Columns, Field},
    error::describe,
    limits::{MAX_CELLS, MAX_FIELDS},
    other_formats, own_json,
    source::Source,
    warning,
};

/// The fields in which the Extended JSON of MongoDB wraps a string or a number.
const WRAPPERS: [&str; 8] = [
    "$oid",
    "$uuid",
    "$date",
    "$date.$numberLong",
    "$numberInt",
    "$numberLong",
    "$numberDouble",
    "$numberDecimal",
];

/// Returns whether a first line is JSON. A title such as `[Draft]` is not.
pub(crate) fn resembles(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with('{')
        || line.starts_with('[')
            // The first line of an array that goes on in later lines fails only at its end.
            && serde_json::from_str::<&RawValue>(line)
                .err()
                .is_none_or(|error| error.is_eof())
        || line.starts_with("[{")
}

/// Returns the cause if the first line shows that no row of the file can be read.
pub(crate) fn check_first(line: &str, options: &Options) -> Result<(), String> {
    let line = line.trim();
    if line.starts_with('[') {
        return Err(other_formats::of_array());
    }
    if !line.starts_with('{') {
        return Err(
            "the file is not JSON Lines; write one object a line, or pass --format csv".into(),
        );
    }
    match (Object::parse(line, options), &options.key) {
        (Err(error), _) if error.is_eof() && line.ends_with(['{', '[', ',']) => Err(
            "the file is pretty-printed JSON, not JSON Lines; convert it with `jq -c .`, or an \
             array with `jq -c '.[]'`"
                .into(),
        ),
        (Ok(object), Some(key)) => Columns::new(&object.names, key, options).map(drop),
        (Ok(Object { names, .. }), None) => match other_formats::of_fields(&names) {
            Some(cause) => Err(cause),
            None if own_json::resembles(&names) => Ok(()),
            None => Err(columns::not_an_export(&names)),
        },
        _ => Ok(()),
    }
}

/// Returns the next row, and whether its sort key is a JSON number.
pub(crate) fn next<R: Read>(
    source: &mut Source<R>,
    options: &Options,
) -> Result<Option<(Row, bool)>, Error> {
    let Some(line) = source.peek_filled()? else {
        return Ok(None);
    };
    let (text, fault) = source.text(&line);
    let read = fault.map_or_else(|| record(&text, options), Err);
    let is_number = matches!(read, Ok((_, true)));
    let record = read.map(|(record, _)| record);
    let (line, text) = source.take(line.end, 1);

    if options.key.is_some() && record.as_ref().is_ok_and(has_spaced_key) {
        source.warnings.add(line, warning::KEY_SPACED);
    }
    Ok(Some((Row { line, text, record }, is_number)))
}

fn has_spaced_key(record: &Record) -> bool {
    let mut keys = [&record.key].into_iter().chain(&record.sort);
    keys.any(|key| str::from_utf8(key).is_ok_and(columns::is_spaced))
}

/// Returns the record of a row, and whether its sort key is a number.
fn record(text: &str, options: &Options) -> Result<(Record, bool), String> {
    if !text.trim_start().starts_with('{') {
        return Err("the row is not a JSON object; write one object a line".into());
    }
    let Some(key) = &options.key else {
        return Ok((own_json::record(text)?, false));
    };

    let Object { names, fields } = Object::parse(text, options).map_err(describe)?;
    columns::check_distinct(&names)?;
    let columns = Columns::new(&names, key, options)?;
    let is_number = columns.sort.is_some_and(|sort| is_number(fields[sort]));
    Ok((columns.record(&names, &fields)?, is_number))
}

/// The fields of an object in their order, each with its exact text.
#[derive(Default)]
struct Object<'a> {
    names: Vec<String>,
    fields: Vec<&'a RawValue>,
}

impl<'a> Object<'a> {
    /// Parses a row. Each nested field that the options name is added under its path.
    fn parse(text: &'a str, options: &Options) -> serde_json::Result<Self> {
        let mut object: Self = serde_json::from_str(text)?;
        for path in [
            &options.key,
            &options.sort,
            &options.value,
            &options.expires,
        ]
        .into_iter()
        .flatten()
        {
            if columns::find(&object.names, path).is_none()
                && let Some(field) = object.get(path)
            {
                object.names.push(path.clone());
                object.fields.push(field);
            }
        }
        Ok(object)
    }

    /// Returns the field at a path such as `user.id`. A name that has the dots comes first.
    fn get(&self, path: &str) -> Option<&'a RawValue> {
        let field = |name| columns::find(&self.names, name).map(|index| self.fields[index]);
        field(path).or_else(|| {
            let (outer, inner) = path.split_once('.')?;
            let object: Self = serde_json::from_str(field(outer)?.get()).ok()?;
            columns::check_distinct(&object.names).ok()?;
            object.get(inner)
        })
    }
}

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Object<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, field)) = map.next_entry()? {
            let count = self.names.len();
            if count == MAX_FIELDS {
                return Err(de::Error::custom(format_args!(
                    "the object is above the limit of {MAX_FIELDS} fields; end it before the one"
                )));
            }
            // Repeated names compress to almost nothing, so a long list is checked before it doubles.
            if count >= MAX_CELLS && count.is_power_of_two() {
                columns::check_distinct(&self.names).map_err(|cause| {
                    de::Error::custom(format_args!("{cause}, before the field"))
                })?;
            }

            self.names.push(name);
            self.fields.push(field);
        }
        Ok(self)
    }
}

fn is_number(field: &RawValue) -> bool {
    matches!(field.get().as_bytes(), [b'-' | b'0'..=b'9', ..])
}

/// Returns the text of a string or a number.
fn scalar(field: &RawValue) -> Option<String> {
    match is_number(field) {
        true => Some(field.get().to_owned()),
        false => serde_json::from_str(field.get()).ok(),
    }
}

impl Field for &RawValue {
    fn as_key(&self) -> Option<String> {
        scalar(self).or_else(|| {
            let object: Object = serde_json::from_str(self.get()).ok()?;
            let wrapped = WRAPPERS.iter().find_map(|path| scalar(object.get(path)?));
            wrapped.filter(|_| object.names.len() == 1)
        })
    }

    fn as_time(&self) -> String {
        match self.get() {
            "null" => String::new(),
            json => self.as_key().unwrap_or_else(|| json.to_owned()),
        }
    }

    fn as_value(&self) -> Result<Value, String> {
        if self.get().starts_with('"') {
            serde_json::from_str(self.get())
                .map(columns::text_value)
                .map_err(describe)
        } else {
            Ok(columns::json_value(self.get().into()))
        }
    }

    fn write_json(&self, out: &mut impl Write) -> serde_json::Result<()> {
        serde_json::to_writer(out, self)
    }
}
