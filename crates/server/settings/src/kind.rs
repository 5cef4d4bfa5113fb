//! The types of settings, with their limits. A [`Kind`] is derived from the JSON schema of a field,
//! and parses and checks the values that files, variables and flags give for it.

use std::fmt;

use serde_json::Value as Json;
use toml::Value;

use crate::text::{bare, items, one_line};

/// The type of a setting, with its limits.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Kind {
    /// Text with a length in bytes.
    Text {
        /// Least length.
        bytes_min: usize,
        /// Greatest length, if limited.
        bytes_max: Option<usize>,
    },
    /// One of these words.
    Choice(Vec<Choice>),
    /// A whole number.
    Integer {
        /// Least value.
        min: i64,
        /// Greatest value.
        max: i64,
    },
    /// A number.
    Float {
        /// Least value, if limited.
        min: Option<f64>,
    },
    /// `true` or `false`.
    Switch,
    /// A list of texts, separated by commas outside TOML.
    List,
}

/// An allowed word.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// The word.
    pub word: String,
    /// Its meaning; may be empty.
    pub meaning: String,
}

impl Kind {
    /// Returns the kind of a JSON schema property; `None` if no flag can represent it.
    pub(crate) fn of_schema(property: &Json) -> Option<Self> {
        let property = present(property);
        if let Some(words) = choices(property) {
            return Some(Self::Choice(words));
        }

        let whole = |name: &str| property.get(name).and_then(Json::as_u64);
        match type_of(property)? {
            "string" => Some(Self::Text {
                bytes_min: whole("minLength").unwrap_or(0).try_into().ok()?,
                bytes_max: match whole("maxLength") {
                    Some(max) => Some(max.try_into().ok()?),
                    None => None,
                },
            }),
            "integer" => Some(Self::Integer {
                min: bound(property, "minimum").unwrap_or(i64::MIN),
                max: bound(property, "maximum").unwrap_or_else(|| greatest_of_format(property)),
            }),
            "number" => Some(Self::Float {
                min: property.get("minimum").and_then(Json::as_f64),
            }),
            "boolean" => Some(Self::Switch),
            "array" => property
                .get("items")
                .and_then(type_of)
                .filter(|items| *items == "string")
                .map(|_| Self::List),
            _ => None,
        }
    }

    /// Reads a value from a file. Texts are parsed like those of flags.
    ///
    /// # Errors
    /// The current and the allowed value.
    pub(crate) fn read(&self, value: Value) -> Result<Value, String> {
        let value = match (self, value) {
            (_, Value::String(text)) => self.parse(&text)?,
            (Self::List, Value::Array(items)) => {
                Value::Array(items.into_iter().map(bare_item).collect())
            }
            (_, value) => value,
        };
        self.check(value)
    }

    /// Parses the text of a flag or an environment variable.
    ///
    /// # Errors
    /// The current and the allowed value.
    pub(crate) fn parse(&self, text: &str) -> Result<Value, String> {
        let text = bare(text);
        let invalid = || format!("is {text:?}, but must be {self}");
        match self {
            Self::Text { .. } | Self::Choice(_) => Ok(Value::String(text.to_owned())),
            Self::Integer { .. } => text.parse().map(Value::Integer).map_err(|_| invalid()),
            Self::Float { .. } => text.parse().map(Value::Float).map_err(|_| invalid()),
            Self::Switch => match text {
                "true" | "1" | "yes" | "on" => Ok(Value::Boolean(true)),
                "false" | "0" | "no" | "off" => Ok(Value::Boolean(false)),
                _ => Err(invalid()),
            },
            Self::List => Ok(Value::Array(items(text).map(Value::from).collect())),
        }
    }

