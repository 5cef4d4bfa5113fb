//! The Redis commands that set and tell when a key expires, which is its *end*: `EXPIRE`, `TTL`,
//! `PERSIST` and their variants.
//!
//! `words` has the name of a command, then its arguments. `anywhere` lets a command run in a
//! last-writer-wins keyspace, which has no *agreement*: nothing makes a command atomic there.

use bytes::Bytes;

use super::Outcome;
use crate::Group::Keys;
use crate::errors::{self, error};
use crate::options::Keyword;
use crate::{Expiry, Key, Reply, Spec, integer};

pub(super) const COMMANDS: &[Spec] = &[
    Keys.write("expire", -3, |key, words| expire(key, words, EX))
        .anywhere(),
    Keys.write("pexpire", -3, |key, words| expire(key, words, PX))
        .anywhere(),
    Keys.write("expireat", -3, |key, words| expire(key, words, EXAT))
        .anywhere(),
    Keys.write("pexpireat", -3, |key, words| expire(key, words, PXAT))
        .anywhere(),
    Keys.read("ttl", 2, |key, _| ttl(key, EX)).anywhere(),
    Keys.read("pttl", 2, |key, _| ttl(key, PX)).anywhere(),
    Keys.read("expiretime", 2, |key, _| ttl(key, EXAT))
        .anywhere(),
    Keys.read("pexpiretime", 2, |key, _| ttl(key, PXAT))
        .anywhere(),
    Keys.write("persist", 2, persist).anywhere(),
];

/// The scales are named after the options of `SET`: `P` means milliseconds, and `AT` a Unix time.
pub(super) const EX: Scale = Scale::new(1000, true);
pub(super) const PX: Scale = Scale::new(1, true);
pub(super) const EXAT: Scale = Scale::new(1000, false);
pub(super) const PXAT: Scale = Scale::new(1, false);

/// The way in which a number states a time.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Scale {
    unit_ms: u16,
    is_relative: bool,
}

impl Scale {
    const fn new(unit_ms: u16, is_relative: bool) -> Self {
        Self {
            unit_ms,
            is_relative,
        }
    }

    fn origin_ms(self, key: &Key) -> u64 {
        if self.is_relative {
            key.context().now_ms
        } else {
            0
        }
    }

    /// Returns the expiry that a number means. A negative number means the same as 0.
    pub(super) fn expiry(self, key: &Key, command: &[u8], number: i64) -> Result<Expiry, Reply> {
        let ms = number.checked_mul(self.unit_ms.into());
        let ms = ms.filter(|ms| ms.checked_add_unsigned(self.origin_ms(key)).is_some());
        let ms = ms
            .ok_or_else(|| errors::invalid_expire_time(command))?
            .max(0) as u64;
        Ok(if self.is_relative {
            Expiry::After(ms)
        } else {
            Expiry::At(ms)
        })
    }

    /// Returns the expiry in a word of `SET` and its kin, which must be positive.
    pub(super) fn parse(self, key: &Key, command: &[u8], word: &[u8]) -> Result<Expiry, Reply> {
        match integer(word)? {
            ..=0 => Err(errors::invalid_expire_time(command)),
            number => self.expiry(key, command, number),
        }
    }
}

fn expire(key: &mut Key, words: &[Bytes], scale: Scale) -> Outcome {
    let mut nx = false;
    let mut xx = false;
    let mut gt = false;
    let mut lt = false;
    for word in &words[3..] {
        match &*Keyword::new(word) {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => {
                return Err(Reply::Error(
                    [b"ERR Unsupported option ", &word[..]].concat().into(),
                ));
            }
        }
    }

    if nx && (xx || gt || lt) {
        return Err(error(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if gt && lt {
        return Err(error(
            "ERR GT and LT options at the same time are not compatible",
        ));
    }
    if nx || xx || gt || lt {
        key.require_agreement(&words[0], " with NX, XX, GT or LT")?;
    }

    let number = integer(&words[2])?;
    let expiry = scale.expiry(key, &words[0], number)?;
    // For `GT` and `LT`, a key without an expiry counts as one that expires last.
    let is_refused = match key.expires_ms() {
        None => xx || gt,
        Some(old_ms) => {
            let new_ms =
                i128::from(scale.origin_ms(key)) + i128::from(number) * i128::from(scale.unit_ms);
            let order = new_ms.cmp(&old_ms.into());
            nx || (gt && order.is_le()) || (lt && order.is_ge())
        }
    };

    let is_set = key.exists() && !is_refused;
    if is_set {
        key.set_expiry(expiry);
    }
    Ok(Reply::count(is_set))
}

fn ttl(key: &Key, scale: Scale) -> Outcome {
    let Some(end_ms) = key.expires_ms() else {
        return Ok(Reply::Integer(if key.exists() { -1 } else { -2 }));
    };
    let ms = end_ms.saturating_sub(scale.origin_ms(key));
    let unit_ms = u64::from(scale.unit_ms);
    // Rounded to the nearest unit.
    Ok(Reply::count(ms.saturating_add(unit_ms / 2) / unit_ms))
}

fn persist(key: &mut Key, _: &[Bytes]) -> Outcome {
    let had_end = key.expires_ms().is_some();
    if key.exists() {
        key.set_expiry(Expiry::Never);
    }
    Ok(Reply::count(had_end))
}
