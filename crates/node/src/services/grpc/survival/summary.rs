//! Puts the losses of zones into a few lines. Zones with like effects share a paragraph, so that the
//! text does not grow with the cluster.

use dynamokv_coordinator::quorum::survival::{Loss, Rule};
use dynamokv_rpc::pb;

use super::rules::{Group, describe};
use super::{NAMES_MAX, ZoneLoss};

/// Returns a paragraph for each set of like zones, with a line for each group that is `shown`.
pub(super) fn paragraphs(
    zones: &[ZoneLoss],
    shown: &[Group],
    omitted: &[Group],
    partitions: u32,
) -> Vec<pb::Paragraph> {
    let omitted: usize = omitted.iter().map(|group| group.keyspaces.len()).sum();

    let paragraph = |alike: Vec<&ZoneLoss>| {
        let mut paragraph = pb::Paragraph::default();
        let names = listed(alike.iter().map(|of| of.zone.as_str()), "or");
        paragraph.heading = format!("if zone {names} is lost");

        for (index, group) in shown.iter().enumerate() {
            let losses = alike.iter().map(|zone| zone.losses[index]);
            let worst = losses.fold(Loss::default(), |worst, loss| {
                worst.zip_with(loss, u32::max)
            });
            let requests = requests(worst, partitions);
            let writes = lost_writes(worst, partitions);
            paragraph
                .lines
                .push(format!("{}: {requests}; {writes}", subject(group)));
        }
        if omitted > 0 {
            paragraph
                .lines
                .push(format!("keyspaces with other quorums: {omitted} not shown"));
        }

        paragraph.lines.push(admin_commands(&alike));
        paragraph
    };
    like_zones(zones, partitions)
        .into_iter()
        .map(paragraph)
        .collect()
}

/// Groups the zones for which each effect concerns no partition, some or all alike.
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
        ("writes to stand-ins can be lost", loss.loses_hinted_writes),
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

/// Says whether admin commands stop. At most one zone of a cluster has a majority of the members.
fn admin_commands(zones: &[&ZoneLoss]) -> String {
    match zones.iter().find(|zone| zone.stops_admin_commands) {
        Some(needed) => format!("admin commands: stop without {}", needed.zone.as_str()),
        None => "admin commands: go on".to_owned(),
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
