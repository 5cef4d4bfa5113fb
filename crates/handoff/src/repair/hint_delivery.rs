//! Hint delivery: sends the writes kept for other nodes to them as soon as they can be reached.
//!
//! [`Delivery`] decides which target gets the next batch, and when; this module sends it. Hints
//! that are too old go to the other owners of the key instead. A node that has left the ring gives
//! its hints to fallbacks.
//!
//! A *target* is the node that has missed a write. A *view* is a node's snapshot of the rings and
//! the live nodes. The `guard` that comes with it makes the next stage of a membership change wait.
//! A *slice* is a token range for which one hint stands. `planted::is` switches on a deliberate
//! bug, in tests only.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_ring::{NodeId, Token};
use dynamokv_storage::{ObjectKey, planted};
use futures_util::FutureExt;
use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::recipients::damage;
use super::recipients::handover::Handover;
use super::retries::Retries;
use super::worker::sleep_until;
use super::{Error, Event, Repair, Task, hint_fetching};
use crate::{Backoff, Delivered, Delivery, DeliveryJob, HintPage, PageLimits};

/// Longest interval between checks for expired hints; a quarter of their greatest age if that is
/// shorter.
const AGES_EVERY_MAX: Duration = Duration::from_secs(60);

/// The name under which the failure of a whole batch is recorded, in place of a key.
const ALL: &str = "none can be delivered";

/// Returns why a delivery has failed, for a problem that names the target already.
fn cause(error: &Error) -> String {
    match error {
        Error::Peer(ReplicaError::Unreachable(cause)) => cause.clone(),
        Error::Peer(error) => error.to_string(),
        error => error.to_string(),
    }
}

/// Fetches the hints for this node once, and delivers those for others for as long as it runs.
pub async fn run(repair: &Repair) -> ! {
    let fetching = repair.blocking(hint_fetching::run(repair));
    let ((), never) = join(fetching, keep_delivering(repair)).await;
    never
}

async fn keep_delivering(repair: &Repair) -> ! {
    let Repair { config, hints, .. } = repair;
    let status = repair.status(Task::HintDelivery);
    let pauses = Backoff {
        min: config.delivery.backoff_min,
        max: config.delivery.backoff_max,
    };
    let no_retries = || Retries::new(status.clone(), pauses);
    let retries = Mutex::new(no_retries());
    let mut ring = repair.cluster.view().fence.number;
    let mut delivery = Delivery::new(config.delivery.clone());
    let mut jobs = FuturesUnordered::new();
    // No event tells that a hint has expired, so the loop also wakes at this interval.
    let ages_every = AGES_EVERY_MAX.min(config.hint_age_max / 4);

    loop {
        let changed = repair.host.changed();

        // In another ring a hint has other recipients, so an old failure might never be resolved.
        let current = repair.cluster.view().fence.number;
        if current != ring {
            ring = current;
            *retries.lock() = no_retries();
        }

        // Tell the scheduler of new hints, and of targets that have come or gone.
        hints
            .take_marked()
            .into_iter()
            .for_each(|target| delivery.on_marked(target));
        for back in delivery.set_reachable(reachable(repair)) {
            retries.lock().forget(back);
        }

        // Start the batches that are due.
        let now = Instant::now();
        while let Some(job) = delivery.poll(now.into_std()) {
            let target = job.target;
            let batch = deliver(repair, &retries, job);
            let batch = batch.map(move |outcome| (target, outcome));
            jobs.push(repair.blocking(batch));
        }

        // Wait for the end of a batch, or for a reason to schedule again.
        let wakeup = delivery.next_wakeup(now.into_std());
        let _idle = jobs.is_empty().then(|| status.resting());
        tokio::select! {
            biased;
            Some((target, outcome)) = jobs.next() => {
                let now = Instant::now().into_std();
                match outcome {
                    Ok(delivered) => {
                        hints.on_delivered(target, &delivered);
                        status.did(delivered.released as u64, "objects");
                        retries.lock().worked(target, ALL);
                        delivery.on_delivered(target, delivered, now);
                    }
                    Err(error) => {
                        hints.on_failed(target, &error);
                        status.report(Event::Retrying(&format_args!("{target}: {error}")));
                        retries.lock().failed(target, ALL, cause(&error));
                        delivery.on_failed(target, now);
                    }
                }
            }
            () = changed => {}
            () = hints.marked() => {}
            () = sleep_until(wakeup) => {}
            () = tokio::time::sleep(ages_every) => {}
        }
    }
}

/// Returns the targets that can be served: live ones, those that are in no ring any more, and those
/// with expired hints. Hints of the latter two go to the owners. A node that has left the ring
/// serves all targets, if there are enough fallbacks to take its hints.
fn reachable(repair: &Repair) -> Vec<NodeId> {
    let view = repair.cluster.view();
    let serves = |target: &NodeId| {
        view.live.contains(target)
            || !view.has_member(repair.me) && Handover::new(repair, &view).uses_fallbacks()
            || !view.has_member(*target)
            || is_aged(repair, *target)
    };
    repair.hints.targets().into_iter().filter(serves).collect()
}

