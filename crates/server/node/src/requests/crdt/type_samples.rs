//! Remembers one element of each set or map that this node has lately used, to make the check of a
//! key's type cheap (see `kinds`).
//!
//! A read of other elements takes that *type sample* along, in the same messages. If it still
//! exists, the key has its type, and no range must be read to check that. An outdated type sample
//! is not found, and proves nothing. A counter is its own type sample, which only says that the key
//! is not new.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_ring::Token;
use dynamokv_storage::{ObjectKey, State};
use parking_lot::Mutex;

/// Keys share this many slots, by their hashes (*tokens*). A later key displaces an earlier one.
const SLOTS: u64 = 16_384;

/// Limit of the sort key and values of a type sample, which must be cheap to keep and to read.
const BYTES_MAX: usize = 1_024;

struct TypeSample {
    token: Token,
    sort: Bytes,
}

/// The type sample in each slot.
#[derive(Default)]
pub(crate) struct TypeSamples(Mutex<BTreeMap<u64, TypeSample>>);

impl TypeSamples {
    pub(super) fn sort_key(&self, key: &ObjectKey) -> Option<Bytes> {
        let slots = self.0.lock();
        let type_sample = slots.get(&slot(key))?;
        (type_sample.token == key.token()).then(|| type_sample.sort.clone())
    }

    /// Makes an element the type sample of its key. If it is too large, the key has none.
    pub(super) fn remember(&self, element: &ObjectKey, state: &State) {
        let bodies = state.values().filter_map(|(_, value)| value.body.as_ref());
        let bytes: usize = bodies.chain(element.sort()).map(Bytes::len).sum();

        let mut slots = self.0.lock();
        match element.sort().filter(|_| bytes <= BYTES_MAX) {
            Some(sort) => {
                // The copy releases the message that the sort key came in.
                let sort = Bytes::copy_from_slice(sort);
                let token = element.token();
                slots.insert(slot(element), TypeSample { token, sort })
            }
            None => slots.remove(&slot(element)),
        };
    }
}

fn slot(key: &ObjectKey) -> u64 {
    key.token().0 % SLOTS
}
