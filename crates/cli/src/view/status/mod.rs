//! The output of `dynamokv status`: the health of one node in detail, or an overview of all nodes.

mod check;
mod overview;

use dynamokv::ring::PartitionRing;
use dynamokv_console::diagnosis::{Answer, Diagnosis, Report};
use dynamokv_rpc::operator::KEY_ROLLBACK_ENDS;
use dynamokv_rpc::pb::{self, Member, NodeStatus, StatusResponse};
use serde::Serialize;

use super::{Unreachable, by_name, counted, span, split_answers, status_name, status_tone};
use crate::output::{Ink, Tone, View, lines};

/// The advice for a node that another reports as down, although it has answered this command.
const PARTITIONED: &str = "both nodes are running, so the network is partitioned: repair the link, and do not remove \
     either node";

/// The states of nodes.
#[derive(Debug, Serialize)]
pub(crate) struct Statuses {
    nodes: Vec<Status>,
    unreachable: Vec<Unreachable>,
    /// The problems of all nodes, sorted into causes and effects. `None` if a single node was
    /// queried, which is then shown in detail.
    #[serde(skip)]
    diagnosis: Option<Diagnosis>,
    /// When the features of an upgrade turn on, after which the nodes cannot be rolled back to the
    /// previous release. In milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    rollback_ends_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Status {
    node: String,
    name: String,
    address: String,
    cluster: String,
    cluster_id: String,
    status: &'static str,
    ready: bool,
    generation: u64,
    version: String,
    engine: String,
    durability: String,
    uptime_ms: u64,
    opened_clean: bool,
    replicas: u32,
    read_quorum: u32,
    write_quorum: u32,
    nodes_known: u32,
    nodes_live: u32,
    hints: u64,
    warnings: Vec<String>,
    problems: Vec<Problem>,
    #[serde(skip)]
    tone: Tone,
}

/// A problem that the node reports.
#[derive(Debug, Serialize)]
struct Problem {
    kind: String,
    subject: String,
    what: String,
    help: String,
    lasts_ms: u64,
    not_ready: bool,
}

impl Statuses {
    /// The state of one node.
    pub(crate) fn one(status: StatusResponse) -> Self {
        Self {
            nodes: vec![show(status)],
            unreachable: Vec::new(),
            diagnosis: None,
            rollback_ends_ms: None,
        }
    }

    /// The states of all nodes.
    pub(crate) fn all(
        answers: Vec<(Member, Result<StatusResponse, String>)>,
        shares: &pb::RingResponse,
        ring: Option<&PartitionRing>,
    ) -> Self {
        let sorted = by_name(&answers, |(member, _)| &member.name);
        let reports = sorted.into_iter().map(|(member, answer)| Report {
            member,
            answer: answer.as_ref().ok().map(|status| Answer {
                uptime_ms: status.uptime_ms,
                problems: &status.problems,
            }),
            is_silent: answer.is_err(),
        });
        let diagnosis = Diagnosis::new(&Vec::from_iter(reports), shares, ring);
        let rollback_ends_ms = answers
            .iter()
            .filter_map(|(it, _)| rollback_end_ms(it))
            .min();
        let (mut nodes, unreachable) = split_answers(answers, |_, status| show(status));

        // A node cannot tell a partition from a crash, but this command can.
        let running: Vec<String> = nodes.iter().map(|status| status.node.clone()).collect();
        for problem in nodes.iter_mut().flat_map(|status| &mut status.problems) {
            if problem.kind == "down" && running.contains(&problem.subject) {
                problem.help = PARTITIONED.to_owned();
            }
        }

        Self {
            nodes,
            unreachable,
            diagnosis: Some(diagnosis),
            rollback_ends_ms,
        }
    }
}

/// Returns the end of the time for a rollback that a live member announces by gossip.
fn rollback_end_ms(member: &Member) -> Option<u64> {
    let end_s = member
        .details
        .get(KEY_ROLLBACK_ENDS)
        .filter(|_| member.live)?;
    end_s.parse::<u64>().ok()?.checked_mul(1_000)
}

