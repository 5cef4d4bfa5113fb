//! Converts the input to UTF-8, from the encoding that its byte-order mark or the caller names.

use std::io::{self, Read};

use bytes::BytesMut;
use encoding_rs::{DecoderResult, Encoding, UTF_8};

use crate::{Error, other_formats};

/// Length of the start of the input that is examined for a byte-order mark and for other formats.
const SAMPLE_BYTES: u64 = 1024;
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The input, as chunks of UTF-8.
pub(crate) struct Decoder<R> {
    input: io::Chain<io::Cursor<Vec<u8>>, R>,
    /// `None` for UTF-8, whose invalid bytes must stay as they are.
    decoder: Option<encoding_rs::Decoder>,
    chunk: Vec<u8>,
    encoding: &'static Encoding,
    /// Whether the input begins with a byte-order mark.
    has_mark: bool,
}

impl<R: Read> Decoder<R> {
    pub(crate) fn new(mut input: R, label: Option<&str>) -> Result<Self, Error> {
        let named = label.map(by_label).transpose()?;
        let mut sample = Vec::new();
        input.by_ref().take(SAMPLE_BYTES).read_to_end(&mut sample)?;
        if let Some(cause) = other_formats::of_bytes(&sample) {
            return Err(Error::at(1, cause));
        }

        let marked = Encoding::for_bom(&sample);
        if marked.is_none() && named.is_none() {
            refuse_zero_bytes(&sample)?;
        }
        let (encoding, mark_bytes) = marked.unwrap_or((named.unwrap_or(UTF_8), 0));
        sample.drain(..mark_bytes);

        Ok(Self {
            input: io::Cursor::new(sample).chain(input),
            decoder: (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling()),
            chunk: vec![0; CHUNK_BYTES],
            encoding,
            has_mark: marked.is_some(),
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
                // 0xFF is never valid in UTF-8, so its row is rejected. U+FFFD would pass as text.
                DecoderResult::Malformed(..) => out.extend_from_slice(&[0xFF]),
            }
        }
    }

    /// Returns whether a copy of some rows needs a byte-order mark. Without one, the bytes are those
    /// of the input, and `--encoding` can still name their encoding.
    pub(crate) fn needs_mark(&self) -> bool {
        self.has_mark || self.decoder.is_some()
    }

    /// Returns the cause for which a row is bad that is not valid UTF-8 after the conversion.
    pub(crate) fn invalid_row(&self) -> String {
        let remedy = match (self.has_mark, self.encoding == UTF_8) {
            (true, _) => "correct it, since the file's byte-order mark outranks --encoding",
            // For the whole input, that option would garble the rows that are UTF-8.
            (false, true) => {
                "import such rows apart from any text in UTF-8, as the file of rejected rows has \
                 them, and name their encoding, such as --encoding windows-1252"
            }
            (false, false) => "correct it, or pass another --encoding",
        };
        format!("the row is not valid {}; {remedy}", self.encoding.name())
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

/// Fails if the sample has a zero byte. UTF-16 without a byte-order mark is often valid UTF-8, and
/// would be stored with its zero bytes.
fn refuse_zero_bytes(sample: &[u8]) -> Result<(), Error> {
    let cause = "the line has a zero byte, as text in UTF-16 has; pass --encoding with utf-16le, \
        utf-16be or utf-8";
    let mut lines = (1..).zip(sample.split(|byte| *byte == b'\n'));
    match lines.find(|(_, line)| line.contains(&0)) {
        Some((number, _)) => Err(Error::at(number, cause)),
        None => Ok(()),
    }
}
