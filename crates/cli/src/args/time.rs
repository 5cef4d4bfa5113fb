//! Parses the times in options.

use std::time::Duration;

const TIME_MAX: Duration = Duration::from_hours(36_500 * 24);

/// Parses a time of whole seconds, such as `90d`, `1h30m` or `45s`.
pub(super) fn time(text: &str) -> Result<Duration, String> {
    match age(text)? {
        Duration::ZERO => Err("must be more than 0".to_owned()),
        time if time.subsec_nanos() > 0 => Err("must be whole seconds".to_owned()),
        time => Ok(time),
    }
}

pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    match text {
        "never" => Ok(Duration::ZERO),
        text => match age(text)? {
            Duration::ZERO => Err("must be more than 0, or `never`".to_owned()),
            ttl => Ok(ttl),
        },
    }
}

/// Parses a time of whole milliseconds, which may be 0.
pub(super) fn age(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        // The library reads `30M` as months, where most would mean minutes.
        Ok(time) if !text.contains('M') && time.subsec_nanos().is_multiple_of(1_000_000) => (time
            <= TIME_MAX)
            .then_some(time)
            .ok_or_else(|| "must be at most 36500d".to_owned()),
        _ => Err("write a number and a unit: `90d`, `12h`, `30m`, `45s` or `300ms`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_numbers_and_units() {
        for (text, seconds) in [
            ("45s", 45),
            ("2m", 120),
            ("12h", 43_200),
            ("90d", 7_776_000),
            ("1h30m", 5_400),
            ("90min", 5_400),
            ("2w", 1_209_600),
        ] {
            assert_eq!(time(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for wrong in ["", "d", "90", "-1d", "0d", "5dd", "30M", "300ms", "40000d"] {
            assert!(time(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_ttl_is_never_rounded_to_none() {
        assert_eq!(ttl("300ms"), Ok(Duration::from_millis(300)));
        assert!(ttl("500us").is_err() && ttl("0ms").is_err());
    }
}
