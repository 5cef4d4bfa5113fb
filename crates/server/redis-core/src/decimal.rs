//! Decimal arithmetic for the Redis commands `INCRBYFLOAT` and `HINCRBYFLOAT`.
//!
//! Redis adds in `long double`, whose precision depends on the processor, and prints 17 decimals.
//! These sums are exact before they are rounded to 17 decimals.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::errors::error;
use crate::number::{parse, without_trailing_zeros};
use crate::{Reply, cost};

const DECIMALS_PRINTED: usize = 17;
/// The digits of a `Decimal` after its point. Those beyond the printed ones decide the rounding.
const DECIMALS_KEPT: usize = 2 * DECIMALS_PRINTED;
/// The powers of ten that a `long double` reaches.
const EXPONENTS: std::ops::RangeInclusive<i64> = -4950..=4931;
const TEXT_BYTES_MAX: usize = 5119;

/// A number with a fixed point.
pub(crate) struct Decimal {
    is_infinite: bool,
    /// The least significant digit is first. All digits have the sign of the number.
    digits: Vec<i8>,
}

impl Decimal {
    /// Returns `None` if the word is no decimal number, or beyond the range of Redis.
    pub(crate) fn parse(word: &[u8]) -> Option<Self> {
        // The syntax is that of any float, so that below only the digits need to be found.
        if word.len() > TEXT_BYTES_MAX || parse::<f64>(word)?.is_nan() {
            return None;
        }
        let text = str::from_utf8(word).ok()?;
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let digits = mantissa.bytes().filter(u8::is_ascii_digit);
        let digits = digits.map(|digit| sign * (digit - b'0') as i8);
        let mut digits: Vec<_> = digits.skip_while(|digit| *digit == 0).collect();
        let is_infinite = text.contains(['i', 'I']);
        if !digits.is_empty() {
            let decimals = mantissa.split_once('.').map_or(0, |(_, after)| after.len());
            let exponent = i64::from(exponent.parse::<i32>().ok()?);
            let whole_digits = digits.len() as i64 - decimals as i64 + exponent;
            if !EXPONENTS.contains(&(whole_digits - 1)) {
                return None;
            }
            digits.resize((whole_digits + DECIMALS_KEPT as i64).max(0) as usize, 0);
            digits.reverse();
        }
        Some(Self {
            is_infinite,
            digits,
        })
    }

    pub(crate) fn is_infinite(&self) -> bool {
        self.is_infinite
    }

    /// Estimates the time of adding it, in nanoseconds.
    pub(crate) fn work(&self) -> u64 {
        cost::of_visits(self.digits.len()) / 2
    }

    /// Returns the text of the sum, without an exponent.
    pub(crate) fn add(&self, other: &Self) -> Result<Bytes, Reply> {
        // A negative sum is computed again with the signs reversed, which gives its magnitude.
        let (sign, digits) = match self.sum_digits(other, 1) {
            Some(digits) => ("", digits),
            None => ("-", self.sum_digits(other, -1).unwrap_or_default()),
        };
        let (whole, decimals) = digits.split_at(digits.len().saturating_sub(DECIMALS_KEPT));
        let whole = whole.trim_start_matches('0');
        if self.is_infinite || other.is_infinite || whole.len() as i64 - 1 > *EXPONENTS.end() {
            return Err(error("ERR increment would produce NaN or Infinity"));
        }
        let text = format!("{sign}{whole:0>1}.{decimals:.DECIMALS_PRINTED$}");
        Ok(match without_trailing_zeros(&text) {
            "-0" => Bytes::from_static(b"0"),
            text => Bytes::copy_from_slice(text.as_bytes()),
        })
    }

    /// Returns the digits of the sum times `sign`, or `None` if that is negative. Just under half
    /// of the last printed decimal is added, so that cutting off the others rounds. A tie goes
    /// towards 0, so a number and its negative still add up to 0.
    fn sum_digits(&self, other: &Self, sign: i8) -> Option<String> {
        let len = self.digits.len().max(other.digits.len()).max(DECIMALS_KEPT) + 1;
        let mut carry = 0;
        let digits = (0..len).map(|place| {
            let digit = |number: &Self| number.digits.get(place).copied().unwrap_or(0);
            let half = match (place + 1).cmp(&(DECIMALS_KEPT - DECIMALS_PRINTED)) {
                Ordering::Less => 9,
                Ordering::Equal => 4,
                Ordering::Greater => 0,
            };
            let sum = sign * (digit(self) + digit(other)) + half + carry;
            carry = sum.div_euclid(10);
            char::from(b'0' + sum.rem_euclid(10) as u8)
        });
        let digits: Vec<_> = digits.collect();
        (carry == 0).then(|| digits.iter().rev().collect())
    }
}
