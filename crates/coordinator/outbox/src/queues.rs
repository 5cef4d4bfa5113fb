//! The ids of the messages that wait in an outbox for each receiver, and when each receiver is due.
//! It does no I/O, and leaves turns and back-offs to the `Scheduler`.
//!
//! A *pass* is one sweep over the messages of a receiver, batch by batch. To *mark* a receiver is
//! to tell the scheduler that it may have new messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;

use crate::timing::later;
use crate::{Config, Error, Limit, Order, Outcome, Scheduler};

/// The ids that a pass has yet to offer. Its end is fixed when it begins, so that a steady stream
/// of new messages cannot keep refused ones from their next turn.
pub(crate) type Pass = Range<u64>;

/// All ids that a message can have.
pub(crate) const ALL: Pass = 0..u64::MAX;

/// The queues of all receivers. A receiver takes memory only while it has messages, has a batch
/// under way, or is unreachable.
#[derive(Debug)]
pub(crate) struct Queues {
    config: Config,
    scheduler: Scheduler<String, Pass>,
    /// No queue is empty.
    ids: BTreeMap<String, BTreeSet<u64>>,
    total: usize,
    unreachable: BTreeSet<String>,
}

impl Queues {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            scheduler: Scheduler::new(config.delivery()),
            config,
            ids: BTreeMap::new(),
            total: 0,
            unreachable: BTreeSet::new(),
        }
    }

    pub(crate) fn total(&self) -> usize {
        self.total
    }

    pub(crate) fn len(&self, receiver: &str) -> usize {
        self.ids.get(receiver).map_or(0, BTreeSet::len)
    }

    pub(crate) fn receivers(&self) -> Vec<String> {
        self.ids.keys().cloned().collect()
    }

    /// The ids of `receiver` within `range`, ascending.
    pub(crate) fn ids(&self, receiver: &str, range: Pass) -> impl DoubleEndedIterator<Item = u64> {
        let ids = self.ids.get(receiver).map(|ids| ids.range(range));
        ids.into_iter().flatten().copied()
    }

    /// The first ids of `receiver` within `range` that fit into a batch.
    pub(crate) fn page(&self, receiver: &str, range: Pass) -> Vec<u64> {
        let most = self.config.batch_messages.get();
        self.ids(receiver, range).take(most).collect()
    }

    /// Fails unless there is room for one more message for each mention of a receiver.
    pub(crate) fn check_room<'a>(
        &self,
        receivers: impl Iterator<Item = &'a str>,
    ) -> Result<(), Error> {
        let mut counts = BTreeMap::new();
        for (total, receiver) in (self.total + 1..).zip(receivers) {
            let count = counts.entry(receiver).or_insert_with(|| self.len(receiver));
            *count += 1;
            let limit = if *count > self.config.receiver_messages_max {
                Limit::Receiver(self.config.receiver_messages_max)
            } else if total > self.config.messages_max {
                Limit::Total(self.config.messages_max)
            } else {
                continue;
            };
            let receiver = receiver.to_owned();
            return Err(Error::Full { receiver, limit });
        }
        Ok(())
    }

    pub(crate) fn insert(&mut self, receiver: &str, id: u64) {
        let ids = self.ids.entry(receiver.to_owned()).or_default();
        self.total += usize::from(ids.insert(id));
        // The scheduler forgets an idle receiver, which then counts as unreachable there. So the
        // first message must report it as up again, which `retry_now` does.
        if ids.len() == 1 {
            self.retry_now(receiver);
        }
        self.scheduler.on_marked(receiver.to_owned());
    }

    pub(crate) fn remove(&mut self, receiver: &str, removed: &[u64]) {
        let Some(ids) = self.ids.get_mut(receiver) else {
            return;
        };
        for id in removed {
            self.total -= usize::from(ids.remove(id));
        }
        if ids.is_empty() {
            self.ids.remove(receiver);
            self.forget_if_idle(&receiver.to_owned());
        }
    }

    /// Reports a receiver to the scheduler as up, which ends its back-off. Does nothing if it has
    /// no messages or is unreachable.
    pub(crate) fn retry_now(&mut self, receiver: &str) {
        if self.ids.contains_key(receiver) && !self.unreachable.contains(receiver) {
            self.scheduler.on_up(receiver.to_owned());
        }
    }

    /// Returns whether the receiver became reachable. Its turn then comes with
    /// [`retry_now`](Self::retry_now).
    pub(crate) fn set_reachable(&mut self, receiver: &str, is_reachable: bool) -> bool {
        if is_reachable {
            return self.unreachable.remove(receiver);
        }
        let receiver = receiver.to_owned();
        self.scheduler.on_down(&receiver);
        self.unreachable.insert(receiver);
        false
    }

    /// Returns a receiver that is due and its pass, which has at least one id. Answer by
    /// [`on_answered`](Self::on_answered) or [`on_failed`](Self::on_failed).
    pub(crate) fn poll(&mut self, now: Instant) -> Option<(String, Pass)> {
        loop {
            let job = self.scheduler.poll(now)?;
            let pass = job.from.unwrap_or_else(|| {
                let last = self.ids(&job.target, ALL).next_back();
                0..last.map_or(0, |id| id + 1)
            });
            if self.has_any(&job.target, pass.clone()) {
                return Some((job.target, pass));
            }
            // The rest of the pass was discarded.
            self.on_answered(&job.target, 0, 0, pass, now);
        }
    }

    /// Reports a batch of which `released` messages were removed and `left` remain. The pass
    /// continues with `rest`.
    pub(crate) fn on_answered(
        &mut self,
        receiver: &String,
        released: usize,
        left: usize,
        rest: Pass,
        now: Instant,
    ) {
        // No message may pass a refused one, so the pass starts again after a back-off.
        if left > 0 && self.config.order == Order::InOrder {
            if released > 0 {
                // A receiver that makes progress starts again at the shortest back-off.
                self.retry_now(receiver);
            }
            return self.on_failed(receiver, now);
        }
        let has_newer = self.has_any(receiver, rest.end..ALL.end);
        let next = self.has_any(receiver, rest.clone()).then_some(rest);
        // Messages that the pass has not offered yet never wait for refused ones.
        let goes_on = next.is_some() || has_newer;
        self.scheduler
            .on_delivered(receiver, Outcome::new(released, left, next), now);
        if goes_on {
            self.scheduler.on_marked(receiver.clone());
        }
        self.forget_if_idle(receiver);
    }

    pub(crate) fn on_failed(&mut self, receiver: &String, now: Instant) {
        self.scheduler.on_failed(receiver, now);
        self.forget_if_idle(receiver);
    }

    /// Reports a batch whose messages are to be offered again without a back-off.
    pub(crate) fn on_cancelled(&mut self, receiver: &String) {
        self.scheduler.forget(receiver);
        if self.ids.contains_key(receiver) {
            self.scheduler.on_marked(receiver.clone());
        }
    }

    pub(crate) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        // A batch that is under way may be dropped, which wakes no caller.
        let may_be_dropped = self.total > 0 && self.scheduler.under_way() > 0;
        let recheck = may_be_dropped.then(|| later(now, self.scheduler.config().recheck));
        self.scheduler
            .next_wakeup(now)
            .into_iter()
            .chain(recheck)
            .min()
    }

    fn has_any(&self, receiver: &str, range: Pass) -> bool {
        self.ids(receiver, range).next().is_some()
    }

    fn forget_if_idle(&mut self, receiver: &String) {
        if !self.ids.contains_key(receiver) && !self.scheduler.is_under_way(receiver) {
            self.scheduler.forget(receiver);
        }
    }
}
