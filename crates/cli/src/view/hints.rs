//! The output of `dynamokv hints`: the writes that nodes keep for unreachable replicas.

use dynamokv_rpc::pb::{HintsResponse, Member};
use serde::Serialize;

use super::{Unreachable, name_of, span, split_answers, unreachable_lines};
use crate::output::{Ink, Tone, View, lines};

/// The hints that nodes store.
#[derive(Debug, Serialize)]
pub(crate) struct Hints {
    nodes: Vec<HintHolder>,
    unreachable: Vec<Unreachable>,
}

#[derive(Debug, Serialize)]
struct HintHolder {
    node: String,
    name: String,
    targets: Vec<Target>,
}

/// The hints that one node has for one replica.
#[derive(Debug, Serialize)]
struct Target {
    node: String,
    name: String,
    objects: u64,
    /// Ranges of the ring that are noted as a whole, because there were more than `hints-max`
    /// hints.
    dirty_ranges: u32,
    oldest_ms: Option<u64>,
    delivered: u64,
    last_delivery_ms: Option<u64>,
}

impl Hints {
    pub(crate) fn new(
        members: &[Member],
        answers: Vec<(Member, Result<HintsResponse, String>)>,
    ) -> Self {
        let (nodes, unreachable) = split_answers(answers, |member, hints| HintHolder {
            node: member.node.clone(),
            name: member.name.clone(),
            targets: hints
                .targets
                .into_iter()
                .map(|held| Target {
                    name: name_of(members, &held.target).to_owned(),
                    node: held.target,
                    objects: held.count,
                    dirty_ranges: held.dirty_ranges,
                    oldest_ms: held.oldest_ms,
                    delivered: held.delivered,
                    last_delivery_ms: held.last_delivery_ms,
                })
                .collect(),
        });
        Self { nodes, unreachable }
    }
}

impl View for Hints {
    fn human(&self, ink: Ink) -> String {
        let rows = self
            .nodes
            .iter()
            .flat_map(|holder| holder.targets.iter().map(move |target| (holder, target)));
        let rows: Vec<_> = rows.collect();
        if rows.is_empty() {
            let none = "no hints have been stored since startup\n";
            return none.to_owned() + &unreachable_lines(&self.unreachable, ink);
        }

        let columns = [
            "HELD BY",
            "FOR",
            "OBJECTS",
            "RANGES",
            "OLDEST",
            "DELIVERED",
            "LAST",
        ];
        let mut table = ink.table(&columns);

        for (holder, target) in rows {
            let held = target.objects > 0 || target.dirty_ranges > 0;
            let ago = |ms: Option<u64>| ms.map_or("-".to_owned(), span);
            table.add_row([
                ink.cell(Tone::Plain, &holder.name),
                ink.cell(Tone::Plain, &target.name),
                ink.cell(Tone::warn_if(held), target.objects),
                ink.cell(Tone::Plain, target.dirty_ranges),
                ink.cell(Tone::Plain, ago(target.oldest_ms)),
                ink.cell(Tone::Plain, target.delivered),
                ink.cell(Tone::Plain, ago(target.last_delivery_ms)),
            ]);
        }
        lines(table) + &unreachable_lines(&self.unreachable, ink)
    }
}
