//! What must hold in every run, one file each.
//!
//! | file | promise |
//! |---|---|
//! | `acknowledged_copies_stay_durable` | an acknowledged write stays on W disks |
//! | `owners_have_acknowledged_writes` | it is on W owners of each ring that is read |
//! | `no_acknowledged_write_lost` | it is there until a later write replaces it |
//! | `no_value_from_nowhere` | only what was written to a key is ever seen of it |
//! | `siblings_are_concurrent` | a value that its successor had seen is not its sibling |
//! | `strict_reads_see_acknowledged_writes` | R + W > N reads the last acknowledged write |
//! | `deleted_stays_deleted` | nothing brings back what a delete had seen |
//! | `repeated_writes_are_one` | a repeat does not bring a replaced write back |
//! | `in_order` | where the last writer wins, no late attempt undoes a later write |
//! | `available` | a call succeeds if its node reaches enough healthy nodes |
//! | `not_found_needs_an_owner` | fallbacks without a copy never make a key missing |
//! | `dots_are_issued_once` | a dot names one write |
//! | `replicas_converge` | the owners of a key end with equal copies, other nodes with none |
//! | `nothing_is_left` | no hint, operation or task outlives the work |
//! | `settles_in_time` | without faults the cluster comes to rest and answers |
//! | `stages_stay_in_step` | no node runs ahead of the others in a membership change |
//! | `changes_go_on` | a membership change finishes although a member is away |
//! | `outcomes_hold` | commits, aborts, cancels and removals are final; lost joiners stay out |
//! | `no_stray_copies` | at rest, only owners have a record or register |
//! | `keys_are_indexed` | at rest, each member's key index is complete, and has each key with a value |
//! | `views_agree` | all nodes agree on the members, and on the nodes that left |
//! | `crashes_leave_what_was_synced` | an engine has after a crash what it had synced before |
//! | `losses_are_reported` | an engine reports what it has lost with a cut or deleted file |
//! | `registers_are_linearizable` | the calls on a key have an order that respects real time |
//! | `counters_are_exact` | a counter sums all answered increments, and some unknown ones |
//! | `leases_last` | no lease ends before its ttl has passed |
//! | `../backups.rs` | a backup has each key once, and the values of the members that answer |
//! | `../migration.rs` | the catalog is made of the newest record of settings, and finishes its drops and creations |
//! | `../expiry.rs` | expired values are not shown, and are deleted; no other value is |
//! | `../filling.rs` | disks that values have filled take writes again after their expiry |
//! | `../foreign.rs` | a node of another cluster at a member's address stores nothing |
//! | `../nemesis/operator/lost_volume.rs` | no node joins beside its former self |
//! | `../run.rs` | each call of a client or of the operator ends |
//! | `bounded` | queues and memory stay within their limits |

pub mod acknowledged_copies_stay_durable;
pub(crate) mod available;
mod bounded;
pub(crate) mod changes_go_on;
pub(crate) mod counters_are_exact;
pub mod crashes_leave_what_was_synced;
mod deleted_stays_deleted;
mod dots_are_issued_once;
pub(crate) mod in_order;
pub(crate) mod keys_are_indexed;
pub(crate) mod laggards;
pub(crate) mod leases_last;
pub(crate) mod losses_are_reported;
pub(crate) mod no_acknowledged_write_lost;
pub(crate) mod no_stray_copies;
mod no_value_from_nowhere;
pub(crate) mod not_found_needs_an_owner;
mod nothing_is_left;
pub(crate) mod outcomes_hold;
pub mod owners_have_acknowledged_writes;
pub(crate) mod registers_are_linearizable;
mod repeated_writes_are_one;
mod replicas_converge;
mod settles_in_time;
mod shares;
mod siblings_are_concurrent;
pub mod stages_stay_in_step;
mod story;
mod strict_reads_see_acknowledged_writes;
mod view;
mod views_agree;

#[cfg(test)]
mod perfect_store;
#[cfg(test)]
mod testing;

use crate::end::End;
use crate::history::{History, Key};

pub use dots_are_issued_once::Ledger;
pub(crate) use shares::tally;
pub use views_agree::Farewells;

/// A promise that was broken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{invariant}: {story}")]
pub struct Violation {
    /// The file of the invariant.
    pub invariant: &'static str,
    /// The key that it concerns, where it concerns one.
    pub key: Option<Key>,
    /// What happened, for a reader of the trace.
    pub story: String,
}

impl Violation {
    fn of_key(invariant: &'static str, key: Key, story: String) -> Self {
        Self {
            invariant,
            key: Some(key),
            story,
        }
    }

    pub(crate) fn of_cluster(invariant: &'static str, story: String) -> Self {
        Self {
            invariant,
            key: None,
            story,
        }
    }
}

/// One promise: looks at what clients were told and at how the cluster stands in the end.
pub type Invariant = fn(&History, &End) -> Result<(), Violation>;

/// All of them.
const ALL: &[Invariant] = &[
    no_acknowledged_write_lost::check,
    no_value_from_nowhere::check,
    deleted_stays_deleted::check,
    siblings_are_concurrent::check,
    strict_reads_see_acknowledged_writes::check,
    repeated_writes_are_one::check,
    dots_are_issued_once::check,
    replicas_converge::check,
    nothing_is_left::check,
    settles_in_time::check,
    views_agree::check,
    bounded::check,
];

/// Checks all invariants. The first violation is returned together with what was not at rest, which
/// explains most differences between owners.
pub fn check(history: &History, end: &End) -> Result<(), Violation> {
    ALL.iter()
        .try_for_each(|invariant| invariant(history, end))
        .map_err(|mut violation| {
            if violation.invariant != settles_in_time::NAME && !end.unsettled.is_empty() {
                let restless = story::list(end.unsettled.iter().cloned());
                violation.story += &format!("; not at rest when the patience ended: {restless}");
            }
            violation
        })
}

#[cfg(test)]
mod tests {
    use super::testing::{Scene, dot, story};
    use super::*;

    #[test]
    fn what_was_not_at_rest_is_told_with_a_write_that_an_owner_lacks() {
        let mut scene = Scene::new();
        scene.put("tea", &[], dot(1, 1));
        scene.end.settled_after = None;
        scene.end.unsettled = vec!["n2 is down".to_owned()];
        let told = story(check(&scene.history, &scene.end));
        assert!(told.contains("is lost"), "{told}");
        assert!(
            told.ends_with("not at rest when the patience ended: n2 is down"),
            "{told}"
        );
    }
}
