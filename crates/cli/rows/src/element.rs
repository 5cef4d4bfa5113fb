//! Describes a counter, a member of a set or a field of a map as an imported or exported row has
//! it, and checks that the parts of such a row fit its type. CSV and JSON Lines share this.

use bytes::Bytes;

use crate::{Expiry, error::quoted};

/// A counter, a member of a set, or a field of a map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Element {
    /// The type of its key.
    pub kind: Kind,
    /// The member, or the name of the field; empty for a counter.
    pub name: Bytes,
    /// The bytes of a field, or the string to which a Redis client has set a counter.
    pub value: Option<Bytes>,
    /// The number of a counter or a field. A field has a value, a number, or both.
    pub number: Option<i64>,
    /// When the member, the value or the whole key expires. A number alone never does.
    pub expiry: Expiry,
}

/// The type of a key that has [`Element`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// One number.
    #[default]
    Counter,
    /// Members.
    Set,
    /// Fields.
    Map,
    /// No type: the row says when the counter, set or map in the next rows expires as a whole.
    #[doc(hidden)]
    Expiry,
}

impl Kind {
    /// The name in a file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Set => "set",
            Self::Map => "map",
            Self::Expiry => "expiry",
        }
    }

    /// Returns the type of this name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        let mut all = [Self::Counter, Self::Set, Self::Map, Self::Expiry].into_iter();
        all.find(|kind| kind.name().eq_ignore_ascii_case(name))
    }

    fn rule(self) -> &'static str {
        match self {
            Self::Counter => "a counter has a number or a value, and no member or field",
            Self::Set => "a row of a set has a member, and no field, number or value",
            Self::Map => "a row of a map has a field with a number or a value, and no member",
            Self::Expiry => "an expiry has a time, and no member, field, number or value",
        }
    }
}

/// What a row says of an element, before it is checked.
#[derive(Default, PartialEq)]
pub(crate) struct Parts {
    pub(crate) kind: Option<String>,
    pub(crate) member: Option<Bytes>,
    pub(crate) field: Option<Bytes>,
    pub(crate) number: Option<i64>,
    pub(crate) value: Option<Bytes>,
    pub(crate) expiry: Expiry,
}

pub(crate) const NOT_PLAIN: &str =
    "a counter, set or map has no sort key, content type or siblings; remove them";

impl Parts {
    /// Checks that the parts fit the type, and returns the element, or else why the row is bad.
    pub(crate) fn element(self) -> Result<Element, String> {
        let written = self.kind.unwrap_or_default();
        let kind = Kind::named(&written).ok_or_else(|| {
            let written = quoted(&written);
            format!(
                "the type is {written}, but must be counter, set or map; to import rows as JSON \
                 objects, pass --key"
            )
        })?;

        let has_number = self.number.is_some();
        let has_value = self.value.is_some();
        // An export gives a row of the type `expiry` an empty value, so that is allowed.
        let is_time = self.expiry != Expiry::Unstated && self.value.iter().all(Bytes::is_empty);
        let name = match (kind, self.member, self.field) {
            (Kind::Counter, None, None) if has_number || has_value => Bytes::new(),
            (Kind::Set, Some(member), None) if !has_number && !has_value => member,
            (Kind::Map, None, Some(field)) if has_number || has_value => field,
            (Kind::Expiry, None, None) if is_time && !has_number => Bytes::new(),
            _ => return Err(format!("{}; correct the row, or its type", kind.rule())),
        };

        let expiry = match self.expiry {
            expiry if has_value || !has_number => expiry,
            Expiry::At(_) => {
                return Err("a number cannot expire; give its key a row of the type expiry".into());
            }
            _ => Expiry::Unstated,
        };
        Ok(Element {
            kind,
            name,
            value: self.value.filter(|_| kind != Kind::Expiry),
            number: self.number,
            expiry,
        })
    }
}
