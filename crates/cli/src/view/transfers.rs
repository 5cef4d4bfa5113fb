//! The output of `dynamokv transfers`: the data that a membership change copies to each node.

use dynamokv_rpc::pb::{Member, TransfersResponse};
use serde::Serialize;

use super::{Unreachable, bytes, name_of, span, split_answers, unreachable_lines};
use crate::output::{Ink, Tone, View, lines};

/// The transfers of the open membership change, by receiving node.
#[derive(Debug, Serialize)]
pub(crate) struct Transfers {
    pub(crate) nodes: Vec<Transfer>,
    unreachable: Vec<Unreachable>,
}

/// The transfers to one node.
#[derive(Debug, Serialize)]
pub(crate) struct Transfer {
    pub(crate) node: String,
    pub(crate) name: String,
    change: String,
    pub(crate) running: bool,
    pub(crate) partitions: u32,
    pub(crate) partitions_complete: u32,
    objects: u64,
    bytes: u64,
    bytes_per_second: u64,
    bytes_per_second_max: u64,
    /// The rate to which the node holds all its background work, as a sender too.
    held_to_bytes_per_second: Option<u64>,
    elapsed_ms: u64,
    failures: u64,
    streams: Vec<Stream>,
}

/// The transfer of one partition from one source.
#[derive(Debug, Serialize)]
struct Stream {
    partition: u32,
    source: String,
    source_name: String,
    under_way: bool,
    objects: u64,
    bytes: u64,
    failures: u32,
}

/// The transfers of a node, and the rate to which it holds its background work.
type Report = (TransfersResponse, Option<u64>);

impl Transfers {
    pub(crate) fn new(members: &[Member], answers: Vec<(Member, Result<Report, String>)>) -> Self {
        let (nodes, unreachable) = split_answers(answers, |member, (transfer, held_to)| Transfer {
            node: member.node.clone(),
            name: member.name.clone(),
            change: transfer.change,
            running: transfer.running,
            partitions: transfer.partitions,
            partitions_complete: transfer.partitions_complete,
            objects: transfer.items,
            bytes: transfer.bytes,
            bytes_per_second: transfer.bytes_per_second,
            bytes_per_second_max: transfer.bytes_per_second_max,
            held_to_bytes_per_second: held_to,
            elapsed_ms: transfer.elapsed_ms,
            failures: transfer.failures,
            streams: transfer
                .streams
                .into_iter()
                .map(|stream| Stream {
                    partition: stream.partition,
                    source_name: name_of(members, &stream.source).to_owned(),
                    source: stream.source,
                    under_way: stream.under_way,
                    objects: stream.items,
                    bytes: stream.bytes,
                    failures: stream.failures,
                })
                .collect(),
        });

        Self { nodes, unreachable }
    }

    /// Returns whether a transfer is in progress.
    pub(crate) fn running(&self) -> bool {
        self.nodes.iter().any(|node| node.running)
    }

    /// Returns the lines on nodes that hold work back or do not answer.
    fn notes(&self, ink: Ink) -> String {
        let held = |node: &Transfer| {
            let rate = bytes(node.held_to_bytes_per_second?);
            let name = &node.name;
            Some(format!(
                "{name} holds its background work to {rate}/s, so that requests stay fast\n"
            ))
        };
        let held: String = self.nodes.iter().filter_map(held).collect();
        held + &unreachable_lines(&self.unreachable, ink)
    }
}

impl Transfer {
    /// Amount and rate of received data.
    pub(crate) fn speed(&self) -> String {
        format!(
            "{} at {}/s",
            bytes(self.bytes),
            bytes(self.bytes_per_second)
        )
    }
}

impl View for Transfers {
    fn human(&self, ink: Ink) -> String {
        let shown: Vec<_> = self
            .nodes
            .iter()
            .filter(|node| !node.change.is_empty())
            .collect();
        if shown.is_empty() {
            let nothing = "no transfers since the nodes were started\n".to_owned();
            return nothing + &self.notes(ink);
        }

        let columns = [
            "TO",
            "CHANGE",
            "STATE",
            "PARTITIONS",
            "OBJECTS",
            "BYTES",
            "RATE",
            "TOOK",
            "FAILURES",
        ];
        let mut table = ink.table(&columns);

        for node in shown {
            let (state, tone) = if node.running {
                ("running", Tone::Warn)
            } else {
                ("done", Tone::Good)
            };
            table.add_row([
                ink.cell(Tone::Plain, &node.name),
                ink.cell(Tone::Dim, &node.change),
                ink.cell(tone, state),
                ink.cell(
                    Tone::Plain,
                    format!("{}/{}", node.partitions_complete, node.partitions),
                ),
                ink.cell(Tone::Plain, node.objects),
                ink.cell(Tone::Plain, bytes(node.bytes)),
                ink.cell(Tone::Plain, format!("{}/s", bytes(node.bytes_per_second))),
                ink.cell(Tone::Plain, span(node.elapsed_ms)),
                ink.cell(Tone::warn_if(node.failures > 0), node.failures),
            ]);
        }
        let mut text = lines(table);

        let streams: Vec<_> = self
            .nodes
            .iter()
            .flat_map(|node| node.streams.iter().map(move |stream| (node, stream)))
            .collect();
        if !streams.is_empty() {
            let mut table = ink.table(&[
                "TO",
                "FROM",
                "PARTITION",
                "OBJECTS",
                "BYTES",
                "FAILURES IN A ROW",
            ]);
            for (node, stream) in streams {
                table.add_row([
                    ink.cell(Tone::Plain, &node.name),
                    ink.cell(Tone::Plain, &stream.source_name),
                    ink.cell(Tone::Plain, stream.partition),
                    ink.cell(Tone::Plain, stream.objects),
                    ink.cell(Tone::Plain, bytes(stream.bytes)),
                    ink.cell(
                        if stream.failures > 0 {
                            Tone::Bad
                        } else {
                            Tone::Plain
                        },
                        stream.failures,
                    ),
                ]);
            }
            text.push('\n');
            text.push_str(&lines(table));
        }
        text + &self.notes(ink)
    }
}
