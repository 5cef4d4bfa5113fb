//! The profile: a file with a user's usual options.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use dynamokv_client::Token;
use dynamokv_settings::{bare, cli};
use toml::{Spanned, Value};

use super::lookup::option;
use crate::error::{Error, Result};

/// The variable that names the profile.
pub(super) const VARIABLE: &str = "DYNAMOKV_PROFILE";
/// The profile of the users that have none and may read it, and so of commands under `sudo`.
const OF_MACHINE: &str = "/etc/dynamokv/profile.toml";

/// Default values of options, by their long names.
pub(super) type Defaults = Vec<(String, Vec<OsString>)>;

/// Reads the profile, if there is one. Its keys are the long names of the options of `program`.
///
/// No error quotes a line, which may contain the token.
pub(super) fn load(program: &Command) -> Result<Defaults> {
    let Some(path) = find() else {
        return Ok(Defaults::new());
    };
    let text = cli::read_file(&path).map_err(|error| match error {
        dynamokv_settings::Error::Unreadable { reason, .. } => Error::io(path.display())(reason),
        error => Error::Usage(error.to_string()),
    })?;
    let invalid = |byte: usize, reason: &str| {
        let before = text.bytes().take(byte);
        let line = 1 + before.filter(|byte| *byte == b'\n').count();
        Error::Usage(format!("{}, line {line}: {reason}", path.display()))
    };
    let entries: BTreeMap<Spanned<String>, Value> = toml::from_str(&text)
        .map_err(|error| invalid(error.span().unwrap_or_default().start, error.message()))?;
    let defaults = entries.into_iter().map(|(key, value)| {
        let byte = key.span().start;
        let key = key.into_inner();
        match default_of(program, &key, value, &path) {
            Ok(value) => Ok((key, vec![value])),
            Err(reason) => Err(invalid(byte, &format!("`{key}` {reason}"))),
        }
    });
    defaults.collect()
}

/// Returns an entry as the value of its option, or the reason why it is none.
fn default_of(
    program: &Command,
    key: &str,
    value: Value,
    profile: &Path,
) -> Result<OsString, String> {
    let arg = option(program, key).ok_or_else(|| {
        let known: Vec<&str> = program.get_arguments().filter_map(Arg::get_long).collect();
        format!("is unknown; a profile can have {}", known.join(", "))
    })?;

    let text = match value {
        Value::String(text) => text,
        Value::Integer(number) => number.to_string(),
        Value::Array(nodes) if key == "node" => {
            let nodes: Option<Vec<&str>> = nodes.iter().map(Value::as_str).collect();
            nodes.ok_or("must be a list of quoted strings")?.join(",")
        }
        other => return Err(format!("must be text, not {}", other.type_str())),
    };
    if text.is_empty() {
        return Err("is empty: give it a value, or remove the line".to_owned());
    }
    check(arg, &text)?;

    let is_token = key == "token" && text.starts_with(Token::PREFIX);
    if (is_token || key == "secret") && is_readable_by_others(profile) {
        return Err("is a secret, and others can read the file: chmod 600".to_owned());
    }

    let is_path = arg.get_value_names().is_some_and(|names| names == ["FILE"]);
    Ok(match profile.parent() {
        Some(directory) if is_path && !is_token => directory.join(text).into(),
        _ => text.into(),
    })
}

/// Parses a value as its option does.
fn check(arg: &Arg, text: &str) -> Result<(), String> {
    let value = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let command = Command::new("profile").no_binary_name(true).arg(value);
    let Err(error) = command.try_get_matches_from(["--", text]) else {
        return Ok(());
    };
    Err(match error.source() {
        Some(reason) => format!("is invalid: {reason}"),
        None => {
            let words = arg.get_possible_values();
            let words: Vec<&str> = words.iter().map(|word| word.get_name()).collect();
            format!("is {text:?}, but must be one of {}", words.join(", "))
        }
    })
}

/// Returns the path in `DYNAMOKV_PROFILE`, or else the user's profile, or else the machine's. After
/// `su` or `sudo`, the directory for configuration may be another user's, and out of sight.
fn find() -> Option<PathBuf> {
    let named = std::env::var(VARIABLE).ok();
    if let Some(path) = named.as_deref().map(bare).filter(|path| !path.is_empty()) {
        return Some(path.into());
    }
    let directory = |name| {
        std::env::var_os(name)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    };
    let directory =
        directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
    let of_user = directory.map(|directory| directory.join("dynamokv/profile.toml"));
    let of_machine = || {
        std::fs::File::open(OF_MACHINE)
            .ok()
            .map(|_| OF_MACHINE.into())
    };
    of_user.filter(|path| path.exists()).or_else(of_machine)
}

#[cfg(unix)]
fn is_readable_by_others(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    let metadata = std::fs::metadata(path);
    metadata.is_ok_and(|metadata| metadata.permissions().mode() & 0o077 != 0)
}

#[cfg(not(unix))]
fn is_readable_by_others(_: &Path) -> bool {
    false
}
