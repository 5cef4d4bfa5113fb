//! The output of `dynamokv members`: the nodes that one node knows, and which are down.

use std::collections::BTreeMap;

use dynamokv_rpc::pb;
use serde::Serialize;

use super::{by_name, status_name, status_tone};
use crate::output::{Ink, Tone, View, lines};

/// The nodes that one node knows.
#[derive(Debug, Serialize)]
pub(crate) struct Members {
    /// The node that returned the list.
    asked: String,
    members: Vec<Member>,
}

#[derive(Debug, Serialize)]
struct Member {
    node: String,
    name: String,
    address: String,
    zone: String,
    weight: u32,
    status: &'static str,
    live: bool,
    in_ring: bool,
    in_next_ring: bool,
    /// How often the node was started.
    generation: u64,
    heartbeat: u64,
    details: BTreeMap<String, String>,
    problems: Vec<String>,
    #[serde(skip)]
    tone: Tone,
}

impl Members {
    /// `left` includes nodes that have left.
    pub(crate) fn new(asked: &str, members: Vec<pb::Member>, left: bool) -> Self {
        let shown = |member: &pb::Member| left || member.status() != pb::NodeStatus::Left;
        let members = members.into_iter().filter(shown).map(|member| Member {
            tone: status_tone(member.status()),
            status: status_name(member.status()),
            node: member.node,
            name: member.name,
            address: member.address,
            zone: member.zone,
            weight: member.weight,
            live: member.live,
            in_ring: member.in_ring,
            in_next_ring: member.in_next_ring,
            generation: member.generation,
            heartbeat: member.heartbeat,
            details: member.details.into_iter().collect(),
            problems: member.problems,
        });
        Self {
            asked: asked.to_owned(),
            members: members.collect(),
        }
    }
}

impl View for Members {
    fn human(&self, ink: Ink) -> String {
        let columns = [
            "NAME", "NODE", "ADDRESS", "ZONE", "WEIGHT", "STATUS", "LIVE", "RING", "PROBLEMS",
        ];
        let mut table = ink.table(&columns);

        for member in by_name(&self.members, |member| &member.name) {
            let (live, live_mood) = match (member.status, member.live) {
                ("left", _) => ("-", Tone::Dim),
                (_, true) => ("live", Tone::Good),
                (_, false) => ("down", Tone::Bad),
            };
            let (status, tone) = match (member.status, member.live) {
                // `up` is a state of membership, and would mislead for a node that is down.
                ("up", false) => (live, live_mood),
                (status, _) => (status, member.tone),
            };
            let ring = match (member.in_ring, member.in_next_ring) {
                (true, _) => "member",
                (false, true) => "next",
                (false, false) => "-",
            };

            table.add_row([
                ink.cell(Tone::Plain, &member.name),
                ink.cell(Tone::Dim, &member.node),
                ink.cell(Tone::Plain, &member.address),
                ink.cell(Tone::Plain, &member.zone),
                ink.cell(Tone::Plain, member.weight),
                ink.cell(tone, status),
                ink.cell(live_mood, live),
                ink.cell(Tone::Plain, ring),
                match member.problems.as_slice() {
                    [] => ink.cell(Tone::Dim, "-"),
                    kinds => ink.cell(Tone::Bad, kinds.join(", ")),
                },
            ]);
        }
        lines(table)
    }
}
