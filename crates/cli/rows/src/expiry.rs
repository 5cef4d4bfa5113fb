//! Parses the time at which an imported value expires: a date, or a number since the Unix epoch.

use chrono::DateTime;

use crate::{Expiry, TimeUnit, error::quoted};

/// The start of the year 10000, which RFC 3339 cannot spell.
pub(crate) const END_OF_DATES_MS: u64 = 253_402_300_800_000;
/// A number that means an earlier time more likely has another unit, or is a duration.
const YEAR_2000_MS: u64 = 946_684_800_000;

/// Reads a date and time of ISO 8601. One without an offset could be hours off, and is refused.
pub(crate) fn of_date(text: &str) -> Result<Expiry, String> {
    let spaced = text.replacen(['T', 't'], " ", 1);
    let time = DateTime::parse_from_str(&spaced, "%F %T%.f%#z").ok();
    let ms = time.and_then(|time| time.timestamp_millis().try_into().ok());

    ms.map(Expiry::At).ok_or_else(|| {
        format!(
            "the expiry {} is not a date and time with an offset; write it as \
             2030-01-31T12:00:00Z for UTC, or 2030-01-31 13:00:00+01:00",
            quoted(text)
        )
    })
}

/// Reads a field of the column that `--expires` names.
pub(crate) fn of_field(text: &str, unit: Option<TimeUnit>) -> Result<Expiry, String> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(Expiry::Unstated);
    }

    // A spreadsheet has rounded a number that it writes with an exponent.
    let is_plain = text.bytes().all(|it| it.is_ascii_digit() || it == b'.');
    let Some(number) = text.parse::<f64>().ok().filter(|_| is_plain) else {
        return of_date(text);
    };

    let shown = quoted(text);
    let ms = match unit {
        Some(TimeUnit::Seconds) => (number * 1_000.0).round() as u64,
        Some(TimeUnit::Milliseconds) => number as u64,
        None => {
            return Err(format!(
                "the expiry {shown} is a number; if it counts from 1970, pass --expires-unit s or ms"
            ));
        }
    };
    match ms {
        YEAR_2000_MS..END_OF_DATES_MS => Ok(Expiry::At(ms)),
        _ => Err(format!(
            "the expiry {shown} is not between the years 2000 and 9999; check --expires-unit, \
             and leave the field empty for a value that does not expire"
        )),
    }
}
