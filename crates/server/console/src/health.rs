//! Says in one sentence how healthy the cluster is, and what the operator can do. `diagnosis`
//! collects the findings, and the sentence is about the worst of them.

use dynamokv_api::command;
use serde::Serialize;

pub(crate) const CHECK_NETWORK: &str = "check the network between the nodes, and remove no running \
    node; `dynamokv status NODE` shows which members a node cannot reach";

/// The worst thing about the cluster.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Health {
    /// `good`, `warn` or `bad`.
    pub level: &'static str,
    pub sentence: String,
    /// Commands are in backticks.
    pub help: Option<String>,
}

/// A problem, with all nodes that report it.
#[derive(Debug, Clone, Serialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Problem {
    pub kind: String,
    pub what: String,
    pub help: String,
    pub lasts_ms: u64,
    pub not_ready: bool,
    pub nodes: Vec<String>,
    /// Whether members that are down, cut off or full can explain it.
    #[serde(skip)]
    pub is_symptom: bool,
}

/// What the sentence is made from. Nodes are given by their names.
#[derive(Debug, Default)]
pub(crate) struct Findings<'a> {
    pub(crate) members: usize,
    pub(crate) replicas: usize,
    pub(crate) down: Vec<&'a str>,
    /// Whether all of these are down only because the others refuse their release.
    pub(crate) are_outdated: bool,
    /// Whether all of these are being removed or replaced already.
    pub(crate) are_being_removed: bool,
    /// The zones of several nodes that are all among these.
    pub(crate) silent_zones: Vec<&'a str>,
    /// The least number of owners that a key has without these.
    pub(crate) owners_left: Option<usize>,
    /// Nodes that refuse writes for lack of disk space or memory.
    pub(crate) full: Vec<&'a str>,
    /// Nodes that run, but that most others do not reach.
    pub(crate) cut_off: Vec<&'a str>,
    /// Nodes that are live for the others, and do not answer the console.
    pub(crate) silent: Vec<&'a str>,
    /// Nodes that have just started, and do not serve yet.
    pub(crate) starting: Vec<&'a str>,
    /// The worst first.
    pub(crate) problems: &'a [Problem],
    pub(crate) is_changing: bool,
}

impl Findings<'_> {
    pub(crate) fn health(&self) -> Health {
        let (level, sentence, help) = if !self.cut_off.is_empty() {
            let down = (!self.down.is_empty()).then(|| format!(", and {} down", are(&self.down)));
            let cut_off = are(&self.cut_off);
            let down = down.unwrap_or_default();
            let sentence = format!("{cut_off} running, but cut off from the other nodes{down}.");
            ("bad", sentence, Some(CHECK_NETWORK.to_owned()))
        } else if !self.down.is_empty() && self.are_outdated {
            let (level, effect) = self.effect();
            let sentence = format!("{} refused for too old a release{effect}.", are(&self.down));
            (
                level,
                sentence,
                Some(format!("upgrade {}", list(&self.down))),
            )
        } else if !self.silent_zones.is_empty() {
            let zones = list(&self.silent_zones);
            let (level, effect) = self.effect();
            let sentence = format!(
                "All of zone {zones} is silent: {} down{effect}.",
                are(&self.down)
            );
            let help = format!(
                "check the link to {zones} first: its nodes may be running, and hold writes that no \
                 other node has. Start them if they have stopped; run `dynamokv remove NODE` only \
                 for those that are permanently lost"
            );
            (level, sentence, Some(help))
        } else if !self.down.is_empty() {
            let help = match self.down.as_slice() {
                _ if self.are_being_removed => {
                    "wait for the removal; `dynamokv ring` shows its progress".to_owned()
                }
                [only] => {
                    let remove = command!("dynamokv remove {}", only);
                    format!("start {only} again, or run `{remove}` if it is permanently lost")
                }
                several => format!(
                    "start {} again, or run `dynamokv remove NODE` for each node that is \
                     permanently lost",
                    list(several)
                ),
            };
            let (level, effect) = self.effect();
            (
                level,
                format!("{} down{effect}.", are(&self.down)),
                Some(help),
            )
        } else if let Some(worst) = self.problems.first() {
            let level = if worst.not_ready { "bad" } else { "warn" };
            let nodes = list(&worst.nodes);
            (
                level,
                format!("On {nodes}, {}.", worst.what),
                Some(worst.help.clone()),
            )
        } else if let Some(first) = self.silent.first() {
            let sentence = format!("{} not answering this console.", are(&self.silent));
            let status = command!("dynamokv status {}", first);
            let help = format!("`{status}` shows whether it runs");
            ("warn", sentence, Some(help))
        } else if !self.starting.is_empty() {
            ("good", format!("{} starting.", are(&self.starting)), None)
        } else if self.is_changing {
            (
                "good",
                "All nodes are up, and the members are changing.".to_owned(),
                None,
            )
        } else if self.members == 1 {
            ("good", "The only node is up.".to_owned(), None)
        } else {
            let members = self.members;
            let replicas = self.replicas;
            let noun = if replicas == 1 { "replica" } else { "replicas" };
            (
                "good",
                format!("All {members} nodes are up, and each key has {replicas} {noun}."),
                None,
            )
        };

        Health {
            level,
            sentence,
            help,
        }
    }

    /// Returns the level, and the end of the sentence: what the nodes that are down mean for keys.
    fn effect(&self) -> (&'static str, String) {
        let all = self.replicas;
        match self.owners_left {
            None => ("warn", String::new()),
            Some(0) => ("bad", ", and some keys have no live replica".to_owned()),
            Some(left) if left * 2 <= all => (
                "bad",
                format!(", and requests can fail: some keys have only {left} of {all} replicas"),
            ),
            // A full replica is live, but does not count for a write.
            Some(_) if !self.full.is_empty() => (
                "bad",
                format!(", and {} full, so writes can fail", are(&self.full)),
            ),
            Some(left) => (
                "warn",
                format!("; each key still has {left} of {all} replicas"),
            ),
        }
    }
}

