//! Finds the causes behind the problems that the nodes report, for the console's page and for
//! `dynamokv status --all`. `health` turns the findings into one sentence.
//!
//! One node cannot tell a network partition (a *cut*) from a crash, but the reports of all nodes
//! can. A member is `up`, `down`, `cut` (it runs, but is cut off from most others) or `silent`
//! (live for the others, but it does not answer the caller). A *symptom* is a problem that another
//! one explains.
#![allow(clippy::exhaustive_structs)] // The command line of the same release fills them in.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_ring::PartitionRing;
use dynamokv_rpc::pb::{self, Member};

use crate::health::{CHECK_NETWORK, Findings};
pub use crate::health::{Health, Problem};
use crate::ring;
pub use crate::ring::of as ring_of;

/// Time within which the other nodes notice that a node has started.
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
/// The kinds of problems that a node has in the first moments after any start.
const OF_A_START: &[&str] = &["start", "joining", "catalog", "quorum", "no-cluster"];
/// The kinds of problems with which a node refuses writes.
const FULL: &[&str] = &["disk-full", "memory-full"];
/// The kinds of problems that a node reports because it, or the node that they name, is full.
const SYMPTOMS_OF_FULL: &[&str] = &["exchange", "hints", "strays", "deletes"];

/// What is known of one member.
pub struct Report<'a> {
    pub member: &'a Member,
    pub answer: Option<Answer<'a>>,
    /// Whether it was asked, and did not answer.
    pub is_silent: bool,
}

/// What a node says of itself.
pub struct Answer<'a> {
    pub uptime_ms: u64,
    pub problems: &'a [pb::Problem],
}

impl Answer<'_> {
    /// Returns whether a problem only says that the node has not finished its start.
    fn is_of_start(&self, problem: &pb::Problem) -> bool {
        self.uptime_ms <= START_MS && OF_A_START.contains(&problem.kind.as_str())
    }

    fn is_starting(&self) -> bool {
        self.problems.iter().any(|it| self.is_of_start(it))
    }
}

/// The state of a cluster.
#[derive(Debug)]
pub struct Diagnosis {
    pub health: Health,
    /// Each problem once, the worst first. That a member is down or cut off is told by its state.
    pub problems: Vec<Problem>,
    pub is_changing: bool,
    states: States,
}

/// The states of the members by their ids.
type States = BTreeMap<String, &'static str>;

impl Diagnosis {
    /// `shares` is a node's description of the ring and of its open and pending membership changes.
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
        let names =
            |wanted| Vec::from_iter(in_state(wanted).into_iter().map(|it| label(reports, it)));
        let down = in_state("down").into_iter();
        let down = BTreeSet::from_iter(down.filter_map(|member| member.node.parse().ok()));

        let full = full(reports);
        let full = Vec::from_iter(
            reports
                .iter()
                .filter(|it| full.contains(&it.member.node.as_str())),
        );
        let starting = answers(reports).filter(|(_, answer)| answer.is_starting());

        let findings = Findings {
            members: reports.len(),
            replicas: shares.replicas as usize,
            down: names("down"),
            are_outdated: in_state("down").iter().all(|it| is_outdated(reports, it)),
            are_being_removed: in_state("down")
                .iter()
                .all(|it| it.status() == pb::NodeStatus::Removing),
            silent_zones: silent_zones(reports, &states),
            owners_left: ring
                .filter(|_| !down.is_empty())
                .map(|ring| ring::owners_left(ring, &down)),
            full: full.iter().map(|it| label(reports, it.member)).collect(),
            cut_off: names("cut"),
            silent: names("silent"),
            starting: starting.map(|(it, _)| label(reports, it)).collect(),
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

/// Returns the name of a member. Returns its id if another node has the same name, or if a command
/// would take the name for an option.
fn label<'a>(reports: &[Report<'_>], member: &'a Member) -> &'a str {
    let bearers = reports.iter().filter(|it| it.member.name == member.name);
    match bearers.count() {
        1 if !member.name.starts_with('-') => &member.name,
        _ => &member.node,
    }
}

/// Returns the zones of several members that are all down, while others are not.
fn silent_zones<'a>(reports: &[Report<'a>], states: &States) -> Vec<&'a str> {
    let mut zones = BTreeMap::<&str, Vec<&str>>::new();
    for member in reports.iter().map(|it| it.member).filter(|it| it.in_ring) {
        zones
            .entry(&member.zone)
            .or_default()
            .push(states[&member.node]);
    }

    let has_others = zones.len() > 1;
    zones.retain(|_, states| {
        has_others && states.len() > 1 && states.iter().all(|it| *it == "down")
    });
    zones.into_keys().collect()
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
        _ if is_outdated(reports, report.member) => "down",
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

