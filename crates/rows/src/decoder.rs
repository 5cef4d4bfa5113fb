//! Detects the encoding of the input, and converts it to UTF-8.

use std::io::{self, Read};

use bytes::BytesMut;
use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::Error;

const SAMPLE_BYTES: u64 = 1024;
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The input, as chunks of UTF-8.
pub(crate) struct Decoder<R> {
    input: io::Chain<io::Cursor<Vec<u8>>, R>,
    /// `None` for UTF-8, whose invalid bytes must stay as they are.
    decoder: Option<encoding_rs::Decoder>,
    chunk: Vec<u8>,
    /// The encoding that the caller has named, or else the detected one.
    pub(crate) encoding: &'static Encoding,
    /// Whether `encoding` holds only for lines that are not UTF-8. A file of rejected rows has a
    /// UTF-8 byte-order mark, and then the bytes of the original.
    pub(crate) is_fallback: bool,
}

impl<R: Read> Decoder<R> {
    pub(crate) fn new(mut input: R, label: Option<&str>) -> Result<Self, Error> {
        let named = label.map(by_label).transpose()?;
        let mut sample = Vec::new();
        input.by_ref().take(SAMPLE_BYTES).read_to_end(&mut sample)?;
        if let Some(cause) = unreadable(&sample) {
            return Err(Error::at(1, cause));
        }
        let (actual, mark) = Encoding::for_bom(&sample)
            .unwrap_or_else(|| (named.unwrap_or_else(|| detect(&sample)), 0));
        sample.drain(..mark);
        let fallback = named.filter(|named| actual == UTF_8 && named.is_ascii_compatible());
        Ok(Self {
            input: io::Cursor::new(sample).chain(input),
            decoder: (actual != UTF_8).then(|| actual.new_decoder_without_bom_handling()),
            chunk: vec![0; CHUNK_BYTES],
            encoding: fallback.unwrap_or(actual),
            is_fallback: fallback.is_some(),
        })
    }

    /// Appends a chunk to `out`. Returns whether more may follow.
    pub(crate) fn fill(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        let length = loop {
            match self.input.read(&mut self.chunk) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result?,
            }
        };
        let mut rest = &self.chunk[..length];
        let Some(decoder) = &mut self.decoder else {
            out.extend_from_slice(rest);
            return Ok(length > 0);
        };
        let mut text = [0; 4096];
        loop {
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(rest, &mut text, length == 0);
            out.extend_from_slice(&text[..written]);
            rest = &rest[read..];
            match result {
                DecoderResult::InputEmpty => return Ok(length > 0),
                DecoderResult::OutputFull => {}
                // Never valid in UTF-8, so the row is bad, where U+FFFD would pass as text.
                DecoderResult::Malformed(..) => out.extend_from_slice(&[0xFF]),
            }
        }
    }
}

fn by_label(label: &str) -> Result<&'static Encoding, Error> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        Error::Options(format!(
            "unknown encoding {label:?}; pass --encoding with a label such as utf-8, utf-16le, \
             windows-1252 or shift_jis"
        ))
    })
}

fn unreadable(sample: &[u8]) -> Option<&'static str> {
    Some(match sample {
        [b'P', b'K', 3, 4, ..] => {
            "the file is an xlsx workbook or a zip archive; save it as CSV, or unpack it"
        }
        [0xD0, 0xCF, 0x11, 0xE0, ..] => "the file is an xls workbook; save it as CSV",
        [0x1F, 0x8B, ..] => "the file is compressed with gzip; unpack it with `gzip -dc`",
        [0x28, 0xB5, 0x2F, 0xFD, ..] => {
            "the file is compressed with zstd; unpack it with `zstd -dc`"
        }
        _ if is_redis_dump(sample) => {
            "the file is a dump of Redis; load it by `redis-server --dir FOLDER --dbfilename FILE \
             --bind 127.0.0.1 --port 6390`, and import redis://127.0.0.1:6390"
        }
        _ if sample.starts_with(b"*2\r\n$6\r\nSELECT\r\n") => {
            "the file is an append-only file of Redis; start redis-server with it, and import \
             redis://HOST:PORT"
        }
        [0xFF, 0xFE, 0, 0, ..]
        | [0, 0, 0xFE, 0xFF, ..]
        | [1..=255, 0, 0, 0, ..]
        | [0, 0, 0, 1..=255, ..] => "the file is UTF-32; save it as UTF-8",
        _ => return None,
    })
}

/// Recognises an RDB file by its name and version, and a first opcode that is no text in UTF-8.
fn is_redis_dump(sample: &[u8]) -> bool {
    let has_name = sample.starts_with(b"REDIS0") || sample.starts_with(b"VALKEY");
    has_name && matches!(sample.get(8..10), Some([b'0'..=b'9', 0xFA..=0xFF]))
}

/// Recognises UTF-16 by the zero bytes of its delimiters, digits and line ends.
fn detect(sample: &[u8]) -> &'static Encoding {
    let (units, _) = sample.as_chunks::<2>();
    let little = units
        .iter()
        .filter(|unit| matches!(unit, [1..=255, 0]))
        .count();
    let big = units
        .iter()
        .filter(|unit| matches!(unit, [0, 1..=255]))
        .count();
    if little.max(big) <= (units.len() / 16).max(1) {
        UTF_8
    } else if little > big {
        UTF_16LE
    } else {
        UTF_16BE
    }
}
