//! Reads the arguments twice. The first pass finds the command, and what changes the meaning of its
//! options: the profile, options before the command, and `--encoded`. The second applies that.

use std::ffi::OsString;

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, CommandFactory, FromArgMatches};
use dynamokv_settings::cli::bare_variable;

use super::examples::with_examples;
use super::groups::with_grouped_help;
use super::key::{decoding_if_asked, with_encoded_flag};
use super::lookup::{levels, option};
use super::profile::Defaults;
use super::suggest::with_suggestion;
use super::{Cli, Keyspace, profile, variables};
use crate::error::Error;
use crate::node::Connect;
use crate::security::{refuse_visible_credential, without_passwords};

/// Why there is no command to run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoCommand {
    /// The arguments are invalid, or ask for help or the version.
    #[error(transparent)]
    Arguments(#[from] clap::Error),
    /// The profile is invalid, or an option is not allowed.
    #[error(transparent)]
    Other(#[from] Error),
}

/// Returns all commands with their options.
pub(crate) fn command_line() -> Command {
    with_grouped_help(with_examples(with_additions(Cli::command())))
}

fn with_additions(command: Command) -> Command {
    if !command.has_subcommands() {
        return with_encoded_flag(command);
    }
    let leading = shared_options().into_iter().map(|arg| {
        arg.env(Resettable::Reset)
            .default_value(Resettable::Reset)
            .help_heading("Options for commands that connect to a node")
    });
    command.args(leading).mut_subcommands(with_additions)
}

/// Returns the options that may precede a command that has them.
fn shared_options() -> Vec<Arg> {
    let shared = Keyspace::augment_args(Connect::augment_args(Command::new("shared")));
    shared.get_arguments().cloned().collect()
}

/// Reads the arguments, the environment and the profile.
pub(crate) fn parse(args: &[OsString]) -> Result<Cli, NoCommand> {
    let plain = command_line();
    let mut first = map_args(plain.clone(), &bare_variable);
    let matches = first.try_get_matches_from_mut(args);
    let matches = matches.map_err(|error| with_suggestion(error, &first, args));
    let matches = matches.map_err(without_passwords)?;
    let levels = levels(&first, &matches);
    levels
        .iter()
        .try_for_each(|(_, matches)| refuse_visible_credential(matches))?;
    let Some(((command, own), outer)) = levels.split_last() else {
        unreachable!("the program itself is a level");
    };

    variables::check(&plain, &matches)?;
    let leading = leading_options(outer, command)?;
    // A node must start whatever its user's home contains.
    let is_client = option(command, "node").is_some() || command.get_name() == "ca";
    let profile = match is_client {
        true => profile::load(&plain)?,
        false => Defaults::new(),
    };
    let mut second = map_args(plain, &|arg| {
        let arg = bare_variable(with_default(arg, &profile));
        let arg = match values_for(&arg, &leading) {
            Some(_) => with_default(arg.env(Resettable::Reset), &leading),
            None => arg,
        };
        decoding_if_asked(arg, own)
    });
    let matches = second.try_get_matches_from_mut(args)?;
    Ok(Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut second))?)
}

/// Returns the options that precede `command`. They become its defaults, so that one after it wins.
fn leading_options(
    outer: &[(&Command, &ArgMatches)],
    command: &Command,
) -> Result<Defaults, Error> {
    let mut leading = Defaults::new();
    for arg in shared_options() {
        let id = arg.get_id().as_str();
        let long = arg.get_long().unwrap_or_default();
        let mut innermost_first = outer.iter().rev().map(|(_, matches)| matches);
        let given = innermost_first
            .find(|matches| matches.value_source(id) == Some(ValueSource::CommandLine));
        let Some(values) = given.and_then(|matches| matches.get_raw(id)) else {
            continue;
        };
        if option(command, long).is_none() {
            let name = command.get_name();
            return Err(Error::Usage(format!("`{name}` has no option --{long}")));
        }
        leading.push((long.to_owned(), values.map(OsString::from).collect()));
    }
    Ok(leading)
}

fn values_for<'a>(arg: &Arg, defaults: &'a Defaults) -> Option<&'a [OsString]> {
    let mut defaults = defaults.iter();
    let (_, values) = defaults.find(|(long, _)| arg.get_long() == Some(long))?;
    Some(values)
}

fn with_default(arg: Arg, defaults: &Defaults) -> Arg {
    match values_for(&arg, defaults) {
        Some(values) => arg.default_values(values.iter().cloned()),
        None => arg,
    }
}

fn map_args(command: Command, change: &impl Fn(Arg) -> Arg) -> Command {
    command
        .mut_args(change)
        .mut_subcommands(|inner| map_args(inner, change))
}
