//! The register function that adds to a number. The proposer runs it on the present value, so
//! concurrent increments are not lost.

use std::ops::RangeInclusive;

use bytes::Bytes;
use prost::Message;

use super::{Effect, Function, Ttl, refuse};
use crate::{Register, Verdict};

/// Adds to a number in decimal text, and answers the result. A key without a value counts as 0.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Increment {
    #[prost(sint64, tag = "1")]
    by: i64,
    #[prost(sint64, tag = "2")]
    min: i64,
    #[prost(sint64, tag = "3")]
    max: i64,
    #[prost(uint64, tag = "4")]
    ttl_ms: u64,
}

impl Increment {
    /// Creates an increment that refuses to lower the number below `bounds`, or to raise it above
    /// them. Only a new key gets the ttl; 0 means never.
    pub fn new(by: i64, bounds: RangeInclusive<i64>, ttl_ms: u64) -> Self {
        let (min, max) = bounds.into_inner();
        Self {
            by,
            min,
            max,
            ttl_ms,
        }
    }

    /// Reads a value or an answer. White space around it, such as the end of a line, is allowed.
    pub fn parse(text: &[u8]) -> Option<i64> {
        str::from_utf8(text.trim_ascii()).ok()?.parse().ok()
    }
}

impl Function for Increment {
    const NAME: &'static str = "increment";

    fn apply(&self, found: &Register) -> Effect {
        let Some(present) = found.body.as_deref().map_or(Some(0), Self::parse) else {
            return refuse(Verdict::NotANumber);
        };

        let sum = present.checked_add(self.by);
        // A number that is already beyond a bound, as after a limit was lowered, may move towards
        // it. Otherwise it would be stuck there.
        let allowed = self.min.min(present)..=self.max.max(present);
        let Some(sum) = sum.filter(|sum| allowed.contains(sum)) else {
            return Effect::Refuse(Verdict::OutOfBounds, present.to_string().into());
        };

        let (content_type, ttl) = match found.body {
            Some(_) => (found.content_type.clone(), Ttl::Keep),
            None => (Some("text/plain".to_owned()), Ttl::of(self.ttl_ms)),
        };
        let answer = Bytes::from(sum.to_string());
        Effect::Write {
            body: Some(answer.clone()),
            content_type,
            ttl,
            answer,
        }
    }
}
