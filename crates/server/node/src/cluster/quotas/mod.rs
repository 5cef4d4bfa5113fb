//! Quotas of keyspaces: keys, bytes, and requests a second.
//!
//! Each node counts what it stores ([`counting`], [`tally`]) and what it is asked ([`rate`]), sends
//! [`reports`] of that, and decides from its own numbers and the reported ones.
//!
//! A *meter* is the state of one quota: a `Tally` of keys and bytes, or a `Rate` of requests. A
//! `Charge` is what a request costs of the rate.

pub(crate) mod counting;
mod rate;
pub(crate) mod reports;
mod tally;
pub(crate) mod usage;

use std::num::NonZeroU64;
use std::sync::Arc;

use arc_swap::ArcSwap;
use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::Error;
use dynamokv_serve::Budget;
use dynamokv_storage::{Keyspace, ObjectKey, Usage};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use self::rate::Charge;
use self::rate::Rate;
use self::tally::Tally;
use crate::base::Base;
use crate::base::keyspaces::{Map, Table};
use crate::base::workers::{Ended, Worker};
use crate::cluster::largest::Largest;

/// The meters of the keyspaces that have a quota.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    tallies: ArcSwap<Map<Keyspace, Arc<Mutex<Tally>>>>,
    rates: ArcSwap<Map<Keyspace, Arc<Mutex<Rate>>>>,
    pub(crate) largest: Largest,
    /// The text of this node's last reports.
    pub(crate) reports: Mutex<String>,
    /// Wake the two workers after a change of the settings.
    count_now: Notify,
    report_now: Notify,
}

impl Quotas {
    /// Returns whether a keyspace with these settings needs a meter.
    pub(crate) fn are_needed(settings: &KeyspaceSettings) -> bool {
        settings
            .keys_max
            .or(settings.bytes_max)
            .or(settings.requests_per_second)
            .is_some()
    }

    /// Returns the keys and bytes of one copy of a keyspace with a quota of them, once they are
    /// counted.
    pub(crate) fn usage(&self, keyspace: &Keyspace) -> Option<Usage> {
        self.tallies.load().get(keyspace)?.lock().reported()
    }

    /// Keeps the meters that the settings still need, and adds the missing ones. *Late keys*, which
    /// were set aside when their keyspace was created, have no quota, but are counted too.
    pub(crate) fn apply(&self, keyspaces: &Table) {
        let known_tallies = self.tallies.load();
        let known_rates = self.rates.load();
        let mut tallies = Map::default();
        let mut rates = Map::default();

        for late in keyspaces.late() {
            let known = known_tallies.get(&late).cloned();
            tallies.insert(late, known.unwrap_or_default());
        }
        for (name, settings) in keyspaces.created() {
            if settings.keys_max.or(settings.bytes_max).is_some() {
                let known = known_tallies.get(name).cloned();
                tallies.insert(name.clone(), known.unwrap_or_default());
            }
            if let Some(limit) = settings.requests_per_second {
                let known = known_rates.get(name).cloned();
                let known = known.filter(|rate| rate.lock().limit() == limit);
                let new = || Arc::new(Mutex::new(Rate::new(limit, Instant::now())));
                rates.insert(name.clone(), known.unwrap_or_else(new));
            }
        }

        self.tallies.store(Arc::new(tallies));
        self.rates.store(Arc::new(rates));
        self.count_now.notify_one();
        self.report_now.notify_one();
    }

    /// Notes that the stored data of a key has grown or shrunk.
    pub(crate) fn resized(&self, key: &ObjectKey, before: Usage, after: Usage) {
        let sort = key.sort().map(|sort| sort.as_ref());
        let bytes = after.bytes as usize;
        // The memory budget predicts the size of replies from this, with or without a quota.
        Budget::of_process().note_size(key.keyspace().as_str(), key.key(), sort, bytes);

        if before == after {
            return;
        }
        self.largest.note(key, before.bytes, after.bytes);
        if let Some(tally) = self.tallies.load().get(key.keyspace()) {
            tally.lock().change(key.token(), after - before);
        }
    }

    /// Counts a request of a client. `charge` is called only if the keyspace has a quota.
    ///
    /// # Errors
    /// [`Error::RateLimited`]
    pub(crate) fn admit(
        &self,
        settings: &KeyspaceSettings,
        name: &Keyspace,
        charge: impl FnOnce() -> Charge,
    ) -> Result<(), Error> {
        let Some(limit) = settings.requests_per_second.map(NonZeroU64::get) else {
            return Ok(());
        };

        let charge = charge();
        match self.rates.load().get(name) {
            Some(rate) if !rate.lock().take(charge, Instant::now()) => {
                Err(Error::RateLimited { limit })
            }
            _ => Ok(()),
        }
    }

    /// Checks whether a keyspace may grow by so much. What does not grow is always allowed.
    ///
    /// # Errors
    /// [`Error::QuotaReached`]
    pub(crate) fn check_quota(
        &self,
        settings: &KeyspaceSettings,
        name: &Keyspace,
        growth: Usage,
    ) -> Result<(), Error> {
        let tallies = self.tallies.load();
        let Some(tally) = tallies.get(name) else {
            return Ok(());
        };
        let after = tally.lock().estimate() + growth;
        for (quota, limit, growth, after) in [
            ("keys-max", settings.keys_max, growth.keys, after.keys),
            ("bytes-max", settings.bytes_max, growth.bytes, after.bytes),
        ] {
            let limit = limit.map_or(u64::MAX, NonZeroU64::get);
            if growth > 0 && u64::try_from(after).is_ok_and(|after| after > limit) {
                return Err(Error::QuotaReached { quota, limit });
            }
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.tallies.load().is_empty() && self.rates.load().is_empty()
    }

    /// Waits for the next round of a worker. Without quotas there is none.
    async fn next_round(&self, base: &Base, wake: &Notify, worker: &Worker) {
        let _idle = worker.resting();
        tokio::select! {
            biased;
            () = wake.notified() => {}
            () = tokio::time::sleep(base.config.gossip_interval()), if !self.is_empty() => {}
        }
    }
}

/// Counts owned partitions for as long as the node runs.
pub(crate) async fn count(base: &Base, quotas: &Quotas, worker: &Worker) -> Ended {
    let mut counted_under = None;
    loop {
        if let Err(error) = counting::count_owned(base, quotas, &mut counted_under, worker).await {
            worker.failed(error);
        }
        quotas.next_round(base, &quotas.count_now, worker).await;
    }
}
