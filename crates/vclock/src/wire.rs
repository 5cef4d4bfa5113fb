//! Common parts of the binary encodings: a first byte with type and version, and lists of dots with
//! their length.
//!
//! A *dot* names one write, by its writer and a counter. *Marks* are metadata in a context for
//! last-writer-wins, expiry and retries.

use crate::{Actor, Dot, Error, varint};
use alloc::vec::Vec;

/// The types of values. The upper half of the first byte is the type, the lower half the version.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    Vector = 0x11,
    Context = 0x21,
    Siblings = 0x31,
    Token = 0x41,
    Changes = 0x51,
}

impl Format {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.push(self as u8);
    }

    pub(crate) fn take(self, input: &mut &[u8]) -> Result<(), Error> {
        let found = varint::take_byte(input, self.name())?;
        if found == self as u8 {
            Ok(())
        } else {
            Err(Error::UnknownFormat {
                field: self.name(),
                found,
                known: self as u8,
            })
        }
    }

    /// Appends the first byte: that of version 2 for a value with marks.
    pub(crate) fn put_marked(self, is_marked: bool, out: &mut Vec<u8>) {
        out.push(self as u8 + u8::from(is_marked));
    }

    /// Reads the first byte of either version. Returns whether the value has marks.
    pub(crate) fn take_marked(self, input: &mut &[u8]) -> Result<bool, Error> {
        match input.strip_prefix(&[self as u8 + 1]) {
            Some(rest) => *input = rest,
            None => return self.take(input).map(|()| false),
        }
        Ok(true)
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Vector => "version vector",
            Self::Context => "causal context",
            Self::Siblings => "sibling set",
            Self::Token => "context",
            Self::Changes => "changes",
        }
    }
}

/// Checks that nothing follows a complete value.
pub(crate) fn finish(rest: &[u8], format: Format) -> Result<(), Error> {
    if rest.is_empty() {
        Ok(())
    } else {
        Err(Error::TrailingBytes {
            field: format.name(),
            extra: rest.len(),
        })
    }
}

/// Appends the length of a list of ascending dots, and the dots.
pub(crate) fn put_dots<A: Actor>(dots: &[Dot<A>], out: &mut Vec<u8>) {
    varint::put(out, dots.len() as u64);
    let mut previous = None;
    for dot in dots {
        dot.encode_after(previous, out);
        previous = Some(dot);
    }
}

/// Reads the number of elements that follow. Each takes at least one byte, so a number greater than
/// the rest of the input is refused before anything is read.
#[inline(always)]
pub(crate) fn take_count(input: &mut &[u8]) -> Result<usize, Error> {
    let count = varint::take(input, COUNT)?;
    usize::try_from(count)
        .ok()
        .filter(|count| *count <= input.len())
        .ok_or(Error::Truncated { field: COUNT })
}

/// Returns how many of `count` dots the rest of the input can hold, at three bytes each. No more
/// memory is allocated in advance.
pub(crate) fn justified(count: usize, input: &[u8]) -> usize {
    count.min(input.len() / 3)
}

const COUNT: &str = "element count";
