//! A table of the requests that wait for their answers on a replication stream. It assigns their
//! ids, by which the answers find them.

use std::collections::VecDeque;

/// Items under consecutive ids from 0, removed in nearly the same order. All operations are O(1),
/// amortized. Memory is proportional to the number of ids since the oldest item left.
#[derive(Debug)]
pub(super) struct InFlight<T> {
    /// The id of the first entry in `items`.
    first: u64,
    items: VecDeque<Option<T>>,
}

impl<T> Default for InFlight<T> {
    fn default() -> Self {
        Self {
            first: 0,
            items: VecDeque::new(),
        }
    }
}

impl<T> InFlight<T> {
    /// Adds an item and returns its id.
    pub(super) fn push(&mut self, item: T) -> u64 {
        self.items.push_back(Some(item));
        self.next_id() - 1
    }

    pub(super) fn next_id(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        let at = self.index_of(number);
        at.is_some_and(|at| matches!(self.items.get(at), Some(Some(_))))
    }

    pub(super) fn take(&mut self, number: u64) -> Option<T> {
        let at = self.index_of(number)?;
        let item = self.items.get_mut(at)?.take();
        while let Some(None) = self.items.front() {
            self.items.pop_front();
            self.first += 1;
        }
        item
    }

    /// Returns the items with their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        let in_flight = (self.first..).zip(&self.items);
        in_flight.filter_map(|(number, item)| Some((number, item.as_ref()?)))
    }

    /// Removes all items and returns them with their ids.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = (u64, T)> + use<T> {
        let first = self.first;
        self.first += self.items.len() as u64;
        let items = std::mem::take(&mut self.items);
        let in_flight = (first..).zip(items);
        in_flight.filter_map(|(number, item)| item.map(|item| (number, item)))
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_map_with_a_counter(steps in prop::collection::vec((0..4, 0..40_u64), 0..200)) {
            let mut in_flight = InFlight::default();
            let mut map = BTreeMap::new();
            let mut next = 0;
            for (step, number) in steps {
                match step {
                    0 | 1 => {
                        prop_assert_eq!(in_flight.push(number), next);
                        map.insert(next, number);
                        next += 1;
                    }
                    2 => {
                        prop_assert_eq!(in_flight.contains(number), map.contains_key(&number));
                        prop_assert_eq!(in_flight.take(number), map.remove(&number));
                    }
                    _ if number == 0 => {
                        let all: Vec<_> = in_flight.take_all().collect();
                        prop_assert_eq!(all, Vec::from_iter(std::mem::take(&mut map)));
                    }
                    _ => {}
                }
                prop_assert!(in_flight.iter().eq(map.iter().map(|(id, item)| (*id, item))));
                // No removed item takes space before the oldest one left.
                let oldest = map.first_key_value().map_or(next, |(oldest, _)| *oldest);
                prop_assert_eq!(in_flight.items.len() as u64, next - oldest);
            }
        }
    }
}
