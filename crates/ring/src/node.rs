//! The id of a node, and its text form of 16 hexadecimal digits.

use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use xxhash_rust::xxh3::xxh3_64;

use crate::Error;

/// Permanent id of a node, drawn at random when the node is created, or derived from its name.
///
/// It is written as 16 hexadecimal digits and parsed from exactly that form, so a decimal number is
/// never taken for an id.
///
/// ```
/// # use dynamokv_ring::NodeId;
/// let id = NodeId(0xbeef);
/// assert_eq!(id.to_string(), "000000000000beef");
/// assert_eq!("000000000000beef".parse(), Ok(id));
/// assert!("48879".parse::<NodeId>().is_err());
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// Returns the id of a name: its XXH3-64, the same on every machine and in every release.
    ///
    /// Two names have the same id by a chance of 2^-64. The hash is not cryptographic, so such
    /// names can be searched for; a [`NamedRing`](crate::NamedRing) refuses them.
    pub fn from_name(name: &str) -> Self {
        NodeId(xxh3_64(name.as_bytes()))
    }
}

/// The text is written as one string: this takes a third of the time of the standard formatting,
/// and each response to a client contains some ids.
impl NodeId {
    /// As `to_string`, in half of its time: each reply names several nodes.
    #[doc(hidden)]
    pub fn to_text(self) -> String {
        String::from_utf8(self.digits().to_vec()).unwrap_or_default()
    }

    fn digits(self) -> [u8; DIGITS] {
        let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
        let mut text = [0; DIGITS];
        for (digits, byte) in text.as_chunks_mut().0.iter_mut().zip(self.0.to_be_bytes()) {
            *digits = [digit(byte >> 4), digit(byte & 0xf)];
        }
        text
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.digits()).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeId({self})")
    }
}

impl FromStr for NodeId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let malformed = || Error::NodeId {
            given: text.chars().take(SHOWN_MAX).collect(),
        };
        // `from_str_radix` alone would accept a sign.
        if text.len() != DIGITS || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(malformed());
        }
        u64::from_str_radix(text, 16)
            .map(NodeId)
            .map_err(|_| malformed())
    }
}

const DIGITS: usize = 16;
/// Greatest number of characters of an invalid id that an error repeats.
const SHOWN_MAX: usize = 32;
