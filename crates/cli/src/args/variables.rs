//! Reports environment variables that seem meant for this program, but that it does not know.
//!
//! An unknown variable only warns, since scripts may use the prefix for themselves. But a command
//! that deletes or overwrites stops at a near miss, which would send it to the default cluster or
//! keyspace. No command takes another cluster or credential because a variable is empty.

use std::collections::BTreeSet;
use std::env;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use dynamokv::NodeConfig;
use dynamokv_gateway::GatewayConfig;
use dynamokv_settings::{Schema, bare};

use super::lookup::{levels, option};
use super::profile;
use crate::error::{Error, Result};
use crate::output::note;

const PREFIX: &str = "DYNAMOKV_";
/// The commands that delete or overwrite, beside those that ask first and so have `--yes`.
const DESTRUCTIVE: &[&str] = &[
    "put", "touch", "delete", "set", "remove", "expire", "import", "bench", "revoke", "deny",
];

/// The variables that choose the cluster or the credential.
const CONNECTION: &[&str] = &[
    profile::VARIABLE,
    "DYNAMOKV_NODES",
    "DYNAMOKV_SECRET",
    "DYNAMOKV_SECRET_FILE",
    "DYNAMOKV_TLS_CERT",
    "DYNAMOKV_TOKEN",
];

/// Warns of each unknown variable, or fails if the command must not run with it.
pub(super) fn check(program: &Command, matches: &ArgMatches) -> Result<()> {
    let mut known = BTreeSet::from([profile::VARIABLE.to_owned()]);
    add_variables(program, &mut known);

    // A script that has misspelt its own variable passes an empty one.
    let levels = levels(program, matches);
    for name in known
        .iter()
        .filter(|name| env::var_os(name).is_some() && !is_set(name))
    {
        let chooses_cluster = CONNECTION.contains(&name.as_str()) && falls_back(name, &levels);
        if chooses_cluster || could_harm_without(name, &levels) {
            let reason = format!("{name} is empty, so the profile or the default would apply");
            return Err(Error::Usage(reason)
                .with_hint("give the variable a value, or unset it; nothing was changed"));
        }
    }

    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let others: BTreeSet<String> = names
        .filter(|name| name.to_uppercase().starts_with("DYN") && !known.contains(name))
        .filter(|name| is_set(name) && !is_service_link(name))
        .collect();
    if others.is_empty() {
        return Ok(());
    }

    if others.contains("DYNAMOKV_SEEDS") && could_harm_without("DYNAMOKV_NODES", &levels) {
        note("warning: DYNAMOKV_SEEDS is a setting of nodes; commands use DYNAMOKV_NODES");
    }

    for schema in [Schema::of::<NodeConfig>(), Schema::of::<GatewayConfig>()] {
        known.extend(schema.settings().iter().map(|it| it.variable.clone()));
    }
    for name in others.difference(&known) {
        let unknown = format!("unknown environment variable {name}");
        match nearest(name, &known) {
            Some(meant) if could_harm_without(meant, &levels) => {
                return Err(Error::Usage(format!("{unknown}; did you mean {meant}?"))
                    .with_hint("rename or unset the variable; nothing was changed"));
            }
            Some(meant) => note(&format!(
                "warning: {unknown} ignored; did you mean {meant}?"
            )),
            None if name.starts_with(PREFIX) => note(&format!("warning: {unknown} ignored")),
            None => {}
        }
    }
    Ok(())
}

fn add_variables(command: &Command, known: &mut BTreeSet<String>) {
    let own = command.get_arguments().filter_map(Arg::get_env);
    known.extend(own.map(|name| name.to_string_lossy().into_owned()));
    for inner in command.get_subcommands() {
        add_variables(inner, known);
    }
}

fn is_set(name: &str) -> bool {
    env::var_os(name).is_some_and(|value| !bare(&value.to_string_lossy()).is_empty())
}

/// Returns whether Kubernetes has set the variable, as it does for a service named `dynamokv`.
fn is_service_link(name: &str) -> bool {
    is_set("KUBERNETES_SERVICE_HOST") && (name.contains("_PORT") || name.contains("_SERVICE_"))
}

/// Returns the variable of which `name` is a misspelling.
fn nearest<'a>(name: &str, known: &'a BTreeSet<String>) -> Option<&'a str> {
    let name = name.to_uppercase();
    // Two edits would make any short word a near miss, and also the variables of DynamoDB.
    let is_long = name.strip_prefix(PREFIX).is_some_and(|word| word.len() > 5);
    let edits_max = if is_long { 2 } else { 1 };

    let edits = |other: &'a String| (strsim::osa_distance(&name, other), other.as_str());
    let (edits, nearest) = known.iter().map(edits).min()?;
    (edits <= edits_max).then_some(nearest)
}

/// Returns whether the command is destructive, and would take a default in place of `variable`.
fn could_harm_without(variable: &str, levels: &[(&Command, &ArgMatches)]) -> bool {
    let Some((command, _)) = levels.last() else {
        return false;
    };

    let is_destructive =
        DESTRUCTIVE.contains(&command.get_name()) || option(command, "yes").is_some();
    let is_preview = option(command, "dry-run").is_some_and(|arg| is_given(arg, levels));
    is_destructive && !is_preview && falls_back(variable, levels)
}

/// Returns whether the command would take a default in place of `variable`.
fn falls_back(variable: &str, levels: &[(&Command, &ArgMatches)]) -> bool {
    let Some((command, _)) = levels.last() else {
        return false;
    };

    let affected = match variable {
        profile::VARIABLE => option(command, "node"),
        _ => command
            .get_arguments()
            .find(|arg| arg.get_env().is_some_and(|name| name == variable)),
    };
    !is_set(variable) && affected.is_some_and(|arg| !is_given(arg, levels))
}

fn is_given(arg: &Arg, levels: &[(&Command, &ArgMatches)]) -> bool {
    levels.iter().any(|(_, matches)| {
        let id = matches.ids().find(|id| *id == arg.get_id());
        id.and_then(|id| matches.value_source(id.as_str())) == Some(ValueSource::CommandLine)
    })
}
