//! Finds the causes in what the nodes report, for the page and for `dynamokv status --all`.
//!
//! One node cannot tell a partition from a crash, but the reports of all nodes can.
#![allow(clippy::exhaustive_structs)] // The command line of the same release fills them in.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_ring::PartitionRing;
use dynamokv_rpc::pb::{self, Member};

use crate::health::Findings;
pub use crate::health::{Health, Problem};
use crate::ring;
pub use crate::ring::of as ring_of;

/// The others notice a start within this time.
pub(crate) const START_MS: u64 = 10_000;
const PROBLEMS_MAX: usize = 100;
/// The kinds of problems that a node reports because it cannot reach another.
const SYMPTOMS: &[&str] = &[
    "quorum",
    "start",
    "seeds",
    "unreached",
    "avoided",
    "exchange",
    "hints",
    "worker",
    "deletes",
];

/// What is known of one member.
pub struct Report<'a> {
    pub member: &'a Member,
    pub answer: Option<Answer<'a>>,
    /// Whether it was asked in vain.
    pub is_silent: bool,
}

/// What a node says of itself.
pub struct Answer<'a> {
    pub uptime_ms: u64,
    pub problems: &'a [pb::Problem],
}

/// The state of a cluster.
#[derive(Debug)]
pub struct Diagnosis {
    pub health: Health,
    /// Each problem once, the worst first. That a member is down is told by its state instead.
    pub problems: Vec<Problem>,
    pub is_changing: bool,
    states: States,
}

/// The states of the members by their ids.
type States = BTreeMap<String, &'static str>;

impl Diagnosis {
    /// Without a `ring`, the sentence does not say how many replicas are left.
    pub fn new(
        reports: &[Report<'_>],
        shares: &pb::RingResponse,
        ring: Option<&PartitionRing>,
    ) -> Self {
        let states = states(reports);
        let problems = problems(reports, &states);
        let is_changing = shares.open.is_some() || !shares.pending.is_empty();

        let in_state = |wanted| {
            let members = reports.iter().map(|report| report.member);
            Vec::from_iter(members.filter(|member| states[&member.node] == wanted))
        };
        let names = |wanted| Vec::from_iter(in_state(wanted).iter().map(|it| it.name.as_str()));
        let down = in_state("down").into_iter();
        let down = BTreeSet::from_iter(down.filter_map(|member| member.node.parse().ok()));

        let findings = Findings {
            members: reports.len(),
            replicas: shares.replicas as usize,
            down: names("down"),
            owners_left: ring
                .filter(|_| !down.is_empty())
                .map(|ring| ring::owners_left(ring, &down)),
            cut_off: names("cut"),
            silent: names("silent"),
            problems: &problems,
            is_changing,
        };
        Self {
            health: findings.health(),
            problems,
            is_changing,
            states,
        }
    }

    /// Returns `up`, `down`, `cut` or `silent`.
    pub fn state(&self, node: &str) -> &'static str {
        self.states.get(node).copied().unwrap_or("down")
    }

    /// Returns whether a member is down or cut off. The sentence is then about that.
    pub fn has_outage(&self) -> bool {
        has_outage(&self.states)
    }
}

fn has_outage(states: &States) -> bool {
    states.values().any(|state| ["down", "cut"].contains(state))
}

fn answers<'a>(
    reports: &'a [Report<'a>],
) -> impl Iterator<Item = (&'a Member, &'a Answer<'a>)> + Clone {
    reports
        .iter()
        .filter_map(|report| Some((report.member, report.answer.as_ref()?)))
}

fn states(reports: &[Report<'_>]) -> States {
    let cut_off = cut_off(reports);
    let state = |report: &Report<'_>| match report.answer {
        Some(_) if cut_off.contains(report.member.node.as_str()) => "cut",
        None if !report.member.live => "down",
        None if report.is_silent => "silent",
        _ => "up",
    };

    reports
        .iter()
        .map(|report| (report.member.node.clone(), state(report)))
        .collect()
}

/// Returns the ids of the nodes that run, and that the largest side of a cut takes to be down.
fn cut_off<'a>(reports: &'a [Report<'a>]) -> BTreeSet<&'a str> {
    let running = answers(reports).filter(|(_, answer)| answer.uptime_ms > START_MS);
    let ids = BTreeSet::from_iter(running.clone().map(|(member, _)| member.node.as_str()));
    let missed = running.map(|(_, answer)| {
        let down = answer
            .problems
            .iter()
            .filter(|problem| problem.kind == "down");
        BTreeSet::from_iter(down.filter_map(|problem| ids.get(problem.subject.as_str()).copied()))
    });
    missed
        .filter(|missed| !missed.is_empty())
        .min_by_key(BTreeSet::len)
        .unwrap_or_default()
}

fn problems(reports: &[Report<'_>], states: &States) -> Vec<Problem> {
    let has_outage = has_outage(states);
    let mut all = BTreeMap::<&str, (usize, Problem)>::new();
    for (member, answer) in answers(reports) {
        let reported = answer
            .problems
            .iter()
            .filter(|problem| problem.kind != "down");
        for (rank, problem) in reported.enumerate() {
            let new = || Problem {
                kind: problem.kind.clone(),
                what: problem.what.clone(),
                help: problem.help.clone(),
                lasts_ms: 0,
                not_ready: problem.not_ready,
                nodes: Vec::new(),
                is_symptom: has_outage && SYMPTOMS.contains(&problem.kind.as_str()),
            };
            let (worst, known) = all.entry(&problem.what).or_insert_with(|| (rank, new()));
            *worst = rank.max(*worst);
            known.lasts_ms = problem.lasts_ms.max(known.lasts_ms);
            known.nodes.push(member.name.clone());

            // The outage explains nothing between two nodes on the same side of it.
            known.is_symptom &= states.get(&problem.subject) != states.get(&member.node);
        }
    }

    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by_key(|(rank, it)| (it.is_symptom, !it.not_ready, *rank, it.nodes.len()));
    all.into_iter()
        .map(|(_, problem)| problem)
        .take(PROBLEMS_MAX)
        .collect()
}
