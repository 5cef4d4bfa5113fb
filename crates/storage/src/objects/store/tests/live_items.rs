use std::ops::{ControlFlow, Range};

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::tier::by_tier;
use crate::{Batch, ItemRange, ScannedRecord, lives_until};

const NOW_MS: u64 = 100_000;

fn item(number: u16) -> ObjectKey {
    let sort = number.to_be_bytes().to_vec();
    key("queue").with_sort(sort).unwrap()
}

fn replace(store: &ObjectStore, numbers: impl IntoIterator<Item = u16>, value: &Value) {
    for key in numbers.into_iter().map(item) {
        let state = store.get(&key).unwrap().unwrap_or_default();
        let written = store.put(&key, value.clone(), state.context(), |_| {});
        written.unwrap();
    }
}

fn tombstone() -> Value {
    Value::tombstone(HybridTime(2))
}

fn expiring(expires_ms: u64) -> Value {
    Value {
        expires_ms: Some(expires_ms),
        ..value("x")
    }
}

/// Returns the keys that a walk passes, dead ones too.
fn walked(store: &ObjectStore, reverse: bool, now_ms: u64) -> Vec<ObjectKey> {
    let range = ItemRange {
        reverse,
        ..ItemRange::default()
    };
    let mut keys = Vec::new();
    let walked = store.walk_live_items(&key("queue"), &range, now_ms, |record| {
        keys.push(record.key);
        ControlFlow::Continue(())
    });
    assert_eq!(walked.unwrap(), 0);
    keys
}

/// A store with the items 0 to 100, of which only the last is not deleted.
fn trimmed(disk: &FaultEngine) -> Arc<ObjectStore> {
    let store = open(disk);
    replace(&store, 0..=100, &value("x"));
    replace(
        &store,
        (0..100).map(|number| number * 37 % 100),
        &tombstone(),
    );
    store
}

#[test]
fn deleted_items_are_skipped_at_once_and_after_a_clean_stop() {
    let disk = disk();
    let mut store = trimmed(&disk);
    for reverse in [false, true] {
        assert_eq!(walked(&store, reverse, NOW_MS), [item(100)]);
        store.close().unwrap();
        store = open(&disk);
    }
    replace(&store, [50], &value("again"));
    assert_eq!(walked(&store, false, NOW_MS), [item(50), item(100)]);
}

#[test]
fn deletes_in_order_share_their_seeks() {
    for count in [200, 2_000] {
        let disk = disk();
        let store = open(&disk);
        replace(&store, 0..=count, &value("x"));

        let before = disk.seeks();
        replace(&store, 0..count, &tombstone());
        let seeks = disk.seeks() - before;
        assert!(seeks < 16 + u64::from(count) / 30, "{seeks} for {count}");
        assert_eq!(walked(&store, false, NOW_MS), [item(count)]);
    }
}

#[test]
fn an_item_that_is_written_ahead_of_deletes_in_order_stays_in_the_walk() {
    let even = |numbers: Range<u16>| numbers.map(|number| 2 * number);
    for written in [39, 41, 45] {
        let store = open(&disk());
        replace(&store, even(0..30), &value("x"));
        replace(&store, even(0..20), &tombstone());
        replace(&store, [written], &value("x"));
        replace(&store, even(20..30), &tombstone());

        assert_eq!(walked(&store, false, NOW_MS), [item(written)]);
    }
}

#[test]
fn after_a_crash_deleted_items_are_read_once() {
    let disk = disk();
    drop(trimmed(&disk));
    for reverse in [false, true] {
        let store = open(&disk);
        assert_eq!(walked(&store, reverse, NOW_MS).len(), 101);
        assert_eq!(walked(&store, reverse, NOW_MS), [item(100)]);
    }
}

#[test]
fn runs_are_void_after_a_release_that_ignores_them_has_written() {
    let disk = disk();
    let entry = b"store/dead-runs".as_slice();
    trimmed(&disk).close().unwrap();
    let saved = disk.get(&Family::META, entry).unwrap().unwrap();
    let store = open(&disk);
    replace(&store, [50], &value("again"));
    store.close().unwrap();
    let mut left = Batch::new();
    left.put(&Family::META, entry, saved);
    disk.write(left).unwrap();
    assert!(walked(&open(&disk), false, NOW_MS).contains(&item(50)));
}

#[test]
fn expired_items_are_read_once_and_again_if_the_clock_goes_back() {
    let store = open(&disk());
    replace(&store, 0..100, &expiring(50_000));
    assert_eq!(walked(&store, false, NOW_MS).len(), 100);
    assert_eq!(walked(&store, false, NOW_MS), []);
    assert_eq!(walked(&store, false, 49_999).len(), 100);
}

