//! Each planted bug of the store breaks a promise that holds without it.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use dynamokv_storage::crdt::Lifetime;
use dynamokv_storage::planted;
use dynamokv_storage::{
    Applied, Engine, Family, FaultEngine, ObjectKey, ObjectStore, StoreOptions, SyncMode, Value,
};
use dynamokv_vclock::{CausalContext, Dot, HybridTime};

fn open(disk: &FaultEngine, random_seed: u64) -> Arc<ObjectStore> {
    let options = StoreOptions {
        sync_mode: SyncMode::Manual,
        ..StoreOptions::new(1, random_seed)
    };
    ObjectStore::open(Arc::new(disk.clone()), options).unwrap()
}

fn key() -> ObjectKey {
    ObjectKey::new("default", "k").unwrap()
}

fn put(store: &ObjectStore, body: &'static str, client: &CausalContext) -> Applied {
    let value = Value::new(HybridTime(1), body);
    store.put(&key(), value, client, |_| {}).unwrap()
}

fn siblings_after_a_put_with_context() -> usize {
    let store = open(&FaultEngine::new(Family::CLUSTER), 1);
    let first = put(&store, "old", &CausalContext::new());
    put(&store, "new", first.delta.context());
    store.get(&key()).unwrap().unwrap().len()
}

#[test]
fn a_put_supersedes_what_its_client_had_seen_unless_contexts_are_ignored() {
    assert_eq!(planted::with(None, siblings_after_a_put_with_context), 1);
    let bug = Some("context-ignored");
    assert_eq!(planted::with(bug, siblings_after_a_put_with_context), 2);
}

/// State of the disk after a write that other nodes have already received.
type Loss = fn(&FaultEngine, &ObjectStore) -> FaultEngine;

const LOSSES: [(&str, Loss); 3] = [
    ("the record was not synced", |disk, _| disk.crash()),
    ("the record was let go", |disk, store| {
        let drop = store.update_locked(&key(), |_, update| update.drop_record());
        drop.unwrap();
        store.close().unwrap();
        disk.crash()
    }),
    ("the disk is a new one", |_, _| {
        FaultEngine::new(Family::CLUSTER)
    }),
];

/// The dots of three concurrent writes. The loss happens after the second one, before a sync covers
/// it.
fn dots_around(loss: Loss) -> [Dot; 3] {
    let disk = FaultEngine::new(Family::CLUSTER);
    let store = open(&disk, 1);
    let first = put(&store, "synced", &CausalContext::new());
    disk.sync().unwrap();
    let sent = put(&store, "sent", &CausalContext::new());
    let disk = loss(&disk, &store);
    drop(store);
    // A new seed at each opening, as in production.
    let next = put(&open(&disk, 2), "next", &CausalContext::new());
    [first.dot, sent.dot, next.dot]
}

#[test]
fn no_dot_is_issued_twice_unless_epochs_are_reused() {
    for (what, loss) in LOSSES {
        let [first, sent, next] = planted::with(None, || dots_around(loss));
        assert!(next != first && next != sent, "{what}");
        let bug = Some("epoch-reused");
        let [first, sent, next] = planted::with(bug, || dots_around(loss));
        assert!(next == first || next == sent, "{what}");
    }
}

/// Merges the lifetime of a string from 5 ms to 7 ms with one that a writer set at 8 ms without
/// having seen it. In format 10, that writer does not record when the new life began.
fn start_after_the_string_has_ended() -> u64 {
    let store = open(&FaultEngine::new(Family::CLUSTER), 1);
    for (written_ms, text) in [
        (5, "crdt/lifetime;0;7;false;5"),
        (8, "crdt/lifetime;0;20;false"),
    ] {
        let value = Value {
            content_type: Some(text.into()),
            ..Value::new(HybridTime::new(written_ms, 0), "")
        };
        let blind = CausalContext::new();
        store.put(&key(), value, &blind, |_| {}).unwrap();
    }
    Lifetime::of(&store.get(&key()).unwrap().unwrap()).start_ms
}

#[test]
fn an_ended_string_stays_hidden_unless_the_next_life_extends_it() {
    assert!(planted::with(None, start_after_the_string_has_ended) > 5);
    let bug = Some("ended-string-extended");
    assert!(planted::with(bug, start_after_the_string_has_ended) <= 5);
}
