//! Chooses the format of a response with several values (`Accept`).

/// A format for several values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// One part for each value, with its bytes and media type.
    Multipart,
    /// One object with values in base64.
    Json,
}

/// Returns the format that an `Accept` header prefers: multipart by default, `None` if it accepts
/// neither.
pub(crate) fn preferred(accept: Option<&str>) -> Option<Format> {
    let Some(accept) = accept.filter(|accept| !accept.trim().is_empty()) else {
        return Some(Format::Multipart);
    };
    let json = quality(accept, "application", "json");
    let multipart = quality(accept, "multipart", "mixed");
    match (json, multipart) {
        (json, multipart) if json <= 0.0 && multipart <= 0.0 => None,
        (json, multipart) if json > multipart => Some(Format::Json),
        _ => Some(Format::Multipart),
    }
}

/// Returns the quality that the most specific matching range gives to a type; 0 without a match.
fn quality(accept: &str, main: &str, sub: &str) -> f64 {
    let matching = |range: &str| {
        let mut parts = range.split(';').map(str::trim);
        let (range_main, range_sub) = parts.next()?.split_once('/')?;
        let specific = match (range_main, range_sub) {
            ("*", "*") => 0,
            (of, "*") if of.eq_ignore_ascii_case(main) => 1,
            (of, exact) if of.eq_ignore_ascii_case(main) && exact.eq_ignore_ascii_case(sub) => 2,
            _ => return None,
        };
        let quality = parts.find_map(|part| part.strip_prefix("q="));
        // An invalid quality counts as 1, as if it were missing.
        let quality = quality.and_then(|text| text.parse().ok()).unwrap_or(1.0);
        Some((specific, quality))
    };
    let ranges = accept.split(',').filter_map(matching);
    ranges
        .max_by_key(|(specific, _)| *specific)
        .map_or(0.0, |(_, quality)| quality)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specific_ranges_and_higher_qualities_win() {
        let table = [
            (None, Some(Format::Multipart)),
            (Some(""), Some(Format::Multipart)),
            (Some("*/*"), Some(Format::Multipart)),
            (Some("application/json"), Some(Format::Json)),
            (Some("APPLICATION/JSON; charset=utf-8"), Some(Format::Json)),
            (Some("application/*"), Some(Format::Json)),
            (
                Some("text/html, multipart/mixed;q=0.4, application/json;q=0.5"),
                Some(Format::Json),
            ),
            (
                Some("application/json, multipart/mixed"),
                Some(Format::Multipart),
            ),
            (Some("*/*, application/json;q=0"), Some(Format::Multipart)),
            (Some("*/*;q=0.1, application/json"), Some(Format::Json)),
            (Some("text/plain"), None),
            (Some("application/json;q=0"), None),
            (Some("nonsense"), None),
        ];
        for (accept, form) in table {
            assert_eq!(preferred(accept), form, "{accept:?}");
        }
    }
}
