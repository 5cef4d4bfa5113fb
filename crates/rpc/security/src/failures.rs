//! Limits how fast an address can try certificates and tokens.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Counts failed attempts by address. Beyond some, each further one has to wait. A success forgets
/// the failures, so a wrong client delays no other one at the same address for long.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<BTreeMap<IpAddr, Recent>>);

#[derive(Debug)]
struct Recent {
    count: u32,
    last: Instant,
}

impl Failures {
    pub(crate) fn record(&self, address: IpAddr) {
        let mut known = self.0.lock();
        let now = Instant::now();
        // The table is bounded: old failures make room, or else any one address does.
        if known.len() >= ADDRESSES_MAX && !known.contains_key(&address) {
            known.retain(|_, recent| now - recent.last < FORGET_AFTER);
            if known.len() >= ADDRESSES_MAX {
                known.pop_first();
            }
        }
        let recent = known.entry(address).or_insert(Recent {
            count: 0,
            last: now,
        });
        if now - recent.last >= FORGET_AFTER {
            recent.count = 0;
        }
        recent.count = recent.count.saturating_add(1);
        recent.last = now;
    }

    pub(crate) fn forget(&self, address: IpAddr) {
        let mut known = self.0.lock();
        if !known.is_empty() {
            known.remove(&address);
        }
    }

    /// Returns how long the next attempt has to wait.
    pub(crate) fn delay(&self, address: IpAddr) -> Option<Duration> {
        let known = self.0.lock();
        let recent = known.get(&address)?;
        let is_limited = recent.count >= FREE && recent.last.elapsed() < FORGET_AFTER;
        is_limited.then_some(DELAY)
    }
}

/// Failures in a row without a delay.
const FREE: u32 = 20;
/// Shorter than the time in which clients give up a connection: a good one at the same address must
/// get through.
const DELAY: Duration = Duration::from_millis(200);
const FORGET_AFTER: Duration = Duration::from_secs(60);
const ADDRESSES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_that_only_fails_has_to_wait() {
        let failures = Failures::default();
        let address = |last| IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
        for _ in 0..FREE {
            assert_eq!(failures.delay(address(1)), None);
            failures.record(address(1));
        }
        assert_eq!(failures.delay(address(1)), Some(DELAY));
        assert_eq!(failures.delay(address(2)), None);
        tokio::time::advance(FORGET_AFTER).await;
        assert_eq!(failures.delay(address(1)), None);
        for _ in 0..FREE {
            failures.record(address(1));
        }
        assert_eq!(failures.delay(address(1)), Some(DELAY));
        failures.forget(address(1));
        assert_eq!(failures.delay(address(1)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_bounded() {
        let failures = Failures::default();
        for number in 0..ADDRESSES_MAX as u32 + 100 {
            failures.record(Ipv4Addr::from(number).into());
        }
        assert_eq!(failures.0.lock().len(), ADDRESSES_MAX);
    }
}
