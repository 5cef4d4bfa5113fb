//! Parses the bytes of a Redis connection into requests, incrementally. A request is a list of
//! *words*, the name of a command and its arguments. It arrives as a RESP array of bulk strings, or
//! *inline*: as one line of text.

use bytes::{Buf, Bytes, BytesMut};

use crate::Reply;

const LINE_BYTES_MAX: usize = 64 << 10;
/// A longer word, or more of them, ends the connection, as in Redis.
const WORD_BYTES_MAX: i64 = 512 << 20;
const WORDS_MAX: i64 = i32::MAX as i64;
/// What a word takes beside its bytes.
const BESIDE_BYTES: usize = size_of::<Bytes>();

/// What a client has sent.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::exhaustive_enums)] // Bytes are a request, or not.
pub enum Received {
    /// The name of a command, and its arguments.
    Words(Vec<Bytes>),
    /// A request above the limit, or a [refused](Parser::refuse) one, which was skipped.
    TooLong(Reply),
    /// Bytes that are not RESP. The connection must end after this reply.
    Malformed(Reply),
}

/// Reads arrays of bulk strings, and inline commands. It keeps its place between calls, so its work
/// does not depend on how the bytes arrive.
#[derive(Debug, Default)]
pub struct Parser {
    words: Vec<Bytes>,
    words_left: usize,
    /// The memory of the request, with the words that were skipped.
    bytes: usize,
    /// The bytes that are left of the present word, with its line end.
    word_left: Option<usize>,
    is_skipping: bool,
    /// The reply to the present request, if the caller has refused it.
    refusal: Option<Reply>,
    /// The length of the input that was already searched for a line end.
    searched: usize,
}

impl Parser {
    /// Takes the next request from `input`. Returns `None` if that needs more bytes. A request may
    /// take `bytes_max` of memory.
    pub fn next(&mut self, input: &mut BytesMut, bytes_max: usize) -> Option<Received> {
        self.request(input, bytes_max).unwrap_or_else(|reason| {
            let reply = Reply::error(format!("ERR Protocol error: {reason}"));
            Some(Received::Malformed(reply))
        })
    }

    /// Returns whether a part of a request was taken.
    pub fn is_within_request(&self) -> bool {
        self.words_left > 0
    }

    /// The memory that the present request takes once its present word is complete.
    pub fn request_bytes(&self) -> usize {
        if self.is_skipping { 0 } else { self.bytes }
    }

    /// The bytes that the input must hold to complete the present word.
    pub fn word_bytes(&self) -> usize {
        self.word_left.filter(|_| !self.is_skipping).unwrap_or(0)
    }

    /// Skips the request of which a part was taken, if there is one. It gets this reply.
    pub fn refuse(&mut self, reply: Reply) {
        if self.is_within_request() {
            self.words = Vec::new();
            self.is_skipping = true;
            self.refusal = Some(reply);
        }
    }

    fn request(&mut self, input: &mut BytesMut, max: usize) -> Result<Option<Received>, String> {
        // Read the head of an array, or a whole inline request. Empty requests are skipped.
        while self.words_left == 0 {
            let is_array = input.first() == Some(&b'*');
            let what = ["inline request", "mbulk count string"][usize::from(is_array)];
            let Some(line) = self.line(input, what)? else {
                return Ok(None);
            };
            if is_array {
                let count = number(&line[1..]).filter(|count| *count <= WORDS_MAX);
                self.words_left = count.ok_or("invalid multibulk length")?.max(0) as usize;
                // The count is only a claim of the client, so little is allocated ahead.
                self.words.reserve(self.words_left.min(16));
            } else {
                let words = inline(&line).ok_or("unbalanced quotes in request")?;
                if !words.is_empty() {
                    return Ok(Some(Received::Words(words)));
                }
            }
        }

        // Read the words, as far as they have arrived.
        while self.words_left > 0 {
            if !self.word(input, max)? {
                return Ok(None);
            }
            self.words_left -= 1;
            self.word_left = None;
        }

        let Self {
            words,
            bytes,
            is_skipping,
            refusal,
            ..
        } = std::mem::take(self);
        Ok(Some(match is_skipping {
            false => Received::Words(words),
            true => Received::TooLong(refusal.unwrap_or_else(|| {
                Reply::error(format!(
                    "ERR the request takes {bytes} bytes, but the limit is {max}"
                ))
            })),
        }))
    }

