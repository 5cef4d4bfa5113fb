//! The difference between two versions of some bytes, which registers send and store in place of a
//! large value.
//!
//! A *splice* is some new bytes, followed by a range that is copied from the old version, the
//! *base*.
//!
//! The search is greedy. It follows the old bytes for as long as they match. After a mismatch it
//! takes an *anchor* of new bytes, at a distance that doubles, and looks for it near its place in
//! the old ones. So it compares each unchanged byte about once, and needs no index.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use memchr::memmem;

use crate::{checksum, planted};

const ANCHOR_BYTES: usize = 16;
/// The first anchor is sought so far before and behind its place.
const REACH_BYTES: usize = 4 << 10;
/// Bytes that repeat have many places for an anchor. The search takes the best of so many.
const PLACES_MAX: usize = 32;
/// Splices may take the size of their result divided by this.
const SHARES: usize = 4;
/// The encoded size of a splice without its new bytes.
const SPLICE_BYTES: usize = 3 * size_of::<u32>();

/// Makes one version of some bytes from another one, the *base*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Splices {
    /// The CRC-32C of the result, which reveals a wrong base.
    checksum: u32,
    list: Vec<Splice>,
}

/// A part of the result: new bytes, and then some of the base.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Splice {
    inserted: Vec<u8>,
    copied: Range<usize>,
}

/// Bytes that both versions have.
struct Match {
    in_base: Range<usize>,
    in_result: usize,
}

impl Splices {
    /// Fewer bytes are not worth splices: a sync writes as many anyway.
    pub const RESULT_BYTES_MIN: usize = 4 << 10;

    /// Finds splices that make `result` from `base`. Returns `None` if the result is small, or they
    /// would take more than a quarter of its size. O(size).
    #[must_use]
    pub fn between(base: &[u8], result: &[u8]) -> Option<Self> {
        if result.len() < Self::RESULT_BYTES_MIN {
            return None;
        }
        // The encoding has 32 bits for each offset.
        u32::try_from(base.len().max(result.len())).ok()?;

        let mut list = Vec::new();
        // `room` is what the encoding may still take, and `place` is where the last match ended in
        // the base.
        let mut room = result.len() / SHARES;
        let mut place = 0;
        let mut rest = result;
        while !rest.is_empty() {
            let found = is_astray(&list).then(|| find_far(base, rest)).flatten();
            let found = found.or_else(|| find_near(base, place, rest, room));
            let found = found.unwrap_or(Match {
                in_base: 0..0,
                in_result: rest.len(),
            });
            room = room.checked_sub(SPLICE_BYTES + found.in_result)?;
            let inserted = rest[..found.in_result].to_vec();

            rest = &rest[found.in_result + found.in_base.len()..];
            place = found.in_base.end;
            let copied = found.in_base;
            list.push(Splice { inserted, copied });
        }

        let checksum = checksum::of_parts(&[result]);
        Some(Self { checksum, list })
    }

    /// Creates splices that leave `base` as it is.
    pub(crate) fn keeping(base: &[u8]) -> Self {
        let mut splices = Self {
            checksum: checksum::of_parts(&[base]),
            list: Vec::new(),
        };
        splices.copy(0..base.len());
        splices
    }

    /// Returns the result; `None` if these splices are not for this base. O(size).
    #[must_use]
    pub fn apply(&self, base: &Bytes) -> Option<Bytes> {
        let result = match &self.list[..] {
            [only] if only.inserted.is_empty() => base.slice_ref(base.get(only.copied.clone())?),
            list => {
                let mut parts = Vec::with_capacity(2 * list.len());
                for splice in list {
                    parts.extend([&splice.inserted[..], base.get(splice.copied.clone())?]);
                }
                parts.concat().into()
            }
        };

        let is_intact = checksum::of_parts(&[&result]) == self.checksum;
        (is_intact || planted::is("splice-base-ignored")).then_some(result)
    }

    /// Returns splices with the effect of these and then of `next`, whose base is the result of
    /// these. What `next` replaces takes no room in them. O(splices).
    pub(crate) fn then(&self, next: &Self) -> Self {
        let end = |end: &mut usize, splice: &Splice| {
            *end += splice.len();
            Some(*end)
        };
        let ends: Vec<usize> = self.list.iter().scan(0, end).collect();

        let mut both = Self {
            checksum: next.checksum,
            list: Vec::new(),
        };
        for Splice { inserted, copied } in &next.list {
            both.insert(inserted);

            let first = ends.partition_point(|end| *end <= copied.start);
            for (splice, end) in self.list.iter().zip(&ends).skip(first) {
                let middle = end - splice.copied.len();
                let start = middle - splice.inserted.len();
                if start >= copied.end {
                    break;
                }
                both.insert(&splice.inserted[overlap(copied, start..middle)]);

                let part = overlap(copied, middle..*end);
                let offset = splice.copied.start;
                both.copy(offset + part.start..offset + part.end);
            }
        }
        both
    }

