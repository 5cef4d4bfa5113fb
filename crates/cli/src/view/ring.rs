//! The output of `dynamokv ring`: how partitions are spread over nodes and zones, and the
//! membership change in progress.
//!
//! That change is called *open*. *Pending* requests wait for a later one.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use dynamokv_rpc::pb::{Member, OpenChange, RingResponse, SurvivalResponse};
use serde::Serialize;

use super::survival::Survival;
use super::{by_name, counted, name_of, names_of, percent};
use crate::escape;
use crate::output::{Ink, Tone, View, lines};

/// The shares of the nodes, their balance, and the open change.
#[derive(Debug, Serialize)]
pub(crate) struct Ring {
    partitions: u32,
    replicas: u32,
    change: u64,
    fingerprint: String,
    /// The greatest share of a node divided by its fair share; 1.0 is perfect.
    balance: f64,
    members: Vec<Share>,
    zones: Vec<Zone>,
    #[serde(flatten)]
    survival: Survival,
    warnings: Vec<String>,
    open: Option<Open>,
    pending: Vec<Pending>,
    #[serde(skip)]
    known: Vec<Member>,
}

#[derive(Debug, Serialize)]
struct Share {
    node: String,
    name: String,
    zone: String,
    weight: u32,
    live: bool,
    partitions: u32,
    /// Partitions of which it is the first replica.
    first: u32,
    share: f64,
    /// The share that corresponds to its weight.
    fair_share: f64,
}

#[derive(Debug, Serialize)]
struct Zone {
    zone: String,
    nodes: u32,
    weight: u64,
    share: f64,
}

#[derive(Debug, Serialize)]
struct Open {
    number: u64,
    proposer: String,
    stage: String,
    /// What the node does before it enters the next stage; empty after the last one.
    duty: String,
    joining: Vec<String>,
    leaving: Vec<String>,
    removing: Vec<String>,
    /// Members that change their weight or zone.
    altered: Vec<String>,
    blocked_by: Vec<String>,
    partitions_gained: u32,
    partitions_streamed: u32,
}

#[derive(Debug, Serialize)]
struct Pending {
    node: String,
    /// The requested change, such as `join` or `leave`.
    wish: String,
    waits_for: String,
}

impl Ring {
    pub(crate) fn new(ring: RingResponse, survival: SurvivalResponse, known: Vec<Member>) -> Self {
        let of = |node: &str| known.iter().find(|member| member.node == node);
        let weight = |node: &str| of(node).map_or(0, |member| member.weight);
        let all: u64 = ring
            .shares
            .iter()
            .map(|share| u64::from(weight(&share.node)))
            .sum();

        let share = |share: &dynamokv_rpc::pb::RingShare| {
            let member = of(&share.node);
            Share {
                node: share.node.clone(),
                name: member.map_or(&share.node, |member| &member.name).clone(),
                zone: member.map_or("", |member| &member.zone).to_owned(),
                weight: weight(&share.node),
                live: member.is_some_and(|member| member.live),
                partitions: share.partitions,
                first: share.first,
                share: share.share,
                fair_share: f64::from(weight(&share.node)) / all.max(1) as f64,
            }
        };
        let members: Vec<Share> = ring.shares.iter().map(share).collect();

        let ratios = members.iter().filter(|share| share.fair_share > 0.0);
        let balance = ratios
            .map(|share| share.share / share.fair_share)
            .fold(0.0, f64::max);

        let pending = ring.pending.into_iter().map(|pending| Pending {
            node: pending.node,
            wish: pending.wish,
            waits_for: pending.waits_for,
        });

        Self {
            partitions: ring.partitions,
            replicas: ring.replicas,
            change: ring.change,
            fingerprint: ring.fingerprint,
            balance,
            zones: zones(&members),
            warnings: survival.warnings.clone(),
            survival: Survival::new(survival),
            members,
            open: ring.open.map(Open::from),
            pending: pending.collect(),
            known,
        }
    }
}

fn zones(members: &[Share]) -> Vec<Zone> {
    let mut zones: BTreeMap<&str, Zone> = BTreeMap::new();
    for member in members {
        let zone = zones.entry(&member.zone).or_insert_with(|| Zone {
            zone: member.zone.clone(),
            nodes: 0,
            weight: 0,
            share: 0.0,
        });
        zone.nodes += 1;
        zone.weight += u64::from(member.weight);
        zone.share += member.share;
    }
    zones.into_values().collect()
}

