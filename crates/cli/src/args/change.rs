//! Options of commands that change the cluster.

use std::marker::PhantomData;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use dynamokv::NodeConfig;
use dynamokv_rpc::pb::SettingChange;
use dynamokv_settings::{Loaded, Settings, cli};

use crate::error::{Error, Result};
use crate::node::Connect;
use crate::output::{Screen, note};

/// Confirmation and progress of a change.
#[derive(Debug, Args)]
pub(crate) struct ConfirmArgs {
    /// Make the change without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Only show how much data the change would affect
    #[arg(long, conflicts_with_all = ["yes", "wait"])]
    pub(crate) dry_run: bool,
    /// Show progress until the change is finished
    ///
    /// The exit code is 6 if the request for a membership change is cancelled meanwhile.
    #[arg(short, long)]
    pub(crate) wait: bool,
}

/// The check of free space before a change.
#[derive(Debug, Args)]
pub(crate) struct SpaceArgs {
    /// Make the change even if its data does not seem to fit on the disks
    ///
    /// Otherwise, the change is refused if a node's new data exceeds its free space by more than a
    /// quarter. The size is estimated from a sample, without compression or free space for
    /// compactions.
    #[arg(long)]
    pub(crate) ignore_space: bool,
}

#[derive(Debug, Args)]
pub(crate) struct LeaveArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name, id or id prefix of the node [default: the node that you connect to]
    #[arg(value_name = "NODE")]
    pub(crate) target: Option<String>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) free_space: SpaceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name, id or id prefix of the dead node
    #[arg(required_unless_present = "lost_zone")]
    pub(crate) target: Option<String>,
    /// Remove all nodes of this zone instead, and set the number of replicas in the same change
    ///
    /// All nodes of the zone must be down, and all others up. The command refuses if their data
    /// may not fit on the remaining disks.
    #[arg(
        long,
        value_name = "ZONE",
        conflicts_with = "target",
        requires = "replicas"
    )]
    pub(crate) lost_zone: Option<String>,
    /// Number of replicas of each key without that zone
    #[arg(
        long,
        value_name = "N",
        conflicts_with = "target",
        value_parser = clap::value_parser!(u32).range(2..=16)
    )]
    pub(crate) replicas: Option<u32>,
    /// Remove the zone even if its data does not seem to fit on the remaining disks
    #[arg(long, conflicts_with = "target")]
    pub(crate) ignore_space: bool,
    /// Force this removal and all pending removals, even if no majority of the members remains or
    /// linearizable keys may lose writes
    #[arg(long)]
    pub(crate) without_majority: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("place").required(true).multiple(true))]
pub(crate) struct SetPlaceArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name, id or id prefix of the node [default: the node that you connect to]
    #[arg(value_name = "NODE")]
    pub(crate) target: Option<String>,
    /// Relative capacity of the node; nodes have a weight of 100 by default
    #[arg(long, group = "place", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) weight: Option<u32>,
    /// Failure domain of the node, such as its rack or data centre
    #[arg(long, group = "place")]
    pub(crate) zone: Option<String>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) free_space: SpaceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SetReplicasArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Number of replicas of each key. If the cluster has fewer members, the change waits until
    /// enough have joined
    #[arg(value_parser = clap::value_parser!(u32).range(1..=16))]
    pub(crate) replicas: u32,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
    #[command(flatten)]
    pub(crate) free_space: SpaceArgs,
}

#[derive(Debug, Args)]
#[command(
    mut_arg("yes", |arg| arg.help("Cancel without asking")),
    mut_arg("dry_run", |arg| arg.help("Only show what would be cancelled")),
    mut_arg("wait", |arg| arg.help("Wait until the running nodes have taken the change back"))
)]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Name, id or id prefix of the node whose request to cancel [default: all requests]
    #[arg(value_name = "NODE")]
    pub(crate) target: Option<String>,
    /// Cancel only the change of the number of replicas
    #[arg(long, conflicts_with = "target")]
    pub(crate) replicas: bool,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    #[command(flatten)]
    pub(crate) connect: Connect,
    /// Settings to change; an empty value restores the default
    #[arg(value_name = "NAME=VALUE", value_parser = setting)]
    pub(crate) changes: Vec<SettingChange>,
    /// Make the change without asking, even if it makes stored data unusable
    #[arg(short, long)]
    pub(crate) yes: bool,
}

fn setting(text: &str) -> Result<SettingChange, String> {
    let (name, value) = text
        .split_once('=')
        .ok_or_else(|| "write NAME=VALUE, or NAME= for the default".to_owned())?;
    Ok(SettingChange {
        name: name.to_owned(),
        value: Some(value.to_owned()).filter(|value| !value.is_empty()),
    })
}

/// The settings of a program as flags, merged with its file and environment.
#[derive(Debug)]
pub(crate) struct Flags<T>(ArgMatches, PhantomData<T>);

impl<T: Settings> Flags<T> {
    /// Returns the merged settings; `None` if they were only printed (`--print-config`).
    /// `adapt` changes the defaults that depend on the machine, and returns warnings.
    pub(crate) fn settings(
        &self,
        screen: &Screen,
        adapt: fn(&mut Loaded<T>) -> Result<Vec<String>>,
    ) -> Result<Option<T>> {
        let invalid = |error: dynamokv_settings::Error| Error::Usage(error.to_string());
        let mut loaded = cli::load::<T>(&self.0).map_err(invalid)?;

        for warning in adapt(&mut loaded)? {
            note(&format!("warning: {warning}"));
        }
        for key in loaded.overridden.keys() {
            let origin = loaded.origin(key);
            note(&format!(
                "warning: {origin} overrides `{key}` of the settings file"
            ));
        }

        if cli::prints(&self.0) {
            let printed = screen.write(loaded.to_string().as_bytes());
            printed.map_err(Error::io("standard output"))?;
            return Ok(None);
        }
        for origin in loaded.quoted() {
            screen.remark(&format!("{origin}: quotes around the value ignored"));
        }
        Ok(Some(loaded.settings))
    }
}

impl<T: Settings> FromArgMatches for Flags<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone(), PhantomData))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

impl<T: Settings> Args for Flags<T> {
    fn augment_args(command: Command) -> Command {
        // Newcomers mistake the raw store for `--single`. The manual lists its settings.
        cli::flags::<T>(command).mut_args(|arg| {
            let is_raw = matches!(arg.get_long(), Some("standalone" | "families"));
            if is_raw { arg.hide(true) } else { arg }
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// Start the node without asking
    #[arg(short, long)]
    yes: bool,
    /// Only show how much data would move to the node
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) settings: Flags<NodeConfig>,
}

impl JoinArgs {
    pub(crate) fn confirm(&self) -> ConfirmArgs {
        ConfirmArgs {
            yes: self.yes,
            dry_run: self.dry_run,
            wait: false,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// Name, id or id prefix of the dead node
    pub(crate) target: String,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}