    /// The number of bytes that the result has from the base.
    pub(crate) fn copied_len(&self) -> usize {
        self.list.iter().map(|splice| splice.copied.len()).sum()
    }

    pub(crate) fn encoded_len(&self) -> usize {
        let len = |splice: &Splice| SPLICE_BYTES + splice.inserted.len();
        size_of::<u32>() + self.list.iter().map(len).sum::<usize>()
    }

    /// Encodes the checksum, and for each splice the number of new bytes, the start and length of
    /// the copied ones, and the new bytes. All numbers have 4 bytes, big-endian.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_len());
        out.put_u32(self.checksum);
        for Splice { inserted, copied } in &self.list {
            for number in [inserted.len(), copied.start, copied.len()] {
                out.put_u32(number as u32);
            }
            out.put_slice(inserted);
        }
        out.into()
    }

    /// Returns `None` if the bytes are not from [`encode`](Self::encode).
    #[must_use]
    pub fn decode(mut encoded: &[u8]) -> Option<Self> {
        let checksum = encoded.try_get_u32().ok()?;
        let mut list = Vec::new();
        while !encoded.is_empty() {
            let mut number = || encoded.try_get_u32().ok().map(|number| number as usize);
            let [inserted_len, start, copied_len] = [number()?, number()?, number()?];
            list.push(Splice {
                inserted: encoded.split_off(..inserted_len)?.to_vec(),
                copied: start..start.checked_add(copied_len)?,
            });
        }
        Some(Self { checksum, list })
    }

    fn insert(&mut self, bytes: &[u8]) {
        match self.list.last_mut() {
            _ if bytes.is_empty() => {}
            Some(last) if last.copied.is_empty() => last.inserted.extend_from_slice(bytes),
            _ => self.list.push(Splice {
                inserted: bytes.to_vec(),
                copied: 0..0,
            }),
        }
    }

    fn copy(&mut self, copied: Range<usize>) {
        match self.list.last_mut() {
            _ if copied.is_empty() => {}
            Some(last) if last.copied.is_empty() => last.copied = copied,
            Some(last) if last.copied.end == copied.start => last.copied.end = copied.end,
            _ => self.list.push(Splice {
                inserted: Vec::new(),
                copied,
            }),
        }
    }
}

impl Splice {
    fn len(&self) -> usize {
        self.inserted.len() + self.copied.len()
    }
}

/// Returns the part of `whole` that lies in `range`, counted from the start of `whole`.
fn overlap(range: &Range<usize>, whole: Range<usize>) -> Range<usize> {
    let within = |at: usize| at.clamp(whole.start, whole.end) - whole.start;
    within(range.start)..within(range.end)
}

/// Finds the next bytes of `rest` that the base has near `place`, behind at most about `room` others.
fn find_near(base: &[u8], place: usize, rest: &[u8], room: usize) -> Option<Match> {
    let mut skipped = 0;
    while skipped <= room {
        let sought = rest.get(skipped..)?;
        let anchor = sought.get(..ANCHOR_BYTES)?;
        let first = place.saturating_sub(REACH_BYTES);
        let near = &base[first..base.len().min(place + REACH_BYTES + 4 * skipped)];

        // Most changes keep the length, and then the anchor is at its place. A match as long as the
        // reach is good enough, which bounds the work on bytes that repeat.
        let own = Some(place + skipped).filter(|at| *at < base.len());
        let others = memmem::find_iter(near, anchor).map(|at| first + at);
        let mut best = 0..0;
        for at in own.into_iter().chain(others).take(PLACES_MAX) {
            let len = common_prefix(&base[at..], sought);
            if len >= ANCHOR_BYTES.max(best.len() + 1) {
                best = at..at + len;
            }
            if len >= REACH_BYTES {
                break;
            }
        }

        if !best.is_empty() {
            // The doubling may have skipped bytes that match too, so extend the match backwards.
            let before = base[..best.start].iter().rev();
            let pairs = before.zip(rest[..skipped].iter().rev());
            let back = pairs.take_while(|(old, new)| old == new).count();
            return Some(Match {
                in_base: best.start - back..best.end,
                in_result: skipped - back,
            });
        }
        skipped = ANCHOR_BYTES.max(2 * skipped);
    }
    None
}

/// Returns whether the last matches were all short, so that the search may be following bytes that
/// only resemble the right ones. It returns `true` at most once for each doubling of the list,
/// since `find_far` then takes a pass over the base.
fn is_astray(list: &[Splice]) -> bool {
    let is_short = |splice: &Splice| splice.copied.len() < REACH_BYTES;
    let last = list.last_chunk::<3>();
    list.len().is_power_of_two() && last.is_some_and(|last| last.iter().all(is_short))
}

