//! What commands cost, in about nanoseconds, and the limits of a reply.

use bytes::Bytes;

use crate::Reply;

const REPLY_ELEMENTS_MAX: u64 = 1_000_000;
const REPLY_MIB_MAX: u64 = 64;

/// The work of copying or comparing bytes.
pub(crate) fn of_bytes(bytes: usize) -> u64 {
    bytes as u64 / 4
}

/// The work of passing elements in order.
pub(crate) fn of_visits(elements: usize) -> u64 {
    elements as u64 * 20
}

/// The work of decoding, encoding or looking up elements that have this many bytes in all.
pub(crate) fn of_coding(elements: usize, bytes: usize) -> u64 {
    elements as u64 * 150 + of_bytes(bytes)
}

/// The work that the words of any command can cause.
pub(crate) fn of_words(words: &[Bytes]) -> u64 {
    words.iter().map(|word| of_coding(1, word.len())).sum()
}

/// The size of a reply. A pair is one element.
#[derive(Default)]
pub(crate) struct ReplySize {
    elements: u64,
    bytes: u64,
}

impl ReplySize {
    pub(crate) fn of(reply: &Reply) -> Self {
        let mut size = Self::default();
        size.add(reply);
        size
    }

    /// The least size of a reply with this many elements.
    pub(crate) fn of_elements(elements: u64) -> Self {
        Self { elements, bytes: 0 }
    }

    fn add(&mut self, reply: &Reply) {
        match reply {
            Reply::Bulk(bytes) => self.bytes += bytes.len() as u64,
            Reply::Array(replies) | Reply::Set(replies) => {
                self.elements += replies.len() as u64;
                replies.iter().for_each(|reply| self.add(reply));
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                self.elements += pairs.len() as u64;
                for (first, second) in pairs {
                    self.add(first);
                    self.add(second);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn work(&self) -> u64 {
        self.elements * 50 + self.bytes / 4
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
