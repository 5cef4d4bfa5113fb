//! Counts the elements of the lists in an encoded message, before prost allocates them: an element
//! of two bytes may decode to hundreds.
//!
//! The walk takes the message in pieces of any size, and keeps none. It enters only the fields of
//! the [`Shape`], which are those that are lists or contain some. Each element of a list has counts
//! of its own. A single message shares those of its parent, because protobuf merges its
//! occurrences.
//!
//! Invariant: a message that passes decodes to lists with room for at most [`ROOM_MAX`] elements.

use std::{mem, ptr};

use dynamokv_api::crdt::ELEMENTS_MAX;
use dynamokv_api::{Failure, Reason};
use prost::encoding::WireType;
use tonic::Status;

use super::batch::OPERATIONS_MAX;
use super::shape::{Field, List, Shape};
use crate::status_of;

/// A list of so many elements does no harm. It passes even if it exceeds its own limit, so that the
/// handler can fail just the operation that has it, and not the whole message. Each element takes
/// at least a byte, so a message of at most so many bytes needs no check.
pub(super) const HARMLESS: usize = 16 << 10;

/// Enough for the most operations, each with the most members.
const ROOM_MAX: usize = OPERATIONS_MAX * (1 + ELEMENTS_MAX.next_power_of_two());

/// The progress through one message.
pub(super) struct Walk {
    /// The innermost message at the position, and those around it.
    scope: Scope,
    around: Vec<Scope>,
    /// The lists of these messages, from the outermost.
    counts: Vec<Count>,
    size: Size,
    /// The number of open groups of proto2. prost skips their fields.
    groups: usize,
    /// The bytes that are read, or are still `to_skip`.
    position: usize,
    to_skip: usize,
    /// The varint that is being read, and its bits so far.
    expected: Expected,
    varint: u64,
    varint_bits: u32,
}

/// The size of the lists of a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Size {
    /// The elements that are in no other element, such as operations or records.
    pub(super) outermost: usize,
    /// The capacity of all lists, in elements. A list doubles as it grows.
    pub(super) room: usize,
}

/// A message that the walk has entered. It ends at the position `end`.
#[derive(Clone, Copy)]
struct Scope {
    shape: &'static Shape,
    end: usize,
    /// The index of its first count.
    counts_from: usize,
}

struct Count {
    list: &'static List,
    elements: usize,
}

/// What the next varint is in protobuf's encoding.
#[derive(Clone, Copy)]
enum Expected {
    Key,
    Value,
    /// The length of a field; `None` if that has no list.
    Length(Option<&'static Field>),
}

impl Walk {
    /// Begins a message of `length` bytes.
    pub(super) fn new(shape: &'static Shape, length: usize) -> Self {
        Self {
            scope: Scope {
                shape,
                end: length,
                counts_from: 0,
            },
            around: Vec::new(),
            counts: Vec::new(),
            size: Size::default(),
            groups: 0,
            position: 0,
            to_skip: 0,
            expected: Expected::Key,
            varint: 0,
            varint_bits: 0,
        }
    }

    /// Reads the next piece, and returns the size so far.
    ///
    /// # Errors
    /// A list is too long, or the message is malformed. prost would decode a field that exceeds its
    /// parent before it notices that.
    pub(super) fn read(&mut self, mut piece: &[u8]) -> Result<Size, Status> {
        loop {
            let skipped = self.to_skip.min(piece.len());
            self.to_skip -= skipped;
            let [byte, rest @ ..] = &piece[skipped..] else {
                return Ok(self.size);
            };
            piece = rest;

            self.end_after(1)?;
            self.position += 1;
            let bits = u64::from(byte & 0x7f).checked_shl(self.varint_bits);
            self.varint |= bits.ok_or_else(|| malformed("a varint has more than 10 bytes"))?;
            self.varint_bits += 7;
            if *byte < 0x80 {
                self.end_varint()?;
            }
        }
    }

    fn end_varint(&mut self) -> Result<(), Status> {
        let varint = mem::take(&mut self.varint);
        self.varint_bits = 0;
        match mem::replace(&mut self.expected, Expected::Key) {
            Expected::Key => self.take_key(varint)?,
            Expected::Value => {}
            Expected::Length(field) => {
                self.take_length(field, usize::try_from(varint).unwrap_or(usize::MAX))?;
            }
        }

        // Leave the messages that end here. The counts of a list's element end with it.
        while self.position == self.scope.end
            && matches!(self.expected, Expected::Key)
            && let Some(parent) = self.around.pop()
        {
            if self.scope.counts_from > parent.counts_from {
                self.counts.truncate(self.scope.counts_from);
            }
            self.scope = parent;
        }
        Ok(())
    }

