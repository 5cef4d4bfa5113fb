//! Writes and reads the JSON Lines format of `dynamokv export`.
//!
//! A line has a key and either its siblings or one element of a counter, set or map. The *long
//! form* lists the siblings in `values`. The *short form* has the fields of a single value beside
//! the key. Bytes that are not UTF-8 go into a field whose name ends in `_base64`.

use std::{
    fmt,
    io::{self, Write},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer,
    de::{self, SeqAccess, Visitor},
};

use crate::{
    Element, Expiry, Kind, Record, Value,
    element::{NOT_PLAIN, Parts},
    error::describe,
    limits::MAX_SIBLINGS,
};

pub(crate) fn write(out: &mut impl Write, record: &Record, values: &[&Value]) -> io::Result<()> {
    write_field(out, "{", "key", &record.key)?;
    if let Some(sort) = &record.sort {
        write_field(out, ",", "sort", sort)?;
    }
    let mut before = ",\"values\":[{";
    for value in values {
        write_field(out, before, "value", &value.bytes)?;
        if let Some(content_type) = &value.content_type {
            write_field(out, ",", "content_type", content_type.as_bytes())?;
        }
        write_expiry(out, value.expiry)?;
        before = "},{";
    }
    out.write_all(b"}]}\n")
}

pub(crate) fn write_element(out: &mut impl Write, key: &[u8], element: &Element) -> io::Result<()> {
    write_field(out, "{", "key", key)?;
    write_field(out, ",", "type", element.kind.name().as_bytes())?;
    match element.kind {
        Kind::Counter => {}
        // Earlier releases refuse a whole file whose first row has no value.
        Kind::Expiry => write_field(out, ",", "value", b"")?,
        Kind::Set => write_field(out, ",", "member", &element.name)?,
        Kind::Map => write_field(out, ",", "field", &element.name)?,
    }

    if let Some(number) = element.number {
        write!(out, ",\"number\":{number}")?;
    }
    if let Some(value) = &element.value {
        write_field(out, ",", "value", value)?;
    }
    write_expiry(out, element.expiry)?;
    out.write_all(b"}\n")
}

fn write_expiry(out: &mut impl Write, expiry: Expiry) -> io::Result<()> {
    match expiry {
        Expiry::Unstated => Ok(()),
        Expiry::Never => out.write_all(b",\"expires_ms\":null"),
        Expiry::At(ms) => write!(out, ",\"expires_ms\":{ms}"),
    }
}

fn write_field(out: &mut impl Write, before: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
    let Ok(text) = str::from_utf8(bytes) else {
        return write!(
            out,
            "{before}\"{name}_base64\":\"{}\"",
            BASE64_STANDARD.encode(bytes)
        );
    };
    write!(out, "{before}\"{name}\":")?;
    Ok(serde_json::to_writer(out, text)?)
}

/// A line, in the long or the short form. `serde(flatten)` would let unknown fields pass.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
struct Line {
    key: Option<String>,
    key_base64: Option<String>,
    sort: Option<String>,
    sort_base64: Option<String>,
    values: Option<Siblings>,
    value: Option<String>,
    value_base64: Option<String>,
    content_type: Option<String>,
    #[serde(default, deserialize_with = "expiry")]
    expires_ms: Expiry,
    #[serde(rename = "type")]
    kind: Option<String>,
    member: Option<String>,
    member_base64: Option<String>,
    field: Option<String>,
    field_base64: Option<String>,
    number: Option<i64>,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
struct Sibling {
    value: Option<String>,
    value_base64: Option<String>,
    content_type: Option<String>,
    #[serde(default, deserialize_with = "expiry")]
    expires_ms: Expiry,
}

/// The field `values`.
#[derive(Default)]
struct Siblings(Vec<Sibling>);

impl<'de> Deserialize<'de> for Siblings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for Siblings {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(sibling) = list.next_element()? {
            if self.0.len() == MAX_SIBLINGS {
                return Err(de::Error::custom(format_args!(
                    "\"values\" is above the limit of {MAX_SIBLINGS} siblings; end it before the one"
                )));
            }
            self.0.push(sibling);
        }
        Ok(self)
    }
}

/// Returns whether the fields have a key and a value or element, as a line of an export has.
pub(crate) fn resembles(names: &[String]) -> bool {
    let has = |wanted: &[&str]| names.iter().any(|name| wanted.contains(&name.as_str()));
    let is_element = has(&["type"])
        && has(&[
            "member",
            "member_base64",
            "field",
            "field_base64",
            "number",
            "expires_ms",
        ]);
    has(&["key", "key_base64"]) && (is_element || has(&["values", "value", "value_base64"]))
}

pub(crate) fn record(text: &str) -> Result<Record, String> {
    let line: Line = serde_json::from_str(text).map_err(describe)?;
    let key = either(line.key, line.key_base64, "key")?
        .filter(|key| !key.is_empty())
        .ok_or("the key is empty; fill it in")?;
    let sort = either(line.sort, line.sort_base64, "sort")?;

    let mut parts = Parts {
        kind: line.kind,
        member: either(line.member, line.member_base64, "member")?,
        field: either(line.field, line.field_base64, "field")?,
        number: line.number,
        ..Parts::default()
    };
    // Any field that only elements have makes the row one of a counter, set or map.
    if parts != Parts::default() {
        parts.value = either(line.value, line.value_base64, "value")?;
        parts.expiry = line.expires_ms;
        let element = Some(parts.element()?);

        if sort.is_some() || line.values.is_some() || line.content_type.is_some() {
            return Err(NOT_PLAIN.into());
        }
        return Ok(Record {
            key,
            element,
            ..Record::default()
        });
    }

    let short = Sibling {
        value: line.value,
        value_base64: line.value_base64,
        content_type: line.content_type,
        expires_ms: line.expires_ms,
    };
    let siblings = match line.values {
        None => vec![short],
        Some(_) if short != Sibling::default() => {
            return Err("the row has a value's fields beside \"values\"; move them into it".into());
        }
        Some(Siblings(values)) if values.is_empty() => {
            return Err("\"values\" is empty; add a value".into());
        }
        Some(Siblings(values)) => values,
    };
    Ok(Record {
        key,
        sort,
        element: None,
        values: siblings.into_iter().map(value).collect::<Result<_, _>>()?,
    })
}

fn value(sibling: Sibling) -> Result<Value, String> {
    Ok(Value {
        bytes: either(sibling.value, sibling.value_base64, "value")?
            .ok_or("the row has no \"value\"; add one")?,
        content_type: sibling.content_type,
        expiry: sibling.expires_ms,
    })
}

/// Returns the bytes of a field that is given as text or as base64.
fn either(
    text: Option<String>,
    base64: Option<String>,
    name: &str,
) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(encoded)) => match BASE64_STANDARD.decode(encoded) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(_) => Err(format!(
                "\"{name}_base64\" is not valid base64; write text as \"{name}\""
            )),
        },
        _ => Err(format!(
            "the row has both \"{name}\" and \"{name}_base64\"; remove one"
        )),
    }
}

/// Reads `null` as "never". A missing field does not get here, and stays `Unstated`.
fn expiry<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Expiry, D::Error> {
    Ok(Option::deserialize(deserializer)?.map_or(Expiry::Never, Expiry::At))
}
