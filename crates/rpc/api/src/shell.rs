//! Builds the commands that messages suggest, so that each can be pasted into a shell.

use std::fmt::Display;

/// Returns a command of the program, or a part of one. Each value becomes one word of a POSIX
/// shell.
///
/// The template cannot name a variable, so no value gets past the quoting.
///
/// ```
/// let command = dynamokv_api::command!("dynamokv remove {}", "db 3;x");
/// assert_eq!(command, "dynamokv remove 'db 3;x'");
/// ```
#[macro_export]
#[doc(hidden)]
macro_rules! command {
    ($template:literal $(, $value:expr)+ $(,)?) => {
        format!(concat!($template) $(, $crate::shell::word(&$value))+)
    };
}

/// Returns a value as one word of a POSIX shell.
pub fn word(value: &dyn Display) -> String {
    let text = value.to_string();
    // Only a NUL byte can make the quoting fail.
    let quoted = shlex::Quoter::new().allow_nul(true).quote(&text);
    quoted.unwrap_or_default().into_owned()
}
