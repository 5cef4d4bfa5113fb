//! Counts requests by keyspace, and tells their recent rates.

use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{array, fmt};

use dynamokv_api::{Method, Outcome, Reason};
use dynamokv_rpc::pb;
use dynamokv_serve::metrics::{Buckets, Page};
use dynamokv_storage::Keyspace;
use prometheus_client::metrics::counter::Counter;
use xxhash_rust::xxh3::xxh3_64;

use super::catalogue as metric;

/// Keyspaces that get a label. Clients choose the names, so there must be a bound.
const LABELS_MAX: usize = 100;
/// The label of all others.
const OTHERS: &str = "*";
/// Size of the hash table: far more than the labels, so that a search soon meets an empty slot.
const SLOTS: usize = 255;

/// The counters of all keyspaces. Finding those of a request takes no lock.
#[derive(Debug)]
pub(crate) struct Traffic {
    /// A hash table that only grows.
    slots: [OnceLock<Box<Row>>; SLOTS],
    labels: AtomicUsize,
    others: Row,
}

/// Names the counters of a keyspace by their index in the hash table. `SLOTS` stands for all
/// others.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Label(u8);

#[derive(Debug)]
struct Row {
    name: Box<str>,
    reads: Counter,
    writes: Counter,
    errors: Counter,
    micros: Buckets,
}

impl Row {
    fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            reads: Counter::default(),
            writes: Counter::default(),
            errors: Counter::default(),
            micros: Buckets::of_durations(),
        }
    }
}

impl Default for Traffic {
    fn default() -> Self {
        Self {
            slots: array::from_fn(|_| OnceLock::new()),
            labels: AtomicUsize::new(0),
            others: Row::new(OTHERS),
        }
    }
}

impl Traffic {
    /// Returns the label of a keyspace. Only a valid name gets a new one, and only if it `may_add`.
    pub(crate) fn label(&self, keyspace: &str, may_add: bool) -> Label {
        // Linear probing. Nothing is ever removed, so an empty slot ends the search.
        let first = xxh3_64(keyspace.as_bytes()) as usize % SLOTS;
        for at in (first..SLOTS).chain(0..first) {
            let row = match self.slots[at].get() {
                Some(row) => row,
                None if may_add && self.has_room_for(keyspace) => {
                    self.slots[at].get_or_init(|| {
                        self.labels.fetch_add(1, Relaxed);
                        Box::new(Row::new(keyspace))
                    })
                }
                None => break,
            };
            // Another thread may just have filled the empty slot with another name.
            if *row.name == *keyspace {
                return Label(at as u8);
            }
        }
        Label(SLOTS as u8)
    }

    fn has_room_for(&self, keyspace: &str) -> bool {
        self.labels.load(Relaxed) < LABELS_MAX && Keyspace::new(keyspace).is_ok()
    }

    pub(crate) fn note(&self, label: Label, method: Method, outcome: &Outcome, took: Duration) {
        let row = self.slots.get(usize::from(label.0)).and_then(OnceLock::get);
        let row = row.map_or(&self.others, |row| row);
        match method.is_write() {
            true => row.writes.inc(),
            false => row.reads.inc(),
        };
        // These refusals are ordinary answers to a request, and do not count as errors.
        if let Err(failure) = outcome
            && !matches!(
                failure.reason,
                Reason::VersionDiffers | Reason::NotFound | Reason::OutOfBounds | Reason::Settled
            )
        {
            row.errors.inc();
        }
        row.micros.observe_duration(took);
    }

    /// Returns the requests of each label since the start.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&str, Counts)> {
        self.rows().map(|row| {
            let totals = [&row.reads, &row.writes, &row.errors].map(Counter::get);
            let mut numbers = totals.into_iter().chain(row.micros.counts());
            let counts = array::from_fn(|_| numbers.next().unwrap_or(0) as f64);
            (&*row.name, Counts(counts))
        })
    }

    pub(crate) fn write(&self, page: &mut Page<'_>) -> fmt::Result {
        let requests = self.rows().flat_map(|row| {
            [("read", &row.reads), ("write", &row.writes)].map(|(operation, count)| {
                let labels = [("keyspace", &*row.name), ("operation", operation)];
                (labels, count.get())
            })
        });
        page.counters(&metric::KEYSPACE_REQUESTS, requests)?;
        let labelled = || self.rows().map(|row| ([("keyspace", &*row.name)], row));
        let errors = labelled().map(|(labels, row)| (labels, row.errors.get()));
        page.counters(&metric::KEYSPACE_ERRORS, errors)?;
        let durations = labelled().map(|(labels, row)| (labels, &row.micros));
        page.labelled_buckets(&metric::KEYSPACE_SECONDS, durations)
    }

    fn rows(&self) -> impl Iterator<Item = &Row> {
        let named = self
            .slots
            .iter()
            .filter_map(|slot| slot.get().map(|row| &**row));
        named.chain([&self.others])
    }
}

/// Numbers of reads, writes and errors, and then of the requests of each duration.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Counts([f64; 23]);

impl Counts {
    /// Returns `self + factor * other`, number by number.
    pub(crate) fn plus(self, factor: f64, other: Self) -> Self {
        Self(array::from_fn(|at| self.0[at] + factor * other.0[at]))
    }

    /// Returns the counts as rates per second, without the empty buckets at the end.
    pub(crate) fn per(self, seconds: f64) -> pb::Traffic {
        let [reads, writes, errors, durations @ ..] = self.0.map(|count| count / seconds);
        let used = durations.iter().rposition(|rate| *rate > 0.0);
        pb::Traffic {
            reads,
            writes,
            errors,
            durations: durations[..used.map_or(0, |last| last + 1)].to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use dynamokv_coordinator::Error;

    use super::*;

    #[test]
    fn labels_are_bounded_and_no_request_is_lost() {
        let traffic = Traffic::default();
        let failed = Err(Error::NotMember.into());
        let note = |name: &str, may_add| {
            let label = traffic.label(name, may_add);
            traffic.note(label, Method::Put, &failed, Duration::from_micros(150));
        };
        note("denied", false);
        note("No name", true);
        for number in 0..2 * 300 {
            note(&format!("k{}", number % 300), true);
        }
        let rates = traffic
            .counts()
            .map(|(name, counts)| (name, counts.per(1.0)));
        let mut rates: BTreeMap<_, _> = rates.collect();
        assert_eq!(rates.remove("*").unwrap().writes, 402.0);
        assert_eq!(rates.len(), LABELS_MAX);
        for rate in rates.into_values() {
            assert_eq!((rate.errors, rate.durations), (2.0, vec![0.0, 2.0]));
        }
    }
}
