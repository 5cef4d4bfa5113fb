//! The hint log: hints, pages, releases.

use dynamokv_handoff::{Entry, HintPage, Slice};
use dynamokv_ring::{NodeId, Token, TokenRange};
use dynamokv_storage::{Batch, Engine, Failing, Family, FaultPoint, ObjectKey, State, StateHash};
use proptest::prelude::*;

use crate::support::*;

const AWAY: NodeId = NodeId(2);
const ALSO_AWAY: NodeId = NodeId(3);

const OWNED: fn(&ObjectKey) -> bool = |_| true;
const FOREIGN: fn(&ObjectKey) -> bool = |_| false;

fn hash_of(holder: &Holder, key: &ObjectKey) -> StateHash {
    StateHash::of(key, &holder.store.get(key).unwrap().unwrap())
}

fn corrupt_record(holder: &Holder, key: &ObjectKey) {
    let mut batch = Batch::new();
    batch.put(&Family::OBJECTS, key.encode(), "no record");
    holder.disk.write(batch).unwrap();
}

/// Acknowledges a last page of keys that this node does not own. Returns how many hints were
/// released, and how many are left.
fn acknowledge(holder: &Holder, page: HintPage, accepted: &[bool]) -> (usize, usize) {
    let acknowledged = holder.log.acknowledge(page.pending, accepted, FOREIGN);
    let outcome = acknowledged.unwrap();
    assert_eq!(outcome.next, None);
    (outcome.released, outcome.left)
}

#[test]
fn a_hint_is_never_removed_before_its_delivery_was_acknowledged() {
    let mut holder = Holder::new();
    holder.hint(&key("a"), &write(1, "1"), AWAY);
    holder.sync();

    // The page was read, but its delivery fails: the hints must still be here.
    assert_eq!(holder.all(AWAY).page.entries.len(), 1);
    assert_eq!(holder.count(AWAY), 1);
    holder = holder.crash_keeping(0);
    assert_eq!(holder.log.targets(), [AWAY]);
    assert_eq!(
        holder.log.take_marked(),
        [AWAY],
        "the deliveries resume after a restart"
    );

    // Sent again and acknowledged.
    let batch = holder.all(AWAY);
    assert_eq!(batch.page.entries[0].state, write(1, "1"));
    assert_eq!(acknowledge(&holder, batch, &[true]), (1, 0));
    assert_eq!(holder.count(AWAY), 0);
    assert_eq!(holder.store.get(&key("a")).unwrap(), None);
}

#[test]
fn an_entry_that_was_refused_or_not_answered_stays() {
    let holder = Holder::new();
    for number in 0..3 {
        holder.hint(&numbered(number), &write(1, "v"), AWAY);
    }
    let batch = holder.all(AWAY);
    let order: Vec<_> = batch
        .pending
        .hints()
        .iter()
        .map(|(key, _)| key.clone())
        .collect();
    assert_eq!(acknowledge(&holder, batch, &[true, false]), (1, 2));
    let marked: Vec<_> = order
        .iter()
        .map(|key| holder.log.is_marked_for(key, AWAY).unwrap())
        .collect();
    assert_eq!(marked, [false, true, true]);
}

#[test]
fn several_hints_for_a_key_become_one_delivery() {
    let holder = Holder::new();
    let mut all = write(1, "1");
    for counter in 1..=5 {
        let delta = write(counter, &counter.to_string());
        holder.hint(&key("a"), &delta, AWAY);
        all.join_ref(&delta);
    }
    assert_eq!(holder.count(AWAY), 1);
    let page = holder.all(AWAY).page;
    assert_eq!(page.entries.len(), 1);
    assert_eq!(page.entries[0].state, all);
}

#[test]
fn a_hint_stays_if_the_state_is_not_the_acknowledged_one() {
    let holder = Holder::new();
    holder.hint(&key("a"), &write(1, "1"), AWAY);
    let batch = holder.all(AWAY);
    holder.hint(&key("a"), &write(2, "2"), AWAY);
    assert_eq!(acknowledge(&holder, batch, &[true]), (0, 1));
    assert_eq!(holder.count(AWAY), 1);
    assert_eq!(holder.store.get(&key("a")).unwrap().unwrap().len(), 2);
}

