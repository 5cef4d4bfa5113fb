//! Extends the model check of a membership change in the parent module by the decision: the change
//! is committed, or aborted and tried again. The *joiner* replaces one of three old *owners*
//! (replicas). A `Set` has a bit for each node.
//!
//! Rival proposers ask the old owners for commit and for abort, and each owner grants one of them.
//! That stands for the catalog's Paxos. Nodes learn of an abort one by one, and restart at any
//! time. The one write stands for a put with a strict quorum, and also for a Paxos accept on a
//! linearizable key, where the new owner's catch-up plays the part of the copy. A put with a sloppy
//! quorum may also leave a hint.
//!
//! Each node goes through these *stages*: `Announced` (it knows the change), `Double` (it writes to
//! both rings), `Streamed` (it has the data that it gains), and `ReadNew` (it reads from the new
//! ring). The last cannot be undone, so this model ends there.

use super::*;

/// The owners after the change: the joiner replaces node 2.
const NEW: Set = 0b01011;
const JOINER: usize = 3;
/// A member of the old ring that owns nothing.
const FALLBACK: usize = 4;
/// The owner for which a hint may be left.
const TARGET: usize = 2;

/// A safety rule. The tests break each in turn, to show that a check then fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AbortRule {
    /// Commit and abort each need the votes of a majority of the old owners.
    MajorityDecides,
    /// A node remembers its vote after a restart.
    VotesAreDurable,
    /// No node reads from the new ring before the commit.
    ReadsAwaitCommit,
    /// The commit is proposed only after the joiner has its data.
    CommitAwaitsJoiner,
    /// The joiner holds no hint for an old owner, since an abort would lose it.
    OnlyOldMembersAreFallbacks,
    /// An abort gives the old ring the number of the change, so a node that is back in the old ring
    /// refuses writes that were routed for the change.
    AbortTakesNumber,
    /// What the joiner has copied for an aborted change does not count for the next one.
    GainsLapse,
}

/// One state of the search: that of the parent model, with the votes and the progress of an abort.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Run {
    state: State,
    for_commit: Set,
    for_abort: Set,
    /// The nodes that are back in the old ring.
    back: Set,
    /// The node whose hint has counted for [`TARGET`].
    holder: Option<usize>,
    is_retry: bool,
}

struct AbortModel {
    /// The parent model, which advances the stages, copies and writes.
    stages: Model,
    broken: Option<AbortRule>,
}

impl AbortModel {
    fn follows(&self, rule: AbortRule) -> bool {
        self.broken != Some(rule)
    }

    fn is_decided(&self, votes: Set) -> bool {
        is_majority(votes, OLD) || votes != 0 && !self.follows(AbortRule::MajorityDecides)
    }

    /// Returns the steps of the change itself, up to the first that cannot be undone.
    fn change(&mut self, run: Run, node: usize) -> Vec<Run> {
        let is_back = |node: usize| run.back >> node & 1 == 1;
        if is_back(node) {
            return Vec::new();
        }

        let may_read =
            self.is_decided(run.for_commit) || !self.follows(AbortRule::ReadsAwaitCommit);
        let last = if may_read {
            Stage::ReadNew
        } else {
            Stage::Streamed
        };
        let advanced = self.stages.advance(run.state, node);
        let advanced = advanced.filter(|state| state.progress.stages[node] <= Some(last));

        let sources = each(OLD).filter(|source| !is_back(*source));
        let copies = sources.filter_map(|source| self.stages.copy(run.state, source, node));
        copies
            .chain(advanced)
            .map(|state| Run { state, ..run })
            .collect()
    }

    fn vote(&self, mut run: Run, node: usize, commits: bool) -> Option<Run> {
        let has_voted = (run.for_commit | run.for_abort) >> node & 1 == 1;
        let is_proposed = if commits {
            run.for_commit |= 1 << node;
            run.state.progress.stages[JOINER] >= Some(Stage::Streamed)
                || !self.follows(AbortRule::CommitAwaitsJoiner)
        } else {
            run.for_abort |= 1 << node;
            !run.is_retry
        };
        (node != JOINER && is_proposed && !has_voted).then_some(run)
    }

    /// Restarts a node. It cannot know whether it has *sealed* its stage, that is, begun to refuse
    /// senders that are too far behind, and so assumes that it has.
    fn restart(&self, mut run: Run, node: usize) -> Option<Run> {
        // Only an old owner at `Double` may have sealed, which it does when the joiner copies from
        // it.
        let is_source = node != JOINER && run.state.progress.stages[node] == Some(Stage::Double);
        run.state.progress.sealed |= Set::from(is_source) << node;
        if !self.follows(AbortRule::VotesAreDurable) {
            // The node forgets its vote for the abort, and so can vote for the commit too.
            run.for_abort &= !(1 << node);
        }
        Some(run)
    }

    /// Returns a node to the old ring after an abort. The joiner comes back empty, which is the
    /// worst case for the write.
    fn go_back(&self, mut run: Run, node: usize) -> Option<Run> {
        run.back |= 1 << node;
        run.state.has_write &= !(Set::from(node == JOINER) << node);
        self.is_decided(run.for_abort).then_some(run)
    }