impl From<OpenChange> for Open {
    fn from(open: OpenChange) -> Self {
        Self {
            number: open.number,
            proposer: open.proposer,
            stage: open.stage,
            duty: open.duty,
            joining: open.joining,
            leaving: open.leaving,
            removing: open.removing,
            altered: open.altered,
            blocked_by: open.blocked_by,
            partitions_gained: open.partitions_gained,
            partitions_streamed: open.partitions_streamed,
        }
    }
}

impl View for Ring {
    fn human(&self, ink: Ink) -> String {
        let mut text = format!(
            "{} with {} each; change {}, fingerprint {}; balance {:.3} (1 is perfect)\n\n",
            counted(self.partitions.into(), "partition", "partitions"),
            counted(self.replicas.into(), "replica", "replicas"),
            self.change,
            self.fingerprint,
            self.balance
        );

        let mut table = ink.table(&[
            "NAME", "NODE", "ZONE", "WEIGHT", "COPIES", "FIRST", "SHARE", "FAIR",
        ]);
        for share in by_name(&self.members, |share| &share.name) {
            let tone = if share.live { Tone::Plain } else { Tone::Bad };
            table.add_row([
                ink.cell(tone, &share.name),
                ink.cell(Tone::Dim, &share.node),
                ink.cell(Tone::Plain, &share.zone),
                ink.cell(Tone::Plain, share.weight),
                ink.cell(Tone::Plain, share.partitions),
                ink.cell(Tone::Plain, share.first),
                ink.cell(Tone::Plain, percent(share.share)),
                ink.cell(Tone::Dim, percent(share.fair_share)),
            ]);
        }
        text.push_str(&lines(table));
        text.push('\n');

        let mut table = ink.table(&["ZONE", "NODES", "WEIGHT", "SHARE"]);
        for zone in &self.zones {
            table.add_row([
                ink.cell(Tone::Plain, &zone.zone),
                ink.cell(Tone::Plain, zone.nodes),
                ink.cell(Tone::Plain, zone.weight),
                ink.cell(Tone::Plain, percent(zone.share)),
            ]);
        }
        text.push_str(&lines(table));

        text.push_str(&self.survival.text(""));
        for warning in &self.warnings {
            let line = format!("warning: {warning}");
            let _ = writeln!(text, "{}", ink.paint(Tone::Warn, &line));
        }

        self.changes(&mut text, ink);
        text
    }
}

impl Ring {
    fn changes(&self, text: &mut String, ink: Ink) {
        if let Some(open) = &self.open {
            let groups = [
                ("joining", &open.joining),
                ("leaving", &open.leaving),
                ("removing", &open.removing),
                ("altered", &open.altered),
            ];
            let groups = groups.into_iter().filter(|(_, nodes)| !nodes.is_empty());
            let what: Vec<String> = groups
                .map(|(what, nodes)| format!("{what} {}", names_of(&self.known, nodes)))
                .collect();
            let progress = match open.partitions_gained {
                0 => "`dynamokv transfers` shows its progress".to_owned(),
                gained => format!(
                    "{} of {gained} partitions received",
                    open.partitions_streamed
                ),
            };
            let line = format!(
                "change {} is open, stage {} on this node: {}; {progress}",
                open.number,
                open.stage,
                what.join("; ")
            );
            let _ = writeln!(text, "\n{}", ink.paint(Tone::Warn, &line));

            if !open.duty.is_empty() {
                let _ = writeln!(
                    text,
                    "the next stage begins when {}",
                    escape::line(&open.duty)
                );
            }
            if !open.blocked_by.is_empty() {
                let line = format!("waiting for {}", names_of(&self.known, &open.blocked_by));
                let _ = writeln!(text, "{}", ink.paint(Tone::Bad, &line));
            }
        }

        for pending in &self.pending {
            let _ = writeln!(
                text,
                "pending: {} will {}: {}",
                escape::line(name_of(&self.known, &pending.node)),
                pending.wish,
                escape::line(&pending.waits_for)
            );
        }
    }
}
