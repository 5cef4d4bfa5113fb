//! No rival gets a key, and no renewal is refused, before the ttl has passed in true time since the
//! holder sent its request.
//!
//! One case is excused, because a node that starts cannot notice that most clocks have just leapt:
//! see [`Leaps::may_be_missed`].

use std::time::Duration;

pub(crate) const NAME: &str = "leases_last";

/// What a holder was told.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease {
    /// The version that granted it.
    pub(crate) version: u64,
    /// When the first attempt was sent.
    pub(crate) sent: Duration,
    /// When the answer came.
    pub(crate) granted: Duration,
    /// The end of the last ttl that was confirmed, or the sending of the release.
    pub(crate) until: Duration,
    /// When a renewal was refused.
    pub(crate) lost: Option<Duration>,
}

/// When most clocks leapt, and when nodes started.
#[derive(Debug, Default)]
pub(crate) struct Leaps {
    leaps: Vec<Duration>,
    starts: Vec<Duration>,
}

impl Leaps {
    pub(crate) fn note_start(&mut self, now: Duration) {
        self.starts.push(now);
    }

    /// Notes that a clock has jumped, after which the nodes' clocks are off by `skews_ms`.
    pub(crate) fn note_jump(&mut self, now: Duration, skews_ms: &[i64]) {
        let is_wrong = |skew_ms: &&i64| skew_ms.abs() > SKEW_MAX_MS;
        if 2 * skews_ms.iter().filter(is_wrong).count() >= skews_ms.len() {
            self.leaps.push(now);
        }
    }

    /// Returns whether a jump left at least half of the clocks wrong, between 2 minutes before
    /// `from` and `to`, and a node started after it, or too shortly before to compare the clocks.
    fn may_be_missed(&self, from: Duration, to: Duration) -> bool {
        let is_missed = |leap: Duration| {
            let mut starts = self.starts.iter();
            starts.any(|start| *start + COMPARED >= leap && *start <= to)
        };
        let mut leaps = self.leaps.iter();
        leaps.any(|leap| *leap + HOLD >= from && *leap <= to && is_missed(*leap))
    }
}

/// Returns how many of the leases of one key have ended early with an excuse.
pub(crate) fn check(leases: &[Lease], leaps: &Leaps) -> Result<u64, String> {
    let mut excused = 0;
    for lease in leases {
        let rivals = leases.iter().filter(|rival| rival.version > lease.version);
        let ended = rivals.map(|rival| rival.granted).chain(lease.lost).min();
        match ended.filter(|ended| *ended < lease.until) {
            Some(ended) if leaps.may_be_missed(lease.sent, ended) => excused += 1,
            Some(ended) => return Err(format!("{lease:?} has ended by {ended:?}")),
            None => {}
        }
    }
    Ok(excused)
}

/// By how much a clock may be off and still be right.
const SKEW_MAX_MS: i64 = 1_000;
/// For how long a node that has noticed a leap ends no lease by the clock.
const HOLD: Duration = Duration::from_secs(120);
/// Time in which a node that has started measures the clocks.
const COMPARED: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// A lease of 5 s.
    fn lease(version: u64, sent_s: u64) -> Lease {
        let sent = Duration::from_secs(sent_s);
        Lease {
            version,
            sent,
            granted: sent,
            until: sent + Duration::from_secs(5),
            lost: None,
        }
    }

    #[test]
    fn a_lease_lasts_for_its_ttl() {
        let calm = Leaps::default();
        assert_eq!(check(&[lease(1, 0), lease(2, 5)], &calm), Ok(0));
        assert!(check(&[lease(1, 0), lease(2, 4)], &calm).is_err());
        let lost = Some(Duration::from_secs(4));
        assert!(
            check(
                &[Lease {
                    lost,
                    ..lease(1, 0)
                }],
                &calm
            )
            .is_err()
        );
    }

    #[test]
    fn only_a_start_during_a_leap_of_most_clocks_is_an_excuse() {
        let is_excused = |skews_ms: &[i64], leap_s, start_s| {
            let mut leaps = Leaps::default();
            leaps.note_jump(Duration::from_secs(leap_s), skews_ms);
            leaps.note_start(Duration::from_secs(start_s));
            check(&[lease(1, 200), lease(2, 204)], &leaps) == Ok(1)
        };
        let most = [9_000, 9_000, 0];
        let one = [9_000, 0, 0];
        assert!(is_excused(&most, 201, 202));
        assert!(!is_excused(&one, 201, 202));
        assert!(!is_excused(&most, 201, 190));
        assert!(!is_excused(&most, 201, 205));
        assert!(!is_excused(&most, 10, 202));
    }
}