/// Returns whether other nodes refuse a member for its release. It runs, but counts as down.
fn is_outdated(reports: &[Report<'_>], member: &Member) -> bool {
    let mut problems = answers(reports).flat_map(|(_, answer)| answer.problems.iter());
    problems.any(|problem| problem.kind == "release-too-old" && problem.subject == member.node)
}

/// Returns the nodes that have run long enough for the others to know it, and are not refused.
fn running<'a>(
    reports: &'a [Report<'a>],
) -> impl Iterator<Item = (&'a Member, &'a Answer<'a>)> + Clone {
    answers(reports)
        .filter(|(member, answer)| answer.uptime_ms > START_MS && !is_outdated(reports, member))
}

/// Returns the ids of the nodes that run, and that the largest side of a cut takes to be down.
///
/// Nodes notice a cut one by one. So a side counts only once all its nodes miss the same others. A
/// side with fewer than half of the nodes counts only if no node reaches more members.
fn cut_off<'a>(reports: &'a [Report<'a>]) -> BTreeSet<&'a str> {
    let observers = running(reports).filter(|(member, _)| member.in_ring);
    let ids = BTreeSet::from_iter(observers.clone().map(|(member, _)| member.node.as_str()));
    // For each node, the running nodes that it takes to be down.
    let missed = observers.map(|(member, answer)| {
        let down = answer
            .problems
            .iter()
            .filter(|problem| problem.kind == "down");
        let down = down.filter_map(|problem| ids.get(problem.subject.as_str()).copied());
        (member.node.as_str(), BTreeSet::from_iter(down))
    });
    let missed = BTreeMap::from_iter(missed);

    let fewest = missed.values().map(BTreeSet::len).min();
    // `far` is what one node misses, and so a candidate for the other side of a cut.
    let is_cut_off = |far: &&BTreeSet<&str>| {
        let mut near = missed.iter().filter(|(id, _)| !far.contains(**id));
        let is_agreed = near.all(|(_, theirs)| far.iter().all(|id| theirs.contains(*id)));
        let is_largest = 2 * far.len() <= ids.len() || Some(far.len()) == fewest;
        !far.is_empty() && is_agreed && is_largest
    };

    let sides = missed.values().filter(is_cut_off);
    sides
        .min_by_key(|far| far.len())
        .cloned()
        .unwrap_or_default()
}

/// Returns a problem for each running node that others take to be down, while no cut explains it.
fn unreached<'a>(reports: &'a [Report<'a>], states: &States) -> Vec<Problem> {
    if states.values().any(|state| *state == "cut") {
        return Vec::new();
    }

    let mut all = Vec::new();
    for (missed, _) in running(reports) {
        let mut nodes = Vec::new();
        let mut lasts_ms = 0;
        for (member, answer) in running(reports) {
            let mut reported = answer.problems.iter();
            if let Some(down) = reported.find(|it| it.kind == "down" && it.subject == missed.node) {
                nodes.push(label(reports, member).to_owned());
                lasts_ms = down.lasts_ms.max(lasts_ms);
            }
        }

        if !nodes.is_empty() {
            all.push(Problem {
                kind: "down".to_owned(),
                what: format!(
                    "{} cannot be reached, although it is running",
                    label(reports, missed)
                ),
                help: CHECK_NETWORK.to_owned(),
                lasts_ms,
                not_ready: false,
                nodes,
                is_symptom: false,
            });
        }
    }
    all
}

/// Returns the ids of the nodes that refuse writes for lack of disk space or memory.
fn full<'a>(reports: &'a [Report<'a>]) -> Vec<&'a str> {
    let is_full = |problem: &pb::Problem| FULL.contains(&problem.kind.as_str());
    let full = answers(reports).filter(|(_, answer)| answer.problems.iter().any(is_full));
    full.map(|(member, _)| member.node.as_str()).collect()
}

/// Returns whether the `full` nodes can explain a problem that `member` reports.
fn is_symptom_of_full(problem: &pb::Problem, member: &Member, full: &[&str]) -> bool {
    // The problem of a worker does not say for which node it fails.
    if problem.kind == "worker" {
        return !full.is_empty();
    }

    let is_involved = |id: &&str| member.node == *id || problem.subject.ends_with(*id);
    SYMPTOMS_OF_FULL.contains(&problem.kind.as_str()) && full.iter().any(is_involved)
}

/// Merges the problems of all nodes by their text. Causes come before symptoms, and among them
/// those that keep a node from being ready.
fn problems(reports: &[Report<'_>], states: &States) -> Vec<Problem> {
    let has_outage = has_outage(states);
    let full = full(reports);
    let mut all = BTreeMap::<&str, (usize, Problem)>::new();
    for (member, answer) in answers(reports) {
        let reported = answer
            .problems
            .iter()
            .filter(|problem| problem.kind != "down" && !answer.is_of_start(problem));
        // The rank is the position in the node's own list. It orders problems of the same severity.
        for (rank, problem) in reported.enumerate() {
            let new = || Problem {
                kind: problem.kind.clone(),
                what: problem.what.clone(),
                help: problem.help.clone(),
                lasts_ms: 0,
                not_ready: problem.not_ready,
                nodes: Vec::new(),
                is_symptom: true,
            };
            let (worst, known) = all.entry(&problem.what).or_insert_with(|| (rank, new()));
            *worst = rank.max(*worst);
            known.lasts_ms = problem.lasts_ms.max(known.lasts_ms);
            known.nodes.push(label(reports, member).to_owned());

            // The outage explains nothing between two nodes on the same side of it.
            let is_of_outage = has_outage
                && SYMPTOMS.contains(&problem.kind.as_str())
                && states.get(&problem.subject) != states.get(&member.node);
            known.is_symptom &= is_of_outage || is_symptom_of_full(problem, member, &full);
        }
    }

    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by_key(|(rank, it)| (it.is_symptom, !it.not_ready, *rank, it.nodes.len()));

    let reported = all.into_iter().map(|(_, problem)| problem);
    let all = unreached(reports, states).into_iter().chain(reported);
    all.take(PROBLEMS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Diagnoses running members. Each has a letter for its name, and problems as kind and subject.
    fn diagnose(reported: &[Vec<(&str, String)>]) -> Diagnosis {
        diagnose_after(2 * START_MS, reported)
    }

    fn diagnose_after(uptime_ms: u64, reported: &[Vec<(&str, String)>]) -> Diagnosis {
        let member = |name: char| Member {
            node: name.to_string(),
            name: name.to_string(),
            live: true,
            in_ring: true,
            ..Member::default()
        };
        let problem = |(kind, subject): &(&str, String)| pb::Problem {
            kind: (*kind).to_owned(),
            subject: subject.clone(),
            what: format!("{kind}: {subject}"),
            ..pb::Problem::default()
        };
        let members: Vec<Member> = ('a'..='z').map(member).collect();
        let problems: Vec<Vec<pb::Problem>> = reported
            .iter()
            .map(|own| own.iter().map(problem).collect())
            .collect();

        let mut reports = Vec::new();
        for (member, problems) in members.iter().zip(&problems) {
            reports.push(Report {
                member,
                answer: Some(Answer {
                    uptime_ms,
                    problems,
                }),
                is_silent: false,
            });
        }
        Diagnosis::new(&reports, &pb::RingResponse::default(), None)
    }

    fn diagnose_members(members: &[(&str, &str, bool)]) -> Health {
        let member = |(id, (name, zone, live)): (usize, &(&str, &str, bool))| Member {
            node: format!("{id:016x}"),
            name: (*name).to_owned(),
            zone: (*zone).to_owned(),
            live: *live,
            in_ring: true,
            ..Member::default()
        };
        let members = Vec::from_iter(members.iter().enumerate().map(member));
        let reports = members.iter().map(|member| Report {
            member,
            answer: None,
            is_silent: false,
        });
        Diagnosis::new(&Vec::from_iter(reports), &pb::RingResponse::default(), None).health
    }

    #[test]
    fn a_start_is_a_problem_only_if_it_lasts() {
        let reported = [vec![], vec![("start", String::new())]];

        let early = diagnose_after(START_MS / 2, &reported);
        assert_eq!(early.health.sentence, "b is starting.");
        assert!(early.health.help.is_none() && early.problems.is_empty());

        assert_eq!(diagnose(&reported).problems.len(), 1);
    }

    #[test]
    fn a_silent_zone_is_named_and_its_link_comes_before_a_removal() {
        let mut members = [
            ("e1", "east", true),
            ("w1", "west", false),
            ("w2", "west", false),
        ];
        let health = diagnose_members(&members);
        assert_eq!(
            health.sentence,
            "All of zone west is silent: w1 and w2 are down."
        );
        assert!(
            health
                .help
                .unwrap()
                .starts_with("check the link to west first")
        );

        members[2].2 = true;
        assert_eq!(diagnose_members(&members).sentence, "w1 is down.");
    }

    #[test]
    fn a_shared_name_gives_way_to_the_id() {
        let health = diagnose_members(&[("n1", "", true), ("n1", "", false)]);
        assert!(
            health
                .help
                .unwrap()
                .contains("`dynamokv remove 0000000000000001`")
        );
    }

    #[test]
    fn a_full_disk_explains_only_the_problems_that_involve_it() {
        let problem = |kind: &'static str, subject: &str| (kind, subject.to_owned());
        let diagnosis = diagnose(&[
            vec![
                problem("exchange", "exchange with b"),
                problem("disk-full", ""),
            ],
            vec![
                problem("hints", "hints for a"),
                problem("worker", "cleanup"),
            ],
            vec![problem("hints", "hints for b")],
        ]);

        let causes = diagnosis.problems.iter().filter(|it| !it.is_symptom);
        let mut causes: Vec<&str> = causes.map(|it| it.what.as_str()).collect();
        causes.sort_unstable();
        assert_eq!(causes, ["disk-full: ", "hints: hints for b"]);
    }

    #[test]
    fn a_member_that_is_refused_for_its_release_is_not_taken_for_cut_off() {
        let of_others = || {
            vec![
                ("down", "c".to_owned()),
                ("release-too-old", "c".to_owned()),
            ]
        };
        let of_refused = vec![("down", "a".to_owned()), ("down", "b".to_owned())];
        let diagnosis = diagnose(&[of_others(), of_others(), of_refused]);

        assert_eq!(diagnosis.state("c"), "down");
        assert_eq!(
            diagnosis.health.sentence,
            "c is refused for too old a release."
        );
        assert!(diagnosis.problems.iter().all(|it| it.help != CHECK_NETWORK));
    }

    #[test]
    fn a_cut_is_named_only_once_the_largest_side_agrees_on_it() {
        for (missed, expected) in [
            (["", "", "", "a", ""], ""),
            (["", "", "", "abc", "abc"], ""),
            (["d", "de", "e", "abc", "abc"], ""),
            (["de", "de", "de", "a", ""], "de"),
            (["de", "de", "de", "abc", "abc"], "de"),
            (["cde", "cde", "abde", "abce", "abcd"], "cde"),
        ] {
            let reported: [Vec<(&str, String)>; 5] =
                missed.map(|ids| ids.chars().map(|id| ("down", id.to_string())).collect());
            let diagnosis = diagnose(&reported);

            let ids = "abcde".chars();
            let cut = ids.filter(|id| diagnosis.state(&id.to_string()) == "cut");
            assert_eq!(String::from_iter(cut), expected, "{missed:?}");
            assert_eq!(diagnosis.health.help.as_deref(), Some(CHECK_NETWORK));
        }
    }
}