    /// Begins the change again, under the next number, once all nodes are back in the old ring.
    /// Stages and votes start afresh, and the old owners keep their data.
    fn retry(&self, run: Run) -> Option<Run> {
        let mut state = State {
            progress: Progress::default(),
            ..run.state
        };
        // `sources` has the old owners that the joiner has copied from. The joiner has come back
        // empty, so it must copy again.
        if self.follows(AbortRule::GainsLapse) {
            state.sources = Default::default();
        }

        // A write without its quorum still has the number of the aborted change, and is refused. It
        // is sent again, so its earlier acknowledgements do not count.
        let sets = self.stages.write_sets();
        if !sets.iter().all(|set| is_majority(state.acknowledged, *set)) {
            state.acknowledged = 0;
        }

        (run.back == OLD | NEW).then(|| Run {
            state,
            is_retry: true,
            ..Run::default()
        })
    }

    fn write(&self, run: Run, node: usize) -> Option<Run> {
        let is_refused = run.back >> node & 1 == 1 && self.follows(AbortRule::AbortTakesNumber);
        let state = self.stages.write(run.state, node)?;
        (!is_refused).then_some(Run { state, ..run })
    }

    fn leave_hint(&self, mut run: Run) -> Option<Run> {
        let is_member = self.follows(AbortRule::OnlyOldMembersAreFallbacks);
        run.holder = Some(if is_member { FALLBACK } else { JOINER });
        (run.state.has_write >> TARGET & 1 == 0).then_some(run)
    }

    fn deliver_hint(mut run: Run) -> Option<Run> {
        run.holder.take()?;
        run.state.has_write |= 1 << TARGET;
        Some(run)
    }

    fn check(&self, run: &Run) -> Result<(), &'static str> {
        let State {
            progress,
            acknowledged,
            has_write,
            ..
        } = run.state;
        let have_reads_moved = progress.furthest() >= Some(Stage::ReadNew);
        let counted = acknowledged | Set::from(run.holder.is_some()) << TARGET;
        let in_old_ring = has_write | Set::from(run.holder == Some(FALLBACK)) << TARGET;

        if have_reads_moved && run.back != 0 {
            Err("a node reads from an aborted ring")
        } else if have_reads_moved && progress.stages[JOINER] < Some(Stage::Streamed) {
            Err("a joiner without data becomes a member")
        } else if is_majority(counted, OLD) && !is_majority(in_old_ring, OLD) {
            Err("the old ring lacks a copy")
        } else if (run.back & has_write) >> JOINER & 1 == 1 {
            Err("a stray copy remains")
        } else if self.stages.is_write_missed(&run.state) {
            Err("a read misses the write")
        } else {
            Ok(())
        }
    }

    fn explore(&mut self) -> Result<HashSet<Run>, &'static str> {
        let mut seen = HashSet::default();
        let mut open = vec![Run::default()];

        while let Some(run) = open.pop() {
            self.check(&run)?;

            let mut steps = vec![
                self.retry(run),
                self.leave_hint(run),
                Self::deliver_hint(run),
            ];
            for node in each(OLD | NEW) {
                steps.extend(self.change(run, node).into_iter().map(Some));
                steps.extend([
                    self.write(run, node),
                    self.restart(run, node),
                    self.go_back(run, node),
                    self.vote(run, node, true),
                    self.vote(run, node, false),
                ]);
            }

            let reached = steps.into_iter().flatten().map(Self::anonymous);
            open.extend(reached.filter(|next| *next != run && seen.insert(*next)));
        }
        Ok(seen)
    }

    /// Merges the states that differ only in which owner has cast which vote.
    fn anonymous(mut run: Run) -> Run {
        let commits = run.for_commit.count_ones();
        run.for_commit = (1 << commits) - 1;
        run.for_abort = ((1 << run.for_abort.count_ones()) - 1) << commits;
        run
    }
}

/// Returns a model for each `route`, the stage of the write's sender: at `Double` the write goes to
/// both rings, and at `Announced` only to the old one.
fn abort_models(broken: Option<AbortRule>) -> [AbortModel; 2] {
    [Stage::Double, Stage::Announced].map(|route| AbortModel {
        stages: Model::new(NEW, Some(route), None),
        broken,
    })
}

#[test]
fn an_abort_loses_nothing_and_needs_neither_the_joiner_nor_all_members() {
    for mut model in abort_models(None).into_iter().skip(by_tier(1, 0)) {
        let runs = model.explore().unwrap();
        println!("{} states", runs.len());

        let is_aborted_by_two = |run: &Run| {
            run.back == 0b00011
                && run.state.progress.stages[TARGET..]
                    .iter()
                    .all(Option::is_none)
        };
        let is_committed_later =
            |run: &Run| run.is_retry && run.state.progress.furthest() == Some(Stage::ReadNew);
        assert!(runs.iter().any(is_aborted_by_two));
        assert!(runs.iter().any(is_committed_later));
    }
}

#[test]
fn each_rule_of_the_verdict_is_needed() {
    for rule in [
        AbortRule::MajorityDecides,
        AbortRule::VotesAreDurable,
        AbortRule::ReadsAwaitCommit,
        AbortRule::CommitAwaitsJoiner,
        AbortRule::OnlyOldMembersAreFallbacks,
        AbortRule::AbortTakesNumber,
        AbortRule::GainsLapse,
    ] {
        let is_caught = |model: &mut AbortModel| model.explore().is_err();
        assert!(
            abort_models(Some(rule)).iter_mut().any(is_caught),
            "{rule:?}"
        );
    }
}
