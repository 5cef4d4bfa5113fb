//! "What I had done elsewhere in the end is not done once more."
//!
//! A write may be sent to several nodes: by its client, with an idempotency key, or by the node
//! that forwards it. Once a client that saw one attempt has replaced or deleted it, no node keeps
//! the value at the end, unless more requests have followed than a record remembers.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dynamokv::vclock::Attempt as Limits;

use super::view::{Attempt, View};
use super::{Violation, story};
use crate::end::End;
use crate::history::{History, Write};

pub(super) const NAME: &str = "repeated_writes_are_one";

/// A node that forwards a write waits at least so long for a silent owner before it repeats it.
const SILENCE_MIN: Duration = Duration::from_millis(50);

pub(super) fn check(history: &History, end: &End) -> Result<(), Violation> {
    if history.splits_requests {
        return Ok(());
    }

    for (key, view) in View::of_each_key(history, end) {
        for (node, state) in &view.copies {
            for (dot, value) in state.values() {
                let replaced = value
                    .body
                    .as_ref()
                    .and_then(|body| replacement(history, &view, body));
                if let Some((attempt, successor)) = replaced {
                    let story = format!(
                        "{attempt} was replaced by {successor}, and is back as {dot}: at the end {}",
                        story::copy(*node, Some(state))
                    );
                    return Err(Violation::of_key(NAME, key, story));
                }
            }
        }
    }
    Ok(())
}

/// Returns the write of a body, and one that has replaced all its attempts for good.
fn replacement<'a>(
    history: &'a History,
    view: &View<'a>,
    body: &Bytes,
) -> Option<(Attempt<'a>, Attempt<'a>)> {
    let sendings = view.writers_of(body);
    let last = *sendings.last()?;
    let is_resent = sendings.len() > 1;
    if is_resent && !last.write.retryable {
        return None;
    }

    let (id, write) = history.successors(last.write).find(|(_, successor)| {
        let has_seen_last = last
            .write
            .dot()
            .is_some_and(|dot| successor.context.covers(&dot));
        successor.dot().is_some() && is_remembered(view, last.write, is_resent && has_seen_last)
    })?;
    Some((last, Attempt { id, write }))
}

/// Returns whether a later attempt of a write may count as a new write.
pub(super) fn may_be_forgotten(view: &View<'_>, write: &Write) -> bool {
    let is_resent = write
        .body
        .as_ref()
        .is_some_and(|body| view.writers_of(body).len() > 1);
    is_resent && !write.retryable || !is_remembered(view, write, is_resent)
}

/// Whether the id of a write stays among those that its record keeps. Any later write may have an
/// id, from the node that has forwarded it.
fn is_remembered(view: &View<'_>, write: &Write, is_known_retry: bool) -> bool {
    let mut later = BTreeMap::new();
    for Attempt { id, write: other } in &view.attempts {
        let is_prompt = other.acknowledged_before(other.invoked + SILENCE_MIN);
        let is_later = other.returned.is_none_or(|at| at >= write.invoked);
        if other.body != write.body && is_later {
            let request = (&other.body, (!other.retryable).then_some(id));
            *later.entry(request).or_insert(false) |= !is_prompt;
        }
    }

    let retries = later.values().filter(|is_retry| **is_retry).count();
    later.len() < Limits::LATEST_MAX || is_known_retry && retries < Limits::RETRIES_MAX
}

#[cfg(test)]
mod tests {
    use super::super::testing::{KEY, Scene, dot, story};
    use super::*;
    use crate::history::WriteOutcome;

    /// A write is sent to two nodes, acknowledged by the second, and then read and deleted.
    fn repeated(retryable: bool) -> Scene {
        let mut scene = Scene::new();
        scene.retryable = retryable;
        scene.write(Some("tea"), &[], WriteOutcome::Unknown);
        scene.put("tea", &[], dot(2, 1));
        scene.delete(&[dot(2, 1)], dot(3, 1));
        scene
    }

    #[test]
    fn a_sending_that_was_carried_out_late_is_wrong_where_all_are_one_write() {
        for retryable in [false, true] {
            let mut scene = repeated(retryable);
            scene.keep(&[(dot(3, 1), None)], &[dot(2, 1)]);
            assert_eq!(check(&scene.history, &scene.end), Ok(()));
            scene.keep(&[(dot(1, 1), Some("tea")), (dot(3, 1), None)], &[]);
            let result = check(&scene.history, &scene.end);
            assert_eq!(result.is_err(), retryable);
            if retryable {
                assert!(story(result).contains("is back as 0000000000000001.1@1"));
            }
        }
    }

    #[test]
    fn a_write_that_only_a_node_has_repeated_is_one_too() {
        let mut scene = Scene::new();
        scene.put("tea", &[], dot(2, 1));
        scene.delete(&[dot(2, 1)], dot(3, 1));
        scene.keep(&[(dot(1, 1), Some("tea")), (dot(3, 1), None)], &[]);
        assert!(check(&scene.history, &scene.end).is_err());
    }

    #[test]
    fn what_nobody_replaced_is_there() {
        let mut scene = Scene::new();
        scene.retryable = true;
        scene.put("tea", &[], dot(1, 1));
        scene.unknown_delete(&[dot(1, 1)]);
        scene.keep(&[(dot(1, 1), Some("tea"))], &[]);
        assert_eq!(check(&scene.history, &scene.end), Ok(()));
        assert_eq!(scene.history.writes_to(KEY).count(), 2);
    }
}
