//! Parses the times in options.

use std::time::Duration;

const TIME_MAX_S: u64 = 36_500 * 24 * 3_600;

/// Parses a time such as `90d`, `12h`, `30m` or `45s`.
pub(super) fn time(text: &str) -> Result<Duration, String> {
    let wrong = || "write a number and a unit: `90d`, `12h`, `30m` or `45s`".to_owned();
    let unit = text.chars().next_back().ok_or_else(wrong)?;
    let seconds: u64 = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        'd' => 24 * 3_600,
        _ => return Err(wrong()),
    };
    let number = text.strip_suffix(unit).unwrap_or_default().parse::<u32>();
    let number = number.map_err(|_| wrong())?;
    match seconds * u64::from(number) {
        0 => Err("must be more than 0".to_owned()),
        seconds if seconds > TIME_MAX_S => Err("must be at most 36500d".to_owned()),
        seconds => Ok(Duration::from_secs(seconds)),
    }
}

pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    match text {
        "never" => Ok(Duration::ZERO),
        text => match span(text)? {
            Duration::ZERO => Err("must be more than 0, or `never`".to_owned()),
            ttl => Ok(ttl),
        },
    }
}

pub(super) fn age(text: &str) -> Result<Duration, String> {
    match text {
        "0s" => Ok(Duration::ZERO),
        text => span(text),
    }
}

fn span(text: &str) -> Result<Duration, String> {
    match text.strip_suffix("ms").map(str::parse) {
        Some(Ok(ms)) => Ok(Duration::from_millis(ms)),
        _ if text.ends_with(['s', 'm', 'h', 'd']) => time(text),
        _ => Err("write a number and a unit: `90d`, `12h`, `30m`, `45s` or `300ms`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_number_and_a_unit() {
        for (text, seconds) in [
            ("45s", 45),
            ("2m", 120),
            ("12h", 43_200),
            ("90d", 7_776_000),
        ] {
            assert_eq!(time(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for wrong in ["", "d", "90", "9 d", "-1d", "0d", "5dd", "1y", "40000d"] {
            assert!(time(wrong).is_err(), "{wrong}");
        }
    }
}
