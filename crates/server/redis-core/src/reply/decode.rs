//! Parses a reply of the Redis protocol (RESP), the reverse of `Reply::encode`. The front end needs
//! that to combine the replies for several keys.

use bytes::Bytes;

use crate::number::parse;
use crate::{Reply, integer};

/// Greatest depth of nested replies. It bounds the recursion.
const NESTING_MAX: usize = 128;

impl Reply {
    /// Takes the first reply from bytes in RESP2 or RESP3. Strings are slices of the input. Pairs
    /// become the arrays that they were sent as.
    ///
    /// Returns `None` and leaves the input as it is if the reply is incomplete, malformed, or
    /// nested more than 128 deep.
    pub fn decode(input: &mut Bytes) -> Option<Self> {
        let mut rest = input.clone();
        let reply = take_reply(&mut rest, NESTING_MAX)?;
        *input = rest;
        Some(reply)
    }
}

fn take_reply(input: &mut Bytes, nesting: usize) -> Option<Reply> {
    let kind = *input.first()?;
    let line = take_line(input, input.iter().position(|byte| *byte == b'\r')?)?;
    let line = (!line.is_empty()).then(|| line.slice(1..))?;
    let len = || usize::try_from(integer(&line).ok()?).ok();
    let mut inner = || take_reply(input, nesting.checked_sub(1)?);
    Some(match (kind, &line[..]) {
        (b'+', _) => Reply::Status(line),
        (b'-', _) => Reply::Error(line),
        (b':', number) => Reply::Integer(parse(number)?),
        (b',', number) => Reply::Double(parse(number)?),
        (b'#', b"t" | b"f") => Reply::Boolean(line == "t"),
        (b'_', b"") | (b'$', b"-1") => Reply::Null,
        (b'*', b"-1") => Reply::NullArray,
        (b'$', _) => Reply::Bulk(take_line(input, len()?)?),
        (b'(', _) => Reply::BigNumber(line),
        (b'=', _) => {
            let text = take_line(input, len().filter(|len| *len >= 4)?)?;
            Reply::Verbatim(*text.first_chunk()?, text.slice(4..))
        }
        (b'*', _) => Reply::Array(repeat(len()?, inner)?),
        (b'~', _) => Reply::Set(repeat(len()?, inner)?),
        (b'%', _) => Reply::Map(repeat(len()?, || Some((inner()?, inner()?)))?),
        _ => return None,
    })
}

/// Takes `len` bytes, and the line break that must follow them.
fn take_line(input: &mut Bytes, len: usize) -> Option<Bytes> {
    let is_whole = input.get(len..)?.starts_with(b"\r\n");
    is_whole.then(|| input.split_to(len + 2).slice(..len))
}

/// Collects elements. It allocates for those that are there, not for the number that is claimed.
fn repeat<T>(len: usize, mut take: impl FnMut() -> Option<T>) -> Option<Vec<T>> {
    (0..len).map(|_| take()).collect()
}
