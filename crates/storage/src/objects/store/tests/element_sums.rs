use dynamokv_ring::TokenRange;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::crdt::Content;
use crate::{Batch, ItemRange, StateHash, hide_expired, lives_until};

fn member(number: u16) -> ObjectKey {
    let sort = number.to_be_bytes().to_vec();
    key("set").with_sort(sort).unwrap()
}

fn replace(store: &ObjectStore, number: u16, value: Value) {
    let key = member(number);
    let state = store.get(&key).unwrap().unwrap_or_default();
    store.put(&key, value, state.context(), |_| {}).unwrap();
}

/// Returns the count and the hash of all spans.
fn total(store: &ObjectStore, now_ms: u64) -> (u64, u128) {
    let mut range = ItemRange::default();
    let mut total = (0, 0);
    loop {
        for sum in store.sum_elements(&key("set"), &range, now_ms).unwrap() {
            total = (total.0 + sum.count, total.1 ^ sum.hash);
            range.from = sum.to;
        }
        if range.from.is_empty() {
            return total;
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put { number: u16, end_ms: Option<u64> },
    Delete(u16),
    Drop(u16),
    Purge,
    Sum { now_ms: u64 },
}

const MEMBERS: u16 = 12;

fn any_step() -> impl Strategy<Value = Step> {
    let put = (0..MEMBERS, proptest::option::of(1..5_u64));
    prop_oneof![
        16 => put.prop_map(|(number, end_s)| {
            Step::Put { number, end_ms: end_s.map(|end_s| end_s * 2_000) }
        }),
        4 => (0..MEMBERS).prop_map(Step::Delete),
        2 => (0..MEMBERS).prop_map(Step::Drop),
        1 => Just(Step::Purge),
        12 => (0..5_u64).prop_map(|now_s| Step::Sum { now_ms: now_s * 2_000 }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn sums_are_those_of_the_records_at_any_time(steps in vec(any_step(), 0..60)) {
        let store = open(&disk());
        // About three of these make a span.
        let large = value(&"x".repeat(80 << 10));

        for step in steps {
            match step {
                Step::Put { number, end_ms } => {
                    replace(&store, number, Value { expires_ms: end_ms, ..large.clone() });
                }
                Step::Delete(number) => replace(&store, number, Value::tombstone(HybridTime(2))),
                Step::Drop(number) => {
                    store.update_locked(&member(number), |_, it| it.drop_record()).unwrap();
                }
                Step::Purge => drop(store.purge(TokenRange::ALL, |_| {}).unwrap()),
                Step::Sum { now_ms } => {
                    let mut expected = (0, 0);
                    for key in (0..MEMBERS).map(member) {
                        let state = store.get(&key).unwrap().unwrap_or_default();
                        if lives_until(&state) > now_ms {
                            expected.1 ^= StateHash::of(&key, &state).0;
                        }
                        let content = Content::of(&hide_expired(state, now_ms)).unwrap();
                        expected.0 += u64::from(content.is_present());
                    }
                    prop_assert_eq!(total(&store, now_ms), expected);
                }
            }
        }
    }
}

#[test]
fn a_repeated_sum_reads_no_record_and_one_span_after_a_write() {
    for size in [4_000, 16_000] {
        let disk = disk();
        let store = open(&disk);
        (0..size).for_each(|number| replace(&store, number, value("")));
        assert_eq!(total(&store, 0).0, u64::from(size));

        // The store is not told of this, so it misses exactly the members that it reads again.
        let mut batch = Batch::new();
        for number in 0..size - 1 {
            batch.delete(&Family::OBJECTS, member(number).encode());
        }
        disk.write(batch).unwrap();
        assert_eq!(total(&store, 0).0, u64::from(size));

        replace(&store, size, value(""));
        let read_again = u64::from(size) + 1 - total(&store, 0).0;
        assert!(read_again < 3_000, "{read_again} of {size}");
    }
}

#[test]
fn sums_end_before_a_damaged_record() {
    let disk = disk();
    let store = open(&disk);
    replace(&store, 0, value(""));
    flip_bit(&disk, &member(0), 99);

    let sums = store.sum_elements(&key("set"), &ItemRange::default(), 0);
    assert_eq!(sums.unwrap(), []);
}