/// Finds a long beginning of `rest` anywhere in the base.
fn find_far(base: &[u8], rest: &[u8]) -> Option<Match> {
    let at = memmem::find(base, rest.get(..REACH_BYTES)?)?;
    Some(Match {
        in_base: at..at + common_prefix(&base[at..], rest),
        in_result: 0,
    })
}

fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    // Slices are compared by `memcmp`, so large steps come first.
    [4096, 64, 1].into_iter().fold(0, |len, step| {
        let steps = left[len..].chunks_exact(step);
        let pairs = steps.zip(right[len..].chunks_exact(step));
        len + step * pairs.take_while(|(left, right)| left == right).count()
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Returns random bytes, of which there are `kinds` different ones.
    fn random(seed: u64, len: usize, kinds: u8) -> Vec<u8> {
        let mut random = fastrand::Rng::with_seed(seed);
        Vec::from_iter((0..len).map(|_| random.u8(..kinds)))
    }

    fn encoded_len(base: &[u8], result: &[u8]) -> usize {
        let splices = Splices::between(base, result).unwrap();
        assert_eq!(splices.apply(&base.to_vec().into()).unwrap(), result);
        splices.encode().len()
    }

    proptest! {
        #[test]
        fn splices_make_each_version_alone_and_together(
            kinds in prop_oneof![1..3_u8, Just(255)],
            versions in vec(vec((0..9_000_usize, 0..150_usize, 0..150_usize), 0..4), 1..8),
        ) {
            let first = Bytes::from(random(1, 14_000, kinds));
            let mut all = Splices::keeping(&first);
            let mut base = first.clone();
            for edits in versions {
                let mut result = base.to_vec();
                for (at, removed, added) in edits {
                    result.splice(at..at + removed, random(at as u64, added, kinds));
                }

                let Some(splices) = Splices::between(&base, &result) else {
                    prop_assert!(kinds == 2, "only such bytes mislead the search");
                    break;
                };
                all = Splices::decode(&all.then(&splices).encode()).unwrap();
                base = splices.apply(&base).unwrap();
                prop_assert_eq!(&base, &result);
                prop_assert_eq!(all.apply(&first).unwrap(), result);
            }
        }

        #[test]
        fn arbitrary_bytes_make_no_result(encoded in vec(prop_oneof![Just(0), 1..9_u8], 5..40)) {
            let splices = Splices::decode(&encoded).filter(|it| it.checksum != 0);
            prop_assert_eq!(splices.and_then(|it| it.apply(&"some bytes".into())), None);
        }
    }

    #[test]
    fn another_base_and_an_unrelated_result_are_refused() {
        let base = random(1, 9_000, 255);
        let splices = Splices::between(&base, &base[1..]).unwrap();
        assert_eq!(splices.apply(&random(2, 9_000, 255).into()), None);
        assert_eq!(splices.apply(&base[..99].to_vec().into()), None);
        assert_eq!(Splices::between(&base, &random(2, 9_000, 255)), None);
    }

    #[test]
    fn a_record_that_comes_goes_or_moves_costs_its_own_size() {
        for (count, value) in [(1_000, 7), (100_000, 7), (1_000, 100), (1_000, 1_000)] {
            let record = |number| format!("field{number:06}{}", "v".repeat(value));
            let records = Vec::from_iter((0..count).map(record));
            let changes: [fn(&mut Vec<String>); 4] = [
                |all| drop(all.remove(0)),
                |all| drop(all.remove(500)),
                |all| all.insert(500, all[7].replace("field", "other")),
                |all| all[100..900].rotate_left(1),
            ];

            for (number, change) in changes.iter().enumerate() {
                let mut changed = records.clone();
                change(&mut changed);
                let len = encoded_len(records.concat().as_bytes(), changed.concat().as_bytes());
                assert!(len < 150 + value, "{count}, {value}, {number}: {len}");
            }

            // A gap beyond the reach costs a few wrong matches, but far less than it removes.
            let trimmed = [&records[..100], &records[400..]].concat().concat();
            let len = encoded_len(records.concat().as_bytes(), trimmed.as_bytes());
            assert!(len < 30 * records[0].len(), "{count}, {value}: {len}");
        }
    }

    #[test]
    fn the_encoding_is_stable() {
        let base = random(1, 5_000, 255);
        let result = [&[255], &base[2..]].concat();
        let encoded = Splices::between(&base, &result).unwrap().encode();
        assert_eq!(encoded[..4], crc32c::crc32c(&result).to_be_bytes());
        assert_eq!(encoded[4..], *b"\0\0\0\x01\0\0\0\x02\0\0\x13\x86\xff");
    }
}
