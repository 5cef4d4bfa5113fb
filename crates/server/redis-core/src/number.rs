//! Parses and prints numbers as Redis does, with its errors, and resolves its negative indexes. A
//! *word* is an argument of a command.

use std::ops::{Range, RangeInclusive};

use crate::Reply;
use crate::errors::{self, error};

/// Parses a whole number of 64 bits in its only spelling: without `+`, spaces or leading zeros.
///
/// # Errors
/// The reply of Redis to any other word.
pub fn integer(word: &[u8]) -> Result<i64, Reply> {
    whole(word).ok_or(error("ERR value is not an integer or out of range"))
}

/// Returns the number that [`integer`] accepts.
pub(crate) fn whole(word: &[u8]) -> Option<i64> {
    // At most 19 digits always fit into a `u64`, so the fold below cannot overflow.
    let digits = match word {
        [b'0'] | [b'1'..=b'9', ..] if word.len() <= 19 => word,
        [b'-', b'1'..=b'9', ..] if word.len() <= 20 => &word[1..],
        _ => return None,
    };
    let magnitude = digits.iter().try_fold(0, |number: u64, digit| {
        digit
            .is_ascii_digit()
            .then(|| number * 10 + u64::from(digit - b'0'))
    })?;

    match word[0] {
        b'-' => 0_i64.checked_sub_unsigned(magnitude),
        _ => magnitude.try_into().ok(),
    }
}

/// Parses a whole number, with an error that names the range.
pub(crate) fn integer_in(word: &[u8], range: RangeInclusive<i64>) -> Result<i64, Reply> {
    let number = integer(word)?;
    if range.contains(&number) {
        return Ok(number);
    }
    let (min, max) = range.into_inner();
    Err(Reply::error(format!(
        "ERR value is out of range, value must between {min} and {max}"
    )))
}

/// Parses a number of at least `min`, with one error for all other words.
pub(crate) fn at_least(min: i64, word: &[u8], text: &'static str) -> Result<usize, Reply> {
    let number = integer(word).ok().filter(|number| *number >= min);
    number.map(magnitude).ok_or(error(text))
}

/// Parses the optional last word of a command that pops.
pub(crate) fn pop_count(words: &[bytes::Bytes]) -> Result<Option<usize>, Reply> {
    match words {
        [_, _] => Ok(None),
        [_, _, count] => {
            at_least(0, count, "ERR value is out of range, must be positive").map(Some)
        }
        _ => Err(errors::SYNTAX),
    }
}

/// Returns the absolute value, or `usize::MAX` if that does not fit.
pub(crate) fn magnitude(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

/// Returns the sum for a counter.
pub(crate) fn increase(counter: i64, increment: i64) -> Result<i64, Reply> {
    let sum = counter.checked_add(increment);
    sum.ok_or(error("ERR increment or decrement would overflow"))
}

/// Returns the position that an index means among `len` elements. A negative index counts from the
/// end, and gives `None` before the start.
pub(crate) fn position(index: i64, len: usize) -> Option<usize> {
    match index {
        0.. => Some(magnitude(index)),
        _ => len.checked_sub(magnitude(index)),
    }
}

/// Returns the positions that exist from the first to the last index.
pub(crate) fn positions(first: i64, last: i64, len: usize) -> Range<usize> {
    let end = position(last, len).map_or(0, |last| last.saturating_add(1).min(len));
    position(first, len).unwrap_or(0).min(end)..end
}

pub(crate) fn parse<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// Parses a score. Digits that round to infinity or to zero are refused.
pub(crate) fn score(word: &[u8]) -> Result<f64, Reply> {
    let mut mantissa = word.iter().take_while(|byte| !b"eE".contains(byte));
    let has_digits = mantissa.any(|byte| (b'1'..=b'9').contains(byte));
    let is_valid = |score: &f64| {
        let is_extreme = *score == 0.0 || score.is_infinite();
        !(score.is_nan() || (is_extreme && has_digits))
    };
    parse(word).filter(is_valid).ok_or(errors::NOT_A_FLOAT)
}

/// Prints a score with 17 significant digits, as `%.17g` does in C.
pub(crate) fn score_text(score: f64) -> String {
    significant(score, 17)
}

/// Prints a number with at most this many significant digits, as `%g` does in C.
pub(crate) fn significant(number: f64, digits: u8) -> String {
    let last = i32::from(digits) - 1;
    if number.fract() == 0.0 && number.abs() < 10_f64.powi(digits.min(15).into()) {
        return number.to_string();
    }
    let scientific = format!("{number:.*e}", last as usize);
    // Only infinity and NaN have no exponent.
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    match exponent.parse::<i32>().unwrap_or_default() {
        exponent if (-4..=last).contains(&exponent) => {
            let decimals = (last - exponent) as usize;
            without_trailing_zeros(&format!("{number:.decimals$}")).to_owned()
        }
        exponent => format!("{}e{exponent:+03}", without_trailing_zeros(mantissa)),
    }
}

/// Returns a number without the zeros at the end of its decimals.
pub(crate) fn without_trailing_zeros(number: &str) -> &str {
    if !number.contains('.') {
        return number;
    }
    number.trim_end_matches('0').trim_end_matches('.')
}
