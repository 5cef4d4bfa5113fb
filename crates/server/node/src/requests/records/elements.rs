//! Converts the elements of counters, sets and maps to and from records of plain values, for export
//! and import. A *string* is a Redis string, which is stored as the bytes of a counter.
//!
//! A member, a string or the bytes of a field are a value without a content type. A counter is its
//! decimal number, with the content type [`NUMBER`]. Writing that sets the counter, and so can be
//! retried.
//!
//! An *element* is the item that holds a counter, a member or a field. A `Checked` is a record of
//! an import or a restore whose keyspace can take it.

use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_api::crdt::Kind;
use dynamokv_rpc::pb::RecordValue;
use dynamokv_storage::crdt::records::string_time;
use dynamokv_storage::crdt::{self, Content, NUMBER};
use dynamokv_storage::{Error, State};

use super::write::Checked;
use crate::objects::crdt::{EXPORTED_STRING_SORT, element_of, sort_key};

/// Returns the values of an element whose expired siblings are hidden.
pub(super) fn values(state: &State) -> Result<Vec<RecordValue>, Error> {
    let content = Content::of(state)?;
    let times = crdt::siblings(state).map(|value| value.time.millis());
    let time_ms = times.max().unwrap_or(0);

    let number = content.number.map(|number| RecordValue {
        value: number.to_string().into(),
        content_type: Some(NUMBER.to_owned()),
        expires_ms: Some(0),
        time_ms,
    });
    let bytes = content.bytes.map(|value| RecordValue {
        value,
        content_type: None,
        expires_ms: Some(content.expires_ms.unwrap_or(0)),
        time_ms,
    });
    Ok(bytes.into_iter().chain(number).collect())
}

/// Returns the sort key under which an item with these values is exported.
pub(super) fn exported_sort(stored: Bytes, values: &[RecordValue]) -> Bytes {
    match is_counter(&stored) && has_bytes(values) {
        true => Bytes::from_static(EXPORTED_STRING_SORT),
        false => stored,
    }
}

/// Reverses [`exported_sort`].
pub(super) fn stored_sort(exported: Bytes) -> Bytes {
    match exported == EXPORTED_STRING_SORT {
        true => sort_key(Kind::Counter, b""),
        false => exported,
    }
}

fn is_counter(sort: &Bytes) -> bool {
    matches!(element_of(sort), Some((Kind::Counter, _)))
}

fn has_bytes(values: &[RecordValue]) -> bool {
    values.iter().any(|value| value.content_type.is_none())
}

impl Checked {
    /// Returns whether the record is the element of a counter, and holds a string.
    pub(super) fn is_string(&self) -> bool {
        self.key.sort().is_some_and(is_counter)
            && (has_bytes(&self.values) || self.state.as_deref().and_then(string_time).is_some())
    }

    /// Returns whether the record is a string whose key expires. `ttl-max` then limits the expiry
    /// of the key, not that of the value.
    pub(super) fn is_expiring_string(&self) -> bool {
        self.stated_end_ms().is_some() && self.is_string()
    }
}

/// Checks that the values of a record suit its type, and gives its numbers and strings no ttl.
pub(super) fn check(record: &mut Checked) -> Result<(), Failure> {
    let kind = record
        .key
        .sort()
        .and_then(element_of)
        .and_then(|(kind, name)| (kind != Kind::Counter || name.is_empty()).then_some(kind));

    for value in &mut record.values {
        // An `expires_ms` of 0 means no expiry, whereas `None` would get a default ttl.
        let is_valid = match (kind, value.content_type.as_deref()) {
            (Some(Kind::Set), None) => value.value.is_empty(),
            (Some(Kind::Map), None) => true,
            (Some(Kind::Counter), None) => *value.expires_ms.get_or_insert(0) == 0,
            (Some(Kind::Counter | Kind::Map), Some(NUMBER)) => {
                *value.expires_ms.get_or_insert(0) == 0
                    && crdt::parse_number(&value.value).is_some()
            }
            _ => false,
        };
        if !is_valid {
            return Err(Failure::malformed(
                "value: a counter has a number of 64 bits or a string and no expiry, a member has \
                 no value, and a field has no content type",
            ));
        }
    }
    Ok(())
}
