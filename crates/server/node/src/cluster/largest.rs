//! Keeps a list of the largest keys of this node, for operators. Writes keep the list current, and
//! a [`scan`](crate::services::activity) finds the keys that were written before the start, or that
//! belong in the list since others have shrunk.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use dynamokv_storage::ObjectKey;
use parking_lot::Mutex;

const KEYS: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Largest {
    /// The size of the last entry if the list is full. Smaller keys take no lock.
    floor: AtomicI64,
    /// The largest first.
    entries: Mutex<Vec<Entry>>,
}

#[derive(Debug)]
struct Entry {
    /// Encoded, so that it keeps no buffer of a request alive.
    key: Box<[u8]>,
    bytes: i64,
    /// Whether it was written or met since the last [`Largest::sweep`].
    is_seen: bool,
}

impl Largest {
    /// Notes that a key has `bytes` now, and had `before`.
    pub(crate) fn note(&self, key: &ObjectKey, before: i64, bytes: i64) {
        let floor = self.floor.load(Relaxed);
        // Such a key was not in the list, and does not enter it.
        if before < floor && bytes <= floor {
            return;
        }
        let key = key.encode();
        let mut entries = self.entries.lock();
        let known = entries.iter().position(|entry| *entry.key == *key);
        let place = |entries: &[Entry]| entries.partition_point(|entry| entry.bytes >= bytes);
        match known {
            Some(at) if entries[at].bytes == bytes => return entries[at].is_seen = true,
            Some(at) => drop(entries.remove(at)),
            None => {}
        }
        let at = place(&entries);
        if bytes > 0 && at < KEYS {
            let key = key.as_ref().into();
            let is_seen = true;
            entries.insert(
                at,
                Entry {
                    key,
                    bytes,
                    is_seen,
                },
            );
            entries.truncate(KEYS);
        }
        self.set_floor(&entries);
    }

    /// Ends a whole pass over the data: forgets the keys that were neither met nor written in it.
    pub(crate) fn sweep(&self) {
        let mut entries = self.entries.lock();
        entries.retain_mut(|entry| std::mem::take(&mut entry.is_seen));
        self.set_floor(&entries);
    }

    /// Returns the keys with their sizes, the largest first.
    pub(crate) fn all(&self) -> Vec<(ObjectKey, i64)> {
        let decode = |entry: &Entry| {
            let key = ObjectKey::decode(&Bytes::copy_from_slice(&entry.key));
            Some((key.ok()?, entry.bytes))
        };
        self.entries.lock().iter().filter_map(decode).collect()
    }

    fn set_floor(&self, entries: &[Entry]) {
        let floor = entries.get(KEYS - 1).map_or(0, |last| last.bytes);
        self.floor.store(floor, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn key(number: u8) -> ObjectKey {
        ObjectKey::new("carts", vec![number]).unwrap()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(dynamokv_testkit::by_tier(32, 256)))]

        #[test]
        fn sizes_are_current_and_a_pass_finds_the_largest(writes in prop::collection::vec((0..80_u8, 0..50_i64), 0..400)) {
            let largest = Largest::default();
            let mut sizes = BTreeMap::new();
            for (number, bytes) in writes {
                largest.note(&key(number), sizes.insert(key(number), bytes).unwrap_or(0), bytes);
                prop_assert!(largest.all().iter().all(|(key, bytes)| sizes[key] == *bytes));
            }
            // Some vanish without a write.
            sizes.retain(|key, bytes| *bytes > 0 && key.key()[0] % 5 > 0);
            for _ in 0..3 {
                sizes.iter().for_each(|(key, bytes)| largest.note(key, *bytes, *bytes));
                largest.sweep();
            }
            let mut expected: Vec<_> = sizes.into_values().collect();
            expected.sort_by(|one, other| other.cmp(one));
            expected.truncate(KEYS);
            let found: Vec<_> = largest.all().into_iter().map(|(_, bytes)| bytes).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
