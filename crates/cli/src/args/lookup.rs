//! Finds commands and options in the definition of the command line.

use clap::{Arg, ArgMatches, Command};

/// Returns the program and each command that the arguments name, with their options.
pub(super) fn levels<'a>(
    program: &'a Command,
    matches: &'a ArgMatches,
) -> Vec<(&'a Command, &'a ArgMatches)> {
    let inner = |(command, matches): &(&'a Command, &'a ArgMatches)| {
        let (name, matches) = matches.subcommand()?;
        Some((command.find_subcommand(name)?, matches))
    };
    std::iter::successors(Some((program, matches)), inner).collect()
}

/// Returns the option of a command that has this long name.
pub(super) fn option<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|arg| arg.get_long() == Some(long))
}
