//! Remembers one element of each set or map that this node has lately used.
//!
//! A read of other elements takes that *witness* along, in the same messages. If it still exists,
//! the key has its type, and no range must be read to check that. An outdated witness is not found,
//! and proves nothing. A counter is its own witness, which only says that the key is not new.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_ring::Token;
use dynamokv_storage::{ObjectKey, State};
use parking_lot::Mutex;

/// Keys share this many slots, by their tokens.
const SLOTS: u64 = 16_384;

/// Limit of the sort key and values of a witness, which must be cheap to keep and to read.
const BYTES_MAX: usize = 1_024;

struct Witness {
    token: Token,
    sort: Bytes,
}

/// The witness in each slot.
#[derive(Default)]
pub(crate) struct Witnesses(Mutex<BTreeMap<u64, Witness>>);

impl Witnesses {
    pub(super) fn sort_key(&self, key: &ObjectKey) -> Option<Bytes> {
        let slots = self.0.lock();
        let witness = slots.get(&slot(key))?;
        (witness.token == key.token()).then(|| witness.sort.clone())
    }

    /// Makes an element the witness of its key. If it is too large, the key has none.
    pub(super) fn remember(&self, element: &ObjectKey, state: &State) {
        let bodies = state.values().filter_map(|(_, value)| value.body.as_ref());
        let bytes: usize = bodies.chain(element.sort()).map(Bytes::len).sum();

        let mut slots = self.0.lock();
        match element.sort().filter(|_| bytes <= BYTES_MAX) {
            Some(sort) => {
                // The copy releases the message that the sort key came in.
                let sort = Bytes::copy_from_slice(sort);
                let token = element.token();
                slots.insert(slot(element), Witness { token, sort })
            }
            None => slots.remove(&slot(element)),
        };
    }
}

fn slot(key: &ObjectKey) -> u64 {
    key.token().0 % SLOTS
}
