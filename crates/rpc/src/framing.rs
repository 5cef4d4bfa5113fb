//! Finds the gRPC messages in a body, whose data may be cut anywhere.

use bytes::Buf;

/// Size of the header of a message: one byte that flags compression, and four for the length.
pub(crate) const HEADER_BYTES: usize = 5;

/// How far the current message of a body has arrived.
#[derive(Default)]
pub(crate) struct Framing {
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    /// The bytes after the header that have not arrived.
    missing: usize,
}

/// What some bytes of a body are.
pub(crate) enum Piece {
    /// A part of a header that is still incomplete.
    StartOfHeader,
    EndOfHeader {
        is_compressed: bool,
        length: usize,
    },
    Content,
}

impl Framing {
    /// Takes what belongs to the current header or message, and returns it with its length.
    pub(crate) fn take(&mut self, data: &[u8]) -> (Piece, usize) {
        if self.is_in_content() {
            let taken = self.missing.min(data.len());
            self.missing -= taken;
            return (Piece::Content, taken);
        }

        let taken = (HEADER_BYTES - self.header_bytes).min(data.len());
        self.header[self.header_bytes..][..taken].copy_from_slice(&data[..taken]);
        self.header_bytes = (self.header_bytes + taken) % HEADER_BYTES;
        if self.header_bytes > 0 {
            return (Piece::StartOfHeader, taken);
        }

        let mut header = &self.header[..];
        let is_compressed = header.get_u8() != 0;
        self.missing = header.get_u32() as usize;
        let piece = Piece::EndOfHeader {
            is_compressed,
            length: self.missing,
        };
        (piece, taken)
    }

    /// Returns whether a header has arrived, but not all of its message.
    pub(crate) fn is_in_content(&self) -> bool {
        self.missing > 0
    }
}
