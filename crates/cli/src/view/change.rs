//! The output of commands that change the members or N, such as `dynamokv leave`: the preview of
//! the data that would move, and the result.

use std::fmt::Write as _;

use dynamokv_rpc::pb::{Member, PreviewChangeResponse, SurvivalResponse};
use serde::Serialize;

use super::survival::Survival;
use super::{bytes, counted, name_of};
use crate::escape;
use crate::output::{Ink, Tone, View, lines};

/// How much data a change would move.
#[derive(Debug, Serialize)]
pub(crate) struct Preview {
    fingerprint: String,
    /// Copies of partitions that would move to new replicas.
    moves: u32,
    /// The least number of moves for an equally balanced ring.
    moves_least: u32,
    bytes: u64,
    keys: u64,
    /// The greatest share of a node divided by its fair share; 1.0 is perfect.
    excess: f64,
    /// Partitions that would have fewer than N copies.
    partitions_short: u32,
    nodes: Vec<Share>,
    crowded_zones: Vec<Crowded>,
    #[serde(flatten)]
    survival: Survival,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Share {
    node: String,
    name: String,
    partitions: u32,
    gains: u32,
    losses: u32,
    bytes_in: u64,
}

/// A zone that would have more than one copy of some partitions.
#[derive(Debug, Serialize)]
struct Crowded {
    zone: String,
    partitions: u32,
}

impl Preview {
    pub(crate) fn new(
        preview: PreviewChangeResponse,
        survival: SurvivalResponse,
        members: &[Member],
    ) -> Self {
        let known = |node: &str| members.iter().any(|member| member.node == node);
        let nodes = preview.nodes.into_iter().map(|share| Share {
            name: if known(&share.node) {
                name_of(members, &share.node).to_owned()
            } else {
                "(new)".to_owned()
            },
            node: share.node,
            partitions: share.partitions,
            gains: share.gains,
            losses: share.losses,
            bytes_in: share.bytes_in,
        });

        let crowded = preview.crowded.into_iter().map(|zone| Crowded {
            zone: zone.zone,
            partitions: zone.partitions,
        });

        Self {
            fingerprint: preview.fingerprint,
            moves: preview.moves,
            moves_least: preview.moves_least,
            bytes: preview.bytes,
            keys: preview.keys,
            excess: preview.excess,
            partitions_short: preview.partitions_short,
            nodes: nodes.collect(),
            crowded_zones: crowded.collect(),
            survival: Survival::new(survival),
            warnings: preview.warnings,
        }
    }
}

impl View for Preview {
    fn human(&self, ink: Ink) -> String {
        let mut text = format!(
            "{} of partitions would move (minimum {}), about {} in {}; greatest share of a node: {:.3} of its fair share\n",
            counted(self.moves.into(), "copy", "copies"),
            self.moves_least,
            bytes(self.bytes),
            counted(self.keys, "object", "objects"),
            self.excess
        );

        if !self.nodes.is_empty() {
            let mut table =
                ink.table(&["NAME", "NODE", "COPIES NOW", "GAINS", "LOSES", "RECEIVES"]);
            for share in &self.nodes {
                table.add_row([
                    ink.cell(Tone::Plain, &share.name),
                    ink.cell(Tone::Dim, &share.node),
                    ink.cell(Tone::Plain, share.partitions),
                    ink.cell(Tone::Plain, share.gains),
                    ink.cell(Tone::Plain, share.losses),
                    ink.cell(Tone::Plain, bytes(share.bytes_in)),
                ]);
            }
            text.push('\n');
            text.push_str(&lines(table));
        }

        text.push_str(&self.survival.text("after the change, "));
        for warning in &self.warnings {
            let _ = writeln!(
                text,
                "{}",
                ink.paint(Tone::Warn, &format!("warning: {warning}"))
            );
        }
        text
    }
}

/// A change that was made, or would be.
#[derive(Debug, Serialize)]
pub(crate) struct Ordered {
    /// The name of the admin command, such as `leave`.
    pub(crate) order: &'static str,
    pub(crate) node: String,
    pub(crate) name: String,
    /// The new number of copies of each key, if the change is about them and no node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replicas: Option<u32>,
    pub(crate) preview: Preview,
    /// Whether the change was requested; `false` after a dry run.
    pub(crate) ordered: bool,
    /// Whether the change has finished; only known with `--wait`.
    pub(crate) finished: bool,
    /// Whether it takes effect only when there are more members.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) postponed: bool,
    /// Whether the preview was already shown for confirmation.
    #[serde(skip)]
    pub(crate) shown: bool,
}

impl Ordered {
    /// The `order` of `dynamokv set-place` in JSON.
    pub(crate) const SET_PLACE: &str = "new place";

    /// The `order` of `dynamokv remove --lost-zone`. `name` is then the zone, and `node` has the
    /// ids of its nodes.
    pub(crate) const REMOVE_ZONE: &str = "zone removal";

    /// Returns the subject of the admin command, as text.
    pub(crate) fn subject(&self) -> String {
        let name = escape::line(&self.name);
        match self.replicas {
            Some(replicas) if self.order == Self::REMOVE_ZONE => {
                format!("removal of the zone {name}, which leaves {replicas} replicas of each key")
            }
            Some(replicas) => counted(replicas.into(), "replica", "replicas") + " of each key",
            None if self.order == Self::SET_PLACE => {
                format!("new weight or zone of {name} ({})", self.node)
            }
            None => format!("{} of {name} ({})", self.order, self.node),
        }
    }
}

impl View for Ordered {
    fn human(&self, ink: Ink) -> String {
        let mut text = if self.shown {
            String::new()
        } else {
            self.preview.human(ink)
        };
        let of = self.subject();
        text.push_str(&match (self.ordered, self.finished) {
            (false, _) => format!("{of}: dry run, nothing was changed\n"),
            (true, _) if self.postponed => {
                format!("{of}: accepted; takes effect as soon as there are enough members\n")
            }
            (true, false) => format!(
                "{of}: started; `dynamokv ring` and `dynamokv transfers` show its progress\n"
            ),
            (true, true) => ink.paint(Tone::Good, &format!("{of}: finished")) + "\n",
        });
        text
    }
}
