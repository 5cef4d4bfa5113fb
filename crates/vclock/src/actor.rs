//! The writer of a dot: a node in one of its epochs, or any other small ordered id.
//!
//! A *dot* names one write, by its writer (the *actor*) and a counter.

use alloc::borrow::ToOwned;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::Hash;
use core::str::FromStr;

use crate::{Error, varint};

/// A period in which a node counted its writes to a key without interruption. See
/// [`EpochLease`](crate::EpochLease).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// The writer of a dot: a node in one of its epochs. Actors are ordered by node first, so that
/// those of one node are adjacent in every sorted list.
///
/// A node that may have lost some of its dots continues as another actor. So its new writes are
/// never taken for old ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ActorId {
    /// The node.
    pub node: u64,
    /// The epoch in which it wrote.
    pub epoch: Epoch,
}

impl ActorId {
    /// Returns the actor of `node` in `epoch`.
    pub const fn new(node: u64, epoch: Epoch) -> Self {
        Self { node, epoch }
    }

    /// Returns a key with the same order as the fields, for a comparison without a branch.
    const fn key(self) -> u128 {
        (self.node as u128) << u64::BITS | self.epoch.0 as u128
    }
}

impl Ord for ActorId {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for ActorId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }

    fn lt(&self, other: &Self) -> bool {
        self.key() < other.key()
    }
}

/// An actor with a compact binary form, which `encode` and `decode` of the clocks need. All else
/// works with any actor that is `Ord` and `Clone`. [`ActorId`] is the default; `u64` is enough if
/// epochs are not needed.
///
/// # Encoding
///
/// All integers are LEB128 in their shortest form. Each value starts with a byte for type and
/// version. Lists begin with their length and ascend, and each actor is encoded as the difference
/// to the previous one.
///
/// | value | layout |
/// |---|---|
/// | `VersionVector` | `0x11`, entries: node, epoch, counter |
/// | `CausalContext` | `0x21`, entries as above, gaps: node, epoch, counter |
/// | `Siblings` | `0x31`, context, values: dot, then the bytes of your value |
/// | `ContextToken` | `0x41`, xxh3-64 of keyspace and key, crc32c, context; no bytes for the empty context |
/// | `Changes` | `0x51`, `Siblings` with the new values, actors: actor, runs: step, span |
///
/// A `CausalContext` or `Siblings` with marks begins with `0x22` or `0x32`, and has them after the
/// gaps: flags, cut, expiry, attempts. Their ids and hybrid times are 8 bytes each, little-endian.
///
/// Equal values have equal bytes. Decoders accept no other encoding, never panic, and allocate at
/// most eight bytes for each byte of input, and one box for marks.
pub trait Actor: Copy + Ord + Hash + fmt::Debug {
    /// Appends `self`, relative to `previous`, which must not be greater.
    fn encode_after(&self, previous: Option<&Self>, out: &mut Vec<u8>);

    /// Reads the output of [`Actor::encode_after`]. Each actor has exactly one encoding; others are
    /// refused.
    ///
    /// # Errors
    /// [`Error::Truncated`] or [`Error::NotCanonical`].
    fn decode_after(previous: Option<&Self>, input: &mut &[u8]) -> Result<Self, Error>;
}

impl Actor for ActorId {
    #[inline]
    fn encode_after(&self, previous: Option<&Self>, out: &mut Vec<u8>) {
        self.node.encode_after(previous.map(|p| &p.node), out);
        let same_node = previous.filter(|p| p.node == self.node);
        self.epoch
            .0
            .encode_after(same_node.map(|p| &p.epoch.0), out);
    }

    #[inline(always)]
    fn decode_after(previous: Option<&Self>, input: &mut &[u8]) -> Result<Self, Error> {
        let node = u64::decode_after(previous.map(|p| &p.node), input)?;
        let same_node = previous.filter(|p| p.node == node);
        let epoch = u64::decode_after(same_node.map(|p| &p.epoch.0), input)?;
        Ok(Self {
            node,
            epoch: Epoch(epoch),
        })
    }
}

impl Actor for u64 {
    #[inline]
    fn encode_after(&self, previous: Option<&Self>, out: &mut Vec<u8>) {
        debug_assert!(
            previous.is_none_or(|p| p <= self),
            "actors are written in ascending order"
        );
        varint::put(out, self.wrapping_sub(previous.copied().unwrap_or(0)));
    }

    #[inline(always)]
    fn decode_after(previous: Option<&Self>, input: &mut &[u8]) -> Result<Self, Error> {
        let step = varint::take(input, "actor")?;
        previous
            .copied()
            .unwrap_or(0)
            .checked_add(step)
            .ok_or(Error::NotCanonical {
                field: "actor",
                rule: "ids must fit into 64 bits",
            })
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Display for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}.{}", self.node, self.epoch)
    }
}

/// Parses the output of `Display`.
impl FromStr for Epoch {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        read_back(
            text,
            u64::from_str_radix(text, 16).ok().map(Self),
            "epoch",
            "<hexadecimal>",
        )
    }
}

/// Parses the output of `Display`.
impl FromStr for ActorId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parts = || {
            let (node, epoch) = text.split_once('.')?;
            let node = u64::from_str_radix(node, 16).ok()?;
            Some(Self::new(node, epoch.parse().ok()?))
        };
        let form = "<node, 16 hexadecimal digits>.<epoch, hexadecimal>";
        read_back(text, parts(), "actor", form)
    }
}

/// Returns `read`, if its text form is exactly `text`: each value has only one.
pub(crate) fn read_back<T: fmt::Display>(
    text: &str,
    read: Option<T>,
    field: &'static str,
    form: &'static str,
) -> Result<T, Error> {
    read.filter(|value| value.to_string() == text)
        .ok_or_else(|| Error::Unreadable {
            field,
            text: text.to_owned(),
            form,
        })
}
