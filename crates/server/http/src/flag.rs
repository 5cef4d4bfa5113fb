//! Parses the booleans in a query, in each form that the HTTP libraries of common languages write.

use serde::de::{Deserialize, Deserializer, Error, Unexpected};

/// Parses `true` and `false` in any case, `1` and `0`. For `#[serde(deserialize_with)]`.
pub(crate) fn parse<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    of(&String::deserialize(deserializer)?)
}

/// As [`parse`], but a name without a value means `true`.
pub(crate) fn parse_bare<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let text = String::deserialize(deserializer)?;
    Ok(text.is_empty() || of::<D::Error>(&text)?)
}

fn of<E: Error>(text: &str) -> Result<bool, E> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(Error::invalid_value(
            Unexpected::Str(text),
            &"`true` or `false`",
        )),
    }
}
