//! When the ttl of a value is over. That is final, so it must never be early.

use dynamokv_storage::planted::{self, Bug};
use prost::Message;

use crate::Register;

/// What a proposer knows of the time. Times of day are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Now {
    /// The likeliest time of day.
    pub ms: u64,
    /// The earliest and the latest that it may be; `None` if the clock was compared with no other.
    pub bounds_ms: Option<(u64, u64)>,
    /// A time of day that has certainly come; `None` while the time is in doubt.
    pub confirmed_ms: Option<u64>,
    /// A random number of this process.
    pub process: u64,
    /// Microseconds on the monotonic clock of this process.
    pub monotonic_us: u64,
    /// For how long a register keeps an answer.
    pub window_ms: u64,
}

impl Now {
    /// By so much the clocks of two nodes may be off without their notice.
    pub const SKEW_MS: u64 = 1_000;

    /// Returns the time up to which answers may be forgotten. A young process forgets none: the
    /// time may have leapt just before its start.
    pub fn forgettable_ms(&self) -> Option<u64> {
        let is_old = self.monotonic_us / 1_000 >= self.kept_ms();
        self.confirmed_ms
            .filter(|_| is_old)?
            .checked_sub(self.kept_ms())
    }

    /// For how long an answer really stays: a repeat seems younger by the time of its way, which
    /// may take another window.
    pub(crate) fn kept_ms(&self) -> u64 {
        self.window_ms.saturating_mul(2)
    }
}

/// The ttl of a value, on the monotonic clock of the process that has granted it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Lease {
    #[prost(fixed64, tag = "1")]
    process: u64,
    #[prost(uint64, tag = "2")]
    began_us: u64,
    #[prost(uint64, tag = "3")]
    ttl_ms: u64,
}

impl Lease {
    pub(crate) fn grant(ttl_ms: u64, now: &Now) -> Self {
        Self {
            process: now.process,
            began_us: now.monotonic_us,
            ttl_ms,
        }
    }
}

/// Since when this process has known the lease of a key. A whole ttl later it is over, whatever the
/// time of day is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watch(Option<(Lease, u64)>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Term {
    Running,
    Over,
    InDoubt,
}

impl Watch {
    pub(crate) fn term(&mut self, expires_ms: u64, lease: Option<Lease>, now: &Now) -> Term {
        if planted::is(Bug::LeaseEndedByClock) && now.ms >= expires_ms {
            return Term::Over;
        }
        if let Some(lease) = lease {
            let is_own = lease.process == now.process;
            let began_us = match self.0 {
                _ if is_own => lease.began_us,
                Some((known, since_us)) if known == lease => since_us,
                _ => self.0.insert((lease, now.monotonic_us)).1,
            };
            if now.monotonic_us.saturating_sub(began_us) > lease.ttl_ms.saturating_mul(1_000) {
                return Term::Over;
            } else if is_own {
                return Term::Running;
            }
        }
        match (now.confirmed_ms, now.bounds_ms) {
            (Some(ms), _) if ms >= expires_ms.saturating_add(Now::SKEW_MS) => Term::Over,
            (Some(_), _) => Term::Running,
            (None, Some((earliest_ms, _))) if earliest_ms < expires_ms => Term::Running,
            (None, _) => Term::InDoubt,
        }
    }
}

impl Register {
    /// Returns whether the ttl may be over, so that a reader must ask for a [`Round`](crate::Round).
    pub fn may_have_expired(&self, now: impl FnOnce() -> Now) -> bool {
        self.expires_ms.is_some_and(|expires_ms| {
            let now = now();
            now.bounds_ms.is_none_or(|(_, latest)| latest >= expires_ms)
                || Watch::default().term(expires_ms, self.lease(), &now) != Term::Running
        })
    }
}