fn are(names: &[&str]) -> String {
    format!(
        "{} {}",
        list(names),
        if names.len() == 1 { "is" } else { "are" }
    )
}

fn list(names: &[impl AsRef<str>]) -> String {
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    match names.as_slice() {
        [first, second, rest @ ..] if rest.len() > 2 => {
            format!("{first}, {second} and {} others", rest.len())
        }
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_down_hides_no_cut() {
        let findings = Findings {
            down: vec!["a"],
            cut_off: vec!["b"],
            ..Findings::default()
        };
        let expected = "b is running, but cut off from the other nodes, and a is down.";
        assert_eq!(findings.health().sentence, expected);
    }

    #[test]
    fn the_sentence_names_the_nodes_and_what_their_loss_means() {
        for (down, owners_left, level, sentence) in [
            (
                vec![],
                3,
                "good",
                "All 9 nodes are up, and each key has 3 replicas.",
            ),
            (
                vec!["a"],
                2,
                "warn",
                "a is down; each key still has 2 of 3 replicas.",
            ),
            (
                vec!["a", "b"],
                1,
                "bad",
                "a and b are down, and requests can fail: some keys have only 1 of 3 replicas.",
            ),
            (
                vec!["a"; 7],
                0,
                "bad",
                "a, a and 5 others are down, and some keys have no live replica.",
            ),
        ] {
            let findings = Findings {
                members: 9,
                replicas: 3,
                owners_left: Some(owners_left),
                down,
                ..Findings::default()
            };
            let health = findings.health();
            assert_eq!((health.level, health.sentence.as_str()), (level, sentence));
            assert_eq!(health.help.is_some(), level != "good");
        }
    }

    #[test]
    fn a_full_node_is_no_comfort_for_one_that_is_down() {
        let findings = Findings {
            replicas: 3,
            owners_left: Some(2),
            down: vec!["a"],
            full: vec!["b"],
            ..Findings::default()
        };
        let expected = "a is down, and b is full, so writes can fail.";
        assert_eq!(findings.health().sentence, expected);
    }

    #[test]
    fn one_replica_is_singular() {
        let findings = Findings {
            members: 2,
            replicas: 1,
            ..Findings::default()
        };
        let expected = "All 2 nodes are up, and each key has 1 replica.";
        assert_eq!(findings.health().sentence, expected);
    }

    #[test]
    fn the_help_for_a_node_that_is_being_removed_is_to_wait() {
        let findings = Findings {
            down: vec!["a"],
            are_being_removed: true,
            ..Findings::default()
        };
        let help = findings.health().help.unwrap();
        assert!(help.starts_with("wait for the removal"), "{help}");
    }

    #[test]
    fn the_help_names_each_node_that_is_down() {
        for (down, expected) in [
            (vec!["a"], "start a again, or run `dynamokv remove a`"),
            (
                vec!["a;b"],
                "start a;b again, or run `dynamokv remove 'a;b'`",
            ),
            (vec!["a", "b"], "start a and b again"),
        ] {
            let findings = Findings {
                down,
                ..Findings::default()
            };
            let help = findings.health().help.unwrap();
            assert!(help.starts_with(expected), "{help}");
        }
    }
}
