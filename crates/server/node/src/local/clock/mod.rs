//! The time of day: the clock of the machine, corrected by those of the other members.
//!
//! Writes and the hiding of expired values use the present estimate. What cannot be undone waits
//! for a *confirmed* time, on which most clocks agree: the deletion of expired values and of
//! tombstones, and the expiry of hints.
//!
//! A *leap* is a step of the time by more than a second. No time is confirmed for a while after
//! one. `planted::is` enables a deliberate bug, in tests only.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::WallClock;
use dynamokv_gossip::{ClockCheck, ClusterTime, GossipHandle};
use dynamokv_storage::planted;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::NodeConfig;

/// Greatest difference between clocks that are right, whatever the settings allow.
const SKEW_MAX: Duration = Duration::from_secs(600);
/// A greater step of the time is a leap, and a greater correction or uncertainty is reported.
const NOTABLE: Duration = Duration::from_secs(1);
/// After a longer stop, a node cannot rule out that its clock has leapt. It saves the time each minute.
const LONG_STOP: Duration = Duration::from_secs(180);
/// Time after a leap or a long stop in which nothing is deleted. Half of the grace time of
/// tombstones applies instead if that is shorter.
const HOLD: Duration = Duration::from_secs(120);
/// Requests share one comparison of the clocks for this long.
const SHARED_FOR_MS: u64 = 50;

/// Returns by how much wall clocks may differ: half of the time by which the grace time of
/// tombstones exceeds the greatest age of hints, and 10 minutes at most. Two clocks that agree with
/// a third one then differ by less than the whole.
pub(crate) fn skew_max(config: &NodeConfig) -> Duration {
    let spare_s = config
        .tombstone_grace_s
        .saturating_sub(config.hint_age_max_s);
    SKEW_MAX.min(Duration::from_secs(spare_s) / 2)
}

/// This node's wall clock, and what gossip knows of the others'. Most methods lock gossip.
#[derive(Clone)]
pub(crate) struct Clock {
    machine: WallClock,
    gossip: GossipHandle,
    skew_max: Duration,
    hold: Duration,
    history: Arc<Mutex<History>>,
}

/// What a time rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Basis {
    /// Most of the known clocks agree, or the node is the only member.
    Majority,
    /// They did earlier, and the node counts on from then.
    Kept,
    /// The node has heard no other member since its start.
    Unheard,
    /// Since the start, the known clocks have differed too much to tell which are right.
    Disputed,
}

/// The time of day at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) time: ClusterTime,
    pub(crate) basis: Basis,
    machine_ms: u64,
    at: Instant,
}

impl Reading {
    /// Milliseconds that are added to the clock of the machine.
    pub(crate) fn correction_ms(&self) -> i64 {
        self.time.now_ms.wrapping_sub(self.machine_ms) as i64
    }

    /// The earliest and the latest time, if the clock was compared with others.
    pub(crate) fn compared_bounds_ms(&self) -> Option<(u64, u64)> {
        let is_compared = matches!(self.basis, Basis::Majority | Basis::Kept);
        is_compared.then_some((self.time.earliest_ms, self.time.latest_ms))
    }

    fn is_corrected(&self) -> bool {
        Duration::from_millis(self.correction_ms().unsigned_abs()) > NOTABLE
    }

    fn age_ms(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.at).as_millis() as u64
    }
}

#[derive(Default)]
struct History {
    /// The last reading of a majority.
    agreed: Option<Reading>,
    /// Whether the clocks were disputed after that reading.
    is_outdated: bool,
    /// When the last leap or long stop was noticed.
    leapt: Option<Instant>,
}

impl Clock {
    pub(crate) fn new(config: &NodeConfig, machine: WallClock, gossip: GossipHandle) -> Self {
        Self {
            machine,
            gossip,
            skew_max: skew_max(config),
            hold: HOLD.min(config.tombstone_grace() / 2),
            history: Arc::default(),
        }
    }

    /// The uncorrected time in milliseconds since the Unix epoch, for what is compared with the
    /// clock of the machine: at the next start, by the command line, or by the check of a token.
    pub(crate) fn machine_ms(&self) -> u64 {
        (self.machine)()
    }

