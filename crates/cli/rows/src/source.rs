//! Buffers the decoded input of an import, and finds and counts its lines. The readers of CSV and
//! JSON Lines can *peek* at lines by their offset, before they *take* them from the buffer.

use std::{borrow::Cow, io::Read, mem, ops::Range};

use bytes::{Buf, Bytes, BytesMut};

use crate::{
    BOM, Error,
    decoder::{CHUNK_BYTES, Decoder},
    limits::MAX_ROW_BYTES,
    warning::Warnings,
};

/// The character with which DOS programs end a text file.
const CTRL_Z: u8 = 0x1A;

/// The input that has not been taken yet. Lines can be looked at before they are taken.
pub(crate) struct Source<R> {
    decoder: Decoder<R>,
    buffer: BytesMut,
    /// Whether the decoder may have more input.
    more: bool,
    /// The number of the first line in the buffer.
    pub(crate) line: u64,
    pub(crate) line_bytes_max: usize,
    pub(crate) warnings: Warnings,
}

/// The extent of a line in the buffer.
pub(crate) struct Line {
    content: Range<usize>,
    /// The offset after the line end.
    pub(crate) end: usize,
}

impl<R: Read> Source<R> {
    pub(crate) fn new(decoder: Decoder<R>) -> Self {
        Self {
            decoder,
            buffer: BytesMut::new(),
            more: true,
            line: 1,
            line_bytes_max: MAX_ROW_BYTES,
            warnings: Warnings::default(),
        }
    }

    /// Returns the line that begins at an offset, or `None` at the end of the input.
    pub(crate) fn peek(&mut self, start: usize) -> Result<Option<Line>, Error> {
        let mut at = start;
        loop {
            let rest = &self.buffer[at..];
            at += rest
                .iter()
                .position(|b| matches!(b, b'\n' | b'\r'))
                .unwrap_or(rest.len());
            if at > MAX_ROW_BYTES {
                return Err(too_long(self.line, MAX_ROW_BYTES));
            }

            let end = match self.buffer[at..] {
                [] if self.more && at - start > CHUNK_BYTES => {
                    at = self.find_long_line_end(start)?;
                    continue;
                }
                // A CR at the end of the buffer may be the first half of CRLF.
                [] | [b'\r'] if self.more => {
                    self.more = self.decoder.fill(&mut self.buffer)?;
                    continue;
                }
                [] if at == start => return Ok(None),
                // The last line gets a line end, so that rejected rows can be written in any order.
                [] => {
                    at -= usize::from(self.buffer[at - 1] == CTRL_Z);
                    self.buffer.truncate(at);
                    self.buffer.extend_from_slice(b"\n");
                    at + 1
                }
                [b'\r', b'\n', ..] => at + 2,
                _ => at + 1,
            };

            // Files that were joined have a byte-order mark before each part.
            let marked = start == 0 && self.buffer.starts_with(BOM.as_bytes());
            let content = if marked { BOM.len() } else { start }..at;
            return Ok(Some(Line { content, end }));
        }
    }

    fn find_long_line_end(&mut self, start: usize) -> Result<usize, Error> {
        let line = self.line;
        let limit = self.line_bytes_max;
        // The range counts down the bytes that the line may still have.
        let mut room = 0..limit;
        self.search(start, |byte| match byte {
            b'\n' | b'\r' => Ok(true),
            _ if room.next().is_some() => Ok(false),
            _ => Err(too_long(line, limit)),
        })
    }

    /// Returns whether a line begins at `start`, and ends before the offset `limit`.
    pub(crate) fn has_line_within(&mut self, start: usize, limit: usize) -> Result<bool, Error> {
        let mut room = start..limit;
        let end = self.search(start, |byte| {
            Ok(matches!(byte, b'\n' | b'\r') || room.next().is_none())
        })?;
        Ok(start < self.buffer.len() && end < limit)
    }

    /// Returns the text of a line without its end, and the cause if it is not properly encoded.
    pub(crate) fn text(&self, line: &Line) -> (Cow<'_, str>, Option<String>) {
        let bytes = &self.buffer[line.content.clone()];
        match str::from_utf8(bytes) {
            Ok(text) => (text.into(), None),
            // This text only shows where the bad row ends.
            Err(_) => (
                String::from_utf8_lossy(bytes),
                Some(self.decoder.invalid_row()),
            ),
        }
    }

    /// Returns the characters that end a line.
    pub(crate) fn line_end(&self, line: &Line) -> &'static str {
        match self.buffer[line.content.end..line.end] {
            [b'\r', b'\n'] => "\r\n",
            [b'\r'] => "\r",
            _ => "\n",
        }
    }

    /// Returns the offset of the first byte from `start` on that `is_found` accepts, or that of the
    /// end of the input. After an error, the source lacks what was searched.
    pub(crate) fn search(
        &mut self,
        start: usize,
        mut is_found: impl FnMut(u8) -> Result<bool, Error>,
    ) -> Result<usize, Error> {
        // A buffer that doubles would take up to three times the memory of these chunks.
        let mut chunks = Vec::new();
        let mut at = start;
        'search: loop {
            let bytes = chunks
                .last()
                .map_or(&self.buffer[start..], BytesMut::as_ref);
            for &byte in bytes {
                if is_found(byte)? {
                    break 'search;
                }
                at += 1;
            }
            if !self.more {
                break;
            }

            let mut chunk = BytesMut::new();
            self.more = self.decoder.fill(&mut chunk)?;
            chunks.push(chunk);
        }

        if !chunks.is_empty() {
            // With room for the rest of the line.
            let length: usize = chunks.iter().map(BytesMut::len).sum();
            self.buffer.reserve(length + CHUNK_BYTES);
        }
        for chunk in chunks {
            self.buffer.extend_from_slice(&chunk);
        }
        Ok(at)
    }

    /// Removes whole lines from the front. Returns the number of the first, and their text.
    pub(crate) fn take(&mut self, end: usize, lines: u64) -> (u64, Bytes) {
        let first = self.line;
        self.line += lines;

        // A short text that shared the buffer would keep all of it in memory.
        if end <= CHUNK_BYTES {
            let text = Bytes::copy_from_slice(&self.buffer[..end]);
            self.buffer.advance(end);
            return (first, text);
        }
        let rest = BytesMut::from(&self.buffer[end..]);
        self.buffer.truncate(end);
        (first, mem::replace(&mut self.buffer, rest).freeze())
    }

    /// Removes blank lines from the front, and returns the line after them.
    pub(crate) fn peek_filled(&mut self) -> Result<Option<Line>, Error> {
        while let Some(line) = self.peek(0)? {
            let content = &self.buffer[line.content.clone()];
            if !matches!(content.trim_ascii(), [] | [CTRL_Z]) {
                return Ok(Some(line));
            }
            self.take(line.end, 1);
        }
        Ok(None)
    }
}

fn too_long(line: u64, limit: usize) -> Error {
    let mib = limit >> 20;
    let cause = format!("the row is longer than {mib} MiB; look for a quote that is not closed");
    Error::at(line, cause)
}
