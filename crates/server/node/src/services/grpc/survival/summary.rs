//! Summarizes what the loss of each zone or node would cost. Zones with the same effects share a
//! paragraph, so that the text does not grow with the cluster.
//!
//! A *group* is the keyspaces with the same quorums, and a `Loss` counts the partitions that each
//! effect concerns.

use dynamokv_coordinator::quorum::survival::{Loss, Rule, Survival};
use dynamokv_rpc::pb;

use super::rules::{Group, describe};
use super::{NAMES_MAX, ZoneLoss};

/// What the paragraphs are made from.
pub(super) struct Summary<'a> {
    pub(super) survival: &'a Survival<'a>,
    /// The groups that get a line.
    pub(super) shown: &'a [Group<'a>],
    /// The number of keyspaces in other groups.
    pub(super) omitted: usize,
    pub(super) partitions: u32,
    /// The names of the members that are down.
    pub(super) down: Vec<String>,
    /// The names of the others that refuse writes for lack of disk space or memory.
    pub(super) full: Vec<String>,
}

impl Summary<'_> {
    /// Returns the present state if a member is down, a paragraph for each set of like zones, and one
    /// for the next node.
    pub(super) fn paragraphs(&self, zones: &[ZoneLoss]) -> Vec<pb::Paragraph> {
        let alike = like_zones(zones, self.partitions);
        let of_zones = alike.iter().map(|alike| self.of_zones(alike));
        let of_node = self.of_next_node();
        self.of_now()
            .into_iter()
            .chain(of_zones)
            .chain([of_node])
            .collect()
    }

    /// Tells what fails already. Returns `None` while all members are up.
    fn of_now(&self) -> Option<pb::Paragraph> {
        let down = are(&self.down)?;
        let lines = self.affected(
            |group| self.survival.total_now(group.rule),
            self.survival.stops_admin_commands_without(|_| false),
        );
        Some(self.paragraph(format!("while {down} down"), lines))
    }

    /// Tells the worst that the loss of any one of these zones does.
    fn of_zones(&self, alike: &[&ZoneLoss]) -> pb::Paragraph {
        let line = |(index, group)| {
            let worst = worst(alike.iter().map(|zone| zone.losses[index]));
            let requests = requests(worst, self.partitions);
            let writes = lost_writes(worst, self.partitions);
            format!("{}: {requests}; {writes}", subject(group))
        };
        let mut lines = Vec::from_iter(self.shown.iter().enumerate().map(line));
        lines.push(admin_commands(alike));

        let names = listed(alike.iter().map(|of| of.zone.as_str()), "or");
        let too = if self.down.is_empty() { "" } else { " too" };
        self.paragraph(format!("if zone {names} is lost{too}"), lines)
    }

    /// Tells the worst that the stop of any one node does.
    fn of_next_node(&self) -> pb::Paragraph {
        let survival = self.survival;
        let stops_admin_commands = |node| survival.stops_admin_commands_without(|id| id == node);
        let lines = self.affected(
            |group| {
                worst(
                    survival
                        .live()
                        .map(|node| survival.total_without(node, group.rule)),
                )
            },
            survival.live().any(stops_admin_commands),
        );

        let more = if self.down.is_empty() { "" } else { " more" };
        self.paragraph(format!("if one{more} node stops"), lines)
    }

    /// Returns a line for each group whose requests are affected, or one that none is.
    fn affected(
        &self,
        loss: impl Fn(&Group) -> Loss<u32>,
        stops_admin_commands: bool,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        for group in self.shown {
            let loss = loss(group);
            if loss != Loss::default() {
                lines.push(format!(
                    "{}: {}",
                    subject(group),
                    requests(loss, self.partitions)
                ));
            }
        }

        // The counts take a full node for a replica, but it acknowledges no write.
        if let Some(full) = are(&self.full) {
            lines.push(format!("any write can fail while {full} full"));
        }
        if stops_admin_commands {
            lines.push("admin commands: stop".to_owned());
        }
        if lines.is_empty() {
            lines.push("reads, writes and admin commands go on".to_owned());
        }
        lines
    }

    fn paragraph(&self, heading: String, mut lines: Vec<String>) -> pb::Paragraph {
        if self.omitted > 0 {
            let line = format!("keyspaces with other quorums: {} not shown", self.omitted);
            lines.insert(lines.len().min(self.shown.len()), line);
        }

        let mut paragraph = pb::Paragraph::default();
        paragraph.heading = heading;
        paragraph.lines = lines;
        paragraph
    }
}