    /// Returns `value` if it has this kind and is within the limits. Whole numbers are allowed for
    /// numbers.
    ///
    /// # Errors
    /// The current and the allowed value.
    pub(crate) fn check(&self, value: Value) -> Result<Value, String> {
        let value = match (self, value) {
            (Self::Float { .. }, Value::Integer(whole)) => Value::Float(whole as f64),
            (_, value) => value,
        };

        let is_valid = match (self, &value) {
            (
                Self::Text {
                    bytes_min,
                    bytes_max,
                },
                Value::String(text),
            ) => {
                if text.len() < *bytes_min || bytes_max.is_some_and(|max| text.len() > max) {
                    return Err(format!("has {} bytes, but must be {self}", text.len()));
                }
                true
            }
            (Self::Choice(words), Value::String(text)) => {
                words.iter().any(|choice| choice.word == *text)
            }
            (Self::Integer { min, max }, Value::Integer(number)) => (min..=max).contains(&number),
            (Self::Float { min }, Value::Float(number)) => {
                number.is_finite() && min.is_none_or(|min| *number >= min)
            }
            (Self::Switch, Value::Boolean(_)) => true,
            (Self::List, Value::Array(items)) => items.iter().all(Value::is_str),
            _ => false,
        };

        if is_valid {
            Ok(value)
        } else {
            Err(format!("is {value}, but must be {self}"))
        }
    }
}

/// Removes the blanks and quotes around an item of a list.
fn bare_item(item: Value) -> Value {
    match item {
        Value::String(text) => bare(&text).into(),
        item => item,
    }
}

/// Completes the phrase "must be".
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text {
                bytes_min: 0,
                bytes_max: None,
            } => f.write_str("text"),
            Self::Text {
                bytes_min,
                bytes_max: None,
            } => write!(f, "text of at least {bytes_min} bytes"),
            Self::Text {
                bytes_min,
                bytes_max: Some(max),
            } => write!(f, "text of {bytes_min} to {max} bytes"),
            Self::Choice(words) => {
                f.write_str("one of")?;
                for (at, choice) in words.iter().enumerate() {
                    write!(f, "{} `{}`", if at == 0 { "" } else { "," }, choice.word)?;
                }
                Ok(())
            }
            Self::Integer { min, max: i64::MAX } => write!(f, "a whole number of at least {min}"),
            Self::Integer { min, max } => write!(f, "a whole number from {min} to {max}"),
            Self::Float { min: None } => f.write_str("a number"),
            Self::Float { min: Some(min) } => write!(f, "a number of at least {min}"),
            Self::Switch => f.write_str("`true` or `false`"),
            Self::List => f.write_str("a list of strings"),
        }
    }
}

/// Returns the schema of an optional choice without its `null`: it is `anyOf` the words and `null`.
/// Other properties are returned as they are.
fn present(property: &Json) -> &Json {
    let variants = property.get("anyOf").and_then(Json::as_array);
    let is_null = |variant: &&Json| type_of(variant) == Some("null");
    let mut present = variants
        .into_iter()
        .flatten()
        .filter(|variant| !is_null(variant));
    present.next().unwrap_or(property)
}

/// Returns the JSON type of a property, without the `null` that an optional setting has too.
fn type_of(property: &Json) -> Option<&str> {
    match property.get("type")? {
        Json::String(name) => Some(name),
        Json::Array(names) => names
            .iter()
            .filter_map(Json::as_str)
            .find(|name| *name != "null"),
        _ => None,
    }
}

/// Returns the allowed words of a property. Those with descriptions are encoded as `oneOf`, others
/// as `enum`.
fn choices(property: &Json) -> Option<Vec<Choice>> {
    let word = |word: &Json, meaning: Option<&Json>| {
        Some(Choice {
            word: word.as_str()?.to_owned(),
            meaning: one_line(meaning.and_then(Json::as_str).unwrap_or("")),
        })
    };
    if let Some(words) = property.get("enum").and_then(Json::as_array) {
        return words.iter().map(|of| word(of, None)).collect();
    }
    let variants = property.get("oneOf")?.as_array()?;
    let choice = |variant: &Json| word(variant.get("const")?, variant.get("description"));
    variants.iter().map(choice).collect()
}

/// Returns the limit `name` of a property, clamped to `i64` as the numbers of TOML are.
fn bound(property: &Json, name: &str) -> Option<i64> {
    let bound = property.get(name)?;
    bound
        .as_i64()
        .or_else(|| bound.as_u64().map(|_| i64::MAX))
        .or_else(|| bound.as_f64().map(|bound| bound as i64))
}

fn greatest_of_format(property: &Json) -> i64 {
    match property.get("format").and_then(Json::as_str) {
        Some("uint32") => u32::MAX.into(),
        Some("int32") => i32::MAX.into(),
        _ => i64::MAX,
    }
}
