//! Aligns the timers of periodic work to common *ticks*, one each second. Each timer that expires
//! alone wakes the process, and a node has two dozen of them.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use super::blocking::has_worker_threads;

const TICK: Duration = Duration::from_secs(1);

/// Waits [until the last tick](due) of `pause`.
pub(crate) fn sleep(pause: Duration) -> Sleep {
    sleep_until(due(pause))
}

/// Returns when to wake after `pause`: at the last tick within it, and so never later. The nodes of
/// a process share their ticks.
///
/// A runtime with a single thread has no ticks. Its clock may be simulated, and such a run must not
/// depend on what the process has done before.
pub(crate) fn due(pause: Duration) -> Instant {
    static FIRST_TICK: OnceLock<Instant> = OnceLock::new();

    let now = Instant::now();
    if has_worker_threads() {
        last_tick(*FIRST_TICK.get_or_init(|| now), now, pause)
    } else {
        now + pause
    }
}

fn last_tick(first_tick: Instant, now: Instant, pause: Duration) -> Instant {
    let end = now + pause;
    if pause < TICK {
        return end;
    }

    let beyond = (end - first_tick).as_nanos() % TICK.as_nanos();
    end - Duration::from_nanos_u128(beyond)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn loops_that_begin_at_any_time_share_one_wakeup_a_second() {
        let first_tick = Instant::now();
        let mut wakeups = BTreeSet::new();

        for (begin, pause) in (0..20).zip([TICK, 5 * TICK, 2_500 * MS].into_iter().cycle()) {
            let mut now = first_tick + begin * 47 * MS;
            while now < first_tick + 60 * TICK {
                let due = last_tick(first_tick, now, pause);
                assert!(now < due && due <= now + pause && now + pause < due + TICK);
                wakeups.insert(due);
                now = due + begin * MS;
            }
        }
        assert_eq!(wakeups.range(..=first_tick + 60 * TICK).count(), 60);
    }

    #[test]
    fn a_short_pause_keeps_its_length() {
        let first_tick = Instant::now();
        let now = first_tick + 900 * MS;
        assert_eq!(last_tick(first_tick, now, 200 * MS), now + 200 * MS);
    }
}