#[test]
fn the_state_is_deleted_with_the_last_hint() {
    let holder = Holder::new();
    let a = key("a");
    holder.hint(&a, &write(1, "1"), AWAY);
    holder.hint(&a, &write(1, "1"), ALSO_AWAY);
    let hash = hash_of(&holder, &a);

    let first = holder.log.release(&a, AWAY, hash, FOREIGN).unwrap();
    assert!(first.hint_removed);
    assert_eq!(first.state_dropped, None);
    assert!(holder.log.is_marked(&a).unwrap());

    let last = holder.log.release(&a, ALSO_AWAY, hash, FOREIGN).unwrap();
    assert!(last.hint_removed);
    assert_eq!(last.state_dropped, Some(hash));
    assert!(!holder.log.is_marked(&a).unwrap());
    assert_eq!(holder.store.get(&a).unwrap(), None);
}

#[test]
fn the_state_of_an_owned_key_stays() {
    let holder = Holder::new();
    let a = key("a");
    holder.hint(&a, &write(1, "1"), AWAY);
    let hash = hash_of(&holder, &a);
    let released = holder.log.release(&a, AWAY, hash, OWNED).unwrap();
    assert!(released.hint_removed);
    assert_eq!(released.state_dropped, None);
    assert_eq!(holder.store.get(&a).unwrap(), Some(write(1, "1")));

    // A second answer to the same delivery finds no hint and must not touch the state.
    let again = holder.log.release(&a, AWAY, hash, FOREIGN).unwrap();
    assert!(!again.hint_removed);
    assert_eq!(holder.store.get(&a).unwrap(), Some(write(1, "1")));
}

#[test]
fn a_failed_write_releases_nothing() {
    let holder = Holder::new();
    let a = key("a");
    holder.hint(&a, &write(1, "1"), AWAY);
    holder.disk.fail(FaultPoint::Write, Failing::Next(1));
    assert!(
        holder
            .log
            .release(&a, AWAY, hash_of(&holder, &a), FOREIGN)
            .is_err()
    );
    assert_eq!(
        (holder.count(AWAY), holder.store.get(&a).unwrap().is_some()),
        (1, true)
    );
}

#[test]
fn a_hint_whose_state_is_gone_is_removed() {
    let holder = Holder::new();
    let a = key("a");
    holder.hint(&a, &write(1, "1"), AWAY);
    holder
        .store
        .update_locked(&a, |_, update| update.drop_record())
        .unwrap();
    assert_eq!(holder.all(AWAY).page.entries, []);
    assert_eq!(holder.count(AWAY), 0);
}

#[test]
fn a_damaged_record_keeps_its_hint_and_does_not_hold_up_the_others() {
    let holder = Holder::new();
    for name in ["a", "b", "c"] {
        holder.hint(&key(name), &write(1, name), AWAY);
    }
    corrupt_record(&holder, &key("b"));
    let batch = holder.all(AWAY);
    assert_eq!((batch.page.entries.len(), batch.pending.damaged()), (2, 1));
    assert_eq!(batch.pending.damaged_keys(), [key("b")]);
    assert_eq!(acknowledge(&holder, batch, &[true, true]), (2, 1));
    assert!(holder.log.is_marked_for(&key("b"), AWAY).unwrap());

    // Once repaired from another replica, it is delivered like any other.
    holder
        .store
        .join(&key("b"), &write(1, "b"), |_| ())
        .unwrap();
    assert_eq!(holder.all(AWAY).page.entries[0].key, key("b"));
}

#[test]
fn a_record_that_is_damaged_after_it_was_sent_keeps_its_hint() {
    let holder = Holder::new();
    holder.hint(&key("a"), &write(1, "1"), AWAY);
    let batch = holder.all(AWAY);
    corrupt_record(&holder, &key("a"));
    assert_eq!(acknowledge(&holder, batch, &[true]), (0, 1));
    assert_eq!(holder.count(AWAY), 1);
}

