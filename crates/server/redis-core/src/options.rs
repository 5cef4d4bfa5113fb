//! Matches keywords, such as `NX`, among the *words* of a Redis command (its name and arguments),
//! in upper or lower case.

use std::ops::Deref;

use bytes::Bytes;

use crate::{Reply, errors};

/// A word in lower case, without an allocation. It is empty if the word is longer than any name.
pub(crate) struct Keyword {
    bytes: [u8; 16],
    len: usize,
}

impl Keyword {
    pub(crate) fn new(word: &[u8]) -> Self {
        let mut bytes = [0; 16];
        let len = if word.len() <= bytes.len() {
            word.len()
        } else {
            0
        };
        bytes[..len].copy_from_slice(&word[..len]);
        bytes.make_ascii_lowercase();
        Self { bytes, len }
    }

    /// Returns numbers that are equal only for equal keywords.
    pub(crate) fn rank(&self) -> (u128, usize) {
        (u128::from_le_bytes(self.bytes), self.len)
    }
}

impl Deref for Keyword {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// The options at the end of a command. It iterates over their names.
pub(crate) struct Options<'a>(std::slice::Iter<'a, Bytes>);

impl<'a> Options<'a> {
    pub(crate) fn new(words: &'a [Bytes]) -> Self {
        Self(words.iter())
    }

    /// Takes the word that follows the name of an option.
    pub(crate) fn value(&mut self) -> Result<&'a Bytes, Reply> {
        self.0.next().ok_or(errors::SYNTAX)
    }
}

impl Iterator for Options<'_> {
    type Item = Keyword;

    fn next(&mut self) -> Option<Keyword> {
        self.0.next().map(|word| Keyword::new(word))
    }
}

/// Returns whether a word is the second of two names, and a syntax error if it is neither.
pub(crate) fn is_second(word: &[u8], names: [&str; 2]) -> Result<bool, Reply> {
    let position = names
        .iter()
        .position(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    Ok(position.ok_or(errors::SYNTAX)? == 1)
}

/// Returns the words from `start` on in pairs, of which the last one must be whole.
pub(crate) fn pairs(words: &[Bytes], start: usize) -> Result<&[[Bytes; 2]], Reply> {
    match words[start..].as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(errors::wrong_arity(&words[0])),
    }
}