/// Returns whether the target has expired hints.
fn is_aged(repair: &Repair, target: NodeId) -> bool {
    let oldest_ms = repair.hints.oldest_ms(target);
    oldest_ms.is_some_and(|oldest_ms| oldest_ms < aged_before_ms(repair))
}

/// Returns the time before which hints have expired, in milliseconds since the Unix epoch. While
/// this node's clock differs from the others', no hint expires.
fn aged_before_ms(repair: &Repair) -> u64 {
    let age_max_ms = u64::try_from(repair.config.hint_age_max.as_millis()).unwrap_or(u64::MAX);
    let now_ms = repair.hints.confirmed_ms();
    now_ms.map_or(0, |now_ms| now_ms.saturating_sub(age_max_ms))
}

/// Delivers a batch to its target. If the target is down or accepts nothing, expired hints go to
/// the other owners.
async fn deliver(
    repair: &Repair,
    retries: &Mutex<Retries>,
    job: DeliveryJob,
) -> Result<Delivered, Error> {
    let target = job.target;
    let usual_bytes = repair.config.delivery.batch_bytes;
    let bytes = repair.page_bytes(target, usual_bytes.get());
    let limits = PageLimits {
        items: repair.config.delivery.batch_items,
        bytes: NonZeroUsize::new(bytes).unwrap_or(usual_bytes),
        held_before_ms: None,
    };

    // Wait for the rate limit before taking the guard, which would hold up a membership change.
    repair.pace.step(0, bytes).await;

    let (guard, view) = repair.cluster.begin();
    let mut handover = Handover::new(repair, &view);
    if handover.uses_fallbacks() && handover.away.contains(&target) {
        // This node has left the ring and cannot wait for the target, so a fallback takes the hint.
        // All owners get the entry too: the fallback may already hold the write's other copy, and
        // the two copies would become one.
        let owners = |token| view.write_owners(token);
        return deliver_page(repair, &handover, retries, &job, &limits, owners).await;
    }

    // For a node in `away`, which is down or avoided, a handover stores a hint instead of sending
    // the data. For the target, that would only be the hint that is being delivered.
    handover.away.remove(&target);
    let is_member = view.has_member(target);
    if !is_member || view.live.contains(&target) {
        let gone = match view.next {
            Some(_) => repair.host.removals(),
            None => BTreeSet::new(),
        };
        // Usually the target alone is the recipient. The nodes that gain the key by a membership
        // change get it too, and all owners do if the target no longer owns it.
        let recipients = |token| without_gone(view.hint_recipients(target, token), target, &gone);
        let delivered = deliver_page(repair, &handover, retries, &job, &limits, recipients).await;
        let taken = |delivered: &Delivered| delivered.released > 0 || delivered.left == 0;
        let is_aged = || is_aged(repair, target);
        if delivered.as_ref().is_ok_and(taken) || !is_member || !is_aged() {
            return delivered;
        }
    }
    drop(guard);

    // The target takes nothing: hand its expired hints to the other owners.
    let (_guard, view) = repair.cluster.begin();
    let limits = PageLimits {
        held_before_ms: Some(aged_before_ms(repair)),
        ..limits
    };
    let write_quorum = repair.cluster.write_quorum(&view);
    let others = |token| others(&view, target, token, write_quorum);
    let mut handover = Handover::new(repair, &view);
    // The hint is deleted only if these owners really get the data, so none is given a new hint.
    handover.away.clear();
    deliver_page(repair, &handover, retries, &job, &limits, others).await
}

async fn deliver_page(
    repair: &Repair,
    handover: &Handover<'_>,
    retries: &Mutex<Retries>,
    job: &DeliveryJob,
    limits: &PageLimits,
    recipients: impl Fn(Token) -> Vec<NodeId>,
) -> Result<Delivered, Error> {
    let hints = &repair.hints;
    let HintPage { page, pending } = hints.batch(job, limits)?;
    // Damaged records cannot be sent. They are replaced by the owners' copies, for a later pass.
    damage::replace(repair, handover.view, pending.damaged_keys()).await?;
    let keeps = |key: &ObjectKey| repair.cluster.view().stores(repair.me, key.token());
    if planted::is("hint-lost-before-ack") {
        let all = vec![true; page.entries.len()];
        hints.acknowledge(pending.clone(), &all, keeps)?;
    }
    let accepted = handover.send(retries, &page.entries, recipients).await?;
    let had_slices = hints.slices(job.target) > 0;
    let delivered = hints.acknowledge(pending, &accepted, keeps)?;

    // The pass over a slice keeps the keys that this node owns, or that another slice holds. The
    // cleanup has left those to this task, and nothing else would look at them again. So the
    // cleanup is woken after the last slice.
    if had_slices && hints.slices(job.target) == 0 {
        tracing::debug!("last slice of hints delivered");
        hints.unowned_found();
    }
    Ok(delivered)
}

