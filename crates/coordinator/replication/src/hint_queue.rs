//! The hints of a node: an outbox that keeps them durably, and an index in memory for reads.
//!
//! Hints that arrive while the disk is busy are written together, as a *group* (group commit). A
//! hint is *folded*: it is written as its merge with the earlier one for the same key and node,
//! which is then withdrawn. To *settle* a batch is to delete its hints that were delivered.
//!
//! Invariant: the index has only values that have been durable. Otherwise a write could be
//! acknowledged because of an earlier hint that a crash then loses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use dynamokv_outbox::{self as outbox, Batch, Order, Outbox};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::{Drain, Key, Merge, NodeId, SetupError, StoreError};

/// Greatest wait before a node that did not answer is offered its hints again.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(5);

type AnyStore<K, V> = Box<dyn outbox::Store<(K, V)>>;
type Caller = oneshot::Sender<Result<(), String>>;

/// The hints that wait for other nodes.
pub(crate) struct HintQueue<K, V> {
    pub(crate) outbox: Outbox<(K, V), AnyStore<K, V>>,
    /// Wakes the task that delivers hints.
    pub(crate) added: Notify,
    hints_max: usize,
    unwritten: Mutex<BTreeMap<NodeId, BTreeMap<K, Unwritten<V>>>>,
    index: Mutex<BTreeMap<NodeId, BTreeMap<K, Held<V>>>>,
    /// Held while outbox and index change, so that no hint is settled before the index has it.
    changing: Mutex<()>,
    /// Number of groups that were begun.
    groups: AtomicU64,
    /// Counts the tasks that write, by the number of their group, so that `written` can wait for
    /// the earlier ones.
    writers: Arc<Drain>,
}

/// The hints of one key for one node that wait for the disk.
struct Unwritten<V> {
    value: V,
    callers: Vec<Caller>,
}

/// The durable hints of one key for one node.
struct Held<V> {
    value: V,
    /// Their ids in the outbox: one, unless a crash or failure has prevented a withdrawal.
    ids: Vec<u64>,
}

impl<K: Key, V: Merge> HintQueue<K, V> {
    pub(crate) fn open(store: AnyStore<K, V>, hints_max: usize) -> Result<Self, SetupError> {
        // The outbox gets no limit: a full queue still replaces the hint of a key that it has.
        let mut config = outbox::Config::default();
        config.order = Order::Unordered;
        config.messages_max = usize::MAX;
        config.receiver_messages_max = usize::MAX;
        config.backoff.max = RETRY_WAIT_MAX;

        let queue = Self {
            outbox: Outbox::open(store, config)?,
            added: Notify::new(),
            hints_max,
            unwritten: Mutex::default(),
            index: Mutex::default(),
            changing: Mutex::default(),
            groups: AtomicU64::new(0),
            writers: Arc::default(),
        };

        // Build the index from the hints of earlier runs.
        let mut foreign = None;
        queue.outbox.for_each(|receiver, hint| {
            let (key, value) = &hint.body;
            match receiver.parse() {
                Ok(target) => queue.remember(target, key, value, hint.id),
                Err(_) => foreign = Some(receiver.to_owned()),
            }
        })?;

        match foreign {
            None => Ok(queue),
            Some(receiver) => Err(SetupError::ForeignMessages(receiver)),
        }
    }

    /// Begins to write a hint. The future completes when it is durable.
    pub(crate) fn hold(
        self: &Arc<Self>,
        target: NodeId,
        key: K,
        value: V,
    ) -> impl Future<Output = Result<(), StoreError>> + use<K, V> {
        let (caller, written) = oneshot::channel();
        let mut unwritten = self.unwritten.lock();

        // The first hint of a group starts its writer, so one thread writes and at most one waits.
        if unwritten.is_empty() {
            let queue = Arc::clone(self);
            let group = self.groups.fetch_add(1, Ordering::AcqRel);
            let (running, ()) = self.writers.enter(|| (group, ()));
            tokio::task::spawn_blocking(move || {
                queue.write_group();

                // A node that stops expects the store to be closed when no writer is left.
                drop(queue);
                drop(running);
            });
        }

        let hint = unwritten.entry(target).or_default().entry(key);
        hint.and_modify(|hint| hint.value.merge(&value))
            .or_insert(Unwritten {
                value,
                callers: Vec::new(),
            })
            .callers
            .push(caller);
        async move { Ok(written.await??) }
    }

    /// Completes when all hints so far are written. It does not wait for later ones, since other
    /// nodes may never cease to send more.
    pub(crate) async fn written(&self) {
        let begun = self.groups.load(Ordering::Acquire);
        self.writers.ended_before(begun).await;
    }

