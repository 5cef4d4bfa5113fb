//! Command-line flags with clap, and loading of settings from files and the environment.

use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

use crate::text::{bare, decode};
use crate::{Error, Kind, Layers, Loaded, Schema, Setting, Settings};

/// Adds `--config FILE`, `--print-config`, and a flag for each setting of `T`, grouped by section.
pub fn flags<T: Settings>(command: Command) -> Command {
    let config = Arg::new(CONFIG)
        .long(CONFIG)
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .help("TOML file with settings; its keys are the names of the flags")
        .env(format!("{}_CONFIG", T::VARIABLES));
    let print = Arg::new(PRINT)
        .long(PRINT)
        .action(ArgAction::SetTrue)
        .help("Print all settings with their origins as TOML, and exit");
    let schema = Schema::of::<T>();
    let mut section = None;
    let flags = schema.settings().iter().map(|setting| {
        // Only the first setting of a section names it.
        section = setting.section.clone().or(section.take());
        match &section {
            Some(section) => flag(setting).help_heading(section),
            None => flag(setting),
        }
    });
    command
        .after_help("Flags override environment variables, which override the file.")
        .arg(bare_variable(config))
        .arg(print)
        .args(flags)
}

/// Adjusts an argument to the way in which people and container tools set variables: an empty one
/// counts as not set, and quotes around a value are removed.
pub fn bare_variable(arg: Arg) -> Arg {
    let text = arg.get_env().and_then(|name| std::env::var(name).ok());
    match text.as_deref().map(bare) {
        Some("") => arg.env(Resettable::Reset),
        Some(value) if text.as_deref() != Some(value) => {
            arg.env(Resettable::Reset).default_value(value.to_owned())
        }
        _ => arg,
    }
}

/// Loads the settings from the file, the environment and the flags.
///
/// # Errors
/// The first value that cannot be read or is invalid, with its origin.
pub fn load<T: Settings>(matches: &ArgMatches) -> Result<Loaded<T>, Error> {
    let mut layers = Layers::of::<T>();
    if let Some(path) = matches.get_one::<PathBuf>(CONFIG) {
        layers = layers.file(path, &read_file(path)?)?;
    }
    layers
        .environment(|variable| std::env::var(variable).ok())?
        .flags(|key| {
            let texts = matches.get_many::<String>(key)?;
            // A flag that is given several times makes one list.
            Some(texts.cloned().collect::<Vec<_>>().join(","))
        })?
        .resolve()
}

/// Reads the text of a file with settings.
///
/// # Errors
/// The file cannot be read, or is not UTF-8.
pub fn read_file(path: &Path) -> Result<String, Error> {
    let path = path.to_owned();
    match std::fs::read(&path) {
        Ok(bytes) => decode(bytes).map_err(|reason| Error::Syntax { path, reason }),
        Err(reason) => Err(Error::Unreadable { path, reason }),
    }
}

/// Returns whether `--print-config` was given.
pub fn prints(matches: &ArgMatches) -> bool {
    matches.get_flag(PRINT)
}

fn flag(setting: &Setting) -> Arg {
    let default = match &setting.default {
        Some(toml::Value::String(text)) if text.is_empty() => String::new(),
        Some(toml::Value::Array(items)) if items.is_empty() => String::new(),
        Some(toml::Value::String(text)) => format!(" [default: {text}]"),
        Some(value) => format!(" [default: {value}]"),
        None => String::new(),
    };

    let arg = Arg::new(setting.key.clone())
        .long(setting.key.clone())
        .hide(setting.is_secret)
        .help(format!(
            "{}{default} [env: {}]",
            setting.meaning, setting.variable
        ));
    let arg = match setting.alias {
        Some(alias) => arg.visible_alias(alias),
        None => arg,
    };

    match &setting.kind {
        Kind::Switch => arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_name("BOOL"),
        Kind::List => arg.action(ArgAction::Append).value_name("LIST"),
        Kind::Integer { .. } | Kind::Float { .. } => arg.value_name("NUMBER"),
        Kind::Choice(words) => {
            let words = words.iter().map(|choice| choice.word.as_str());
            arg.value_name(words.collect::<Vec<_>>().join("|"))
        }
        Kind::Text { .. } => arg.value_name("TEXT"),
    }
}

const CONFIG: &str = "config";
const PRINT: &str = "print-config";