fn show(status: StatusResponse) -> Status {
    let is = status.status();
    Status {
        tone: tone(is, status.ready),
        status: status_name(is),
        node: status.node,
        name: status.name,
        address: status.address,
        cluster: status.cluster_name,
        cluster_id: status.cluster_id,
        ready: status.ready,
        generation: status.generation,
        version: status.version,
        engine: status.engine,
        durability: status.durability,
        uptime_ms: status.uptime_ms,
        opened_clean: status.opened_clean,
        replicas: status.replicas,
        read_quorum: status.read_quorum,
        write_quorum: status.write_quorum,
        nodes_known: status.nodes_known,
        nodes_live: status.nodes_live,
        hints: status.hints,
        warnings: status.warnings,
        problems: status.problems.into_iter().map(problem).collect(),
    }
}

fn problem(problem: pb::Problem) -> Problem {
    Problem {
        kind: problem.kind,
        subject: problem.subject,
        what: problem.what,
        help: problem.help,
        lasts_ms: problem.lasts_ms,
        not_ready: problem.not_ready,
    }
}

fn tone(status: NodeStatus, ready: bool) -> Tone {
    if ready {
        status_tone(status)
    } else {
        Tone::Warn
    }
}

impl View for Statuses {
    fn human(&self, ink: Ink) -> String {
        match &self.diagnosis {
            Some(diagnosis) => self.overview(diagnosis, ink),
            None => self.nodes.iter().map(|node| node.in_detail(ink)).collect(),
        }
    }
}

impl Status {
    fn in_detail(&self, ink: Ink) -> String {
        let not_ready = if self.ready { "" } else { ", not ready" };
        let crashed = if self.opened_clean {
            ""
        } else {
            ", after a crash or restore"
        };

        let rows = [
            (
                "node",
                format!("{} ({})", self.name, self.node),
                Tone::Plain,
            ),
            ("address", self.address.clone(), Tone::Plain),
            (
                "cluster",
                match self.cluster_id.as_str() {
                    "" => format!("{}, not joined yet", self.cluster),
                    id => format!("{} ({id})", self.cluster),
                },
                Tone::Plain,
            ),
            ("status", format!("{}{not_ready}", self.status), self.tone),
            (
                "started",
                format!("{} ago{crashed}", span(self.uptime_ms)),
                Tone::Plain,
            ),
            ("release", self.version.clone(), Tone::Plain),
            (
                "engine",
                format!("{}, durability {}", self.engine, self.durability),
                Tone::Plain,
            ),
            (
                "quorums",
                format!(
                    "N {}, R {}, W {}",
                    self.replicas, self.read_quorum, self.write_quorum
                ),
                Tone::Plain,
            ),
            (
                "nodes",
                format!("{} live of {} known", self.nodes_live, self.nodes_known),
                if self.nodes_live < self.nodes_known {
                    Tone::Warn
                } else {
                    Tone::Good
                },
            ),
            (
                "hints",
                counted(self.hints, "object", "objects"),
                Tone::Plain,
            ),
        ];

        let mut table = ink.grid();
        for (name, value, tone) in rows {
            table.add_row([ink.cell(Tone::Dim, name), ink.cell(tone, value)]);
        }

        let mut text = lines(table);
        for it in &self.problems {
            text += &problem_lines(it.not_ready, &it.what, it.lasts_ms, &it.help, ink);
        }
        text
    }
}

/// Returns a problem with its remedy.
fn problem_lines(not_ready: bool, what: &str, lasts_ms: u64, help: &str, ink: Ink) -> String {
    let (word, tone) = match not_ready {
        true => ("not ready", Tone::Bad),
        false => ("warning", Tone::Warn),
    };
    let problem = format!("{word}: {what}, for {}", span(lasts_ms));
    line(tone, &problem, ink) + &line(Tone::Plain, &format!("  {help}"), ink)
}

fn line(tone: Tone, text: &str, ink: Ink) -> String {
    format!("{}\n", ink.paint(tone, text))
}