    /// Returns whether the present word is complete.
    fn word(&mut self, input: &mut BytesMut, max: usize) -> Result<bool, String> {
        let left = match self.word_left {
            Some(left) => left,
            None => {
                if let Some(first) = input.first().filter(|first| **first != b'$') {
                    return Err(format!("expected '$', got '{}'", first.escape_ascii()));
                }
                let Some(line) = self.line(input, "bulk count string")? else {
                    return Ok(false);
                };
                let length = number(&line[1..]).filter(|it| (0..=WORD_BYTES_MAX).contains(it));
                let length = length.ok_or("invalid bulk length")? as usize;
                self.bytes = self.bytes.saturating_add(length + BESIDE_BYTES);
                self.is_skipping |= self.bytes > max;
                // The word is followed by `\r\n`.
                *self.word_left.insert(length + 2)
            }
        };

        // The words of a request that is too long are discarded as they arrive.
        if self.is_skipping {
            let skipped = left.min(input.len());
            input.advance(skipped);
            self.words = Vec::new();
            self.word_left = Some(left - skipped);
            return Ok(left == skipped);
        }

        if input.len() < left {
            return Ok(false);
        }
        self.words.push(input.split_to(left - 2).freeze());
        input.advance(2);
        Ok(true)
    }

    /// Takes a line, and returns it without its end.
    fn line(&mut self, input: &mut BytesMut, what: &str) -> Result<Option<BytesMut>, String> {
        let rest = input.iter().take(LINE_BYTES_MAX + 1).skip(self.searched);
        let Some(end) = rest.copied().position(|byte| byte == b'\n') else {
            self.searched = input.len();
            return match input.len() > LINE_BYTES_MAX {
                true => Err(format!("too big {what}")),
                false => Ok(None),
            };
        };
        let mut line = input.split_to(std::mem::take(&mut self.searched) + end);
        input.advance(1);
        line.truncate(line.len() - usize::from(line.ends_with(b"\r")));
        Ok(Some(line))
    }
}

fn number(digits: &[u8]) -> Option<i64> {
    crate::integer(digits).ok()
}

/// Splits a line at white space outside of quotes. Returns `None` if a quote does not end, or ends
/// within a word.
fn inline(line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let is_end = |byte: &u8| byte.is_ascii_whitespace() || b"\"'".contains(byte);
        let (plain, after) = rest.split_at(rest.iter().position(is_end).unwrap_or(rest.len()));
        let mut word = plain.to_vec();
        rest = match after {
            [quote @ (b'"' | b'\''), inner @ ..] => quoted(*quote, inner, &mut word)?,
            _ => after,
        };
        if !rest.first().is_none_or(u8::is_ascii_whitespace) {
            return None;
        }
        words.push(word.into());
        rest = rest.trim_ascii_start();
    }
    Some(words)
}

