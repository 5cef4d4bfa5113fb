//! Carries the fields that a caller's type lacks from the stored JSON into the new one. So
//! `Json::modify` in an older program erases nothing that a newer one has written.
//!
//! A field is *unknown* if the stored text has it, but it is gone once the type has decoded and
//! encoded that text. Such fields stay text, so that no number is rounded.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

/// The unknown fields within one JSON value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unknown {
    /// The value itself is unknown.
    Field(String),
    /// An object that contains unknown fields, by the names of its fields.
    Object(BTreeMap<String, Unknown>),
    /// An array that contains unknown fields, as it is `stored` and as the type encodes it
    /// (`known`). Its elements have no names by which a change could be followed.
    Array { stored: String, known: String },
}

/// Why unknown fields cannot be kept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Loss {
    #[error("it lacks fields in `{0}`, and they differ between siblings")]
    Siblings(String),
    #[error("it lacks fields in the array `{0}`, which a change of that array would lose")]
    Array(String),
}

impl Unknown {
    /// Returns what `stored` has beyond `known`, the same value as the type encodes it.
    pub(super) fn of(stored: &str, known: &str) -> Option<Self> {
        if stored == known {
            return None;
        }

        let Some((stored_fields, known_fields)) = object(stored).zip(object(known)) else {
            // A set may have changed its order, so the elements are not compared in pairs.
            let has_more = array(stored).is_some() && !paths(stored).is_subset(&paths(known));
            return has_more.then(|| Self::Array {
                stored: stored.to_owned(),
                known: known.to_owned(),
            });
        };

        let fields = stored_fields.into_iter().filter_map(|(name, stored)| {
            let unknown = match known_fields.get(&name) {
                Some(known) => Self::of(stored.get(), known.get())?,
                None => Self::Field(stored.get().to_owned()),
            };
            Some((name, unknown))
        });
        let fields = BTreeMap::from_iter(fields);
        (!fields.is_empty()).then_some(Self::Object(fields))
    }

    /// Adds the unknown fields of a sibling. `name` names this value in errors.
    pub(super) fn join(self, other: Self, name: &str) -> Result<Self, Loss> {
        match (self, other) {
            (Self::Object(mut ours), Self::Object(theirs)) => {
                for (name, theirs) in theirs {
                    let joined = match ours.remove(&name) {
                        Some(ours) => ours.join(theirs, &name)?,
                        None => theirs,
                    };
                    ours.insert(name, joined);
                }
                Ok(Self::Object(ours))
            }
            (ours, theirs) if ours == theirs => Ok(ours),
            _ => Err(Loss::Siblings(name.to_owned())),
        }
    }

    /// Returns `new` with these fields. Those of an object that the caller has removed go with it.
    pub(super) fn restore(&self, new: &str, name: &str) -> Result<String, Loss> {
        match (self, object(new)) {
            (Self::Object(unknown), Some(fields)) => {
                let texts = fields
                    .into_iter()
                    .map(|(name, it)| (name, it.get().to_owned()));
                let mut texts = BTreeMap::from_iter(texts);

                for (name, unknown) in unknown {
                    let restored = match (texts.get(name), unknown) {
                        (Some(new), _) => unknown.restore(new, name)?,
                        (None, Self::Field(stored)) => stored.clone(),
                        (None, _) => continue,
                    };
                    texts.insert(name.clone(), restored);
                }
                Ok(object_text(texts))
            }
            // The caller has not changed the array, so its stored text can stay.
            (Self::Array { stored, known }, _) if new == known => Ok(stored.clone()),
            (Self::Array { .. }, _) if array(new).is_some_and(|new| !new.is_empty()) => {
                Err(Loss::Array(name.to_owned()))
            }
            _ => Ok(new.to_owned()),
        }
    }
}

fn object(text: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(text).ok()
}

fn array(text: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(text).ok()
}

fn object_text(fields: BTreeMap<String, String>) -> String {
    let fields = fields.into_iter();
    let fields = fields.map(|(name, text)| format!("{}:{text}", serde_json::Value::String(name)));
    format!("{{{}}}", Vec::from_iter(fields).join(","))
}

/// Returns the names that lead to each field which is not null, whatever its place in an array.
fn paths(text: &str) -> BTreeSet<Vec<String>> {
    fn collect(value: &serde_json::Value, path: &[String], found: &mut BTreeSet<Vec<String>>) {
        for element in value.as_array().into_iter().flatten() {
            collect(element, path, found);
        }

        let fields = value.as_object().into_iter().flatten();
        for (name, field) in fields.filter(|(_, field)| !field.is_null()) {
            let path = [path, std::slice::from_ref(name)].concat();
            collect(field, &path, found);
            found.insert(path);
        }
    }

    let mut found = BTreeSet::new();
    collect(
        &serde_json::from_str(text).unwrap_or_default(),
        &[],
        &mut found,
    );
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(stored: &str, known: &str, new: &str) -> Result<String, Loss> {
        let unknown = Unknown::of(stored, known);
        unknown.map_or(Ok(new.to_owned()), |it| it.restore(new, ""))
    }

    #[test]
    fn unknown_fields_stay_at_any_depth_and_go_with_their_object() {
        let stored = r#"{"a":{"n":1,"x":123456789012345678901234567890},"b":{"n":2,"x":3},"y":[]}"#;
        let known = r#"{"a":{"n":1},"b":{"n":2}}"#;

        let expected = r#"{"a":{"n":5,"x":123456789012345678901234567890},"y":[]}"#;
        assert_eq!(
            restored(stored, known, r#"{"a":{"n":5}}"#).unwrap(),
            expected
        );
    }

    #[test]
    fn a_field_that_the_type_leaves_out_while_it_is_empty_takes_the_new_value() {
        let new = r#"{"tags":["a"]}"#;
        assert_eq!(restored(r#"{"tags":[]}"#, "{}", new).unwrap(), new);
    }

    #[test]
    fn an_array_with_unknown_fields_stays_whole_or_is_emptied() {
        let stored = r#"{"list":[{"n":1,"x":2}],"n":1}"#;
        let known = r#"{"list":[{"n":1}],"n":1}"#;
        let after = |list| restored(stored, known, &format!(r#"{{"list":{list},"n":1}}"#));

        assert_eq!(after(r#"[{"n":1}]"#).unwrap(), stored);
        assert_eq!(after("[]").unwrap(), r#"{"list":[],"n":1}"#);
        assert_eq!(after(r#"[{"n":2}]"#), Err(Loss::Array("list".to_owned())));
    }

    #[test]
    fn another_order_or_spelling_hides_no_field() {
        let stored = r#"[ {"b": 2, "none": null}, {"a": 1.0} ]"#;
        assert_eq!(Unknown::of(stored, r#"[{"a":1},{"b":2}]"#), None);
    }

    #[test]
    fn siblings_must_agree_on_the_unknown_fields_that_both_have() {
        let of = |stored| Unknown::of(stored, "{}").unwrap();

        let joined = of(r#"{"x":1}"#).join(of(r#"{"x":1,"y":2}"#), "");
        assert_eq!(joined, Ok(of(r#"{"x":1,"y":2}"#)));
        let joined = of(r#"{"x":1}"#).join(of(r#"{"x":2}"#), "");
        assert_eq!(joined, Err(Loss::Siblings("x".to_owned())));
    }
}
