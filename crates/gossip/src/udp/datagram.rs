//! The format of the UDP datagrams that carry gossip: a byte for the kind, then the fields. Numbers
//! are little-endian. A node drops a kind that it does not know.

use super::parts::Part;
use crate::{NodeId, Refusal};

/// The content of a datagram, without encryption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Datagram<'a> {
    /// An encoded message.
    Message(&'a [u8]),
    /// The sender refuses the node with this id.
    Refusal { id: NodeId, refusal: Refusal },
    /// A part of an encoded message.
    Part(Part<'a>),
    /// A large datagram of this size follows. By this, `losses.rs` detects a path that drops it.
    Notice { bytes: u16 },
    /// The receiver's datagrams of this size do not arrive.
    Lost { bytes: u16 },
}

impl<'a> Datagram<'a> {
    /// Bytes before the content of a part.
    pub(super) const PART_HEADER_BYTES: usize = 11;

    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Self::Message(message) => [&[MESSAGE], message].concat(),
            Self::Refusal { id, refusal } => {
                let name = refusal.as_str().as_bytes();
                [&[REFUSAL], &id.0.to_le_bytes()[..], name].concat()
            }
            Self::Part(part) => {
                let id = part.message_id.to_le_bytes();
                [&[PART, part.index, part.count], &id[..], part.bytes].concat()
            }
            Self::Notice { bytes } => [&[NOTICE], &bytes.to_le_bytes()[..]].concat(),
            Self::Lost { bytes } => [&[LOST], &bytes.to_le_bytes()[..]].concat(),
        }
    }

    /// Returns `None` for an unknown kind or missing fields.
    pub(super) fn decode(datagram: &'a [u8]) -> Option<Self> {
        Some(match datagram {
            [MESSAGE, message @ ..] => Self::Message(message),
            [REFUSAL, rest @ ..] => {
                let (id, name) = rest.split_first_chunk()?;
                Self::Refusal {
                    id: NodeId(u64::from_le_bytes(*id)),
                    refusal: Refusal::from_name(str::from_utf8(name).ok()?)?,
                }
            }
            [PART, index, count, rest @ ..] => {
                let (id, bytes) = rest.split_first_chunk()?;
                Self::Part(Part {
                    message_id: u64::from_le_bytes(*id),
                    index: *index,
                    count: *count,
                    bytes,
                })
            }
            [NOTICE, rest @ ..] => Self::Notice {
                bytes: u16::from_le_bytes(*rest.first_chunk()?),
            },
            [LOST, rest @ ..] => Self::Lost {
                bytes: u16::from_le_bytes(*rest.first_chunk()?),
            },
            _ => return None,
        })
    }
}

const MESSAGE: u8 = 1;
const REFUSAL: u8 = 2;
const PART: u8 = 3;
const NOTICE: u8 = 4;
const LOST: u8 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_keeps_its_bytes_and_needs_all_of_them() {
        let id = NodeId(7);
        let refusal = Refusal::IdConflict;
        let refused = [b"\x02\x07\0\0\0\0\0\0\0", refusal.as_str().as_bytes()].concat();
        let part = Part {
            message_id: 7,
            index: 1,
            count: 2,
            bytes: b"",
        };
        let cases: [(Datagram<'_>, &[u8]); 5] = [
            (Datagram::Message(b""), b"\x01"),
            (Datagram::Refusal { id, refusal }, &refused),
            (Datagram::Part(part), b"\x03\x01\x02\x07\0\0\0\0\0\0\0"),
            (Datagram::Notice { bytes: 2049 }, b"\x04\x01\x08"),
            (Datagram::Lost { bytes: 2049 }, b"\x05\x01\x08"),
        ];

        for (datagram, bytes) in cases {
            assert_eq!(datagram.encode(), bytes);
            assert_eq!(Datagram::decode(bytes), Some(datagram));
            for length in 0..bytes.len() {
                assert_eq!(Datagram::decode(&bytes[..length]), None);
            }
        }
    }
}