#[test]
fn an_item_that_is_written_during_a_walk_is_in_the_next_one() {
    let store = open(&disk());
    replace(&store, 0..100, &expiring(50_000));
    let walk = store.walk_live_items(&key("queue"), &ItemRange::default(), NOW_MS, |record| {
        if record.key == item(70) {
            replace(&store, [30, 80], &value("again"));
        }
        ControlFlow::Continue(())
    });
    walk.unwrap();
    assert_eq!(walked(&store, false, NOW_MS), [item(30), item(80)]);
}

#[test]
fn many_short_runs_do_not_displace_a_long_one() {
    let store = trimmed(&disk());
    replace(&store, 100..2_000, &value("x"));
    replace(&store, (101..2_000).step_by(2), &tombstone());
    assert_eq!(walked(&store, false, NOW_MS)[0], item(100));
}

/// Maps different numbers to different ones, in no order.
fn scattered(numbers: Range<u16>) -> impl Iterator<Item = u16> {
    numbers.map(|number| {
        number
            .wrapping_mul(40_503)
            .rotate_left(7)
            .wrapping_mul(25_173)
    })
}

#[test]
fn a_set_is_read_by_its_members_during_churn_and_after_a_stop() {
    let small = [(150, 3_000), (600, 1_800)];
    for (members, removed) in by_tier(small, [(300, 30_000), (3_000, 9_000)]) {
        let disk = disk();
        let store = open(&disk);
        let read = |store: &ObjectStore| walked(store, false, NOW_MS).len() as u16;
        let churn = |store: &ObjectStore, oldest: Range<u16>| {
            let newest = oldest.start + members..oldest.end + members;
            replace(store, scattered(newest), &value("x"));
            replace(store, scattered(oldest), &tombstone());
        };
        replace(&store, scattered(0..removed), &tombstone());
        replace(&store, scattered(removed..removed + members), &value("x"));
        assert_eq!(read(&store), members);
        churn(&store, removed..removed + 200);
        assert_eq!(read(&store), members);

        // Only tombstones that lie alone between two members are read again.
        let most = members + members / 3;
        store.close().unwrap();
        assert!(read(&open(&disk)) <= most);

        let crashed = open(&disk);
        assert!(read(&crashed) > removed);
        churn(&crashed, removed + 200..removed + 400);
        assert!(read(&crashed) <= most);
    }
}

#[derive(Debug, Clone)]
enum Step {
    Write(Range<u16>, Value),
    Walk(ItemRange, u64, usize),
    Reopen { is_clean: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let numbers = || (0..40_u16, 0..30_u16).prop_map(|(first, count)| first..first + count);
    let values = prop_oneof![Just(tombstone()), (0..NOW_MS).prop_map(expiring)];
    let bound = || {
        prop::option::of(0..70_u16).prop_map(|number| {
            let sort = number.and_then(|number| item(number).sort().cloned());
            sort.unwrap_or_default()
        })
    };
    let range = (bound(), bound(), any::<bool>());
    let range = range.prop_map(|(from, to, reverse)| ItemRange { from, to, reverse });
    prop_oneof![
        3 => (numbers(), values).prop_map(|(numbers, value)| Step::Write(numbers, value)),
        3 => (0..70_u16).prop_map(|number| Step::Write(number..number + 1, value("x"))),
        6 => (range, 0..NOW_MS, 1..80_usize).prop_map(|(range, now_ms, limit)| Step::Walk(range, now_ms, limit)),
        1 => any::<bool>().prop_map(|is_clean| Step::Reopen { is_clean }),
    ]
}

/// Collects the first live items of a walk.
fn first_live(
    keys: &mut Vec<ObjectKey>,
    now_ms: u64,
    limit: usize,
) -> impl FnMut(ScannedRecord) -> ControlFlow<()> {
    move |record| {
        keys.extend((lives_until(&record.state) > now_ms).then_some(record.key));
        match keys.len() < limit {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_walk_skips_no_live_item(steps in vec(step(), 1..60)) {
        let disk = disk();
        let mut store = open(&disk);
        for step in steps {
            match step {
                Step::Write(numbers, value) => replace(&store, numbers, &value),
                Step::Walk(range, now_ms, limit) => {
                    let of = key("queue");
                    let mut all = Vec::new();
                    let mut live = Vec::new();
                    store.snapshot().walk_items(&of, &range, first_live(&mut all, now_ms, limit)).unwrap();
                    store.walk_live_items(&of, &range, now_ms, first_live(&mut live, now_ms, limit)).unwrap();
                    prop_assert_eq!(live, all);
                }
                Step::Reopen { is_clean } => {
                    if is_clean {
                        store.close().unwrap();
                    }
                    store = open(&disk);
                }
            }
        }
    }
}
