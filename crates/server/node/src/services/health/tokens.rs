//! Reports the access tokens that expire soon, and have no successor of the same name.
//!
//! As for a certificate, that is at most the last third of the lifetime. The record of a token lacks
//! its beginning, so the lifetime counts from when this node has learned of it. A token that the node
//! finds at its start counts as long-lived if it has more than a day left.
//!
//! The problem names no token: every caller sees problems, but only operators may list tokens.

use std::collections::BTreeMap;

use super::{HealthChecks, own};
use crate::local::problems::Kind;

const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;
const NOTICE_MAX_S: u64 = 14 * DAY_S;

/// The tokens without a successor.
#[derive(Default)]
pub(super) struct TokenExpiries {
    by_id: BTreeMap<u64, Expiry>,
    /// The version of the cluster's tokens from which `by_id` was built; `None` before the first
    /// check.
    version: Option<u64>,
}

#[derive(Clone, Copy)]
struct Expiry {
    at_s: u64,
    /// How long before that it is reported.
    notice_s: u64,
}

impl TokenExpiries {
    /// Updates the problem. O(tokens) while none changes.
    pub(super) fn check(&mut self, health: &HealthChecks) {
        if !health.keyspaces.is_known() {
            return;
        }

        let tokens = &health.metadata.tokens;
        let now_s = health.clock.machine_ms() / 1_000;
        let version = Some(tokens.version());
        if version != self.version {
            let expiry = |(id, at_s)| {
                // A known token keeps its notice time, which depends on when it was first seen.
                let new = Expiry::new(at_s, now_s, self.version.is_none());
                (id, self.by_id.get(&id).copied().unwrap_or(new))
            };
            self.by_id = tokens.without_successor().into_iter().map(expiry).collect();
            self.version = version;
        }

        health
            .problems
            .replace(Kind::Token, own(self.summary(now_s)));
    }

    fn summary(&self, now_s: u64) -> Option<String> {
        let due = self.by_id.values().filter(|expiry| expiry.is_due(now_s));
        let first_s = due.clone().map(|expiry| expiry.at_s).min()?;

        let first = match first_s.saturating_sub(now_s) {
            0 => "has expired".to_owned(),
            1..=HOUR_S => "expires within the hour".to_owned(),
            left_s if left_s <= DAY_S => {
                format!("expires within {} hours", left_s.div_ceil(HOUR_S))
            }
            left_s => format!("expires within {} days", left_s.div_ceil(DAY_S)),
        };
        Some(format!("{} in all; the first {first}", due.count()))
    }
}

impl Expiry {
    fn new(at_s: u64, now_s: u64, is_found_at_start: bool) -> Self {
        let left_s = at_s.saturating_sub(now_s);
        let notice_s = match is_found_at_start && left_s > DAY_S {
            true => NOTICE_MAX_S,
            false => NOTICE_MAX_S.min(left_s / 3),
        };
        Self { at_s, notice_s }
    }

    /// Returns whether the token is reported now. A long-lived one still is for a day after it has
    /// expired, when its clients fail. A short-lived one is meant to expire.
    fn is_due(&self, now_s: u64) -> bool {
        match now_s.checked_sub(self.at_s) {
            Some(ago_s) => ago_s < DAY_S && self.notice_s > DAY_S,
            None => self.at_s - now_s <= self.notice_s,
        }
    }
}
