#![doc = include_str!("../README.md")]
// These macros panic if the output is closed or full.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod bulk;
mod command;
mod content;
mod element;
mod error;
mod escape;
mod log;
mod node;
mod output;
mod redis;
mod security;
mod systemd;
mod view;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ContextValue;

use crate::args::NoCommand;
use crate::error::{Error, Result};
use crate::output::{Screen, note};

/// The command line, for completions, manual pages and documentation.
pub fn command_line() -> clap::Command {
    args::command_line()
}

/// Runs one command and returns its exit code: 0 success, 1 failure, 2 wrong usage, 3 not found, 4
/// not applied, 5 outcome unknown, 6 refused, 7 not confirmed. Results go to standard output,
/// errors and progress to standard error.
pub async fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    let cli = match args::parse(&args) {
        Ok(cli) => cli,
        Err(NoCommand::Arguments(error)) if error.use_stderr() => {
            report_arguments(&error);
            return Error::Usage(error.to_string()).exit_code();
        }
        Err(NoCommand::Arguments(help)) => {
            return finish(command::printed(help.print()), &Screen::default());
        }
        Err(NoCommand::Other(error)) => return finish(Err(error), &Screen::default()),
    };
    let screen = Screen::new(cli.output, cli.color);
    finish(command::run(cli.command, &screen).await, &screen)
}

/// Reports an error, and returns the exit code.
fn finish(result: Result<()>, screen: &Screen) -> ExitCode {
    match result {
        Err(error) if !error.is_closed_pipe() => {
            screen.report(&error);
            error.exit_code()
        }
        _ => ExitCode::SUCCESS,
    }
}

/// Prints an error of the parser, which would quote a wrong value with its control characters.
fn report_arguments(error: &clap::Error) {
    let has_control = |value: &ContextValue| matches!(value, ContextValue::String(text) if text.contains(char::is_control));

    if error.context().any(|(_, value)| has_control(value)) {
        error.to_string().lines().for_each(note);
    } else {
        // The output may be closed.
        let _ = error.print();
    }
}
