//! Keeps numbers in their order as sort keys, which are compared as text: 10 would come before 9.

use bytes::Bytes;

use crate::error::quoted;

/// How numbers become sort keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SortNumbers {
    /// They keep their text, and must all have as many digits before the point as the first.
    /// Otherwise a JSON number ends reading, and one in a string or a cell gets a warning.
    #[default]
    Checked,
    /// As `Checked`, after a first number with so many digits.
    CheckedAfter(usize),
    /// They get zeros in front, up to so many digits before the point. Any other sort key is bad.
    Padded(usize),
    /// They keep their text, whatever their order is then.
    Text,
}

impl SortNumbers {
    /// Pads a sort key, if that is asked for.
    pub(crate) fn pad(self, sort: &mut Bytes) -> Result<(), String> {
        let Self::Padded(width) = self else {
            return Ok(());
        };

        let zeros = whole_digits(sort).and_then(|digits| width.checked_sub(digits));
        let zeros = zeros.ok_or_else(|| {
            format!(
                "the sort key {} is not a number of up to {width} digits without a sign or an \
                 exponent; correct it, or check --sort-digits",
                quoted(&String::from_utf8_lossy(sort))
            )
        })?;
        *sort = [&vec![b'0'; zeros], &sort[..]].concat().into();
        Ok(())
    }

    /// Takes the next number, and returns whether it is checked and would be out of order.
    pub(crate) fn misorders(&mut self, number: &[u8]) -> bool {
        match (*self, whole_digits(number)) {
            (Self::Padded(_) | Self::Text, _) => false,
            (_, None) => true,
            (Self::CheckedAfter(first), Some(digits)) => digits != first,
            (Self::Checked, Some(digits)) => {
                *self = Self::CheckedAfter(digits);
                false
            }
        }
    }
}

/// Returns the number of digits before the point; `None` unless the text has only digits and at
/// most one point.
pub(crate) fn whole_digits(text: &[u8]) -> Option<usize> {
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    let is_digits = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    let whole = parts.next().filter(|whole| is_digits(whole))?;
    parts.all(is_digits).then_some(whole.len())
}
