//! Suggests the command or option that is meant by a word of another program.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue};

use super::lookup::{levels, option};

/// Words that users try, and the commands that they may mean. The first that exists is suggested.
const COMMANDS: &[(&[&str], &[&str])] = &[
    (&["write", "insert"], &["put"]),
    (&["read", "cat"], &["get", "show"]),
    (&["del", "rm", "delete"], &["delete", "drop", "revoke"]),
    (
        &["incr", "incrby", "decr", "decrement"],
        &["increment", "add"],
    ),
    (
        &["ls", "list", "scan"],
        &["keys", "list", "members", "fields"],
    ),
    (&["start", "run"], &["serve"]),
    (&["nodes"], &["members"]),
    (&["backup"], &["snapshot"]),
];

/// The same for options.
const OPTIONS: &[(&[&str], &[&str])] = &[(
    &[
        "port",
        "host",
        "address",
        "bind",
        "listen",
        "endpoints",
        "server",
    ],
    &["listen", "http-listen", "node"],
)];

/// Replaces the suggestions of an error, which go by spelling, if its word has a known meaning.
pub(super) fn with_suggestion(
    mut error: clap::Error,
    program: &Command,
    args: &[OsString],
) -> clap::Error {
    let word = |kind| match error.get(kind) {
        Some(ContextValue::String(word)) => word.trim_start_matches('-'),
        _ => "",
    };
    let mut commands = meanings(COMMANDS, word(ContextKind::InvalidSubcommand));
    let mut options = meanings(OPTIONS, word(ContextKind::InvalidArg));
    let lenient = program.clone().ignore_errors(true);
    let matches = lenient.try_get_matches_from(args).unwrap_or_default();
    let Some((command, _)) = levels(program, &matches).pop() else {
        return error;
    };
    if let Some(name) = commands.find(|name| command.find_subcommand(name).is_some()) {
        let name = ContextValue::String(name.to_owned());
        error.insert(ContextKind::SuggestedSubcommand, name);
    } else if command.get_name() == "set"
        && error.kind() == clap::error::ErrorKind::InvalidSubcommand
    {
        let tip = "'set' is for sets of members; 'put' writes the value of a key";
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    if error.kind() == clap::error::ErrorKind::UnknownArgument
        && let Some(long) = options.find(|long| option(command, long).is_some())
    {
        let usage = ContextValue::String(format!("--{long} HOST:PORT"));
        error.insert(ContextKind::SuggestedArg, usage);
        error.remove(ContextKind::Suggested);
    }
    error
}

fn meanings(
    table: &'static [(&[&str], &[&str])],
    word: &str,
) -> impl Iterator<Item = &'static str> + use<> {
    let row = table.iter().find(|(words, _)| words.contains(&word));
    row.into_iter().flat_map(|(_, meant)| meant.iter().copied())
}
