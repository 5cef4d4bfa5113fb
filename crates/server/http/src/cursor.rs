//! Encodes and decodes *cursors*: the opaque texts by which a client asks for the next page. They
//! need no escaping in a URL.
//!
//! The cursor of a range is one byte for its direction, and then the sort key at which it
//! continues.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use dynamokv_api::Failure;

/// Starts the cursor of a range, by whether it is reversed.
const DIRECTIONS: [u8; 2] = *b"><";

pub(crate) fn text(cursor: &[u8]) -> String {
    BASE64.encode(cursor)
}

/// Decodes the cursor in the query parameter `name`.
pub(crate) fn bytes(name: &str, text: &str) -> Result<Bytes, Failure> {
    let bytes = BASE64.decode(text).map_err(|error| {
        Failure::malformed(format!(
            "{name}: {error}; send the `cursor` of a page unchanged"
        ))
    })?;
    Ok(bytes.into())
}

/// Returns the cursor of a range that continues at the sort key `next`.
pub(crate) fn of_range(next: &[u8], reverse: bool) -> String {
    text(&[&[DIRECTIONS[usize::from(reverse)]], next].concat())
}

/// Returns the member or field at which a cursor continues. Unlike a sort key, it may be empty.
pub(crate) fn next_name(cursor: &str) -> Result<Bytes, Failure> {
    if cursor == of_range(b"", false) {
        return Ok(Bytes::new());
    }

    let (from, _) = rest_of_range(Default::default(), false, cursor)?;
    Ok(from)
}

/// Returns the bounds of the rest of a range. A cursor never widens them.
pub(crate) fn rest_of_range(
    (from, to): (Bytes, Bytes),
    reverse: bool,
    cursor: &str,
) -> Result<(Bytes, Bytes), Failure> {
    let cursor = bytes("cursor", cursor)?;
    let next = match cursor.as_ref() {
        [] => return Ok((from, to)),
        [direction, _, ..] if *direction == DIRECTIONS[usize::from(reverse)] => cursor.slice(1..),
        _ => {
            return Err(Failure::malformed(
                "cursor: not one of a range in this direction; send the request of the last page with its `cursor`",
            ));
        }
    };
    Ok(match reverse {
        false => (from.max(next), to),
        // An empty `to` means that the range has no upper bound.
        true if to.is_empty() => (from, next),
        true => (from, to.min(next)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_narrows_a_range_of_its_own_direction() {
        let rest = |next: &str, made_reversed, reverse| {
            let cursor = of_range(next.as_bytes(), made_reversed);
            let rest = rest_of_range(("b".into(), "y".into()), reverse, &cursor);
            rest.ok().map(|(from, to)| [from, to].concat())
        };
        assert_eq!(rest("m", false, false).unwrap(), b"my");
        assert_eq!(rest("m", true, true).unwrap(), b"bm");
        assert_eq!(rest("a", false, false).unwrap(), b"by");
        assert_eq!(rest("z", true, true).unwrap(), b"by");
        assert_eq!(rest("m", true, false), None);
        assert_eq!(rest("", true, true), None);
    }
}
