//! Matches the glob patterns of the Redis command `KEYS` and of the option `MATCH`, with a limit on
//! the work.

/// Returns whether a text matches a pattern of Redis, with `*`, `?`, `[a-z]`, `[^a]` and `\`.
///
/// The time is at most proportional to the product of the two lengths.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within(pattern, text, &mut { u64::MAX }) == Some(true)
}

/// Returns the same as [`matches()`], or `None` if the steps run out. It takes one from `steps` for
/// each byte of the pattern that it reads. A step is about 2 ns.
pub fn matches_within(mut pattern: &[u8], mut text: &[u8], steps: &mut u64) -> Option<bool> {
    if text.is_empty() {
        return Some(matches!(pattern, b"" | b"*"));
    }

    // Only the latest star ever needs to take more of the text.
    let mut after_star: Option<(&[u8], &[u8])> = None;
    loop {
        *steps = steps.checked_sub(1)?;
        match (pattern, text) {
            ([], []) | ([b'*'], _) => return Some(true),
            ([b'*', rest @ ..], _) => {
                pattern = rest;
                after_star = Some((pattern, text));
                continue;
            }
            (_, []) => return Some(false),
            (_, [byte, later @ ..]) => {
                // A class is read no further than the steps reach. One that is cut uses them up.
                let reach = steps.saturating_add(4).min(pattern.len() as u64) as usize;
                let (is_match, unread) = match_byte(&pattern[..reach], *byte);
                let read = reach - unread.len();
                *steps = steps.checked_sub(read as u64)?;
                if is_match {
                    pattern = &pattern[read..];
                    text = later;
                    continue;
                }
            }
        }

        // After a mismatch, the latest star takes one more byte.
        let Some((rest, [_, later @ ..])) = after_star else {
            return Some(false);
        };
        pattern = rest;
        text = later;
        after_star = Some((pattern, text));
    }
}

/// Returns whether the start of a pattern matches a byte, and the rest of the pattern.
fn match_byte(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (is_in_class, rest) = match_class(class, byte);
            (!is_in_class, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    }
}

/// Returns whether a byte is in the class that follows a `[`, and the pattern after the class.
fn match_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut is_match = false;
    loop {
        let (from, to, rest) = match class {
            [b']', rest @ ..] | rest @ [] => return (is_match, rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from, to, rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_match |= (from.min(to)..=from.max(to)).contains(&&byte);
        class = rest;
    }
}