/// Leaves out the recipients that are being removed, unless no other one is left. The change that
/// removes them may wait for this hint: a transfer to `target` ends only after its hints, and a
/// slice also has keys of partitions that `target` does not get.
fn without_gone(
    mut recipients: Vec<NodeId>,
    target: NodeId,
    gone: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let stays = |node: &NodeId| *node == target || !gone.contains(node);
    if recipients.iter().any(stays) {
        recipients.retain(stays);
    }
    recipients
}

/// Returns the nodes that get an expired hint in place of `target`: all other owners, from which
/// the target gets it later.
///
/// The write would lose some of its durability if these are fewer than W, or all in one zone that
/// this node is outside of. The hint is kept for the target then.
fn others(view: &View, target: NodeId, token: Token, write_quorum: usize) -> Vec<NodeId> {
    let can_replace_hint = |set: &&[NodeId]| {
        let others = || set.iter().filter(|owner| **owner != target);
        let zones: BTreeSet<_> = others().filter_map(|owner| view.zone_of(*owner)).collect();
        let is_only_copy_outside = zones.len() == 1
            && view
                .zone_of(view.me)
                .is_some_and(|own| !zones.contains(own));

        others().count() >= write_quorum && !is_only_copy_outside
    };
    if !view.write_sets(token).iter().all(can_replace_hint) {
        return vec![target];
    }

    let mut others = view.write_owners(token);
    others.retain(|owner| *owner != target);
    others
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dynamokv_ring::{Member, PartitionRing, Placement, WriteRings};

    use super::*;
    use crate::repair::recipients::tests::{ring, view};

    #[test]
    fn a_hint_goes_to_its_target_and_to_new_owners() {
        let sorted = |writes, target| {
            let mut recipients = view(writes).hint_recipients(NodeId(target), Token(0));
            recipients.sort();
            recipients.into_iter().map(|id| id.0).collect::<Vec<_>>()
        };
        assert_eq!(sorted(WriteRings::Current, 1), [1]);
        assert_eq!(
            sorted(WriteRings::Both, 1),
            [1, 3, 4],
            "the heirs may have streamed without it"
        );
        assert_eq!(
            sorted(WriteRings::Both, 3),
            [3],
            "the change waits for this hint, which must not wait for another heir"
        );
        assert_eq!(
            sorted(WriteRings::Next, 1),
            [3, 4],
            "the target owns it no longer"
        );
        assert_eq!(sorted(WriteRings::Current, 7), [1, 2], "the target left");
    }

    #[test]
    fn a_hint_does_not_wait_for_removed_nodes_unless_no_other_one_takes_it() {
        let of = |target, gone: &[u64]| {
            let all = view(WriteRings::Both).hint_recipients(NodeId(target), Token(0));
            let gone = gone.iter().copied().map(NodeId).collect();
            let left = without_gone(all, NodeId(target), &gone);
            left.into_iter().map(|id| id.0).collect::<BTreeSet<_>>()
        };
        assert_eq!(of(7, &[2]), [1, 3, 4].into());
        assert_eq!(of(1, &[1, 3]), [1, 4].into());
        assert_eq!(of(7, &[1, 2, 3, 4]), [1, 2, 3, 4].into());
    }

    #[test]
    fn expired_hints_go_to_the_other_owners_if_these_are_enough() {
        let of = |view: &View, target, write_quorum| {
            let others = others(view, NodeId(target), Token(0), write_quorum);
            others.into_iter().map(|id| id.0).collect::<Vec<_>>()
        };
        let two = view(WriteRings::Current);
        assert_eq!(of(&two, 1, 1), [2]);
        assert_eq!(of(&two, 1, 2), [1], "one copy is fewer than W: it waits on");
        assert_eq!(of(&two, 7, 2), [1, 2]);
        let both = view(WriteRings::Both);
        assert_eq!(of(&both, 1, 1), [2, 3, 4]);
        assert_eq!(of(&both, 1, 2), [1], "each ring needs W");
        let alone = View {
            current: ring(1..=1),
            ..two
        };
        assert_eq!(of(&alone, 1, 1), [1], "it is nobody else's");
    }

    #[test]
    fn an_expired_hint_stays_if_the_other_owners_are_all_in_one_other_zone() {
        for (zones, replicas, stays) in [(1, 3, false), (2, 3, true), (2, 4, false), (3, 3, false)]
        {
            let zone_of = |id: NodeId| format!("z{}", id.0 % zones);
            let ids = || (1..=6).map(NodeId);
            let members = ids().map(|id| Member::new(id).with_zone(zone_of(id).as_str()));
            let ring = Arc::new(PartitionRing::new(8, replicas, members).unwrap());

            // The target is an owner in the zone with the fewest, and has a fallback of that zone.
            let owners = ring.owners(Token(0)).to_vec();
            let near = |id| owners.iter().filter(move |it| zone_of(**it) == zone_of(id));
            let target = *owners.iter().min_by_key(|id| near(**id).count()).unwrap();
            let fallback = ids().find(|id| !owners.contains(id) && zone_of(*id) == zone_of(target));

            let view = View::fixed(fallback.unwrap(), ring);
            let recipients = others(&view, target, Token(0), 2);
            assert_eq!(
                recipients == [target],
                stays,
                "{zones} zones, N = {replicas}"
            );
        }
    }
}
