//! Estimates of the *work* of Redis commands: their CPU time, in about nanoseconds. The `meter`
//! counts it against the limit of a request. This file also has the limits of a reply.
//!
//! A *scan* passes the *records* (fields, members or items) of a stored collection without decoding
//! them. A *word* is the name or an argument of a command.

use std::ops::RangeInclusive;

use crate::Reply;

const REPLY_ELEMENTS_MAX: u64 = 1_000_000;
const REPLY_MIB_MAX: u64 = 64;

/// The number of searches that take about as long as writing one member.
pub(crate) const WRITE_SEARCHES: usize = 2;

/// The work for each record of a scan that only counts them.
pub(crate) const SCAN_COUNTING: u64 = 3;
/// The work for each record of a scan that compares them with one name or score.
pub(crate) const SCAN_COMPARING: u64 = 5;

/// The work for each record of a scan that looks for their hashes among those of so many names.
pub(crate) fn of_hashed_scan(names: usize) -> u64 {
    6 + 2 * u64::from((names + 1).ilog2())
}

/// The work of a scan beside that for each record. It reads at most their names.
pub(crate) fn of_scanned_bytes(bytes: usize) -> u64 {
    bytes as u64 / 8
}

/// The work of copying or comparing bytes.
pub(crate) fn of_bytes(bytes: usize) -> u64 {
    bytes as u64 / 4
}

/// The work of passing elements in order.
pub(crate) fn of_visits(elements: usize) -> u64 {
    elements as u64 * 12
}

/// The work of finding this many members in a hash, set or sorted set of `len`.
pub(crate) fn of_searches(members: usize, len: usize) -> u64 {
    members as u64 * u64::from((len + members + 1).ilog2()) * 12
}

/// The work of building and encoding replies, without that for their strings.
pub(crate) fn of_replies(count: u64) -> u64 {
    count * 50
}

/// The work of printing a score.
pub(crate) fn of_printing(score: f64) -> u64 {
    if score.fract() == 0.0 && score.abs() < 1e15 {
        100
    } else {
        500
    }
}

/// The work that a word of any command can cause.
pub(crate) fn of_word(word: &[u8]) -> u64 {
    40 + of_bytes(word.len())
}

/// The size of a reply. A pair is one element.
#[derive(Default)]
pub(crate) struct ReplySize {
    elements: u64,
    /// The length of the strings.
    bytes: u64,
    /// At least the bytes that the protocol adds to the strings.
    framing: u64,
    /// The number of replies, with all inner ones.
    replies: u64,
    /// The work of printing the scores.
    printing: u64,
}

impl ReplySize {
    pub(crate) fn of(reply: &Reply) -> Self {
        let mut size = Self::default();
        size.add(reply);
        size
    }

    /// The least size of a reply with this many elements.
    pub(crate) fn of_elements(elements: u64) -> Self {
        Self {
            elements,
            ..Self::default()
        }
    }

    fn add(&mut self, reply: &Reply) {
        self.replies += 1;
        self.framing += match reply {
            Reply::Bulk(bytes) if bytes.len() < 100 => 7,
            Reply::Null => 5,
            _ => 32,
        };

        match reply {
            Reply::Bulk(bytes)
            | Reply::Status(bytes)
            | Reply::Error(bytes)
            | Reply::BigNumber(bytes)
            | Reply::Verbatim(_, bytes) => self.bytes += bytes.len() as u64,
            Reply::Double(score) => self.printing += of_printing(*score),
            Reply::Array(replies) | Reply::Set(replies) => {
                self.elements += replies.len() as u64;
                replies.iter().for_each(|reply| self.add(reply));
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                self.elements += pairs.len() as u64;
                self.framing += 4 * pairs.len() as u64;
                for (first, second) in pairs {
                    self.add(first);
                    self.add(second);
                }
            }
            _ => {}
        }
    }

    /// The work of building and encoding the reply.
    pub(crate) fn work(&self) -> u64 {
        of_replies(self.replies) + self.printing + self.bytes / 4
    }

    /// The memory of the reply before it is encoded, without the strings.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.replies as usize * size_of::<Reply>()
    }

    /// The least and the greatest length of the encoding.
    pub(crate) fn encoded_bytes(&self) -> RangeInclusive<usize> {
        let length = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        length(self.bytes)..=length(self.bytes + self.framing)
    }

    /// Refuses a reply beyond the limits. A single string has only the limit of values.
    pub(crate) fn check(&self) -> Result<(), Reply> {
        let excess = match *self {
            Self { elements, .. } if elements > REPLY_ELEMENTS_MAX => {
                format!("{elements} elements, and the limit is {REPLY_ELEMENTS_MAX}")
            }
            Self {
                elements: 1..,
                bytes,
                ..
            } if bytes > REPLY_MIB_MAX << 20 => {
                format!("{bytes} bytes, and the limit is {REPLY_MIB_MAX} MiB")
            }
            _ => return Ok(()),
        };
        Err(Reply::error(format!(
            "ERR the reply would have {excess}; ask for fewer elements"
        )))
    }
}
