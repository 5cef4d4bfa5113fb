use super::*;
use crate::{Error, hide_expired, next_expiry};

fn expiring(body: &str, expires_ms: u64) -> Value {
    Value {
        expires_ms: Some(expires_ms),
        ..value(body)
    }
}

fn put_expiring(store: &ObjectStore, name: &'static str, expires_ms: u64) {
    let value = expiring(name, expires_ms);
    store
        .put(&key(name), value, &CausalContext::new(), |_| {})
        .unwrap();
}

#[test]
fn expired_objects_are_listed_in_pages_by_their_time() {
    let store = open(&disk());
    blind(&store, "stays", "x").unwrap();
    for (name, expires_ms) in [("c", 30), ("a", 20), ("d", 41), ("b", 10), ("e", 40)] {
        put_expiring(&store, name, expires_ms);
    }
    let mut listed = Vec::new();
    let mut after = None;
    loop {
        let (found, next) = store.expired(40, after.as_ref(), 3, |_, _| true).unwrap();
        listed.extend(found);
        after = next;
        if after.is_none() {
            break;
        }
    }
    let listed: Vec<_> = listed
        .into_iter()
        .map(|of| (of.key, of.expires_ms))
        .collect();
    let expected = [("b", 10), ("a", 20), ("c", 30), ("e", 40)];
    assert_eq!(listed, expected.map(|(name, at)| (key(name), at)));
}

#[test]
fn readers_get_no_expired_value_but_a_context_that_covers_it() {
    let store = open(&disk());
    put_expiring(&store, "a", 10);
    blind(&store, "a", "stays").unwrap();
    let state = store.get(&key("a")).unwrap().unwrap();
    assert_eq!(next_expiry(&state), Some(10));
    assert_eq!(bodies(&hide_expired(state.clone(), 9)), ["a", "stays"]);
    let later = hide_expired(state.clone(), 10);
    assert_eq!(bodies(&later), ["stays"]);
    assert_eq!(later.context(), state.context());
}

#[test]
fn an_earlier_release_refuses_a_store_with_values_that_expire() {
    let disk = disk();
    let store = open(&disk);
    blind(&store, "a", "x").unwrap();
    assert_eq!(format(&disk), 1);
    put_expiring(&store, "a", 10);
    assert_eq!(format(&disk), 2);
    store.close().unwrap();
    drop(store);
    let disk = disk.crash();
    open(&disk);
    assert_eq!(format(&disk), 2, "it stays so");
}

#[test]
fn a_tombstone_never_expires() {
    let state = State::delta(
        Dot::new(ActorId::new(1, Epoch(1)), 1),
        Value {
            expires_ms: Some(1),
            ..Value::tombstone(HybridTime(1))
        },
        &CausalContext::new(),
    );
    let error = crate::decode_state(&crate::encode_state(&state).into()).unwrap_err();
    assert!(matches!(error, Error::InvalidState { .. }), "{error}");
}
