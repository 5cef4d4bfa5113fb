//! Which writes a memory gate is asked for.

use std::sync::Arc;

use dynamokv_vclock::{CausalContext, HybridTime};
use parking_lot::Mutex;

use crate::{
    Error, Family, Growth, MemoryEngine, MemoryGate, ObjectKey, ObjectStore, RawOptions, RawStore,
    Result, StoreOptions, Value,
};

/// Refuses these kinds of growth.
#[derive(Default)]
struct Refuses(Mutex<Vec<Growth>>);

impl MemoryGate for Refuses {
    fn admit(&self, growth: Growth, _: usize) -> Result<()> {
        if self.0.lock().contains(&growth) {
            let reason = "full".into();
            return Err(Error::MemoryFull { reason });
        }
        Ok(())
    }
}

fn is_refused<T>(outcome: Result<T>) -> bool {
    matches!(outcome, Err(Error::MemoryFull { .. }))
}

#[test]
fn only_writes_that_add_keys_to_the_engine_are_refused() {
    let open = |node| {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        ObjectStore::open(engine, StoreOptions::new(node, node)).unwrap()
    };
    let key = |name: &'static str| ObjectKey::new("a", name).unwrap();
    let put = |store: &ObjectStore, name, body: Option<&'static str>, expires_ms| {
        let value = Value {
            time: HybridTime(1),
            body: body.map(Into::into),
            content_type: None,
            expires_ms,
        };
        let state = store.get(&key(name)).unwrap();
        let seen = state.map_or_else(CausalContext::new, |state| state.context().clone());
        store.put(&key(name), value, &seen, |_| {})
    };
    let store = open(1);
    let other = open(2);
    let gate = Arc::new(Refuses::default());
    store.limit_memory(gate.clone());
    for (name, expires_ms) in [("one", None), ("two", None), ("expires", Some(5))] {
        put(&store, name, Some("v"), expires_ms).unwrap();
    }
    let copy = |name| {
        let applied = put(&other, name, Some("w"), None).unwrap();
        store.join(&key(name), &applied.delta, |_| {})
    };

    gate.0.lock().push(Growth::NewKey);
    assert!(is_refused(put(&store, "new", Some("v"), None)));
    assert!(is_refused(copy("new")) && is_refused(store.admit_register(&key("new"))));
    assert_eq!(store.get(&key("new")).unwrap(), None);
    put(&store, "one", None, None).unwrap();

    gate.0.lock().push(Growth::IndexEntry);
    assert!(is_refused(put(&store, "two", None, None)));
    put(&store, "two", Some("w"), None).unwrap();
    copy("two").unwrap();
    put(&store, "expires", None, None).unwrap();
}

#[test]
fn a_raw_store_overwrites_and_deletes_without_memory() {
    let family = Family::DEFAULT;
    let gate = Arc::new(Refuses::default());
    let engine = Arc::new(MemoryEngine::new([family.clone()]));
    let store = RawStore::open(engine, RawOptions::default()).unwrap();
    store.limit_memory(gate.clone());
    store.put(&family, "old", "v").unwrap();
    gate.0.lock().push(Growth::NewKey);
    assert!(is_refused(store.put(&family, "new", "v")));
    store.put(&family, "old", "w").unwrap();
    store.delete(&family, "old").unwrap();
}
