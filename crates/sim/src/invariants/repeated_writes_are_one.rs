//! "What I had done elsewhere in the end is not done once more."
//!
//! A write that carries an idempotency key may be sent to several nodes. When somebody who had seen
//! one of its attempts has replaced or deleted it, no node keeps the value at the end, unless more
//! requests have followed than a record remembers.

use std::collections::BTreeMap;

use dynamokv::vclock::Attempt as Limits;

use super::view::{Attempt, View};
use super::{Violation, story};
use crate::end::End;
use crate::history::{History, Write};

pub(super) const NAME: &str = "repeated_writes_are_one";

pub(super) fn check(history: &History, end: &End) -> Result<(), Violation> {
    for (key, view) in View::of_each_key(history, end) {
        for attempt in view.attempts.iter().filter(|at| at.write.repeatable) {
            let mut successors = history.successors(attempt.write);
            let remembered = successors.find(|(_, successor)| {
                successor.dot().is_some() && is_remembered(&view, attempt.write, successor)
            });
            if let Some((id, write)) = remembered.filter(|_| !history.splits_requests) {
                is_kept_nowhere(&view, *attempt, Attempt { id, write })
                    .map_err(|story| Violation::of_key(NAME, key, story))?;
            }
        }
    }
    Ok(())
}

/// Whether the id of a write stays among those that its record keeps. It counts as a repeat if the
/// successor had seen the acknowledged attempt.
fn is_remembered(view: &View<'_>, write: &Write, successor: &Write) -> bool {
    let is_later = |other: &Write| other.returned.is_none_or(|at| at >= write.invoked);
    let mut later = BTreeMap::new();
    for other in view.attempts.iter().map(|attempt| attempt.write) {
        if other.repeatable && other.body != write.body && is_later(other) {
            // A node repeats a write too, if the owner to which it has forwarded it is silent.
            *later.entry(&other.body).or_insert(false) |= other.dot().is_none();
        }
    }
    let repeats = later.values().filter(|is_repeat| **is_repeat).count();
    let is_repeat = write
        .dot()
        .is_some_and(|dot| successor.context.covers(&dot));
    later.len() < Limits::LATEST_MAX || is_repeat && repeats < Limits::REPEATS_MAX
}

fn is_kept_nowhere(
    view: &View<'_>,
    attempt: Attempt<'_>,
    successor: Attempt<'_>,
) -> Result<(), String> {
    for (node, state) in &view.copies {
        let same = |body| attempt.write.body.as_ref() == Some(body);
        let back = state
            .values()
            .find(|(_, value)| value.body.as_ref().is_some_and(same));
        if let Some((dot, _)) = back {
            return Err(format!(
                "{attempt} was replaced by {successor}, and is back as {dot}: at the end {}",
                story::copy(*node, Some(state))
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{KEY, Scene, dot, story};
    use super::*;
    use crate::history::WriteOutcome;

    /// Sent to two nodes, acknowledged by the second, and deleted by who had seen that.
    fn repeated(repeatable: bool) -> Scene {
        let mut scene = Scene::new();
        scene.repeatable = repeatable;
        scene.write(Some("tea"), &[], WriteOutcome::Unknown);
        scene.put("tea", &[], dot(2, 1));
        scene.delete(&[dot(2, 1)], dot(3, 1));
        scene
    }

    #[test]
    fn a_sending_that_was_carried_out_late_is_wrong_where_all_are_one_write() {
        for repeatable in [false, true] {
            let mut scene = repeated(repeatable);
            scene.keep(&[(dot(3, 1), None)], &[dot(2, 1)]);
            assert_eq!(check(&scene.history, &scene.end), Ok(()));
            scene.keep(&[(dot(1, 1), Some("tea")), (dot(3, 1), None)], &[]);
            let result = check(&scene.history, &scene.end);
            assert_eq!(result.is_err(), repeatable);
            if repeatable {
                assert!(story(result).contains("is back as 0000000000000001.1@1"));
            }
        }
    }

    #[test]
    fn what_nobody_replaced_is_there() {
        let mut scene = Scene::new();
        scene.repeatable = true;
        scene.put("tea", &[], dot(1, 1));
        scene.unknown_delete(&[dot(1, 1)]);
        scene.keep(&[(dot(1, 1), Some("tea"))], &[]);
        assert_eq!(check(&scene.history, &scene.end), Ok(()));
        assert_eq!(scene.history.writes_to(KEY).count(), 2);
    }
}
