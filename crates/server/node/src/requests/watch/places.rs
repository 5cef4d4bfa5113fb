//! Limits the number of watches that wait at this node.
//!
//! A *place* is one permit of that limit. A watch takes one, or several if its request is large. A
//! keyspace may take half of the places that the other keyspaces leave free, so the first one can
//! take half of all, and the next one half of the rest.

use std::collections::BTreeMap;

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_serve::Budget;
use parking_lot::Mutex;

const PLACES_MAX: usize = 65_536;
/// A process has one place for so many bytes of its memory limit.
const LIMIT_BYTES_PER_PLACE: usize = 64 << 10;
/// A watch takes one place for so many bytes of its request.
const REQUEST_BYTES_PER_PLACE: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Places(Mutex<Taken>);

#[derive(Default)]
struct Taken {
    total: usize,
    by_keyspace: BTreeMap<String, usize>,
}

/// The places of one watch, until this is dropped.
pub(super) struct Place<'a> {
    places: &'a Places,
    keyspace: String,
    count: usize,
}

impl Places {
    pub(super) fn max() -> usize {
        let limit = Budget::of_process().memory_limit().unwrap_or(usize::MAX);
        PLACES_MAX.min(limit / LIMIT_BYTES_PER_PLACE)
    }

    pub(super) fn taken(&self) -> usize {
        self.0.lock().total
    }

    /// Takes the places for a request of so many bytes, out of `max`.
    pub(super) fn take(
        &self,
        keyspace: &str,
        bytes: usize,
        max: usize,
    ) -> Result<Place<'_>, Failure> {
        let count = bytes.div_ceil(REQUEST_BYTES_PER_PLACE);
        let mut taken = self.0.lock();
        let own = taken.by_keyspace.get(keyspace).copied().unwrap_or(0);
        // Half stays free, so that one keyspace cannot lock the others out.
        let limit = max.saturating_sub(taken.total - own) / 2;

        if own + count > limit {
            let message = format!(
                "keyspace {keyspace} has {own} of its {limit} places for watches at this node, and \
                 this watch needs {count}; retry later or on another node"
            );
            let mut failure = Failure::new(ErrorKind::Overloaded, Reason::TooManyWatches, message);
            failure.limit = Some(limit as u64);
            return Err(failure);
        }

        taken.total += count;
        taken.by_keyspace.insert(keyspace.to_owned(), own + count);
        Ok(Place {
            places: self,
            keyspace: keyspace.to_owned(),
            count,
        })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut taken = self.places.0.lock();
        taken.total -= self.count;
        match taken.by_keyspace.get_mut(&self.keyspace) {
            Some(own) if *own > self.count => *own -= self.count,
            _ => drop(taken.by_keyspace.remove(&self.keyspace)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_keyspace_leaves_as_many_places_as_it_takes() {
        let places = Places::default();
        let fill = |keyspace, bytes| {
            let taken = std::iter::from_fn(|| places.take(keyspace, bytes, 64).ok());
            taken.collect::<Vec<_>>()
        };

        let all = [fill("a", 1), fill("b", 1), fill("c", 5_000)];
        assert_eq!(all.each_ref().map(Vec::len), [32, 16, 4]);

        drop(all);
        assert_eq!(places.taken(), 0);
        assert!(places.0.lock().by_keyspace.is_empty());
    }
}
