//! Merges the stored states of a backup into ordinary keys, as replicas merge their copies.
//!
//! To *join* is to merge two states. A `Step` is the work for one record, and its *lifetime* hides
//! the elements from before its counter, set or map has last expired.
//!
//! Invariant: a join never gives a counter additions that its number may contain already, and a
//! record that is reported as kept changes nothing.

use dynamokv_api::Failure;
use dynamokv_coordinator::Error;
use dynamokv_rpc::pb::RecordValue;
use dynamokv_storage::crdt::{self, records::overlap};
use dynamokv_storage::{State, join_states};
use futures_util::StreamExt;

use super::read::shown;
use super::steps::Step;
use super::write::{Done, options};
use crate::requests::Gate;

impl Gate {
    /// Returns what becomes of a record whose key has the state `present`. Takes the state out of
    /// a record that must not be joined.
    pub(super) fn plan_join(&self, step: &mut Step, present: State) -> Result<Done, Failure> {
        let Some(saved) = step.record.state.take() else {
            return Ok(Done::Expired);
        };
        let record = &step.record;
        let present = step.lifetime.hide(present)?;

        // A counter that was set to a number, as by an import, may already contain the additions
        // that the other side has. A join would count them twice, so only one side stays.
        // `overlap(a, b)` is the time at which `a` was set, if it may contain additions of `b`.
        if crdt::is_element(&record.key) {
            let arriving = step.lifetime.hide(State::clone(&saved))?;
            match overlap(&arriving, &present)? {
                Some(set_at) if crdt::siblings(&present).all(|it| it.time < set_at) => {
                    step.writes =
                        vec![self.removal(record.key.clone(), &record.settings, &present)?];
                    step.record.state = Some(saved);
                    return Ok(Done::Replaced);
                }
                None if overlap(&present, &arriving)?.is_none() => {}
                _ => return Ok(Done::Kept),
            }
        }

        let mut joined = present.clone();
        let has_news = join_states(&mut joined, &saved);
        let done = self.foresee(step, State::clone(&saved), present, joined)?;

        // What the read has found may be on fewer than W replicas, so it is joined again.
        step.record.state = (done != Done::Kept || !has_news).then_some(saved);
        Ok(done)
    }

    /// Returns the outcome to report for a record, by comparing what a reader gets of the backup
    /// (`saved`), of the key (`present`), and of their join.
    fn foresee(
        &self,
        step: &Step,
        saved: State,
        present: State,
        joined: State,
    ) -> Result<Done, Error> {
        let record = &step.record;
        let shown = |state| {
            let values = shown(&self.core, &record.key, &record.settings, state)?;
            // Two values count as equal whenever they were written.
            let timeless = |value| RecordValue {
                time_ms: 0,
                ..value
            };
            Ok::<_, Error>(Vec::from_iter(values.into_iter().map(timeless)))
        };

        let wanted = shown(saved)?;
        let before = shown(present)?;
        let after = shown(step.lifetime.hide(joined)?)?;

        let is_shown = |value: &RecordValue| after.iter().any(|shown| shown.value == value.value);
        Ok(if after != before {
            Done::Written
        } else if wanted.is_empty() {
            Done::Expired
        } else if wanted.iter().all(is_shown) {
            Done::Unchanged
        } else {
            Done::Kept
        })
    }

    /// Sends the states that the plan has left in the steps to their replicas, as one batch.
    pub(super) async fn join(&self, steps: &mut [Step]) {
        let mut joins = Vec::new();
        let mut step_indices = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            let record = &step.record;
            if let Some(state) = record.state.clone().filter(|_| step.outcome.is_ok()) {
                let options = options(&record.settings, record.settings.write_copies());
                joins.push((record.key.clone(), state, options));
                step_indices.push(at);
            }
        }

        let mut joined = self.core.coordinator.join_all(joins.into_iter());
        while let Some((at, result)) = joined.next().await {
            if let Err(error) = result {
                steps[step_indices[at]].outcome = Err(error.into());
            }
        }
    }
}
