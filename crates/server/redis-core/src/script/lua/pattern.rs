//! The patterns of Lua 5.1, matched within a budget. Lua's own matcher can take exponential time,
//! and overflow the stack.
//!
//! It is a backtracking matcher, for the library `string` of Redis scripts. The *subject* is the
//! text that is searched, and *work* is estimated CPU time in nanoseconds.

use std::ops::Range;

const CAPTURES_MAX: usize = 32;
/// Greatest number of repetitions and captures that one match passes.
const DEPTH_MAX: usize = 200;
/// The work of trying one item of a pattern at one position, beside its length.
const STEP_WORK: usize = 8;

/// Why a search has failed.
#[derive(Debug)]
pub(super) enum Error {
    /// The pattern is nested too deeply.
    TooComplex,
    /// With a message for the script.
    Raised(&'static str),
}

type Result<T> = std::result::Result<T, Error>;

#[derive(Clone)]
pub(super) enum Capture {
    /// Begun at this offset, and not closed yet.
    Open(usize),
    /// The offset that `()` captures.
    Position(usize),
    Text(Range<usize>),
}

pub(super) struct Matcher<'a> {
    subject: &'a [u8],
    work_max: usize,
    pub(super) work: usize,
    /// Those of the last match.
    pub(super) captures: Vec<Capture>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(subject: &'a [u8], work_max: usize) -> Self {
        Self {
            subject,
            work_max,
            work: 0,
            captures: Vec::new(),
        }
    }

    /// Returns the first match that begins at one of these positions.
    pub(super) fn find(
        &mut self,
        pattern: &[u8],
        starts: Range<usize>,
    ) -> Result<Option<Range<usize>>> {
        for start in starts {
            if let Some(end) = self.rest(pattern, start, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Returns the first occurrence of a text without special characters.
    pub(super) fn find_plain(&mut self, text: &[u8], from: usize) -> Result<Option<Range<usize>>> {
        for start in from..=self.subject.len() {
            let pairs = self.subject[start..].iter().zip(text);
            let common = pairs.take_while(|(a, b)| a == b).count();
            self.spend(2 + common)?;
            if common == text.len() {
                return Ok(Some(start..start + common));
            }
        }
        Ok(None)
    }

    fn spend(&mut self, work: usize) -> Result<()> {
        self.work += work;
        if self.work > self.work_max {
            Err(Error::Raised("pattern too slow"))
        } else {
            Ok(())
        }
    }

    /// Matches the rest of a pattern, and returns the end. A mismatch changes no capture.
    fn rest(&mut self, mut pattern: &[u8], mut at: usize, depth: usize) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return Err(Error::TooComplex);
        }

        loop {
            self.spend(STEP_WORK)?;
            let (next, tail) = match pattern {
                // In Lua 5.1 a zero byte ends a pattern.
                [] | [0, ..] => return Ok(Some(at)),
                [b'$'] | [b'$', 0, ..] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', tail @ ..] => {
                    return self.open(Capture::Position(at), tail, at, depth);
                }
                [b'(', tail @ ..] => return self.open(Capture::Open(at), tail, at, depth),
                [b')', tail @ ..] => return self.close(tail, at, depth),
                [b'%', b'b', open, close, tail @ ..] => (self.balanced(*open, *close, at)?, tail),
                [b'%', b'b', ..] => return Err(Error::Raised("unbalanced pattern")),
                [b'%', b'f', tail @ ..] => self.frontier(tail, at)?,
                [b'%', digit @ b'0'..=b'9', tail @ ..] => (self.repeated(*digit, at)?, tail),
                _ => match self.split_class(pattern)? {
                    (class, [mark @ (b'?' | b'*' | b'+'), tail @ ..]) => {
                        return self.longest(class, *mark, tail, at, depth);
                    }
                    (class, [b'-', tail @ ..]) => return self.shortest(class, tail, at, depth),
                    (class, tail) => (self.accepts(class, at)?.then_some(at + 1), tail),
                },
            };

            let Some(next) = next else { return Ok(None) };
            pattern = tail;
            at = next;
        }
    }

