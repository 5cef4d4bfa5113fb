//! Decides whether `dynamokv status --check` passes.
//!
//! `serving` needs only ready nodes. `ready` also needs all nodes to see each other, no membership
//! change, and no problem that weakens quorums. `healthy` allows no problem at all.

use super::{Status, Statuses};
use crate::args::Check;

/// Problems with which a ready node does not count in every quorum. Requests could fail if a second
/// node were stopped.
const WEAKENING: &[&str] = &[
    "refill",
    "disk-full",
    "memory-full",
    "down",
    "unreached",
    "avoided",
    "copies",
    "single-copy",
];

impl Statuses {
    /// Returns the first reason why the check fails; `None` if it passes.
    pub(crate) fn failure(&self, check: Check) -> Option<String> {
        if let Some(node) = self.unreachable.first() {
            return Some(format!("{} does not answer", node.name));
        }
        if check != Check::Serving && self.diagnosis.as_ref().is_some_and(|it| it.is_changing) {
            return Some("a membership change has not finished".to_owned());
        }
        self.nodes.iter().find_map(|node| node.failure(check))
    }
}

impl Status {
    fn failure(&self, check: Check) -> Option<String> {
        let name = &self.name;
        if !self.ready {
            return Some(format!("{name} is not ready"));
        }
        if check == Check::Serving {
            return None;
        }
        if self.nodes_live < self.nodes_known {
            return Some(format!("{name} does not see all other nodes"));
        }

        let mut reported = self.problems.iter().map(|problem| &problem.kind);
        let kind =
            reported.find(|kind| check == Check::Healthy || WEAKENING.contains(&kind.as_str()))?;
        Some(format!("{name} reports `{kind}`"))
    }
}
