//! "No node runs ahead of the others in a membership change."
//!
//! While a node is at a stage of the open change, all needed nodes have reached at least the stage
//! before. Otherwise one node could read from a ring that another does not write to. A node that
//! all have given up is not needed.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv::gossip::{ChangeId, ClusterFacts, StageMark};
use dynamokv::ring::NodeId;

use super::Violation;

const NAME: &str = "stages_stay_in_step";

/// How far one node has come.
#[derive(Debug, Clone)]
pub struct Step {
    /// What it takes for agreed.
    pub facts: ClusterFacts,
    /// What it has said.
    pub mark: Option<StageMark>,
    /// The nodes that it does not wait for.
    pub excused: BTreeSet<NodeId>,
}

/// The nodes that a node did not wait for, by change. They stay excused even if a crash loses the
/// request to remove them.
#[derive(Debug, Default)]
pub struct GivenUp(BTreeMap<ChangeId, BTreeSet<NodeId>>);

impl GivenUp {
    /// Looks at all nodes that run, at one moment.
    ///
    /// # Errors
    /// One that is ahead.
    pub fn see(&mut self, steps: &BTreeMap<NodeId, Step>) -> Result<(), Violation> {
        for step in steps.values() {
            if let Some(change) = step.facts.open_id() {
                self.0.entry(change).or_default().extend(&step.excused);
            }
        }
        check(steps, &self.0)
    }
}

fn check(
    steps: &BTreeMap<NodeId, Step>,
    given_up: &BTreeMap<ChangeId, BTreeSet<NodeId>>,
) -> Result<(), Violation> {
    for (node, step) in steps {
        let Some(change) = step.facts.open_id() else {
            continue;
        };
        let at = |mark: Option<StageMark>| mark.and_then(|mark| mark.stage_of(change));
        let Some(stage) = at(step.mark) else {
            continue;
        };
        let given_up = given_up.get(&change).unwrap_or(&step.excused);
        for needed in step.facts.needed().difference(given_up) {
            let Some(other) = steps.get(needed) else {
                continue;
            };
            // A node that has finished the change may be at a stage of the next one.
            let has_finished = other.facts.current.number >= change.number;
            if !has_finished && at(other.mark) < stage.before() {
                let behind = at(other.mark).map_or("none".to_owned(), |stage| stage.to_string());
                let story =
                    format!("{node} is at {stage} of change {change}, and {needed} at {behind}");
                return Err(Violation::of_cluster(NAME, story));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use dynamokv::gossip::{Change, RingMembers, Stage};
    use dynamokv::ring::Member;

    use super::super::testing::story;
    use super::*;

    fn see(steps: &BTreeMap<NodeId, Step>) -> Result<(), Violation> {
        GivenUp::default().see(steps)
    }

    /// Nodes 1 and 2, of which 1 is at the one stage and 2 at the other.
    fn steps(one: Stage, other: Option<Stage>) -> BTreeMap<NodeId, Step> {
        let members = [1, 2].map(|id| Member::new(NodeId(id)));
        let mut facts = ClusterFacts::bootstrap(1, "test", 8, 2, members[0].clone()).unwrap();
        facts.current.members = members.to_vec();
        let target = RingMembers {
            number: 1,
            ..facts.current.clone()
        };
        facts
            .open(Change {
                proposer: NodeId(1),
                target,
                removing: vec![],
            })
            .unwrap();
        let change = facts.open_id().unwrap();
        let step = |stage: Option<Stage>| Step {
            facts: facts.clone(),
            mark: stage.map(|stage| StageMark { change, stage }),
            excused: BTreeSet::new(),
        };
        [(NodeId(1), step(Some(one))), (NodeId(2), step(other))].into()
    }

    #[test]
    fn who_is_at_the_next_change_has_finished_this_one() {
        let mut steps = steps(Stage::SingleNew, Some(Stage::Finished));
        let Some(ahead) = steps.get_mut(&NodeId(2)) else {
            unreachable!("two nodes");
        };
        let finished = ahead.facts.open_id().unwrap();
        ahead.facts.finish(finished).unwrap();
        ahead.mark = None;
        assert_eq!(see(&steps), Ok(()));
    }

    #[test]
    fn one_stage_apart_is_right_and_two_are_wrong() {
        for stage in Stage::ALL {
            let before = stage.before();
            assert_eq!(see(&steps(stage, Some(stage))), Ok(()));
            assert_eq!(see(&steps(stage, before)), Ok(()));
            let Some(before) = before else { continue };
            let mut ahead = steps(stage, before.before());
            assert!(story(see(&ahead)).contains("is at"), "{stage}");
            ahead.get_mut(&NodeId(1)).unwrap().excused.insert(NodeId(2));
            let mut given_up = GivenUp::default();
            assert_eq!(given_up.see(&ahead), Ok(()), "{stage}");
            ahead.get_mut(&NodeId(1)).unwrap().excused.clear();
            assert_eq!(given_up.see(&ahead), Ok(()), "{stage}, forgotten");
        }
    }

    #[test]
    fn a_node_that_is_down_says_nothing() {
        let mut alone = steps(Stage::Finished, None);
        alone.remove(&NodeId(2));
        assert_eq!(see(&alone), Ok(()));
    }
}
