//! Converts between the stored form of counters, sets and maps, and the form that exported rows and
//! messages have.
//!
//! The cluster stores each element as an item under a reserved sort key, which users never see. The
//! expiry of the whole key is an item too, under `LIFETIME_SORT`.

use bytes::Bytes;
use dynamokv::api::crdt::Kind;
use dynamokv::objects::crdt::{element_of, sort_key};
use dynamokv::storage::crdt::{End, LIFETIME_SORT, Lifetime, NUMBER, parse_number};
use dynamokv_rows::{Element, Expiry, Record, Value};
use dynamokv_rpc::pb::RecordValue;

use crate::content::Content;

/// Names the element that has this sort key; `None` for an item.
pub(crate) fn describe(sort: &Bytes) -> Option<String> {
    let (kind, name) = element_of(sort)?;
    let name = Content::of(&name).on_one_line();

    Some(match kind {
        Kind::Set => format!("set member \"{name}\""),
        Kind::Map => format!("map field \"{name}\""),
        _ => kind.to_string(),
    })
}

/// Returns the sort key of an item, or the description of an element.
pub(crate) fn shown_sort(sort: &Bytes) -> Content {
    describe(sort).map_or_else(|| Content::of(sort), Content::Text)
}

/// Turns an item that stores an element into that element. Other records stay as they are.
pub(crate) fn from_item(mut record: Record) -> Record {
    let Some((kind, name)) = record.sort.as_ref().and_then(row_kind) else {
        return record;
    };

    let mut element = Element::default();
    element.kind = kind;
    element.name = name;
    for value in record.values.drain(..) {
        // An element has up to two values: a number, marked by its content type, and bytes.
        if value.content_type.as_deref() == Some(NUMBER) {
            element.number = parse_number(&value.bytes);
        } else {
            let has_bytes = matches!(
                kind,
                dynamokv_rows::Kind::Map | dynamokv_rows::Kind::Counter
            );
            element.value = has_bytes.then_some(value.bytes);
            element.expiry = value.expiry;
        }
    }

    record.sort = None;
    record.element = Some(element);
    record
}

/// Returns the type and the name in the row of the item with this sort key.
fn row_kind(sort: &Bytes) -> Option<(dynamokv_rows::Kind, Bytes)> {
    if sort == LIFETIME_SORT {
        return Some((dynamokv_rows::Kind::Expiry, Bytes::new()));
    }
    let (kind, name) = element_of(sort)?;
    Some((dynamokv_rows::Kind::named(kind.name())?, name))
}

/// Returns the value by which the record of an element says when its whole key expires.
pub(crate) fn expiry_note(end_ms: Option<u64>) -> RecordValue {
    let lifetime = Lifetime::default().ending(end_ms.map_or(End::Never, End::At));
    RecordValue {
        content_type: Some(lifetime.content_type().to_string()),
        ..RecordValue::default()
    }
}

/// Reverses [`from_item`].
pub(crate) fn into_item(mut record: Record) -> Result<Record, String> {
    let Some(element) = record.element.take() else {
        return Ok(record);
    };
    record.sort = Some(match Kind::named(element.kind.name()) {
        Some(kind) => sort_key(kind, &element.name),
        None if element.kind == dynamokv_rows::Kind::Expiry => LIFETIME_SORT.into(),
        None => return Err("the type is unknown to this program".into()),
    });

    if element.number.is_none() || element.value.is_some() {
        let mut value = Value::default();
        value.bytes = element.value.unwrap_or_default();
        value.expiry = element.expiry;
        record.values.push(value);
    }

    if let Some(number) = element.number {
        let mut value = Value::default();
        value.bytes = number.to_string().into();
        value.content_type = Some(NUMBER.to_owned());
        value.expiry = Expiry::Never;
        record.values.push(value);
    }
    Ok(record)
}
