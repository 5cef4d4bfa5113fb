//! The amount of data that callers have stored.

use std::ops::{Add, AddAssign, Sub, SubAssign};

use crate::objects::crdt;
use crate::{ObjectKey, State};

/// Keys and bytes of one copy, or a change of them. Deleted keys and metadata do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Keys and items that have a value.
    pub keys: i64,
    /// Bytes of their keys and values.
    pub bytes: i64,
}

impl Usage {
    /// Returns the usage of a key with this state. O(siblings).
    #[must_use]
    pub fn of(key: &ObjectKey, state: &State) -> Self {
        let bodies = state.values().filter_map(|(_, value)| value.body.as_ref());
        Self::of_values(key, bodies)
    }

    /// Returns the usage of a key with these values.
    pub fn of_values<V: AsRef<[u8]>>(key: &ObjectKey, values: impl IntoIterator<Item = V>) -> Self {
        let lengths = values.into_iter().map(|value| value.as_ref().len());
        // A lifetime holds the expiry of a counter, set or map, and is no data of the caller.
        let Some(values) = lengths
            .reduce(usize::add)
            .filter(|_| !crdt::is_lifetime(key))
        else {
            return Self::default();
        };
        let name = key.key().len() + key.sort().map_or(0, |sort| sort.len());
        Self {
            keys: 1,
            bytes: (name + values) as i64,
        }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            bytes: self.bytes + other.bytes,
        }
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            keys: self.keys - other.keys,
            bytes: self.bytes - other.bytes,
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}
