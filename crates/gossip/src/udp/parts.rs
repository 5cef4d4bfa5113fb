//! Splits a gossip message that exceeds the MTU into parts, one for each datagram, and reassembles
//! it.
//!
//! Parts may arrive in any order, or twice. None is sent again: a message that lacks one is lost,
//! and a later round repeats its content. Newer messages push out the incomplete ones.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use super::{DATAGRAM_BYTES_MAX, hash_of};

/// One of the `count` parts of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part<'a> {
    pub(super) message_id: u64,
    pub(super) index: u8,
    pub(super) count: u8,
    pub(super) bytes: &'a [u8],
}

/// Returns the parts of a message, or `None` if there would be more than 255.
pub(super) fn split(message: &[u8], part_bytes: usize) -> Option<impl Iterator<Item = Part<'_>>> {
    // A counter would repeat its ids after a restart.
    let message_id = hash_of(message);
    let chunks = message.chunks(part_bytes);
    let count = u8::try_from(chunks.len()).ok()?;
    Some((0..count).zip(chunks).map(move |(index, bytes)| Part {
        message_id,
        index,
        count,
        bytes,
    }))
}

/// The incomplete messages, the one that has waited longest for a part first. They hold at most
/// 4 MiB of content.
#[derive(Default)]
pub(super) struct Reassembly(VecDeque<Incomplete>);

struct Incomplete {
    from: SocketAddr,
    id: u64,
    parts: BTreeMap<u8, Vec<u8>>,
}

impl Reassembly {
    /// Adds a part, and returns its message if that is now complete.
    pub(super) fn add(&mut self, from: SocketAddr, part: Part<'_>) -> Option<Vec<u8>> {
        let mut message = self.take(from, part.message_id);
        message.parts.insert(part.index, part.bytes.to_vec());

        // No valid message is this large. `take` has removed it, so it is dropped here.
        if message.parts.values().map(Vec::len).sum::<usize>() > DATAGRAM_BYTES_MAX {
            return None;
        }
        if message.parts.keys().copied().eq(0..part.count) {
            return Some(message.parts.into_values().flatten().collect());
        }

        if self.0.len() >= INCOMPLETE_MAX {
            self.0.pop_front();
        }
        self.0.push_back(message);
        None
    }

    /// Removes and returns the incomplete message, or returns an empty one if this is its first
    /// part.
    fn take(&mut self, from: SocketAddr, id: u64) -> Incomplete {
        let is_it = |message: &Incomplete| message.from == from && message.id == id;
        let position = self.0.iter().rposition(is_it);
        let known = position.and_then(|position| self.0.remove(position));
        known.unwrap_or(Incomplete {
            from,
            id,
            parts: BTreeMap::new(),
        })
    }
}

const INCOMPLETE_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn sender() -> SocketAddr {
        ([127, 0, 0, 1], 1).into()
    }

    #[test]
    fn exactly_the_messages_without_a_lost_part_arrive() {
        let messages: Vec<Vec<u8>> = (1..30).map(|first| (first..first * 3).collect()).collect();
        for seed in 0..50 {
            let mut expected = BTreeSet::from_iter(messages.clone());
            let mut in_transit = BTreeMap::new();
            for message in &messages {
                for part in split(message, 8).unwrap() {
                    let random = hash_of((seed, message, part.index));
                    let copies = [0, 1, 1, 1, 1, 2][random as usize % 6];
                    in_transit.extend((0..copies).map(|copy| (hash_of((random, copy)), part)));
                    if copies == 0 {
                        expected.remove(message);
                    }
                }
            }

            let mut reassembly = Reassembly::default();
            let parts = in_transit.into_values();
            let arrived = parts.filter_map(|part| reassembly.add(sender(), part));
            assert_eq!(BTreeSet::from_iter(arrived), expected, "seed {seed}");
        }
    }

    #[test]
    fn size_and_number_of_incomplete_messages_are_bounded() {
        let mut reassembly = Reassembly::default();
        let too_large = vec![0; DATAGRAM_BYTES_MAX + 1];
        for part in split(&too_large, 1_000).unwrap() {
            assert_eq!(reassembly.add(sender(), part), None);
        }

        for message in (0..200u16).map(u16::to_le_bytes) {
            reassembly.add(sender(), split(&message, 1).unwrap().next().unwrap());
        }
        assert_eq!(reassembly.0.len(), INCOMPLETE_MAX);
    }
}