/// Returns the names with their verb, such as `n1 and n2 are`; `None` if there are none.
fn are(names: &[String]) -> Option<String> {
    let verb = match names.len() {
        0 => return None,
        1 => "is",
        _ => "are",
    };
    let names = listed(names.iter().map(String::as_str), "and");
    Some(format!("{names} {verb}"))
}

fn worst(losses: impl Iterator<Item = Loss<u32>>) -> Loss<u32> {
    losses.fold(Loss::default(), |worst, loss| {
        worst.zip_with(loss, u32::max)
    })
}

/// Groups the zones whose loss is alike: each effect concerns no partition in all of them, or some
/// partitions, or all.
fn like_zones<'a, 'z>(zones: &'a [ZoneLoss<'z>], partitions: u32) -> Vec<Vec<&'a ZoneLoss<'z>>> {
    let is_partial = |affected: u32| (1..partitions).contains(&affected);
    let differ = |one, other| one != other && !(is_partial(one) && is_partial(other));
    let are_alike = |one: &ZoneLoss, other: &ZoneLoss| {
        let mut pairs = one.losses.iter().zip(&other.losses);
        pairs.all(|(one, other)| one.zip_with(*other, differ) == Loss::default())
    };

    let mut sets: Vec<Vec<&ZoneLoss>> = Vec::new();
    for zone in zones {
        match sets.iter_mut().find(|set| are_alike(set[0], zone)) {
            Some(set) => set.push(zone),
            None => sets.push(vec![zone]),
        }
    }
    sets
}

/// Returns the words by which a line names a group.
fn subject(group: &Group) -> String {
    let rule = describe(group.rule);
    match group.rule {
        Rule::Linearizable => "linearizable keys".to_owned(),
        _ if group.is_default => format!("default quorums ({rule})"),
        _ => format!(
            "{} ({rule})",
            listed(group.keyspaces.iter().copied(), "and")
        ),
    }
}

/// Says what becomes of reads and writes.
fn requests(loss: Loss<u32>, partitions: u32) -> String {
    let of_reads = [
        ("stop", loss.stops_reads),
        ("are degraded", loss.degrades_reads),
    ];
    let reads = effects(&of_reads, partitions, "go on");
    let writes = effects(&[("stop", loss.stops_writes)], partitions, "go on");

    match reads == writes {
        true => format!("reads and writes {reads}"),
        false => format!("reads {reads}, writes {writes}"),
    }
}

/// Says which acknowledged writes can be lost.
fn lost_writes(loss: Loss<u32>, partitions: u32) -> String {
    let kinds = [
        ("the latest writes can be lost", loss.loses_writes),
        ("writes to fallbacks can be lost", loss.loses_hinted_writes),
    ];
    effects(&kinds, partitions, "no write is lost")
}

/// Joins the effects that concern any partition, each with its share of the keys.
fn effects(counted: &[(&str, u32)], partitions: u32, otherwise: &str) -> String {
    let mut clauses = Vec::new();
    for &(effect, affected) in counted {
        if affected == partitions {
            clauses.push(effect.to_owned());
        } else if affected > 0 {
            let percent = (100 * affected).div_ceil(partitions);
            clauses.push(format!("{effect} for up to {percent}% of keys"));
        }
    }

    match clauses.is_empty() {
        true => otherwise.to_owned(),
        false => clauses.join(" and "),
    }
}

/// Says whether admin commands stop.
fn admin_commands(zones: &[&ZoneLoss]) -> String {
    let needed = zones.iter().filter(|zone| zone.stops_admin_commands);
    let needed = Vec::from_iter(needed.map(|zone| zone.zone.as_str()));
    match needed.is_empty() {
        true => "admin commands: go on".to_owned(),
        false => format!(
            "admin commands: stop without {}",
            listed(needed.into_iter(), "or")
        ),
    }
}

/// Returns names as `a, b or c`, or as `a, b, c or 7 more`.
pub(super) fn listed<'a>(
    names: impl ExactSizeIterator<Item = &'a str>,
    conjunction: &str,
) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let mut words: Vec<String> = names.take(NAMES_MAX).map(str::to_owned).collect();
    if more > 0 {
        words.push(format!("{more} more"));
    }

    let last = words.pop().unwrap_or_default();
    match words.is_empty() {
        true => last,
        false => format!("{} {conjunction} {last}", words.join(", ")),
    }
}
