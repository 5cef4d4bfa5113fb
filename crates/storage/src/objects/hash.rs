//! The hash by which replicas compare their *states* of a key: its siblings with their causal
//! context.

use std::fmt;

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::objects::key::ObjectKey;
use crate::objects::value::{State, encode_state};

/// 128-bit hash of a key and its replicated state, equal on all replicas with the same state.
///
/// XXH3-128 of `[length of the keyspace, 1 byte][keyspace][length of the key, 4 bytes
/// big-endian][key][canonical state]`, with the keyspace and the key of the object's
/// [name](ObjectKey::name). The node's own position is not included. Merkle trees combine these
/// hashes by XOR.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct StateHash(pub u128);

impl StateHash {
    /// Hash of `state` under `key`. O(size of the state).
    #[must_use]
    pub fn of(key: &ObjectKey, state: &State) -> Self {
        Self::of_encoded(key, &encode_state(state))
    }

    /// Hash of a state in its canonical encoding.
    pub(crate) fn of_encoded(key: &ObjectKey, state: &[u8]) -> Self {
        with_parts(key, state, Self::of_parts)
    }

    /// A hasher that has read the key, for a state that comes in pieces.
    pub(crate) fn hasher(key: &ObjectKey) -> Xxh3 {
        with_parts(key, &[], hasher_of)
    }

    fn of_parts(parts: &[&[u8]]) -> Self {
        // Short inputs are copied into one piece, which costs less than setting up a hasher for
        // several.
        let mut whole = [0; SHORT_BYTES_MAX];
        let mut length = 0;
        for part in parts {
            let Some(place) = whole.get_mut(length..length + part.len()) else {
                return Self(hasher_of(parts).digest128());
            };
            place.copy_from_slice(part);
            length += part.len();
        }
        Self(xxh3_128(&whole[..length]))
    }
}

/// Greatest input that is copied to the stack and hashed in one piece.
const SHORT_BYTES_MAX: usize = 2_048;

/// Passes the parts of the hash's input to `then`.
fn with_parts<R>(key: &ObjectKey, state: &[u8], then: impl FnOnce(&[&[u8]]) -> R) -> R {
    let (keyspace, key) = key.name();
    // The constructors of `ObjectKey` limit both lengths.
    then(&[
        &[keyspace.len() as u8],
        keyspace.as_bytes(),
        &(key.len() as u32).to_be_bytes(),
        &key,
        state,
    ])
}

fn hasher_of(parts: &[&[u8]]) -> Xxh3 {
    let mut hasher = Xxh3::new();
    for part in parts {
        hasher.update(part);
    }
    hasher
}

impl fmt::Display for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StateHash({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_equals_that_of_the_concatenated_parts() {
        let key = ObjectKey::new("default", "user:1").unwrap();
        let head = [b"\x07default".as_slice(), &6_u32.to_be_bytes(), b"user:1"].concat();
        for length in 0..2 * SHORT_BYTES_MAX {
            let state: Vec<u8> = (0..length).map(|at| at as u8).collect();
            let whole = [head.as_slice(), &state].concat();
            assert_eq!(StateHash::of_encoded(&key, &state).0, xxh3_128(&whole));
        }
    }
}
