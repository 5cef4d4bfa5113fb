//! Escapes bytes as a CSV cell that a spreadsheet keeps as text, and reads such cells.
//!
//! Text that a spreadsheet could take for a number, a date or a formula gets a leading apostrophe.
//! Bytes that are not safe as text are written as `base64:` and their encoding.

use std::borrow::Cow;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;

use crate::{Expiry, expiry, split::Split};

const BASE64: &str = "base64:";
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Returns the cell, with the quotes that CSV needs. It is not empty even if the bytes are.
pub(crate) fn escape(bytes: &[u8], delimiter: char) -> Cow<'_, str> {
    let text = match str::from_utf8(bytes) {
        Ok(text) if !needs_base64(text, delimiter) => text,
        _ => return format!("{BASE64}{}", BASE64_STANDARD.encode(bytes)).into(),
    };
    let cell = if stays_text(text) {
        Cow::from(text)
    } else {
        format!("'{text}").into()
    };
    if cell.contains([',', ';', '\t', '|', '"', '\n']) {
        format!("\"{}\"", cell.replace('"', "\"\"")).into()
    } else {
        cell
    }
}

/// Returns the bytes of a cell whose quotes have been removed.
pub(crate) fn unescape(mut cell: String, column: &str) -> Result<Bytes, String> {
    if let Some(encoded) = cell.strip_prefix(BASE64) {
        return BASE64_STANDARD
            .decode(encoded)
            .map(Bytes::from)
            .map_err(|_| {
                format!(
                    "the {column} is not valid base64; \
                 write ' before text that begins with {BASE64}"
                )
            });
    }
    if is_escaped(&cell) {
        cell.remove(0);
    }
    Ok(cell.into())
}

/// Returns whether a cell stands for other bytes than its own.
pub(crate) fn is_escaped(cell: &str) -> bool {
    // Before other text, an apostrophe is one of the value, as in `'tis`.
    cell.starts_with(BASE64)
        || cell
            .strip_prefix('\'')
            .is_some_and(|text| !stays_text(text))
}

fn needs_base64(text: &str, delimiter: char) -> bool {
    // A spreadsheet that splits at another delimiter ignores the quotes, and begins a cell there.
    let is_formula = |part: &str| {
        part.trim_start_matches([' ', '"', '\''])
            .starts_with(['=', '+', '-', '@'])
    };
    let is_other_delimiter = |c| c != delimiter && [',', ';', '\t', '\n'].contains(&c);
    text.contains(|c: char| c.is_control() && c != '\t' && c != '\n')
        || text.split(is_other_delimiter).skip(1).any(is_formula)
}

/// Returns whether text needs no apostrophe to be read back unchanged.
fn stays_text(text: &str) -> bool {
    let (word, rest) = text.split_at(
        text.find(|c: char| !c.is_alphabetic())
            .unwrap_or(text.len()),
    );
    let begins = |month: &&str| {
        month
            .get(..word.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    // A spreadsheet converts text such as `Mar 3` to a date.
    let is_date =
        word.len() >= 3 && MONTHS.iter().any(begins) && rest.contains(|c: char| c.is_ascii_digit());
    let is_boolean = ["true", "false"]
        .iter()
        .any(|name| name.eq_ignore_ascii_case(text.trim_end()));
    // Text that begins with anything else might be a number or a formula.
    (!word.is_empty() || text.starts_with(['{', '[', '_']))
        && !is_date
        && !is_boolean
        && !text.starts_with(BASE64)
}

/// Returns a cell without surrounding spaces and leading apostrophes.
pub(crate) fn bare(cell: &str) -> &str {
    cell.trim().trim_start_matches('\'')
}

/// Takes the bytes of a cell; `None` if it is empty, or the file lacks its column.
pub(crate) fn optional(
    row: &mut Split,
    column: Option<usize>,
    name: &str,
) -> Result<Option<Bytes>, String> {
    let cell = column
        .map(|column| row.take(column))
        .filter(|cell| !cell.is_empty());
    cell.map(|cell| unescape(cell, name)).transpose()
}

pub(crate) fn key(row: &mut Split, column: usize) -> Result<Bytes, String> {
    let key = optional(row, Some(column), "key")?.filter(|key| !key.is_empty());
    key.ok_or_else(|| "the key is empty; fill it in".into())
}

/// Reads a cell of the column `expires`: empty, a date, or milliseconds since the epoch with `ms`.
pub(crate) fn expiry(cell: &str) -> Result<Expiry, String> {
    let text = bare(cell);
    if text.is_empty() {
        return Ok(Expiry::Never);
    }
    match text.strip_suffix("ms").and_then(|ms| ms.parse().ok()) {
        Some(ms) => Ok(Expiry::At(ms)),
        None => expiry::of_date(text),
    }
}