/// Appends the text up to the closing quote, and returns what follows that.
fn quoted<'a>(quote: u8, mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    loop {
        let byte;
        (byte, text) = match (quote, text) {
            (_, [first, rest @ ..]) if *first == quote => return Some(rest),
            (b'"', [b'\\', b'x', high, low, rest @ ..])
                if digit(high).and(digit(low)).is_some() =>
            {
                (digit(high)? << 4 | digit(low)?, rest)
            }
            (b'"', [b'\\', escaped, rest @ ..]) => {
                let at = b"nrtba".iter().position(|known| known == escaped);
                (at.map_or(*escaped, |at| b"\n\r\t\x08\x07"[at]), rest)
            }
            (b'\'', [b'\\', b'\'', rest @ ..]) => (b'\'', rest),
            (_, [byte, rest @ ..]) => (*byte, rest),
            (_, []) => return None,
        };
        word.push(byte);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Protocol;

    /// Feeds the bytes in pieces, until they are malformed.
    fn received(bytes: &[u8], piece: usize, bytes_max: usize) -> Vec<Received> {
        let mut parser = Parser::default();
        let mut input = BytesMut::new();
        let mut all = Vec::new();
        for piece in bytes.chunks(piece) {
            input.extend_from_slice(piece);
            while let Some(next) = parser.next(&mut input, bytes_max) {
                all.push(next);
                if let [.., Received::Malformed(_)] = all[..] {
                    return all;
                }
            }
            assert!(input.len() <= bytes_max.max(LINE_BYTES_MAX));
        }
        all
    }

    fn words(words: &[&'static str]) -> Received {
        Received::Words(words.iter().copied().map(Bytes::from).collect())
    }

    #[test]
    fn inline_commands_have_quotes_and_escapes() {
        let sent = b"\r\n*0\r\n*-5\r\n  PING \nset \"a b\\x41\\n\\\"\" 'it\\'s\\n' x\"\"\r\n";
        let expected = [
            words(&["PING"]),
            words(&["set", "a bA\n\"", "it's\\n", "x"]),
        ];
        assert_eq!(received(sent, 3, 100), expected);
    }

    #[test]
    fn malformed_bytes_get_the_errors_of_redis() {
        let long = |start: &str| format!("{start}{}", "1".repeat(LINE_BYTES_MAX + 1));
        for (sent, reason) in [
            ("*3000000000\r\n", "invalid multibulk length"),
            ("*x\r\n", "invalid multibulk length"),
            ("*1\r\nfoo\r\n", "expected '$', got 'f'"),
            ("*1\r\n$-1\r\n", "invalid bulk length"),
            ("*1\r\n$2000000000\r\n", "invalid bulk length"),
            ("get \"a\r\n", "unbalanced quotes in request"),
            ("get 'a'b\r\n", "unbalanced quotes in request"),
            (&long(""), "too big inline request"),
            (&long("*"), "too big mbulk count string"),
            (&long("*1\r\n$"), "too big bulk count string"),
        ] {
            let reply = Reply::error(format!("ERR Protocol error: {reason}"));
            assert_eq!(
                received(sent.as_bytes(), 7, 100),
                [Received::Malformed(reply)]
            );
        }
    }

    proptest! {
        #[test]
        fn requests_arrive_whole_or_are_skipped_whole(
            requests in prop::collection::vec(prop::collection::vec(any::<Vec<u8>>(), 1..5), 0..5),
            piece in 1..200_usize,
            bytes_max in 0..400_usize,
        ) {
            let mut sent = Vec::new();
            for words in &requests {
                let words = words.iter().cloned().map(Reply::bulk).collect();
                Reply::Array(words).encode(Protocol::Resp2, &mut sent);
            }
            let received = received(&sent, piece, bytes_max);
            prop_assert_eq!(received.len(), requests.len());
            for (received, words) in received.into_iter().zip(requests) {
                let bytes: usize = words.iter().map(|word| word.len() + BESIDE_BYTES).sum();
                match received {
                    Received::Words(got) => prop_assert!(got == words && bytes <= bytes_max),
                    other => prop_assert!(matches!(other, Received::TooLong(_)) && bytes > bytes_max),
                }
            }
        }

        #[test]
        fn any_bytes_read_the_same_in_any_pieces(text in "([*$12a \"'\\\\-]|\r\n){0,40}", piece in 1..9_usize) {
            prop_assert_eq!(received(text.as_bytes(), piece, 70), received(text.as_bytes(), 999, 70));
        }
    }
}
