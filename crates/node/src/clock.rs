//! Compares this node's wall clock with those of the other members. While it differs from most of
//! them, nothing expires: neither hints nor tombstones.

use std::time::Duration;

use dynamokv_coordinator::WallClock;
use dynamokv_gossip::{ClockCheck, GossipHandle};
use tokio::time::Instant;

use crate::NodeConfig;

/// Greatest difference between clocks that are right, whatever the settings allow.
const SKEW_MAX: Duration = Duration::from_secs(600);

/// Returns by how much wall clocks may differ: half of the time by which the grace time of
/// tombstones exceeds the greatest age of hints, and 10 minutes at most. Two clocks that agree with
/// a third one then differ by less than the whole.
pub(crate) fn skew_max(config: &NodeConfig) -> Duration {
    let spare_s = config
        .tombstone_grace_s
        .saturating_sub(config.hint_age_max_s);
    SKEW_MAX.min(Duration::from_secs(spare_s) / 2)
}

/// This node's wall clock, and what gossip knows of the others'.
#[derive(Clone)]
pub(crate) struct Clock {
    wall: WallClock,
    gossip: GossipHandle,
    skew_max: Duration,
}

impl Clock {
    pub(crate) fn new(config: &NodeConfig, wall: WallClock, gossip: GossipHandle) -> Self {
        Self {
            wall,
            gossip,
            skew_max: skew_max(config),
        }
    }

    /// What it says, right or wrong, in milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        (self.wall)()
    }

    /// How it stands now.
    pub(crate) fn check(&self) -> ClockCheck {
        self.check_within(self.skew_max)
    }

    /// How it stands now, if it may differ from the others by `permitted`.
    pub(crate) fn check_within(&self, permitted: Duration) -> ClockCheck {
        self.compare(self.now_ms(), permitted)
    }

    /// What it says, if the others' confirm that. Ages are counted between such times alone: what a wrong clock has dated
    /// back would be very old as soon as the clock is right.
    pub(crate) fn confirmed_ms(&self) -> Option<u64> {
        self.confirmed_within(self.skew_max)
    }

    /// What it says, if it differs from most others by at most `permitted`.
    pub(crate) fn confirmed_within(&self, permitted: Duration) -> Option<u64> {
        let ms = self.now_ms();
        let check = self.compare(ms, permitted);
        let is_alone = || {
            self.gossip.with(|gossip| {
                let facts = gossip.facts();
                facts.is_some_and(|facts| facts.current.members.len() == 1)
            })
        };
        (check.agrees() && (check.heard > 1 || is_alone())).then_some(ms)
    }

    /// Passes the time of day to gossip.
    pub(crate) fn publish(&self) {
        let (now, ms) = (Instant::now().into_std(), self.now_ms());
        self.gossip.with(|gossip| gossip.set_wall_clock(now, ms));
    }

    fn compare(&self, ms: u64, permitted: Duration) -> ClockCheck {
        let now = Instant::now().into_std();
        self.gossip
            .with(|gossip| gossip.check_clock(now, ms, permitted))
    }
}

/// Waits until `at`, or for ever.
pub(crate) async fn sleep_until(at: Option<std::time::Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Describes how the clock differs from the others; `None` if it does not.
pub(crate) fn disagreement(check: &ClockCheck) -> Option<String> {
    let ClockCheck {
        heard,
        agreeing,
        ahead_ms,
    } = check;
    let by = Duration::from_millis(ahead_ms.unsigned_abs());
    let side = if *ahead_ms < 0 { "behind" } else { "ahead of" };
    (!check.agrees()).then(|| {
        format!(
            "it is {by:?} {side} the others', and agrees with {agreeing} of {heard} members, including this one"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_may_differ_by_half_of_the_spare_time_and_by_ten_minutes_at_most() {
        let skew = |hint_age_max_s, tombstone_grace_s| {
            skew_max(&NodeConfig {
                hint_age_max_s,
                tombstone_grace_s,
                ..NodeConfig::default()
            })
        };
        assert_eq!(skew_max(&NodeConfig::default()), SKEW_MAX);
        assert_eq!(skew(6, 12), Duration::from_secs(3));
        assert_eq!(skew(1, 2), Duration::from_millis(500));
    }
}
