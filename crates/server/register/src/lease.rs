//! Decides when the ttl of a value is over. A ttl is a *lease*: a client may hold a lock by it.
//!
//! - The process that has granted the lease counts the ttl on its monotonic clock.
//! - Any other process ends it when the confirmed time of day is [`Now::SKEW_MS`] past the expiry,
//!   or a whole ttl after it first saw the lease, whichever comes first.
//!
//! Invariant: a lease may end late, but never early, or two clients would hold one lock.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use dynamokv_storage::planted;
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
    /// The idempotency window: for how long a caller may retry a write.
    pub window_ms: u64,
}

impl Now {
    /// Greatest difference between the clocks of two nodes that may go unnoticed.
    pub const SKEW_MS: u64 = 1_000;

    /// Returns the time up to which answers may be forgotten. A process that has run for less than
    /// two windows forgets none: the clock may have leapt ahead just before its start.
    pub fn forgettable_ms(&self) -> Option<u64> {
        let is_old = self.monotonic_us / 1_000 >= self.kept_ms();
        self.confirmed_ms
            .filter(|_| is_old)?
            .checked_sub(self.kept_ms())
    }

    /// Returns for how long an answer is kept: a retry may be sent for one window, and be on its
    /// way for another.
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

/// Remembers since when this process has known the lease of a key. A whole ttl later the lease is
/// over, whatever the time of day is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watch(Option<Sighting>);

/// When this process first saw the lease of another one, on its own monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    lease: Lease,
    at_us: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseState {
    Running,
    Over,
    /// The lease may be over, but the time of day is not confirmed.
    InDoubt,
}

impl Watch {
    /// Returns the state of a value's lease. A value from a register that is not packed (see
    /// `content`) has no `lease`, and ends only by the time of day.
    pub(crate) fn lease_state(
        &mut self,
        expires_ms: u64,
        lease: Option<Lease>,
        now: &Now,
    ) -> LeaseState {
        if planted::is("lease-ended-by-clock") && now.ms >= expires_ms {
            return LeaseState::Over;
        }

        // Judge by the monotonic clock, which cannot leap.
        if let Some(lease) = lease {
            let is_own = lease.process == now.process;
            let began_us = match self.0 {
                _ if is_own => lease.began_us,
                Some(first) if first.lease == lease => first.at_us,
                _ => {
                    let at_us = now.monotonic_us;
                    self.0 = Some(Sighting { lease, at_us });
                    at_us
                }
            };
            if now.monotonic_us.saturating_sub(began_us) > lease.ttl_ms.saturating_mul(1_000) {
                return LeaseState::Over;
            } else if is_own {
                return LeaseState::Running;
            }
        }

        // Judge by the time of day.
        match (now.confirmed_ms, now.bounds_ms) {
            (Some(ms), _) if ms >= expires_ms.saturating_add(Now::SKEW_MS) => LeaseState::Over,
            (Some(_), _) => LeaseState::Running,
            (None, Some((earliest_ms, _))) if earliest_ms < expires_ms => LeaseState::Running,
            (None, _) => LeaseState::InDoubt,
        }
    }
}

impl Register {
    /// Returns whether the ttl may be over, so that a reader must ask for a [`Round`](crate::Round).
    pub fn may_have_expired(&self, now: impl FnOnce() -> Now) -> bool {
        self.expires_ms.is_some_and(|expires_ms| {
            let now = now();
            now.bounds_ms.is_none_or(|(_, latest)| latest >= expires_ms)
                || Watch::default().lease_state(expires_ms, self.lease(), &now)
                    != LeaseState::Running
        })
    }
}
