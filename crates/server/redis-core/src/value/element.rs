//! Encodes an *element*: one string within the stored value (the *body*) of a Redis collection. It
//! is its length as a varint, then its bytes.

/// Returns the bytes that an element takes in an encoding.
pub(crate) fn size(element: impl AsRef<[u8]>) -> usize {
    let len = element.as_ref().len();
    prost::length_delimiter_len(len) + len
}

pub(crate) fn put(element: &[u8], out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = prost::encode_length_delimiter(element.len(), out);
    out.extend_from_slice(element);
}

/// Takes an element as a slice of the body.
#[inline]
pub(crate) fn take<'a>(body: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = match body.first()? {
        // A length below 128 is a varint of one byte.
        ..0x80 => usize::from(*body.split_off_first()?),
        _ => {
            // The call gets a copy, so that the slice of a scan can stay in registers.
            let mut rest = *body;
            let len = prost::decode_length_delimiter(&mut rest).ok()?;
            *body = rest;
            len
        }
    };
    body.split_off(..len)
}