    fn take_key(&mut self, key: u64) -> Result<(), Status> {
        let shape = self.scope.shape;
        // A key has the number of its field above three bits for the wire type.
        let field = shape.iter().find(|field| field.number == key >> 3);
        let field = field.filter(|_| self.groups == 0);
        match WireType::try_from(key & 7) {
            Ok(WireType::LengthDelimited) => {
                self.expected = Expected::Length(field);
                return Ok(());
            }
            Ok(WireType::Varint) => self.expected = Expected::Value,
            Ok(WireType::SixtyFourBit) => self.skip(8)?,
            Ok(WireType::ThirtyTwoBit) => self.skip(4)?,
            Ok(WireType::StartGroup) => self.groups += 1,
            Ok(WireType::EndGroup) if self.groups > 0 => self.groups -= 1,
            _ => return Err(malformed("a field has an invalid wire type")),
        }

        // A list of numbers may come unpacked, with a key for each element.
        let list = field.and_then(|field| field.list.as_ref());
        list.map_or(Ok(()), |list| self.count(list, 1))
    }

    fn take_length(&mut self, field: Option<&'static Field>, length: usize) -> Result<(), Status> {
        let Some(field) = field else {
            return self.skip(length);
        };
        let end = self.end_after(length)?;

        let mut counts_from = self.scope.counts_from;
        if let Some(list) = &field.list {
            // Packed varints count by their bytes, so that they can be skipped.
            self.count(list, list.packed_bytes.map_or(1, |bytes| length / bytes))?;
            counts_from = self.counts.len();
        }

        if field.shape.is_empty() {
            return self.skip(length);
        }
        let inner = Scope {
            shape: &field.shape,
            end,
            counts_from,
        };
        self.around.push(mem::replace(&mut self.scope, inner));
        Ok(())
    }

    fn skip(&mut self, bytes: usize) -> Result<(), Status> {
        self.position = self.end_after(bytes)?;
        self.to_skip = bytes;
        Ok(())
    }

    /// Returns the position after further bytes of the innermost message.
    fn end_after(&self, bytes: usize) -> Result<usize, Status> {
        if bytes > self.scope.end - self.position {
            return Err(malformed("a field is longer than its message"));
        }
        Ok(self.position + bytes)
    }

    fn count(&mut self, list: &'static List, added: usize) -> Result<(), Status> {
        let mut own = self.scope.counts_from..self.counts.len();
        let found = own.find(|at| ptr::eq(self.counts[*at].list, list));
        let at = found.unwrap_or_else(|| {
            self.counts.push(Count { list, elements: 0 });
            self.counts.len() - 1
        });
        let before = self.counts[at].elements;
        let after = before.saturating_add(added);
        self.counts[at].elements = after;

        let List { name, limit, .. } = list;
        let passing = HARMLESS.max(*limit);
        if after > passing {
            let message = format!(
                "{name}: more than {passing} elements, but the limit is {limit}; split the request"
            );
            return Err(too_many(*limit, message));
        }

        self.size.room += capacity(after) - capacity(before);
        if self.size.room > ROOM_MAX {
            let message = format!(
                "{name}: the lists of this message need room for {} elements, but the limit is \
                 {ROOM_MAX}; split the request",
                self.size.room
            );
            return Err(too_many(ROOM_MAX, message));
        }

        if self.scope.counts_from == 0 {
            self.size.outermost += added;
        }
        Ok(())
    }
}

fn capacity(elements: usize) -> usize {
    match elements {
        0 => 0,
        _ => elements.next_power_of_two(),
    }
}

fn too_many(limit: usize, message: String) -> Status {
    status_of(Failure::beyond(Reason::Count, limit as u64, message).into())
}

/// Returns the status that tonic has for a message that prost cannot decode.
fn malformed(reason: &str) -> Status {
    Status::internal(format!("failed to decode Protobuf message: {reason}"))
}

#[cfg(test)]
pub(super) mod tests;