#[test]
fn unreadable_hints_are_reported_and_left_alone() {
    let holder = Holder::new();
    let mut batch = Batch::new();
    batch.put(&Family::HINTS, "short", "");
    batch.put(
        &Family::HINTS,
        [AWAY.0.to_be_bytes().as_slice(), b"no key"].concat(),
        "",
    );
    holder.disk.write(batch).unwrap();
    holder.hint(&key("a"), &write(1, "1"), AWAY);
    holder.sync();

    let holder = holder.crash_keeping(0);
    assert_eq!(holder.log.targets(), [AWAY]);
    let batch = holder.all(AWAY);
    assert_eq!((batch.page.entries.len(), batch.pending.damaged()), (1, 1));
    assert_eq!(holder.count(AWAY), 2);
}

#[test]
fn targets_are_found_again_at_both_ends_of_the_ids() {
    let holder = Holder::new();
    let ids = [NodeId(0), NodeId(1), NodeId(u64::MAX - 1), NodeId(u64::MAX)];
    for (number, target) in ids.into_iter().enumerate() {
        for other in 0..=number {
            holder.hint(&numbered(other), &write(1, "v"), target);
        }
    }
    holder.sync();
    let holder = holder.crash_keeping(0);
    assert_eq!(holder.log.targets(), ids);
    let counts = ids.map(|target| holder.count(target));
    assert_eq!(counts, [1, 2, 3, 4]);
    for target in ids {
        assert_eq!(
            holder.all(target).page.entries.len() as u64,
            holder.count(target)
        );
    }
}

#[test]
fn without_hints_no_hint_is_looked_up() {
    let holder = Holder::new();
    let a = key("a");
    let b = key("b");
    holder.hint(&a, &write(1, "1"), AWAY);
    holder.hint(&b, &write(1, "1"), ALSO_AWAY);
    holder.deliver(AWAY, None);
    assert!(holder.log.is_marked(&b).unwrap());
    holder.deliver(ALSO_AWAY, None);

    holder.disk.fail(FaultPoint::Read, Failing::Always);
    for key in [&a, &b] {
        assert!(!holder.log.is_marked(key).unwrap());
        assert!(!holder.log.is_marked_for(key, AWAY).unwrap());
    }
}

#[test]
fn a_mark_whose_batch_was_lost_marks_nothing() {
    let holder = Holder::new();
    holder.hint(&key("a"), &write(1, "1"), AWAY);
    let holder = holder.crash_keeping(0);
    assert_eq!(holder.log.targets(), []);
    assert!(!holder.log.is_marked(&key("a")).unwrap());
}

