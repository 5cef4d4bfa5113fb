//! Reads the values that a user gives to a command, and formats the bytes of keys and values as
//! text or base64, for people and for JSON.

use std::ffi::OsStr;
use std::io::Read as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::Serialize;

use crate::error::{Error, Result};
use crate::escape;
use crate::output::note;

/// Bytes: text if they are UTF-8, otherwise base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Content {
    /// Valid UTF-8.
    Text(String),
    /// Anything else.
    Base64(String),
}

impl Content {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Base64(to_base64(bytes)),
        }
    }

    /// Returns one line, with control characters escaped.
    pub(crate) fn on_one_line(&self) -> String {
        match self {
            Self::Text(text) => escape::line(text),
            Self::Base64(text) => format!("{BASE64_MARK}{text}"),
        }
    }

    /// Like [`on_one_line`](Self::on_one_line), but cut after so many characters.
    pub(crate) fn abridged(&self, characters: usize) -> String {
        let mut line = self.on_one_line();
        if let Some((end, _)) = line.char_indices().nth(characters) {
            line.replace_range(end.., "...");
        }
        line
    }

    /// Returns one line from which `--encoded` restores the bytes.
    pub(crate) fn as_key(&self) -> String {
        match self {
            Self::Text(text)
                if text.contains(char::is_control) || text.starts_with(BASE64_MARK) =>
            {
                Self::Base64(to_base64(text.as_bytes())).on_one_line()
            }
            _ => self.on_one_line(),
        }
    }
}

/// Precedes base64 where text is expected.
pub(crate) const BASE64_MARK: &str = "base64:";

pub(crate) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes base64, also in the form that HTTP uses for contexts. `what` names the text in the error.
pub(crate) fn from_base64(what: &str, text: &str) -> Result<Vec<u8>> {
    let invalid = |error| Error::Usage(format!("{what}: invalid base64: {error}"));
    let bytes = URL_SAFE_NO_PAD.decode(text.trim());
    bytes
        .or_else(|_| STANDARD.decode(text.trim()))
        .map_err(invalid)
}

/// Reads the value from the argument, the file, or standard input.
pub(crate) fn read_value(
    argument: Option<&OsStr>,
    file: Option<&Path>,
    empty_input_warning: &str,
) -> Result<Vec<u8>> {
    match (argument, file) {
        (Some(text), _) => Ok(text.as_encoded_bytes().to_vec()),
        (None, Some(path)) if path != Path::new("-") => {
            std::fs::read(path).map_err(Error::io(path.display()))
        }
        (None, _) => {
            let mut bytes = Vec::new();
            let read = std::io::stdin().lock().read_to_end(&mut bytes);
            read.map_err(Error::io("standard input"))?;
            if bytes.is_empty() {
                note(empty_input_warning);
            }
            Ok(bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn content_is_lossless_and_fits_one_line(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let content = Content::of(&bytes);
            let back = match &content {
                Content::Text(text) => text.clone().into_bytes(),
                Content::Base64(text) => from_base64("value", text).unwrap(),
            };
            prop_assert_eq!(back, bytes);
            prop_assert!(!content.on_one_line().chars().any(char::is_control));
        }
    }
}
