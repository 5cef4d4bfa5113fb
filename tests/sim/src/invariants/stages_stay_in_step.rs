//! "No node runs ahead of the others in a membership change."
//!
//! While a node is at a stage of the open change, all needed nodes have reached at least the stage
//! before. Otherwise one node could read from a ring that another does not write to. A node that
//! all have given up is not needed. A change that the catalog has chosen may leave nodes behind, but
//! not most members of a ring, nor from `ReadNew` on half of a moving partition's owners. A node
//! that defers its gains is left behind at `ReadNew` only in the partitions that it gains.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv::gossip::{ChangeId, RingState, Stage, StageMark};
use dynamokv::ring::{NodeId, Placement};

use super::Violation;

const NAME: &str = "stages_stay_in_step";

/// How far one node has come.
#[derive(Debug, Clone)]
pub struct Step {
    /// What it takes for agreed.
    pub ring_state: RingState,
    /// What it has said.
    pub mark: Option<StageMark>,
    /// The nodes that it does not wait for.
    pub excused: BTreeSet<NodeId>,
    /// Whether it knows that the catalog has chosen the open change.
    pub is_chosen: bool,
    /// Whether it defers the partitions that it gains.
    pub defers: bool,
}

/// The nodes that a node did not wait for, by change. They stay excused even if a crash loses the
/// request to remove them.
#[derive(Debug, Default)]
pub struct GivenUp {
    nodes: BTreeMap<ChangeId, BTreeSet<NodeId>>,
    /// The changes that a node has known as chosen.
    chosen: BTreeSet<ChangeId>,
    /// The nodes that have deferred their gains. That holds over a restart.
    deferred: BTreeSet<(ChangeId, NodeId)>,
}

impl GivenUp {
    /// Looks at all nodes that run, at one moment.
    ///
    /// # Errors
    /// One that is ahead.
    pub fn see(&mut self, steps: &BTreeMap<NodeId, Step>) -> Result<(), Violation> {
        for (node, step) in steps {
            if let Some(change) = step.ring_state.open_id() {
                self.nodes.entry(change).or_default().extend(&step.excused);
                self.chosen.extend(step.is_chosen.then_some(change));
                self.deferred.extend(step.defers.then_some((change, *node)));
            }
        }
        check(steps, self)
    }
}

fn check(steps: &BTreeMap<NodeId, Step>, given_up: &GivenUp) -> Result<(), Violation> {
    for (node, step) in steps {
        let Some(change) = step.ring_state.open_id() else {
            continue;
        };
        let at = |mark: Option<StageMark>| mark.and_then(|mark| mark.stage_of(change));
        let Some(stage) = at(step.mark) else {
            continue;
        };

        // A node that has finished the change may be at a stage of the next one.
        let is_behind = |other: &Step| {
            other.ring_state.current.number < change.number && at(other.mark) < stage.before()
        };
        let excused = given_up.nodes.get(&change).unwrap_or(&step.excused);
        let mut behind = &step.ring_state.needed() - excused;
        behind.retain(|needed| steps.get(needed).is_some_and(is_behind));

        let mut away = behind.clone();
        away.retain(|id| stage != Stage::ReadNew || !given_up.deferred.contains(&(change, *id)));

        let is_allowed = behind.is_empty()
            || given_up.chosen.contains(&change)
                && are_minority(&behind, &away, &step.ring_state, stage);
        if !is_allowed {
            let story = format!("{node} is at {stage} of change {change}, without {behind:?}");
            return Err(Violation::of_cluster(NAME, story));
        }
    }
    Ok(())
}

/// Those of the nodes `behind` that are not `away` lack only the partitions that they gain.
fn are_minority(
    behind: &BTreeSet<NodeId>,
    away: &BTreeSet<NodeId>,
    ring_state: &RingState,
    stage: Stage,
) -> bool {
    let (Some(open), Ok(current), Ok(Some(next))) = (
        &ring_state.open,
        ring_state.current_ring(),
        ring_state.next_ring(),
    ) else {
        return false;
    };
    let can_move = |id| {
        let [old, new] =
            [&current, &next].map(|ring| BTreeSet::from_iter(ring.owners_of(id).iter().copied()));
        let lacking = away | &(behind - &old);
        let has_majority =
            |set: &BTreeSet<NodeId>| set.intersection(&lacking).count() * 2 < set.len();
        old == new || has_majority(&old) && has_majority(&new)
    };

    ring_state.current.keeps_majority_without(away)
        && open.target.keeps_majority_without(away)
        && (stage < Stage::ReadNew || current.partition_ids().all(can_move))
}

#[cfg(test)]
mod tests {
    use dynamokv::gossip::{Change, RingMembers};
    use dynamokv::ring::Member;

    use super::super::testing::story;
    use super::*;

    fn see(steps: &BTreeMap<NodeId, Step>) -> Result<(), Violation> {
        GivenUp::default().see(steps)
    }

    /// Nodes 1 and 2, of which 1 is at the one stage and 2 at the other.
    fn steps(one: Stage, other: Option<Stage>) -> BTreeMap<NodeId, Step> {
        let members = [1, 2].map(|id| Member::new(NodeId(id)));
        let mut ring_state = RingState::bootstrap(1, "test", 8, 2, members[0].clone()).unwrap();
        ring_state.current.members = members.to_vec();
        let target = RingMembers {
            number: 1,
            ..ring_state.current.clone()
        };
        ring_state
            .open(Change {
                proposer: NodeId(1),
                target,
                removing: vec![],
            })
            .unwrap();
        let change = ring_state.open_id().unwrap();
        let step = |stage: Option<Stage>| Step {
            ring_state: ring_state.clone(),
            mark: stage.map(|stage| StageMark { change, stage }),
            excused: BTreeSet::new(),
            is_chosen: false,
            defers: false,
        };
        [(NodeId(1), step(Some(one))), (NodeId(2), step(other))].into()
    }

    #[test]
    fn who_is_at_the_next_change_has_finished_this_one() {
        let mut steps = steps(Stage::SingleNew, Some(Stage::Finished));
        let Some(ahead) = steps.get_mut(&NodeId(2)) else {
            unreachable!("two nodes");
        };
        let finished = ahead.ring_state.open_id().unwrap();
        ahead.ring_state.finish(finished).unwrap();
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
    fn a_chosen_change_may_leave_only_a_minority_behind() {
        let chosen = |one, other| {
            let mut steps = steps(one, Some(other));
            steps.values_mut().for_each(|step| step.is_chosen = true);
            see(&steps)
        };
        assert_eq!(chosen(Stage::ReadNew, Stage::Announced), Ok(()));
        assert!(chosen(Stage::Announced, Stage::ReadNew).is_err());
    }

    #[test]
    fn a_node_that_is_down_says_nothing() {
        let mut alone = steps(Stage::Finished, None);
        alone.remove(&NodeId(2));
        assert_eq!(see(&alone), Ok(()));
    }
}
