//! **The owners that are read have the acknowledged writes.** In each ring that a node reads from,
//! W owners durably have each strict write, or one that replaced it. So a transfer that skips a key
//! or ends too early shows here, before a read misses the key.
//!
//! Sloppy writes may be at fallbacks, and are left to `acknowledged_copies_stay_durable`. Nothing
//! is demanded while the data of a lost disk is restored. Once a change has left a node behind, an
//! owner may lack a write while it refuses reads, and W must be a majority.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv::ring::NodeId;
use dynamokv::storage::State;

use super::Violation;
use crate::history::{History, Key, Moment, Write};
use crate::limits::Limit;

pub(super) const NAME: &str = "owners_have_acknowledged_writes";

/// What each node's disk would have after a power loss.
pub type NodeDisks = BTreeMap<NodeId, BTreeMap<Key, State>>;

/// Looks at all writes that nothing has replaced; `owners` gives those of a key in each ring that
/// is read from.
///
/// # Errors
/// A write that fewer than W of the owners have.
pub fn check(
    history: &History,
    now: Moment,
    disks: &NodeDisks,
    owners: impl Fn(Key) -> Vec<BTreeSet<NodeId>>,
    refuses_reads: impl Fn(NodeId, Key) -> bool,
) -> Result<(), Violation> {
    for key in history.keys() {
        let rings = owners(key);
        for (id, write, dot) in history.standing(key) {
            if history.forgettable(write, now) {
                continue;
            }
            for owners in &rings {
                if excuse(history, write, owners.len(), now).is_some() {
                    continue;
                }

                let has_it = |node: &&NodeId| {
                    let copy = disks.get(node).and_then(|disk| disk.get(&key));
                    copy.is_some_and(|state| state.context().covers(&dot))
                        || history.left_behind_since.is_some() && refuses_reads(**node, key)
                };
                let copies = owners.iter().filter(has_it).count();
                if copies < write.quorum.size.min(owners.len()) {
                    let story = format!(
                        "{id} to {key} was acknowledged as {dot} with W = {}, and at {now:?} {copies} of its owners {owners:?} have it",
                        write.quorum.size
                    );
                    return Err(Violation::of_key(NAME, key, story));
                }
            }
        }
    }
    Ok(())
}

/// Returns why fewer than W of `copies` owners may have an acknowledged write.
pub(super) fn excuse(
    history: &History,
    write: &Write,
    copies: usize,
    now: Moment,
) -> Option<Limit> {
    let is_left_behind = history.may_be_left_behind(write.quorum, copies, now);
    Limit::WeakQuorums
        .when(!write.quorum.strict)
        .or(Limit::LostDisks.when(!history.stable(now, now)))
        .or(Limit::ChangedMembers.when(is_left_behind))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::invariants::testing::{KEY, Scene, context, dot, value};

    fn acknowledged(strict: bool) -> Scene {
        let mut scene = Scene::new();
        scene.quorum.strict = strict;
        scene.put("v", &[], dot(1, 1));
        scene
    }

    /// Whether it holds where these nodes have the write and those own it, in two rings.
    fn holds(scene: &Scene, having: &[u64], owners: [&[u64]; 2]) -> bool {
        let state = State::delta(dot(1, 1), value(Some("v")), &context(&[]));
        let copy = |id: &u64| (NodeId(*id), BTreeMap::from([(KEY, state.clone())]));
        let disks = having.iter().map(copy).collect();
        let rings = owners.map(|ids| ids.iter().copied().map(NodeId).collect());
        let now = scene.now() + Duration::from_secs(1);
        check(
            &scene.history,
            now,
            &disks,
            |_| rings.to_vec(),
            |_, _| false,
        )
        .is_ok()
    }

    #[test]
    fn each_ring_that_is_read_has_w_owners_with_the_write() {
        let scene = acknowledged(true);
        let rings: [&[u64]; 2] = [&[1, 2, 3], &[3, 4, 5]];
        assert!(!holds(&scene, &[1, 2, 3], rings), "one of the second");
        assert!(holds(&scene, &[2, 3, 4], rings));
        assert!(holds(&scene, &[1, 2], [&[1, 2], &[1, 2]]));
        assert!(!holds(&scene, &[1, 7], [&[1, 2], &[1, 2]]), "not an owner");
    }

    #[test]
    fn nothing_is_demanded_of_sloppy_writes_nor_while_a_disk_is_made_up_for() {
        let rings: [&[u64]; 2] = [&[1, 2], &[1, 2]];
        assert!(holds(&acknowledged(false), &[], rings));
        let mut scene = acknowledged(true);
        scene.unsettle();
        assert!(holds(&scene, &[], rings));
    }

    #[test]
    fn what_was_replaced_may_go() {
        let mut scene = acknowledged(true);
        scene.unknown_delete(&[dot(1, 1)]);
        assert!(holds(&scene, &[], [&[1, 2], &[1, 2]]));
    }
}
