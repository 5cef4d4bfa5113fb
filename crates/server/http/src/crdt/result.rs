//! The JSON response to a request for a counter, set or map. The doc comments of its types become
//! the descriptions in `openapi.json`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use dynamokv_api::crdt::{Element, Elements, Kind};
use serde::Serialize;

use super::Op;
use crate::cursor;
use crate::path::as_text;

/// The result for a counter, set or map. It has one of `number`, `elements`, `count` and `types`.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct CrdtResult {
    /// Of a counter, or after an addition. Decimal text, since JavaScript would round 64 bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<String>,
    /// A page of members or fields, or those of the named ones that exist, ordered by name.
    #[serde(skip_serializing_if = "Option::is_none")]
    elements: Option<Vec<CrdtElement>>,
    /// Number of members or fields that this request has counted, newly added, or removed.
    /// After an expire or persist: 1 if the key exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    /// The types of the key: several only if they were written concurrently.
    #[serde(skip_serializing_if = "Option::is_none")]
    types: Option<Vec<&'static str>>,
    /// Where a list, size or delete goes on, for `cursor`; missing at the end. Opaque.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// The same place as a name, for `from_base64`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_base64: Option<String>,
    /// Present if too few replicas answered a read, so that the others may have later writes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    degraded: bool,
    /// Milliseconds since the Unix epoch at which the whole key expires; missing if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    /// Milliseconds until then, by the clock of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

/// A member or field. A field has both bytes and a number only after concurrent writes.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct CrdtElement {
    /// The member, or the name of the field, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// Any other name, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
    /// The bytes of a field, if they are UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// Any other bytes, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    /// The number of a field that is a counter, as decimal text.
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<String>,
    /// Milliseconds since the Unix epoch at which the member or the bytes expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

impl CrdtResult {
    /// Creates the result of a get or a list.
    pub(crate) fn of_read(kind: Option<Kind>, found: Elements) -> Self {
        Self::new(kind, Op::Get, found)
    }

    pub(super) fn new(kind: Option<Kind>, op: Op, found: Elements) -> Self {
        let times = found.expires_ms.zip(found.clock_ms);
        let mut result = Self {
            cursor: found
                .next
                .as_ref()
                .map(|next| cursor::of_range(next, false)),
            next_base64: found.next.map(|next| BASE64.encode(next)),
            degraded: found.degraded,
            expires_ms: found.expires_ms,
            ttl_ms: times.map(|(expires_ms, clock_ms)| expires_ms.saturating_sub(clock_ms)),
            ..Self::default()
        };

        match (op, kind) {
            (Op::Types | Op::Ttl, _) => {
                result.types = Some(found.kinds.into_iter().map(Kind::name).collect());
            }
            (Op::Add, _) | (Op::Get, Some(Kind::Counter)) => {
                let number = found.elements.first().and_then(|element| element.number);
                result.number = Some(number.unwrap_or(0).to_string());
            }
            (Op::Get | Op::List, _) => {
                result.elements = Some(found.elements.iter().map(CrdtElement::from).collect());
            }
            (Op::Size | Op::Put | Op::Remove | Op::Delete | Op::Expire | Op::Persist, _) => {
                result.count = Some(found.count);
            }
        }
        result
    }
}

impl From<&Element> for CrdtElement {
    fn from(element: &Element) -> Self {
        Self {
            name: as_text(&element.name),
            name_base64: base64_unless_text(&element.name),
            text: element.bytes.as_deref().and_then(as_text),
            base64: element.bytes.as_deref().and_then(base64_unless_text),
            number: element.number.map(|number| number.to_string()),
            expires_ms: element.expires_ms,
        }
    }
}

/// Returns the size of all names and values.
pub(crate) fn bytes_of(found: &Elements) -> usize {
    let size =
        |element: &Element| element.name.len() + element.bytes.as_ref().map_or(0, Bytes::len);
    found.elements.iter().map(size).sum()
}

fn base64_unless_text(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).is_err().then(|| BASE64.encode(bytes))
}
