//! The results of commands. Each is a *view*: a value that prints as text for people
//! (`output::View`), and whose serialization is the documented JSON. Views call no nodes. This file
//! has their shared helpers.

mod activity;
mod backup;
mod cancel;
mod change;
pub(crate) mod crdt;
mod directory;
mod dropped;
mod exchanges;
mod hints;
mod import_preview;
mod items;
mod keyspaces;
pub(crate) mod linearizable;
mod load;
mod locate;
mod members;
mod restore;
mod ring;
mod settings;
mod status;
mod survival;
#[cfg(test)]
mod tests;
mod transfers;
mod value;
pub(crate) mod watch;
mod workers;

pub(crate) use activity::{ShownEvents, ShownTop};
pub(crate) use backup::{
    BackupList, Created, Exported, Imported, ImportedDatabase, ImportedRedis, Intact, Pruned,
    ShownBackup, Tally,
};
pub(crate) use cancel::Cancelled;
pub(crate) use change::{Ordered, Preview};
pub(crate) use directory::{Rejoins, Restored, Verified};
pub(crate) use dropped::{Deletion, DroppedKeyspace};
pub(crate) use exchanges::Exchanges;
pub(crate) use hints::Hints;
pub(crate) use import_preview::ImportPreview;
pub(crate) use items::{DeletedItems, Item, Items};
pub(crate) use keyspaces::Keyspaces;
pub(crate) use load::Load;
pub(crate) use locate::{Copies, Located};
pub(crate) use members::Members;
pub(crate) use restore::{Abandoned, Restoration};
pub(crate) use ring::Ring;
pub(crate) use settings::ClusterSettings;
pub(crate) use status::Statuses;
pub(crate) use transfers::{Transfer, Transfers};
pub(crate) use value::{Keys, ListedKey, Read, Wrote};
pub(crate) use workers::Workers;

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use dynamokv_rpc::pb::{Member, NodeStatus};
use indicatif::{BinaryBytes, HumanDuration};
use serde::Serialize;

use crate::output::{Ink, Tone};

/// A node that did not answer.
#[derive(Debug, Serialize)]
pub(crate) struct Unreachable {
    node: String,
    name: String,
    address: String,
    error: String,
}

impl Unreachable {
    pub(crate) fn new(member: &Member, error: String) -> Self {
        Self {
            node: member.node.clone(),
            name: member.name.clone(),
            address: member.address.clone(),
            error,
        }
    }
}

/// Separates answers from failures.
pub(crate) fn split_answers<A, B>(
    answers: Vec<(Member, Result<A, String>)>,
    show: impl Fn(&Member, A) -> B,
) -> (Vec<B>, Vec<Unreachable>) {
    let mut shown = Vec::new();
    let mut unreachable = Vec::new();
    for (member, answer) in answers {
        match answer {
            Ok(answer) => shown.push(show(&member, answer)),
            Err(error) => unreachable.push(Unreachable::new(&member, error)),
        }
    }
    (shown, unreachable)
}

/// Returns a line for each node that did not answer.
fn unreachable_lines(nodes: &[Unreachable], ink: Ink) -> String {
    let mut text = String::new();
    for node in nodes {
        let line = format!(
            "no answer from {} ({}, {}): {}",
            node.name, node.node, node.address, node.error
        );
        let _ = writeln!(text, "{}", ink.paint(Tone::Bad, &line));
    }
    text
}

/// The name of a status, which stays stable.
fn status_name(status: NodeStatus) -> &'static str {
    match status {
        NodeStatus::Unspecified => "unknown",
        NodeStatus::Joining => "joining",
        NodeStatus::Up => "up",
        NodeStatus::Leaving => "leaving",
        NodeStatus::Removing => "removing",
        NodeStatus::Replacing => "replacing",
        NodeStatus::Left => "left",
    }
}

fn status_tone(status: NodeStatus) -> Tone {
    match status {
        NodeStatus::Up => Tone::Good,
        NodeStatus::Left => Tone::Dim,
        _ => Tone::Warn,
    }
}

/// Returns the name of a node, or its id if the name is unknown.
fn name_of<'a>(members: &'a [Member], node: &'a str) -> &'a str {
    let member = members.iter().find(|member| member.node == node);
    member.map_or(node, |member| &member.name)
}

pub(crate) fn names_of(members: &[Member], nodes: &[String]) -> String {
    let names = nodes.iter().map(|node| name_of(members, node));
    names.collect::<Vec<_>>().join(", ")
}

/// Sorts the rows of a table by name. JSON keeps the order of the node ids.
fn by_name<T>(rows: &[T], name: impl Fn(&T) -> &str) -> Vec<&T> {
    let mut sorted: Vec<&T> = rows.iter().collect();
    sorted.sort_by(|one, other| name(one).cmp(name(other)));
    sorted
}

fn bytes(count: u64) -> String {
    BinaryBytes(count).to_string()
}

const DAY_S: u64 = 86_400;

/// Shows a measured time, rounded.
pub(crate) fn span(ms: u64) -> String {
    const DAY_MS: u64 = DAY_S * 1_000;
    if ms < 1_000 {
        return format!("{ms} ms");
    }

    // Weeks and years would hide several days, and no flag takes them.
    if ms >= 2 * DAY_MS {
        return format!("{} days", ms.saturating_add(DAY_MS / 2) / DAY_MS);
    }
    HumanDuration(Duration::from_millis(ms)).to_string()
}

/// Shows the time of a setting, in the greatest unit that needs no rounding.
fn exact_span(seconds: u64) -> String {
    if seconds.is_multiple_of(DAY_S) {
        counted(seconds / DAY_S, "day", "days")
    } else if seconds.is_multiple_of(3_600) {
        counted(seconds / 3_600, "hour", "hours")
    } else if seconds.is_multiple_of(60) {
        counted(seconds / 60, "minute", "minutes")
    } else {
        counted(seconds, "second", "seconds")
    }
}

/// Shows milliseconds since the Unix epoch.
fn utc(ms: u64) -> String {
    /// The format ends with the year 9999.
    const MS_MAX: u64 = 253_402_300_799_000;
    let time = UNIX_EPOCH + Duration::from_millis(ms.min(MS_MAX));
    let text = humantime::format_rfc3339_seconds(time).to_string();
    text.replace('T', " ").replace('Z', " UTC")
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

fn yes_no(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

/// Returns `1 copy` or `2 copies`.
pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
