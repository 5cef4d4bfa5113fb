//! Turns the counts of requests into the samples of the last hour, and into recent rates.
//!
//! A *sample* is the traffic of one period of 5 s. Recent rates are moving averages: the counts of
//! earlier periods *fade*, or lose weight, with each period.

use std::collections::{BTreeMap, VecDeque};

use dynamokv_rpc::pb;
use tokio::time::Instant;

use crate::local::metrics::{Counts, Requests};

/// Samples end at multiples of this, so that those of all nodes can be added.
const PERIOD_MS: u64 = 5_000;
const SAMPLES_MAX: usize = 720;
/// The weight that a request keeps in the recent rates with each period: half after 15 s.
const FADE: f64 = 0.8;

#[derive(Default)]
pub(crate) struct History {
    samples: VecDeque<pb::Sample>,
    /// When this period began, and its number.
    period: Option<(Instant, u64)>,
    /// By keyspace: the counts at that time, and the faded ones of the periods before.
    keyspaces: BTreeMap<String, (Counts, Counts)>,
    /// The faded length of those periods.
    seconds: f64,
}

impl History {
    /// Ends the period if its time is over.
    pub(super) fn tick(&mut self, requests: &Requests, hints: u64, now: Instant, now_ms: u64) {
        let number = now_ms / PERIOD_MS;
        let (began, last) = *self.period.get_or_insert((now, number));
        if last == number || now == began {
            return;
        }

        let seconds = (now - began).as_secs_f64();
        let mut sum = Counts::default();
        for (name, counts) in requests.traffic.counts() {
            let (before, faded) = self.keyspaces.entry(name.to_owned()).or_default();
            // `a.plus(factor, b)` is `a + factor * b`, so this is the growth in the period.
            let new = counts.plus(-1.0, *before);
            *before = counts;
            *faded = Counts::default().plus(FADE, faded.plus(1.0, new));
            sum = sum.plus(1.0, new);
        }

        requests.hottest.fade(FADE);
        self.period = Some((now, number));
        self.seconds = (self.seconds + seconds) * FADE;
        if self.samples.len() >= SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(pb::Sample {
            time_ms: number * PERIOD_MS,
            traffic: Some(sum.per(seconds)),
            hints,
        });
    }

    pub(crate) fn samples_after(&self, time_ms: u64) -> Vec<pb::Sample> {
        let later = self
            .samples
            .iter()
            .filter(|sample| sample.time_ms > time_ms);
        later.cloned().collect()
    }

    /// Returns the recent rates of each keyspace that has had requests.
    pub(crate) fn rates(&self, requests: &Requests, now: Instant) -> BTreeMap<String, pb::Traffic> {
        let used = requests.traffic.counts();
        let used = used.filter(|(_, counts)| *counts != Counts::default());
        let rates = used.map(|(name, counts)| {
            let (before, faded) = self.keyspaces.get(name).copied().unwrap_or_default();
            let recent = faded.plus(1.0, counts.plus(-1.0, before));
            (name.to_owned(), recent.per(self.recent_seconds(now)))
        });
        rates.collect()
    }

    /// The time that recent counts stand for.
    pub(crate) fn recent_seconds(&self, now: Instant) -> f64 {
        let open = self.period.map(|(began, _)| (now - began).as_secs_f64());
        (self.seconds + open.unwrap_or(0.0)).max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dynamokv_api::Method;
    use dynamokv_coordinator::Error;

    use super::*;

    #[test]
    fn a_steady_load_has_its_rate_in_an_hour_of_samples_and_fades_after_its_end() {
        let requests = Requests::default();
        let mut history = History::default();
        let start = Instant::now();
        let label = requests.traffic.label("carts", true);
        let outcome = Err(Error::NotMember.into());
        let at = |second| start + Duration::from_secs(second);
        for second in 0..4_002 {
            history.tick(&requests, 0, at(second), second * 1_000);
            (0..7).for_each(|_| {
                requests
                    .traffic
                    .note(label, Method::Get, &outcome, Duration::ZERO)
            });
        }
        let samples = history.samples_after(0);
        assert_eq!((samples.len(), samples[0].time_ms), (720, 405_000));
        assert!(
            samples
                .iter()
                .all(|sample| sample.traffic.as_ref().unwrap().reads == 7.0)
        );
        assert!((history.rates(&requests, at(4_002))["carts"].reads - 7.0).abs() < 1e-6);
        (4_002..4_100).for_each(|second| history.tick(&requests, 0, at(second), second * 1_000));
        assert!(history.rates(&requests, at(4_100))["carts"].reads < 0.2);
    }
}
