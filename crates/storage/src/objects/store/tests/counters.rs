//! An actor never counts on from less than it has added.

use super::*;
use crate::objects::crdt::{ADDITION, Content, SORT_PREFIX};
use crate::{Error, Part, join_states};

fn field() -> ObjectKey {
    ObjectKey::item("default", "cart", [SORT_PREFIX, b"mmilk"].concat()).unwrap()
}

fn addition(amount: &str) -> Value {
    Value {
        content_type: Some(ADDITION.into()),
        ..value(amount)
    }
}

fn add(store: &ObjectStore, amount: &str) -> Applied {
    store
        .put(&field(), addition(amount), &CausalContext::new(), |_| {})
        .unwrap()
}

/// Adds 5 here and 20 on another node, and 1 here after `receive` has got the first part of that
/// node's state. The part covers the first addition, but has no totals. Returns the sum.
fn sum_after(receive: impl FnOnce(&ObjectStore, &State)) -> Option<i128> {
    let store = open(&disk());
    let mut other_options = options();
    other_options.node = NODE + 1;
    let other = ObjectStore::open(Arc::new(disk()), other_options).unwrap();

    other
        .join(&field(), &add(&store, "5").delta, |_| {})
        .unwrap();
    put(&other, &field(), "large", &CausalContext::new()).unwrap();
    let mut whole = State::clone(&add(&other, "20").delta);

    receive(
        &store,
        &Part::after(whole.clone(), &CausalContext::new(), 0).state,
    );
    join_states(&mut whole, &add(&store, "1").delta);
    Content::of(&whole).unwrap().number
}

#[test]
fn an_addition_counts_between_the_parts_of_a_repair() {
    let sum = sum_after(|store, part| {
        store.join(&field(), part, |_| {}).unwrap();
    });
    assert_eq!(sum, Some(26));
}

#[test]
fn an_addition_counts_after_a_write_that_has_read_only_a_part() {
    let sum = sum_after(|store, part| {
        put(store, &field(), "small", part.context()).unwrap();
    });
    assert_eq!(sum, Some(26));
}

#[test]
fn a_remove_costs_no_actor() {
    let store = open(&disk());
    let first = add(&store, "5");
    let remove = Value {
        content_type: crate::objects::crdt::replacing(
            None,
            crate::objects::crdt::siblings(&first.delta),
        )
        .unwrap(),
        ..Value::tombstone(HybridTime(2))
    };
    let dot = Dot::new(ActorId::new(NODE + 1, Epoch(1)), 1);
    let removed = State::delta(dot, remove, first.delta.context());

    store.join(&field(), &removed, |_| {}).unwrap();
    assert_eq!(add(&store, "1").dot.actor, first.dot.actor);
}

#[test]
fn an_addition_whose_write_finds_the_disk_full_is_in_doubt() {
    let disk = disk();
    let store = open(&disk);
    add(&store, "5");

    disk.set_full(true);
    let failed = store.put(&field(), addition("1"), &CausalContext::new(), |_| {});
    assert!(matches!(failed, Err(Error::Unsynced { .. })), "{failed:?}");
}

#[test]
fn messages_name_an_element_without_its_reserved_bytes() {
    assert_eq!(field().to_string(), "default/cart{milk}");
}
