use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_ring::TokenRange;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::*;
use crate::{Cursor, ItemRange};

fn store_with(keys: &BTreeSet<ObjectKey>) -> Arc<ObjectStore> {
    let store = open(&disk());
    for key in keys {
        put(&store, key, &key.to_string(), &CausalContext::new()).unwrap();
    }
    store
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_range_has_the_items_of_its_partition_key_in_order(
        names in vec(("[ab]", btree_set(vec(any::<u8>(), 0..3), 1..12)), 1..8),
        of in "[ab]",
        bounds in [vec(any::<u8>(), 0..3), vec(any::<u8>(), 0..3)],
        reverse in any::<bool>(),
        limit in 1usize..5,
    ) {
        // An empty sort key stands for the ordinary object.
        let keys = names.into_iter().flat_map(|(partition, sorts)| {
            let partition = ObjectKey::new("default", partition).unwrap();
            sorts.into_iter().map(move |sort| match sort.is_empty() {
                true => partition.clone(),
                false => partition.with_sort(sort).unwrap(),
            })
        });
        let keys: BTreeSet<ObjectKey> = keys.collect();
        let store = store_with(&keys);
        let of = ObjectKey::new("default", of).unwrap();
        let [from, to] = bounds.map(Bytes::from);
        let mut range = ItemRange { from, to, reverse };

        let within = |key: &&ObjectKey| key.key() == of.key() && key.sort().is_some_and(|sort| range.contains(sort));
        let mut expected: Vec<ObjectKey> = keys.iter().filter(within).cloned().collect();
        if reverse {
            expected.reverse();
        }
        let mut found = Vec::new();
        loop {
            let mut page = Vec::new();
            let walked = store.snapshot().walk_items(&of, &range, |record| {
                page.push(record.key);
                if page.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            walked.unwrap();
            let Some(last) = page.last().cloned() else { break };
            range = range.behind(last.sort().unwrap());
            found.extend(page);
        }
        prop_assert_eq!(found, expected);

        let mut first = Vec::new();
        let mut seen = BTreeSet::new();
        store.snapshot().walk_first_items(TokenRange::ALL, None, |record| {
            first.push(record.key);
            ControlFlow::Continue(())
        }).unwrap();
        let is_first = |key: &&ObjectKey| key.sort().is_none() || seen.insert(key.key().clone());
        prop_assert_eq!(first.iter().collect::<Vec<_>>(), keys.iter().filter(is_first).collect::<Vec<_>>());
    }
}

#[test]
fn an_earlier_release_refuses_a_store_with_items() {
    let disk = disk();
    let store = open(&disk);
    blind(&store, "a", "x").unwrap();
    assert_eq!(format(&disk), 1);
    let item = key("a").with_sort("1").unwrap();
    put(&store, &item, "x", &CausalContext::new()).unwrap();
    assert_eq!(format(&disk), 3);
    let expiring = Value {
        expires_ms: Some(10),
        ..value("x")
    };
    let put = store.put(&item, expiring, &CausalContext::new(), |_| {});
    put.unwrap();
    assert_eq!(format(&disk), 3, "it never falls");
    assert!(store.has_expiring_values());
}

#[test]
fn a_keyspace_is_deleted_with_its_items_and_no_others() {
    let store = open(&disk());
    let [doomed, kept] = ["a", "b"].map(|keyspace| ObjectKey::item(keyspace, "k", "1").unwrap());
    for key in [&doomed, &kept] {
        put(&store, key, "x", &CausalContext::new()).unwrap();
    }
    let after: Option<&Cursor> = None;
    let purged = store.purge_keyspace(TokenRange::ALL, doomed.keyspace(), after, 10);
    assert_eq!(purged.unwrap().records, 1);
    assert!(store.get(&doomed).unwrap().is_none());
    assert!(store.get(&kept).unwrap().is_some());
}

#[test]
fn each_damaged_item_that_was_replaced_is_remembered() {
    let disk = disk();
    let store = open(&disk);
    let items = ["1", "2"].map(|sort| key("a").with_sort(sort).unwrap());
    for item in &items {
        put(&store, item, "x", &CausalContext::new()).unwrap();
        flip_bit(&disk, item, 50);
        put(&store, item, "y", &CausalContext::new()).unwrap();
    }
    assert_eq!(store.incomplete_keys(), items);
    store.mark_complete(&items[0]).unwrap();
    drop(store);
    let store = open(&disk);
    assert_eq!(store.incomplete_keys(), items[1..]);
    let only = |token| TokenRange {
        first: token,
        last: token,
    };
    assert!(store.may_lack_writes(only(items[1].token())));
    assert!(!store.may_lack_writes(only(key("b").token())));
}
