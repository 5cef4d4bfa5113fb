//! Lists the commands by topic in `dynamokv --help`. Clap itself can only print one flat list.

use std::fmt::Write as _;

use clap::Command;
use clap::builder::StyledStr;

struct Group {
    heading: &'static str,
    commands: &'static [&'static str],
}

/// The commands that most users need. Each is listed with its description.
const COMMON: &[Group] = &[
    Group {
        heading: "Getting started",
        commands: &["playground", "serve", "put", "get", "delete", "status"],
    },
    Group {
        heading: "Keys and keyspaces",
        commands: &["keys", "watch", "counter", "set", "map", "keyspace"],
    },
    Group {
        heading: "Running a cluster",
        commands: &[
            "console", "members", "top", "join", "replace", "leave", "remove", "settings",
        ],
    },
    Group {
        heading: "Backup, export and import",
        commands: &["backup", "export", "import"],
    },
    Group {
        heading: "Security",
        commands: &["secret", "token", "certs"],
    },
];

/// The commands that are listed only by name.
const OTHERS: &[Group] = &[
    Group {
        heading: "Keys",
        commands: &["range", "touch", "increment", "settle"],
    },
    Group {
        heading: "Inspection",
        commands: &["events", "ring", "locate", "hints", "exchanges", "workers"],
    },
    Group {
        heading: "Membership",
        commands: &["set-place", "set-replicas", "cancel", "transfers"],
    },
    Group {
        heading: "Node disks",
        commands: &["snapshot", "restore", "verify", "rejoin"],
    },
    Group {
        heading: "Tools",
        commands: &["gateway", "bench", "completions", "man"],
    },
];

/// Changes only the layout of the help, so completions and man pages still see all commands. The
/// options are left to the help of each command, since they would double the length of this page.
pub(super) fn with_grouped_help(program: Command) -> Command {
    let commands = command_list(&program).ansi().to_string();
    let template = [
        "{about}\n\n{usage-heading} {usage}\n\n",
        commands.trim_end(),
        "{after-help}",
    ];
    program.help_template(template.concat())
}

/// Returns a paragraph for each group of common commands, and one for all others.
pub(crate) fn command_list(program: &Command) -> StyledStr {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let names = program.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();

    let mut paragraphs = Vec::new();
    for Group { heading, commands } in COMMON {
        let mut text = format!("{header}{heading}:{header:#}\n");
        for name in *commands {
            if let Some(about) = program.find_subcommand(name).and_then(Command::get_about) {
                let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
            }
        }
        paragraphs.push(text);
    }

    let mut others = format!("{header}More commands:{header:#}\n");
    for Group { heading, commands } in OTHERS {
        let names = commands.join(", ");
        let _ = writeln!(others, "  {heading:width$}  {literal}{names}{literal:#}");
    }
    paragraphs.push(others);

    paragraphs.join("\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        let program = command_line();
        let mut all: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = COMMON
            .iter()
            .chain(OTHERS)
            .flat_map(|group| group.commands)
            .copied()
            .collect();

        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn every_way_to_ask_for_help_shows_the_groups_within_80_columns() {
        let groups = command_list(&command_line()).to_string();

        for line in [
            "dynamokv",
            "dynamokv -h",
            "dynamokv --help",
            "dynamokv help",
        ] {
            let parsed = command_line().try_get_matches_from(line.split(' '));
            let help = parsed.unwrap_err().to_string();

            assert!(help.contains(&groups), "{line}: {help}");
            assert!(help.lines().all(|line| line.len() <= 80), "{help}");
        }
    }
}
