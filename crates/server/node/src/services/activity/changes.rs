//! Derives events, such as a member that has gone down, by comparing two observations of this
//! node's state. Each is a [`Look`].
//!
//! A *problem* is a finding of the health checks. A *decision* records whether a membership change
//! was committed or aborted.

use std::collections::BTreeSet;

use dynamokv_ring::NodeId;
use dynamokv_rpc::pb::ClusterEvent;

use crate::local::problems::{Kind, Problem};
use crate::membership::decision::ledger::Decision;

/// The state of a node at one time. The texts of its events have ids, not names.
#[derive(Debug, Clone)]
pub(super) struct Look {
    pub(super) me: NodeId,
    pub(super) now_ms: u64,
    pub(super) members: BTreeSet<NodeId>,
    pub(super) live: BTreeSet<NodeId>,
    pub(super) problems: Vec<Problem>,
    /// The number of the current ring.
    pub(super) ring: u64,
    pub(super) decisions: Vec<Decision>,
}

impl Look {
    /// Returns the events of the first observation: the start, and the problems that the node has.
    pub(super) fn at_start(&self, was_clean: bool) -> Vec<ClusterEvent> {
        // A restore leaves the store as a crash does.
        let how = if was_clean {
            ""
        } else {
            " after a crash or restore"
        };
        let start = self.event("start", self.me, format!("{} started{how}", self.me));
        let begun = self.problems.iter().map(|problem| self.began(problem));
        [start].into_iter().chain(begun).collect()
    }

    /// Returns the events between `last` and this observation.
    pub(super) fn since(&self, last: &Self) -> Vec<ClusterEvent> {
        let mut events = Vec::new();
        // A node that has just joined reports only its own join. The other members are new to it,
        // but joined long ago.
        let is_news = |id: &&NodeId| last.members.contains(&self.me) || **id == self.me;
        for id in self.members.difference(&last.members).filter(is_news) {
            events.push(self.event("join", *id, format!("{id} joined the ring")));
        }
        for id in last.members.difference(&self.members).filter(is_news) {
            events.push(self.event("leave", *id, format!("{id} left the ring")));
        }
        // A node that has just met the cluster also learns of decisions from long ago.
        let is_new_abort = |decision: &&Decision| {
            let is_recent = last.members.contains(&self.me) && decision.number >= last.ring;
            is_recent && !decision.is_commit && !last.decisions.contains(decision)
        };
        events.extend(
            self.decisions
                .iter()
                .filter(is_new_abort)
                .map(|decision| self.aborted(decision)),
        );

        events.extend(last.beyond(self).filter_map(|problem| self.ended(problem)));
        events.extend(self.beyond(last).map(|problem| self.began(problem)));
        events
    }

    /// Returns the problems that the other look has not.
    fn beyond<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Problem> {
        self.problems.iter().filter(|problem| {
            let is_same = |of: &Problem| of.kind == problem.kind && of.subject == problem.subject;
            !other.problems.iter().any(is_same)
        })
    }

    /// Returns the event of an aborted change. `lost` has the nodes that have failed to join.
    fn aborted(&self, Decision { number, lost, .. }: &Decision) -> ClusterEvent {
        let Some(first) = lost.first() else {
            let text = format!("membership change {number} was cancelled");
            let node = String::new();
            return ClusterEvent {
                node,
                ..self.event("abort", self.me, text)
            };
        };

        let lost: Vec<String> = lost.iter().map(|id| NodeId(*id).to_string()).collect();
        let text = format!(
            "membership change {number} was aborted: {} failed to join",
            lost.join(", ")
        );
        self.event("abort", NodeId(*first), text)
    }

    fn began(&self, problem: &Problem) -> ClusterEvent {
        let event = match down(problem) {
            Some(id) => self.event("down", id, format!("{id} is down")),
            None => self.of_problem("problem", problem),
        };
        let time_ms = self.now_ms.saturating_sub(problem.lasts.as_millis() as u64);
        ClusterEvent { time_ms, ..event }
    }

    fn ended(&self, problem: &Problem) -> Option<ClusterEvent> {
        let Some(id) = down(problem) else {
            return Some(self.of_problem("resolved", problem));
        };
        // The problem also ends when the node is removed, which is no return.
        let is_back = self.live.contains(&id);
        is_back.then(|| self.event("back", id, format!("{id} is back")))
    }

    /// The text has no details, since they may name keys.
    fn of_problem(&self, kind: &str, problem: &Problem) -> ClusterEvent {
        let node = problem.subject.parse().unwrap_or(self.me);
        let what = problem.what();
        self.event(kind, node, what.replace("this node", &self.me.to_string()))
    }

    fn event(&self, kind: &str, node: NodeId, text: String) -> ClusterEvent {
        ClusterEvent {
            time_ms: self.now_ms,
            kind: kind.to_owned(),
            node: node.to_string(),
            text,
            ..ClusterEvent::default()
        }
    }
}

/// Returns the node that is down, if that is the problem.
fn down(problem: &Problem) -> Option<NodeId> {
    let id = problem.subject.parse().ok();
    id.filter(|_| problem.kind == Kind::Down)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::problems::Problems;

    fn look(members: &[u64], live: &[u64], problems: &[(Kind, &str)]) -> Look {
        let known = Problems::default();
        for (kind, subject) in problems {
            known.set(*kind, subject, "");
        }
        Look {
            ring: 0,
            decisions: Vec::new(),
            me: NodeId(1),
            now_ms: 9_000,
            members: members.iter().copied().map(NodeId).collect(),
            live: live.iter().copied().map(NodeId).collect(),
            problems: known.all(),
        }
    }

    #[test]
    fn each_change_is_one_event_and_a_removed_node_is_not_back() {
        let two = [(Kind::Down, "0000000000000002")];
        let looks = [
            (look(&[], &[1], &[]), ""),
            (look(&[2, 3], &[1, 2, 3], &[]), ""),
            (look(&[1, 2, 3], &[1, 2, 3], &[]), "join"),
            (look(&[1, 2, 3], &[1, 3], &two), "down"),
            (look(&[1, 2, 3], &[1, 2, 3], &[]), "back"),
            (look(&[1, 2, 3], &[1, 3], &two), "down"),
            (
                look(&[1, 3], &[1, 3], &[(Kind::Lost, "secret")]),
                "leave problem",
            ),
            (look(&[1, 3], &[1, 3], &[]), "resolved"),
        ];
        for ((last, _), (now, expected)) in looks.iter().zip(&looks[1..]) {
            let events = now.since(last);
            let kinds: Vec<_> = events.iter().map(|event| event.kind.as_str()).collect();
            assert_eq!(kinds.join(" "), *expected);
            assert!(events.iter().all(|event| !event.text.contains("secret")));
        }
    }
}
