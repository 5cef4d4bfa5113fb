//! Finds the name of a member of a `NamedRing` by its id, usually without a search. A *slot* is a
//! cell of a hash table without collision handling: if it points to another member, a binary search
//! follows.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use crate::NodeId;

/// With so many slots, at most about 3 % of the members lose their slot to another.
const SLOTS_PER_NAME: usize = 16;

/// The names of the members. An id is the hash of a name, so its low bits can index a table.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Names {
    /// Ascending by id.
    entries: Vec<(NodeId, String)>,
    /// The entry to try first, by the low bits of an id. The length is a power of two.
    slots: Vec<u32>,
}

impl Names {
    pub(crate) fn new(names: BTreeMap<NodeId, String>) -> Self {
        let mut slots = vec![0; (names.len() * SLOTS_PER_NAME).next_power_of_two()];
        let mask = slots.len() - 1;
        for (id, at) in names.keys().zip(0..) {
            slots[id.0 as usize & mask] = at;
        }
        let entries = names.into_iter().collect();
        Self { entries, slots }
    }

    #[inline]
    pub(crate) fn get(&self, id: NodeId) -> Option<&str> {
        let at = self.slots[id.0 as usize & (self.slots.len() - 1)];
        match self.entries.get(at as usize) {
            Some((found, name)) if *found == id => Some(name),
            _ => self.search(id),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.entries.iter().map(|(id, name)| (*id, name.as_str()))
    }

    #[cold]
    fn search(&self, id: NodeId) -> Option<&str> {
        let at = self.entries.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(&self.entries[at].1)
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn names_match_a_map_also_if_ids_share_a_slot(
            numbers in prop::collection::vec(0_u64..64, 0..20),
            shift in 0_u32..12,
        ) {
            let id = |number: u64| NodeId(number << shift);
            let map: BTreeMap<_, _> = numbers.iter().map(|&n| (id(n), n.to_string())).collect();
            let names = Names::new(map.clone());
            for id in (0..64).map(id) {
                prop_assert_eq!(names.get(id), map.get(&id).map(String::as_str));
            }
            prop_assert_eq!(format!("{names:?}"), format!("{map:?}"));
        }
    }
}
