//! Inspects an encoded [`Program`](crate::Program) without decoding it.
//!
//! A program is a protobuf message with the Redis commands for one key. Decoding allocates for each
//! command and argument, so callers first walk over its fields to classify it and to bound that
//! work.

use prost::decode_length_delimiter;
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};

use crate::{Allowance, Exceeded};

/// The protobuf field number of the commands of a program.
const COMMAND: u32 = 2;
/// The protobuf field number of the flag `is_pipeline`, which is encoded only if it is set.
const IS_PIPELINE: u32 = 4;
/// The length of a program that has only the flags `is_resp3` and `is_pipeline`.
const FLAGS_BYTES: usize = 4;
/// The work of decoding a command or one of its arguments, in about nanoseconds.
const FIELD_WORK: u64 = 100;

/// An encoded [`Program`](crate::Program). Nothing is allocated to look at it.
#[derive(Clone, Copy, Debug)]
pub struct Outline<'a>(&'a [u8]);

impl<'a> Outline<'a> {
    /// Wraps the bytes of a program. They need not be well-formed.
    pub fn of(encoded: &'a [u8]) -> Self {
        Self(encoded)
    }

    /// Counts the commands.
    pub fn commands(self) -> usize {
        fields(self.0)
            .filter(|(number, _)| *number == COMMAND)
            .count()
    }

    /// See [`Program::is_pipeline`](crate::Program::is_pipeline).
    pub fn is_pipeline(self) -> bool {
        fields(self.0).any(|(number, _)| number == IS_PIPELINE)
    }

    /// Returns whether the program is a [validation](crate::Program::validation), which only asks
    /// whether a key has changed.
    pub fn is_validation(self) -> bool {
        self.0.len() == FLAGS_BYTES && self.is_pipeline() && self.commands() == 0
    }

    /// Checks that decoding takes no more than an allowance.
    ///
    /// # Errors
    /// [`Exceeded::Work`]
    pub fn check(self, allowance: Allowance) -> Result<(), Exceeded> {
        let fields_max = usize::try_from(allowance.work / FIELD_WORK).unwrap_or(usize::MAX);
        let mut all = fields(self.0).flat_map(|field| fields(field.1).chain([field]));
        // Each field takes at least a byte, so the fields of a short program need no counting.
        match self.0.len() > fields_max && all.nth(fields_max).is_some() {
            true => Err(Exceeded::Work),
            false => Ok(()),
        }
    }
}

/// Returns number and content of each field of a protobuf message, as far as that is well-formed.
/// Only bytes and messages have a content.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }

        let (number, wire_type) = decode_key(&mut rest).ok()?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
            return Some((number, &[][..]));
        }
        let length = decode_length_delimiter(&mut rest).ok()?;
        Some((number, rest.split_off(..length)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Program, Protocol, Stamp};

    #[test]
    fn an_outline_agrees_with_its_program_and_weighs_words_not_bytes() {
        assert!(Outline::of(&Program::validation().encode()).is_validation());
        for (commands, words, bytes, is_light) in [
            (0, 3, 1, true),
            (1, 3, 1 << 20, true),
            (256, 3, 200, true),
            (1, 20_000, 1, false),
            (5_000, 3, 1, false),
        ] {
            let mut line = vec!["sadd".into()];
            line.resize(words, vec![b'x'; bytes].into());
            let command = Command::parse(line).unwrap();
            let mut program = Program::new(vec![command; commands], Protocol::Resp3);
            program.watched = Some(Stamp::default());
            program.is_pipeline = commands == 256;

            let encoded = program.encode();
            let outline = Outline::of(&encoded);
            assert!(!outline.is_validation());
            assert_eq!(outline.commands(), commands);
            assert_eq!(outline.is_pipeline(), program.is_pipeline);
            assert_eq!(outline.check(Allowance::LIGHT).is_ok(), is_light);
            assert_eq!(outline.check(Allowance::FULL), Ok(()));
        }
    }
}