    /// The corrected time in milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.read().time.now_ms
    }

    /// Returns a clock for other crates. `of` selects what it shows, such as the estimate or its
    /// upper bound.
    pub(crate) fn hand(&self, of: fn(ClusterTime) -> u64) -> WallClock {
        let clock = self.clone();
        Arc::new(move || of(clock.read().time))
    }

    /// Returns a time that has certainly come, if most clocks confirm it and it has not just leapt.
    /// Ages are measured only between such times: a date from a clock that was far behind would
    /// look very old as soon as that clock is corrected.
    pub(crate) fn confirmed_ms(&self) -> Option<u64> {
        self.confirm(&self.read())
    }

    /// As [`confirmed_ms`](Self::confirmed_ms), of a reading that was just taken.
    pub(crate) fn confirm(&self, &Reading { time, basis, .. }: &Reading) -> Option<u64> {
        let leapt = self.history.lock().leapt;
        let is_held = leapt.is_some_and(|at| at.elapsed() < self.hold);
        let is_held = is_held && !planted::is("leap-trusted");
        let is_agreed = basis == Basis::Majority && time.uncertainty() <= self.skew_max;
        (is_agreed && !is_held).then_some(time.earliest_ms)
    }

    /// Returns the present time with its bounds.
    pub(crate) fn read(&self) -> Reading {
        let mut history = self.history.lock();
        let machine_ms = self.machine_ms();
        let at = Instant::now();

        let reading = |time, basis| Reading {
            time,
            basis,
            machine_ms,
            at,
        };

        // Reuse a recent reading, unless the clock of the machine has jumped since.
        if let Some(last) = history.agreed.filter(|_| !history.is_outdated)
            && let Some(since_ms) = machine_ms.checked_sub(last.machine_ms)
            && since_ms < SHARED_FOR_MS
            && since_ms.abs_diff(last.age_ms(at)) <= 1
        {
            let mut time = last.time.after(since_ms);
            // The other clocks reach their next millisecond at other moments than this one.
            let rounding_ms = u64::from(time.heard > 1);
            time.earliest_ms = time.earliest_ms.saturating_sub(rounding_ms);
            time.latest_ms = time.latest_ms.saturating_add(rounding_ms);
            return reading(time, Basis::Majority);
        }

        // Compare with the clocks of the other members.
        let (mut time, is_alone) = self.gossip.with(|gossip| {
            let members = gossip
                .ring_state()
                .map(|ring_state| ring_state.current.members.len());
            let time = gossip.cluster_time(at.into_std(), machine_ms);
            (time, members == Some(1))
        });
        if planted::is("clock-not-corrected") {
            time.now_ms = machine_ms;
            time.earliest_ms = machine_ms;
            time.latest_ms = machine_ms;
        }
        if planted::is("uncertainty-ignored") {
            time.earliest_ms = time.now_ms;
            time.latest_ms = time.now_ms;
        }

        // Decide what the time rests on. Only the reading of a majority is kept for later.
        history.is_outdated = true;
        // `heard` includes this node's own clock.
        if time.heard == 1 && !is_alone {
            return reading(time, Basis::Unheard);
        }
        if time.uncertainty() > SKEW_MAX {
            return match history.agreed {
                Some(last) => reading(last.time.after(last.age_ms(at)), Basis::Kept),
                None => reading(time, Basis::Disputed),
            };
        }

        let agreed = reading(time, Basis::Majority);
        self.adopt(&mut history, agreed);
        agreed
    }

    /// Keeps a reading of the majority. Holds deletions back if the time has leapt since the last
    /// one, or was long unchecked.
    fn adopt(&self, history: &mut History, new: Reading) {
        let last = history.agreed.replace(new);
        history.is_outdated = false;
        let correction_ms = new.correction_ms();
        match (
            last.is_some_and(|last| last.is_corrected()),
            new.is_corrected(),
        ) {
            (false, true) => tracing::warn!(correction_ms, "clock corrected by other members"),
            (true, false) => tracing::info!("clock needs no correction"),
            _ => {}
        }
        let Some(last) = last else {
            return;
        };
        let expected_ms = last.time.now_ms.saturating_add(last.age_ms(new.at));
        let by_ms = new.time.now_ms.wrapping_sub(expected_ms) as i64;
        if Duration::from_millis(by_ms.unsigned_abs()) > NOTABLE {
            tracing::warn!(by_ms, waits = ?self.hold, "clock leapt, deletion waits");
            history.leapt = Some(new.at);
        } else {
            self.hold_if_long(history, new.at - last.at);
        }
    }

    /// Notes for how long the node did not run before its start, by the clock of the machine.
    pub(crate) fn note_stop(&self, stopped: Duration) {
        self.hold_if_long(&mut self.history.lock(), stopped);
    }

    fn hold_if_long(&self, history: &mut History, gap: Duration) {
        if gap > LONG_STOP {
            tracing::warn!(?gap, waits = ?self.hold, "clock long unchecked, deletion waits");
            history.leapt = Some(Instant::now());
        }
    }

    /// Compares the clock of the machine with those in the messages of members. This also works for
    /// a node that the members refuse, since it still gets their messages.
    pub(crate) fn check(&self) -> ClockCheck {
        let ms = self.machine_ms();
        let now = Instant::now().into_std();
        self.gossip
            .with(|gossip| gossip.check_clock(now, ms, self.skew_max))
    }

    /// Passes the clock of the machine to gossip, and looks for a leap.
    pub(crate) fn publish(&self) {
        self.gossip.with(|gossip| {
            let ms = self.machine_ms();
            gossip.set_wall_clock(Instant::now().into_std(), ms);
        });
        self.read();
    }

    /// Describes how the clock of the machine differs from the others; `None` if it does not.
    pub(crate) fn disagreement(&self) -> Option<String> {
        let apart = |ahead_ms: i64| {
            let by = Duration::from_millis(ahead_ms.unsigned_abs());
            let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
            format!("it is {by:?} {side} the others'")
        };
        let reading = self.read();
        let check = self.check();
        if reading.is_corrected() && reading.basis != Basis::Disputed {
            let apart = apart(reading.correction_ms().saturating_neg());
            return Some(format!("{apart}, and the node corrects it"));
        }
        let apart = apart(check.ahead_ms);
        let agreeing = check.agreeing;
        let heard = check.heard;
        (!check.agrees()).then(|| {
            format!("{apart}, and agrees with {agreeing} of {heard} members, including this one")
        })
    }

    /// Describes why values may not expire on time; `None` if they do.
    pub(crate) fn doubt(&self) -> Option<String> {
        let Reading { time, basis, .. } = self.read();
        let uncertainty = time.uncertainty();
        let disputed = "no majority of the clocks agrees";
        match basis {
            Basis::Majority if uncertainty <= NOTABLE => None,
            Basis::Majority => Some(format!("most clocks agree only within {uncertainty:?}")),
            Basis::Kept => Some(format!(
                "{disputed}; the node keeps its own time, and deletes nothing"
            )),
            Basis::Unheard => Some("no other member's clock is known; nothing is deleted".into()),
            Basis::Disputed => Some(format!("{disputed}; requests for such values are refused")),
        }
    }
}
