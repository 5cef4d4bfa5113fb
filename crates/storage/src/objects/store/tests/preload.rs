//! Neither a preload nor a fingerprint keeps what a writer has replaced.

use std::task::Poll;

use dynamokv_ring::TokenRange;

use super::cache::cached;
use super::*;
use crate::objects::record;
use crate::{Batch, RecordKind, StateHash};

type Change = fn(&ObjectStore, &ObjectKey);

/// Every way to change a record. The first two create one.
const CHANGES: [Change; 6] = [
    |store, key| drop(put(store, key, "v", &CausalContext::new()).unwrap()),
    |store, key| {
        let length = store.register(key).unwrap().map_or(0, |old| old.len()) + 1;
        let append = |record: &mut Vec<u8>| record.extend(vec![7; length]);
        store.write_register(key, length, append).unwrap();
    },
    |store, key| _ = store.update_locked(key, |_, it| it.drop_record()).unwrap(),
    |store, key| _ = store.delete_register(key, Batch::new()).unwrap(),
    |store, _| _ = store.purge(TokenRange::ALL, |_| {}).unwrap(),
    |store, _| {
        let all = TokenRange::ALL.into();
        store.purge_registers(all, Batch::new()).unwrap();
    },
];

const KINDS: [RecordKind; 2] = [RecordKind::Object, RecordKind::Register];

#[test]
fn a_change_during_or_after_a_preload_is_what_readers_get() {
    let key = key("a");
    for (kind, change) in KINDS.into_iter().flat_map(|it| CHANGES.map(|by| (it, by))) {
        for (exists, is_during) in [(false, false), (false, true), (true, false), (true, true)] {
            let store = cached(&disk(), 1 << 20);
            if exists {
                CHANGES[..2].iter().for_each(|create| create(&store, &key));
                store.cache.clear();
            }

            store.preload_by(kind, &key, |engine_key| {
                let found = store.engine().get(&Family::OBJECTS, engine_key);
                if is_during {
                    change(&store, &key);
                }
                Poll::Ready(found)
            });
            if !is_during {
                assert!(store.is_cached(kind, &key));
                change(&store, &key);
            }

            let read = || {
                (
                    store.get_hashed(&key).unwrap(),
                    store.register(&key).unwrap(),
                )
            };
            let through_cache = read();
            store.cache.clear();
            assert_eq!(through_cache, read(), "{kind:?} {exists} {is_during}");
        }
    }
}

#[test]
fn a_damaged_record_is_not_cached() {
    let store = cached(&disk(), 1 << 20);
    for kind in KINDS {
        let damaged = Poll::Ready(Ok(Some("no record".into())));
        assert!(store.preload_by(kind, &key("a"), |_| damaged.clone()));
        assert!(!store.is_cached(kind, &key("a")));
    }
}

#[test]
fn a_bulk_load_leaves_the_records_in_use_cached() {
    let store = cached(&disk(), 1 << 20);
    let load = |name: &str| {
        let key = ObjectKey::new("default", name.to_owned()).unwrap();
        store.preload(RecordKind::Object, &key);
        put(&store, &key, "v", &CausalContext::new()).unwrap();
        key
    };

    let used = load("used");
    store.get(&used).unwrap();
    (0..15_000).for_each(|number| drop(load(&number.to_string())));
    assert!(store.is_cached(RecordKind::Object, &used));
}

/// Returns a store that has written `key` and evicted its record, and the hash of its state.
fn with_evicted(key: &ObjectKey) -> (Arc<ObjectStore>, StateHash) {
    let store = cached(&disk(), 1 << 20);

    // The cache has no room for such a value. The first put is passed over by the fingerprints.
    let value = "v".repeat(1 << 20);
    let first = put(&store, key, &value, &CausalContext::new()).unwrap();
    put(&store, key, &value, first.delta.context()).unwrap();
    assert!(!store.is_cached(RecordKind::Object, key));

    let record = store.engine().get(&Family::OBJECTS, &key.encode());
    let (_, hash) = record::decode_hashed(key, &key.encode(), &record.unwrap().unwrap()).unwrap();
    (store, hash)
}

#[test]
fn the_hash_of_an_evicted_record_is_known_until_that_changes() {
    let key = key("a");
    for change in CHANGES {
        let (store, hash) = with_evicted(&key);
        assert!(store.has_cached_hash(&key, hash));
        assert!(!store.has_cached_hash(&key, StateHash(!hash.0)));

        change(&store, &key);
        let is_known = store.has_cached_hash(&key, hash);
        let present = store.get_hashed(&key).unwrap().map(|(_, hash)| hash);
        assert!(!is_known || present == Some(hash));
    }
}

#[test]
fn the_hash_of_a_record_that_is_found_damaged_is_forgotten() {
    let key = key("a");
    let (store, hash) = with_evicted(&key);
    let mut batch = Batch::new();
    batch.put(&Family::OBJECTS, key.encode(), "no record");
    store.engine().write(batch).unwrap();

    assert!(store.get(&key).is_err());
    assert!(!store.has_cached_hash(&key, hash));
}
