use dynamokv_ring::{Token, TokenRange};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

fn listed(store: &ObjectStore) -> Vec<crate::Tombstone> {
    let all = store.tombstones(TokenRange::ALL, None, usize::MAX);
    all.unwrap().0
}

fn write(store: &ObjectStore, number: u8, is_delete: bool) {
    let key = ObjectKey::new("default", vec![number]).unwrap();
    let mut value = value("x");
    value.body.take_if(|_| is_delete);

    let state = store.get(&key).unwrap().unwrap_or_default();
    store.put(&key, value, state.context(), |_| {}).unwrap();
}

fn assert_counted(store: &ObjectStore) {
    while store.count_tombstones(2).unwrap() {}
    assert_eq!(store.tombstone_count(), listed(store).len() as u64);
}

#[test]
fn writes_beside_the_steps_are_counted_once() {
    let store = open(&disk());
    (0..=u8::MAX).for_each(|number| write(&store, number, number < 200));

    std::thread::scope(|scope| {
        scope.spawn(|| (0..=u8::MAX).for_each(|number| write(&store, number, number >= 200)));
        while store.count_tombstones(16).unwrap() {}
    });
    assert_counted(&store);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_count_is_that_of_the_listed_tombstones(steps in vec((0..20, 0..12_u8), 0..60)) {
        let disk = disk();
        let mut store = open(&disk);
        for (step, number) in steps {
            match step {
                0 => store = open(&disk),
                1 => {
                    let half = TokenRange { first: Token(0), last: Token(u64::MAX / 2) };
                    store.purge(half, |_| {}).unwrap();
                }
                2 => {
                    store.purge_keyspaces(TokenRange::ALL, |_| true, None, 3).unwrap();
                }
                3 | 4 => {
                    if let Some(last) = listed(&store).pop() {
                        store.delete_tombstone(&last.key, last.hash).unwrap();
                    }
                }
                5..8 => {
                    store.count_tombstones(1).unwrap();
                }
                8 => assert_counted(&store),
                _ => write(&store, number, step > 11),
            }
        }
        assert_counted(&store);
    }
}