    /// Matches `class` with `?`, `*` or `+` as often as possible, and backs off until `tail`
    /// matches.
    fn longest(
        &mut self,
        class: &[u8],
        mark: u8,
        tail: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut last = at;
        while (mark != b'?' || last == at) && self.accepts(class, last)? {
            last += 1;
        }
        for next in (at + usize::from(mark == b'+')..=last).rev() {
            if let Some(end) = self.rest(tail, next, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Matches `class` with `-`: as seldom as possible for `tail` to match.
    fn shortest(
        &mut self,
        class: &[u8],
        tail: &[u8],
        mut at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        loop {
            let end = self.rest(tail, at, depth + 1)?;
            if end.is_some() || !self.accepts(class, at)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(
        &mut self,
        capture: Capture,
        tail: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Error::Raised("too many captures"));
        }
        self.captures.push(capture);
        let end = self.rest(tail, at, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, tail: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
        let innermost = self
            .captures
            .iter()
            .enumerate()
            .rev()
            .find_map(|(index, capture)| match capture {
                Capture::Open(start) => Some((index, *start)),
                _ => None,
            });
        let (index, start) = innermost.ok_or(Error::Raised("invalid pattern capture"))?;
        self.captures[index] = Capture::Text(start..at);
        let end = self.rest(tail, at, depth + 1)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    /// Matches `%b`: from `open` to the `close` that balances it.
    fn balanced(&mut self, open: u8, close: u8, at: usize) -> Result<Option<usize>> {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for (index, &byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.spend(2)?;
            depth += if byte == close {
                -1
            } else {
                isize::from(byte == open)
            };
            if depth == 0 {
                return Ok(Some(index + 1));
            }
        }
        Ok(None)
    }

    /// Matches `%f[set]`: a position whose byte is in the set, while the one before it is not.
    fn frontier<'p>(&mut self, pattern: &'p [u8], at: usize) -> Result<(Option<usize>, &'p [u8])> {
        if !pattern.starts_with(b"[") {
            return Err(Error::Raised("missing '[' after '%f' in pattern"));
        }
        let (set, tail) = self.split_class(pattern)?;
        let has = |at| is_in_class(set, self.subject.get(at).copied().unwrap_or(0));
        Ok(((!has(at.wrapping_sub(1)) && has(at)).then_some(at), tail))
    }

    /// Matches the text of an earlier capture again.
    fn repeated(&mut self, digit: u8, at: usize) -> Result<Option<usize>> {
        let text = match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Text(range)) => &self.subject[range.clone()],
            Some(Capture::Position(_)) => return Ok(None),
            _ => return Err(Error::Raised("invalid capture index")),
        };
        self.spend(text.len() / 8)?;
        Ok(self.subject[at..]
            .starts_with(text)
            .then_some(at + text.len()))
    }

    /// Splits off the first item, which matches one byte.
    fn split_class<'p>(&mut self, pattern: &'p [u8]) -> Result<(&'p [u8], &'p [u8])> {
        let length = match pattern {
            [b'%'] | [b'%', 0, ..] => {
                return Err(Error::Raised("malformed pattern (ends with '%')"));
            }
            [b'%', ..] => 2,
            [b'[', set @ ..] => {
                let mut end = 1 + usize::from(set.starts_with(b"^"));
                loop {
                    end += match pattern.get(end) {
                        None | Some(0) => {
                            return Err(Error::Raised("malformed pattern (missing ']')"));
                        }
                        Some(b'%') => 2,
                        Some(_) => 1,
                    };
                    self.spend(3)?;
                    if pattern.get(end) == Some(&b']') {
                        break end + 1;
                    }
                }
            }
            _ => 1,
        };
        Ok(pattern.split_at(length))
    }

    fn accepts(&mut self, class: &[u8], at: usize) -> Result<bool> {
        self.spend(2 + 2 * class.len())?;
        Ok(self
            .subject
            .get(at)
            .is_some_and(|&byte| is_in_class(class, byte)))
    }
}

fn is_in_class(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_in_named(*letter, byte),
        [b'[', b'^', set @ .., _] => !is_in_set(set, byte),
        [b'[', set @ .., _] => is_in_set(set, byte),
        _ => class == [byte],
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_in, tail) = match set {
            [] => return false,
            [b'%', letter, tail @ ..] => (is_in_named(*letter, byte), tail),
            [low, b'-', high, tail @ ..] => ((*low..=*high).contains(&byte), tail),
            [one, tail @ ..] => (*one == byte, tail),
        };
        if is_in {
            return true;
        }
        set = tail;
    }
}

/// Returns whether a byte is in a class such as `%d`. An upper-case letter means the complement.
fn is_in_named(letter: u8, byte: u8) -> bool {
    let is_in = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_in != letter.is_ascii_uppercase()
}
