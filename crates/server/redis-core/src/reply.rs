//! The replies to Redis commands, and their encoding in RESP2 and RESP3, the two versions of the
//! Redis protocol.

mod decode;

use std::io::Write;

use bytes::Bytes;

use crate::number::score_text;

/// The version of RESP that a connection speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// That of a new connection.
    #[default]
    Resp2,
    /// After `HELLO 3`.
    Resp3,
}

/// The reply to a command. RESP2 has fewer types, and gets the nearest one.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Reply {
    /// One line, such as `OK`.
    Status(Bytes),
    /// One line that begins with a code, such as `ERR`.
    Error(Bytes),
    /// A whole number.
    Integer(i64),
    /// Any bytes.
    Bulk(Bytes),
    /// No value.
    Null,
    /// No array.
    NullArray,
    /// A score.
    Double(f64),
    /// True or false.
    Boolean(bool),
    /// Replies in order.
    Array(Vec<Reply>),
    /// Replies in no order.
    Set(Vec<Reply>),
    /// Names with values.
    Map(Vec<(Reply, Reply)>),
    /// Members with scores: an array of pairs, or in RESP2 a flat one.
    Pairs(Vec<(Reply, Reply)>),
    /// The digits of a whole number of any size, from a script.
    BigNumber(Bytes),
    /// A format such as `txt`, and a text in it, from a script.
    Verbatim([u8; 3], Bytes),
}

impl Reply {
    /// `OK`.
    pub const OK: Self = Self::status("OK");

    /// Creates a status.
    pub const fn status(text: &'static str) -> Self {
        Self::Status(Bytes::from_static(text.as_bytes()))
    }

    /// Creates an error. The text begins with its code.
    pub fn error(text: impl Into<String>) -> Self {
        Self::Error(text.into().into())
    }

    /// Creates a bulk string.
    pub fn bulk(bytes: impl Into<Bytes>) -> Self {
        Self::Bulk(bytes.into())
    }

    /// Creates the reply with a length, a rank or a number of elements.
    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// Creates a bulk string, or the reply for no value.
    pub(crate) fn optional(bytes: Option<&Bytes>) -> Self {
        bytes.cloned().map_or(Self::Null, Self::Bulk)
    }

    /// Appends the bytes that a client gets. Line breaks in a status or error become spaces, so
    /// that no text of a client can end it early.
    pub fn encode(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let is_3 = protocol == Protocol::Resp3;

        match self {
            Self::Status(text) => line(b'+', text, out),
            Self::Error(text) => line(b'-', text, out),
            Self::Integer(number) => head(b':', number, out),
            Self::BigNumber(digits) if is_3 => line(b'(', digits, out),
            Self::Verbatim(format, text) if is_3 => {
                // The length includes the three bytes of the format, and the colon.
                head(b'=', text.len() + 4, out);
                for part in [format, &b":"[..], text, b"\r\n"] {
                    out.extend_from_slice(part);
                }
            }
            Self::Bulk(bytes) | Self::BigNumber(bytes) | Self::Verbatim(_, bytes) => {
                bulk(bytes, out)
            }
            Self::Null | Self::NullArray if is_3 => out.extend_from_slice(b"_\r\n"),
            Self::Null => head(b'$', -1, out),
            Self::NullArray => head(b'*', -1, out),
            Self::Double(number) if is_3 => head(b',', score_text(*number), out),
            Self::Double(number) => bulk(score_text(*number).as_bytes(), out),
            Self::Boolean(truth) if is_3 => head(b'#', if *truth { 't' } else { 'f' }, out),
            Self::Boolean(truth) => head(b':', u8::from(*truth), out),
            Self::Array(replies) | Self::Set(replies) => {
                let is_set = is_3 && matches!(self, Self::Set(_));
                head(if is_set { b'~' } else { b'*' }, replies.len(), out);
                replies.iter().for_each(|reply| reply.encode(protocol, out));
            }
            Self::Map(pairs) | Self::Pairs(pairs) => {
                let is_map = matches!(self, Self::Map(_));
                match (is_3, is_map) {
                    (true, true) => head(b'%', pairs.len(), out),
                    (true, false) => head(b'*', pairs.len(), out),
                    (false, _) => head(b'*', pairs.len() * 2, out),
                }

                for (first, second) in pairs {
                    if is_3 && !is_map {
                        head(b'*', 2, out);
                    }
                    first.encode(protocol, out);
                    second.encode(protocol, out);
                }
            }
        }
    }
}

/// Appends a line with the byte of a type, and a number or length.
fn head(kind: u8, number: impl std::fmt::Display, out: &mut Vec<u8>) {
    out.push(kind);
    // Writing to a vector cannot fail.
    let _ = write!(out, "{number}\r\n");
}

fn bulk(bytes: &[u8], out: &mut Vec<u8>) {
    head(b'$', bytes.len(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn line(kind: u8, text: &[u8], out: &mut Vec<u8>) {
    let plain = |byte: &u8| if b"\r\n".contains(byte) { b' ' } else { *byte };
    out.push(kind);
    out.extend(text.iter().map(plain));
    out.extend_from_slice(b"\r\n");
}
