//! Merges the pages that several owners (replicas) have listed into one page of a listing of keys.
//!
//! The rule is that of [`MergedPage`](crate::base::merged_page): the page ends at the earliest place
//! at which an owner has stopped. Each owner's keys are sorted, so sorting merges them.

use dynamokv_ring::PartitionId;
use dynamokv_rpc::{KeyState, KeyStates};
use dynamokv_storage::ObjectKey;

/// How far a listing has come: everything before the partition, and the keys in it up to `after`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reached {
    pub(super) partition: PartitionId,
    pub(super) after: Option<ObjectKey>,
}

/// The response of one owner.
pub(super) struct Told {
    /// The partitions that it was asked for.
    pub(super) partitions: Vec<PartitionId>,
    pub(super) states: KeyStates,
}

/// The responses of all owners, as far as all of them have listed.
pub(super) struct Merged {
    /// In the order of the keys.
    pub(super) keys: Vec<MergedKey>,
    pub(super) until: Reached,
}

/// What the owners have of one key.
pub(super) struct MergedKey {
    /// The copy of one owner.
    pub(super) state: KeyState,
    /// The number of owners that have listed the key.
    owners: usize,
    /// Whether all their copies have the same hash.
    is_equal: bool,
}

impl Merged {
    /// Merges the responses for partitions before `end`.
    pub(super) fn of(
        told: Vec<Told>,
        end: PartitionId,
        partition_of: impl Fn(&ObjectKey) -> PartitionId,
    ) -> Self {
        let reached = |Told { partitions, states }: &Told| {
            // `states.further` counts the partitions after the first that the owner has completed.
            let untold = partitions[1..].get(states.further).copied().unwrap_or(end);
            Reached {
                partition: states.next.as_ref().map_or(untold, &partition_of),
                after: states.next.clone(),
            }
        };
        let all = Reached {
            partition: end,
            after: None,
        };
        let until = told.iter().map(reached).fold(all, Reached::min);

        let mut states: Vec<KeyState> = told.into_iter().flat_map(|it| it.states.keys).collect();
        states.sort_by(|one, other| one.key.cmp(&other.key));
        // Beyond `until` some owner has not listed yet, so the copies there cannot be compared.
        let is_covered = |KeyState { key, .. }: &KeyState| {
            (partition_of(key), Some(key)) <= (until.partition, until.after.as_ref())
        };
        states.truncate(states.partition_point(is_covered));

        let mut keys: Vec<MergedKey> = Vec::new();
        for state in states {
            match keys.last_mut() {
                Some(seen) if seen.state.key == state.key => {
                    seen.owners += 1;
                    seen.is_equal &= seen.state.hash == state.hash;
                }
                _ => keys.push(MergedKey {
                    state,
                    owners: 1,
                    is_equal: true,
                }),
            }
        }
        Self { keys, until }
    }
}

impl MergedKey {
    /// Returns whether only a read can tell if the key exists: its copies differ, fewer than
    /// `owners` have it, or they have not found a live item of it yet.
    pub(super) fn needs_read(&self, owners: usize) -> bool {
        let is_open = self.state.key.sort().is_some() && !self.state.live;
        self.owners < owners || !self.is_equal || is_open
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use dynamokv_storage::StateHash;
    use proptest::prelude::*;

    use super::*;

    fn key(name: u8) -> ObjectKey {
        ObjectKey::new("default", vec![name]).unwrap()
    }

    const PARTITIONS: u32 = 4;

    fn partition_of(key: &ObjectKey) -> PartitionId {
        PartitionId((key.token().0 >> 62) as u32)
    }

    /// Returns the two of three owners that list a partition.
    fn owners_asked(partition: PartitionId) -> [usize; 2] {
        [partition.0 as usize % 3, (partition.0 as usize + 1) % 3]
    }

    type Held = BTreeMap<ObjectKey, (u128, bool)>;

    /// Returns one owner's page of some partitions, after a key.
    fn told(
        copy: &Held,
        partitions: &[PartitionId],
        after: Option<&ObjectKey>,
        size: usize,
    ) -> Told {
        let asked = |key: &ObjectKey| Some(key) > after && partitions.contains(&partition_of(key));
        let beyond: Vec<KeyState> = copy
            .iter()
            .filter(|(key, _)| asked(key))
            .map(|(key, (hash, live))| KeyState {
                key: key.clone(),
                hash: StateHash(*hash),
                live: *live,
            })
            .collect();
        let next = beyond
            .get(size.wrapping_sub(1))
            .filter(|_| beyond.len() > size)
            .map(|state| state.key.clone());
        let further = &partitions[1..];
        let had = |id: &&PartitionId| next.as_ref().is_none_or(|next| **id <= partition_of(next));
        Told {
            states: KeyStates {
                further: further.iter().filter(had).count(),
                keys: beyond.into_iter().take(size).collect(),
                next,
            },
            partitions: partitions.to_vec(),
        }
    }

    proptest! {
        /// For any page sizes and any copies, each key is listed once, and conflicts exactly if the
        /// copies differ.
        #[test]
        fn each_key_is_listed_once_and_conflicts_if_copies_differ(
            copies in prop::collection::vec(prop::collection::btree_map(0..40_u8, 0..2_u128, 0..30), 3),
            sizes in prop::collection::vec(1..9_usize, 1..4),
        ) {
            let copies: Vec<Held> = copies
                .into_iter()
                .map(|copy| copy.into_iter().map(|(name, hash)| (key(name), (hash, hash == 1))).collect())
                .collect();
            let mut oracle: BTreeMap<ObjectKey, bool> = BTreeMap::new();
            for key in copies.iter().flat_map(BTreeMap::keys) {
                let [one, other] = owners_asked(partition_of(key)).map(|owner| copies[owner].get(key));
                if one.is_some() || other.is_some() {
                    oracle.insert(key.clone(), one != other);
                }
            }
            let mut seen: BTreeMap<ObjectKey, bool> = BTreeMap::new();
            let mut at = Reached { partition: PartitionId(0), after: None };
            let end = PartitionId(PARTITIONS);
            let mut sizes = sizes.into_iter().cycle();
            while at.partition < end {
                let answers = copies.iter().enumerate().filter_map(|(owner, copy)| {
                    let partitions = (at.partition.0..PARTITIONS).map(PartitionId);
                    let asked: Vec<PartitionId> = partitions.filter(|id| owners_asked(*id).contains(&owner)).collect();
                    (!asked.is_empty()).then(|| told(copy, &asked, at.after.as_ref(), sizes.next().unwrap()))
                });
                let merged = Merged::of(answers.collect(), end, partition_of);
                for merged in merged.keys {
                    let differ = merged.needs_read(2);
                    prop_assert!(seen.insert(merged.state.key, differ).is_none(), "twice");
                }
                prop_assert!(merged.until > at, "no progress");
                at = merged.until;
            }
            prop_assert_eq!(seen, oracle);
        }
    }
}