    /// Deletes the hints of a batch that `target` has accepted. Waits for the disk.
    pub(crate) fn settle(
        &self,
        target: NodeId,
        batch: Batch<(K, V)>,
        accepted: &[bool],
        now: Instant,
    ) -> Result<(), outbox::Error> {
        let _changing = self.changing.lock();

        let answers = batch.messages().iter().zip(accepted);
        for (hint, _) in answers.filter(|(_, accepted)| **accepted) {
            let (key, _) = &hint.body;
            self.forget(target, key, hint.id);
        }
        self.outbox.settle(batch, accepted, now)
    }

    /// Returns the merge of all hints of a key.
    pub(crate) fn value(&self, key: &K) -> Option<V> {
        let index = self.index.lock();
        let mut held = index.values().filter_map(|hints| hints.get(key));

        let mut merged = held.next()?.value.clone();
        held.for_each(|other| merged.merge(&other.value));
        Some(merged)
    }

    fn write_group(&self) {
        let _changing = self.changing.lock();
        let group = std::mem::take(&mut *self.unwritten.lock());

        for (target, hints) in group {
            let hints = self.fold(target, hints);
            let together = self.replace(target, &hints);

            // After a failure each hint is tried alone: one may be the cause, as by its encoding.
            let is_decided = together.is_ok() || hints.len() == 1;
            for entry in hints {
                let result = match is_decided {
                    true => together.clone(),
                    false => self.replace(target, std::slice::from_ref(&entry)),
                };
                let (_, hint) = entry;
                hint.answer(&result);
            }
        }

        self.added.notify_one();
    }

    /// Merges each hint with the earlier one of its key, and returns those to be written. Answers
    /// the others, which add nothing or find no room.
    fn fold(&self, target: NodeId, hints: BTreeMap<K, Unwritten<V>>) -> Vec<(K, Unwritten<V>)> {
        let mut index = self.index.lock();
        let held = index.entry(target).or_default();
        let mut room = self.hints_max.saturating_sub(held.len());
        let mut folded = Vec::new();

        for (key, mut hint) in hints {
            if let Some(earlier) = held.get(&key) {
                hint.value.merge(&earlier.value);
                if hint.value.is_same(&earlier.value) {
                    hint.answer(&Ok(()));
                    continue;
                }
            } else if room > 0 {
                room -= 1;
            } else {
                hint.answer(&Err(format!(
                    "the hints for {target} are at their limit of {} keys; \
                     bring that node back, or raise `hints_max`",
                    self.hints_max
                )));
                continue;
            }
            folded.push((key, hint));
        }
        folded
    }

    /// Writes folded hints, and then withdraws those that they contain.
    fn replace(&self, target: NodeId, hints: &[(K, Unwritten<V>)]) -> Result<(), String> {
        let receiver = target.to_string();
        let messages = hints
            .iter()
            .map(|(key, hint)| (&receiver, (key.clone(), hint.value.clone())));
        let pushed = self.outbox.push_all(messages);
        let ids = pushed.map_err(|error| error.to_string())?;

        let mut replaced = Vec::new();
        for ((key, hint), id) in hints.iter().zip(ids) {
            let held = Held {
                value: hint.value.clone(),
                ids: vec![id],
            };
            let mut index = self.index.lock();
            let earlier = index.entry(target).or_default().insert(key.clone(), held);
            replaced.extend(earlier.into_iter().flat_map(|earlier| earlier.ids));
        }

        // A hint that stays is delivered needlessly, which does no harm.
        if let Err(error) = self.outbox.withdraw(&receiver, replaced) {
            tracing::error!(%target, %error, "deleting replaced hints failed");
        }
        Ok(())
    }

    fn remember(&self, target: NodeId, key: &K, value: &V, id: u64) {
        let mut index = self.index.lock();
        let held = index.entry(target).or_default().entry(key.clone());
        held.and_modify(|held| held.value.merge(value))
            .or_insert_with(|| Held {
                value: value.clone(),
                ids: Vec::new(),
            })
            .ids
            .push(id);
    }

    fn forget(&self, target: NodeId, key: &K, id: u64) {
        let mut index = self.index.lock();
        let hints = index.entry(target).or_default();
        let Some(held) = hints.get_mut(key) else {
            return;
        };

        held.ids.retain(|other| *other != id);
        if held.ids.is_empty() {
            hints.remove(key);
        }
    }
}

impl<V> Unwritten<V> {
    fn answer(self, result: &Result<(), String>) {
        for caller in self.callers {
            // A caller whose deadline has passed no longer listens.
            let _ = caller.send(result.clone());
        }
    }
}