#[test]
fn a_page_of_few_bytes_holds_one_hint() {
    let holder = Holder::new();
    for number in 0..3 {
        holder.hint(&numbered(number), &write(1, &"x".repeat(10_000)), AWAY);
    }
    let one = holder
        .log
        .page(AWAY, None, &limits(many(), at_most(1)))
        .unwrap()
        .page;
    assert_eq!((one.entries.len(), one.next.is_some()), (1, true));
    let two = holder
        .log
        .page(AWAY, None, &limits(many(), at_most(25_000)))
        .unwrap()
        .page;
    assert_eq!(
        two.entries.len(),
        2,
        "a second one fits, a third one does not"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Pages of any size, with some states missing and some damaged, return each of the other hints
    /// once and in order.
    #[test]
    fn pages_cover_every_hint_once(
        fates in prop::collection::vec(0_u8..6, 0..40),
        limit_items in 1_usize..10,
        limit_bytes in 1_usize..2_000,
    ) {
        let holder = Holder::new();
        let mut expected = Vec::new();
        for (number, fate) in fates.iter().enumerate() {
            let key = numbered(number);
            holder.hint(&key, &write(1, &"x".repeat(number * 7)), AWAY);
            holder.hint(&key, &write(1, &"x".repeat(number * 7)), ALSO_AWAY);
            match fate {
                0 => drop(holder.store.update_locked(&key, |_, update| update.drop_record()).unwrap()),
                1 => corrupt_record(&holder, &key),
                _ => expected.push(key),
            }
        }
        expected.sort();

        let mut found = Vec::new();
        let mut after = None;
        let mut damaged = 0;
        for _ in 0..=fates.len() {
            let limits = limits(at_most(limit_items), at_most(limit_bytes));
            let batch = holder.log.page(AWAY, after.as_ref(), &limits).unwrap();
            prop_assert!(batch.page.entries.len() <= limit_items);
            damaged += batch.pending.damaged();
            found.extend(batch.page.entries.into_iter().map(|entry| entry.key));
            after = batch.page.next;
            if after.is_none() {
                break;
            }
        }
        prop_assert_eq!(after, None);
        prop_assert_eq!(found, expected);
        prop_assert_eq!(damaged, fates.iter().filter(|fate| **fate == 1).count());
        let stay = fates.iter().filter(|fate| **fate != 0).count() as u64;
        prop_assert_eq!((holder.count(AWAY), holder.count(ALSO_AWAY)), (stay, fates.len() as u64));
    }
}

#[test]
fn a_removal_that_failed_but_is_on_the_disk_takes_no_later_hint_with_it() {
    let holder = Holder::new();
    holder.hint(&key("a"), &write(1, "1"), AWAY);
    let hash = hash_of(&holder, &key("a"));
    holder
        .disk
        .fail(FaultPoint::WriteAfterLog, Failing::Next(1));
    assert!(holder.log.release(&key("a"), AWAY, hash, FOREIGN).is_err());
    holder.hint(&key("a"), &write(2, "2"), AWAY);
    holder.sync();
    let holder = holder.crash_keeping(0);
    assert!(holder.log.is_marked_for(&key("a"), AWAY).unwrap());
}

#[test]
fn hints_within_a_token_range_are_found() {
    for hints_max in [u64::MAX, 5] {
        let holder = Holder::bounded(hints_max);
        let target = NodeId(8);
        let other = NodeId(9);
        let keys: Vec<ObjectKey> = (0..40).map(numbered).collect();
        for (nth, key) in keys.iter().enumerate() {
            let to = if nth % 4 == 0 { target } else { other };
            holder.hint(key, &write(1, "v"), to);
        }
        for tokens in (0..=u16::MAX).filter_map(Slice::from_number) {
            let tokens = tokens.range();
            for to in [target, other, NodeId(7)] {
                let held = |key: &&ObjectKey| holder.log.is_held_for(key, to).unwrap();
                let mut held = keys.iter().filter(held);
                let found = holder.log.holds_within(to, tokens).unwrap();
                let expected = held.any(|key| tokens.contains(key.token()));
                assert_eq!(found, expected, "{tokens} for {to}, {hints_max} hints");
            }
        }
        let one = keys[0].token();
        let around = |first, last| TokenRange {
            first: Token(first),
            last: Token(last),
        };
        let holds = |tokens| holder.log.holds_within(target, tokens).unwrap();
        assert!(holds(around(one.0, one.0)));
        assert!(holds(TokenRange::ALL));
    }
}

#[test]
fn a_key_can_be_held_for_a_node_that_missed_no_write() {
    let holder = Holder::new();
    let target = NodeId(8);
    let known = numbered(1);
    let unknown = numbered(2);
    holder.store.join(&known, &write(1, "v"), |_| {}).unwrap();
    for key in [&known, &unknown] {
        holder.log.hold(key, target, 0).unwrap();
    }
    assert_eq!(holder.deliver(target, None), [known]);
    assert!(holder.log.held(target).unwrap().is_empty());
}

#[test]
fn a_large_object_travels_in_parts_that_make_the_whole() {
    let mut state = State::new();
    for counter in 1..=9 {
        state.join(write(counter, &"x".repeat(700 << 10)));
    }
    let entry = Entry {
        key: numbered(1),
        state,
    };
    assert!(entry.is_large());
    let parts: Vec<Entry> = entry.parts().collect();
    assert!(parts.len() > 1 && parts.iter().all(|part| !part.is_large()));
    let mut joined = State::new();
    // The parts may arrive in any order.
    for part in parts.into_iter().rev() {
        assert_eq!(part.key, entry.key);
        joined.join(part.state);
    }
    assert_eq!(joined, entry.state);
}
