//! Arguments that are keys or sort keys, which can be any bytes.

use std::any::TypeId;
use std::ffi::OsString;
use std::fmt;

use bytes::Bytes;
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::content::{BASE64_MARK, Content, from_base64};

/// The bytes of a key, a sort key or a prefix. A command with such an argument has `--encoded`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyBytes(Bytes);

impl KeyBytes {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether `--encoded` would change it.
    pub(crate) fn looks_encoded(&self) -> bool {
        self.0.starts_with(BASE64_MARK.as_bytes())
    }

    /// Reverses [`Content::as_key`].
    fn decode(argument: OsString) -> Result<Self, String> {
        match argument
            .to_str()
            .and_then(|text| text.strip_prefix(BASE64_MARK))
        {
            Some(text) => from_base64("--encoded", text)
                .map(|bytes| Self(bytes.into()))
                .map_err(|error| error.to_string()),
            None => Ok(argument.into()),
        }
    }
}

impl From<OsString> for KeyBytes {
    fn from(argument: OsString) -> Self {
        Self(argument.into_encoded_bytes().into())
    }
}

impl From<KeyBytes> for Bytes {
    fn from(key: KeyBytes) -> Self {
        key.0
    }
}

impl fmt::Display for KeyBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Content::of(&self.0).on_one_line())
    }
}

impl fmt::Debug for KeyBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

const ENCODED: &str = "encoded";

/// Adds `--encoded` to a command that takes a key.
pub(super) fn with_encoded_flag(command: Command) -> Command {
    if !command.get_arguments().any(is_key) {
        return command;
    }
    let help =
        "Decode keys and sort keys that begin with `base64:`, as `keys` and `range` print them";
    command.arg(
        Arg::new(ENCODED)
            .long(ENCODED)
            .action(ArgAction::SetTrue)
            .help(help),
    )
}

/// Makes an argument decode its key if `matches` has `--encoded`.
pub(super) fn decoding_if_asked(arg: Arg, matches: &ArgMatches) -> Arg {
    if is_key(&arg) && matches!(matches.try_get_one(ENCODED), Ok(Some(&true))) {
        arg.value_parser(OsStringValueParser::new().try_map(KeyBytes::decode))
    } else {
        arg
    }
}

fn is_key(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<KeyBytes>()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_line_of_a_key_decodes_to_the_key(key in prop_oneof![
            proptest::collection::vec(any::<u8>(), 0..32),
            "(base64:)?[a-z\\\\\t\n =é]{0,8}".prop_map(String::into_bytes),
        ]) {
            let line = Content::of(&key).as_key();
            prop_assert!(!line.contains(char::is_control));
            let decoded = KeyBytes::decode(line.into()).unwrap();
            prop_assert_eq!(decoded.as_bytes(), key);
        }
    }
}
