//! Hints for any store, in an outbox beside it.
//!
//! The outbox keeps each hint durably until it is delivered. An index in memory has the merge of
//! the hints for each key and node: reads use it, and a hint that adds nothing to it is not stored.
//!
//! Invariant: the index has only values that have been durable. Otherwise a write could be
//! acknowledged because of an earlier hint that a crash then loses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dynamokv_outbox::{self as outbox, Batch, Order, Outbox};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{Found, Hints, Key, Merge, NodeId, Read, SetupError, Store, StoreError};

/// Greatest wait before a node that did not answer is offered its hints again.
const RETRY_WAIT_MAX: Duration = Duration::from_secs(5);

/// A store, and an outbox with the hints of its node. [`Coordinator::start`] makes one.
///
/// A copy of the hints is kept in memory, so that reads find them.
///
/// [`Coordinator::start`]: crate::Coordinator::start
pub struct Hinted<S: Store> {
    store: S,
    pub(crate) hints: Arc<HintQueue<S::Key, S::Value>>,
}

/// The hints that wait for other nodes. `push` and `settle` may wait for the disk.
pub(crate) struct HintQueue<K, V> {
    pub(crate) outbox: Outbox<(K, V), AnyStore<K, V>>,
    pub(crate) added: Notify,
    by_key: Mutex<BTreeMap<K, BTreeMap<NodeId, Held<V>>>>,
}

type AnyStore<K, V> = Box<dyn outbox::Store<(K, V)>>;

/// The hints of one key for one node.
struct Held<V> {
    /// Number of hints in the outbox, or on their way into it.
    count: usize,
    /// The merge of the hints that became durable, some of which may be delivered.
    value: Option<V>,
}

impl<S: Store> Hinted<S> {
    /// Opens the outbox in `hints`, with at most `hints_max` for each node. O(hints).
    ///
    /// # Errors
    /// [`SetupError::Hints`] or [`SetupError::ForeignMessages`].
    pub fn open(
        store: S,
        hints: impl outbox::Store<(S::Key, S::Value)> + 'static,
        hints_max: usize,
    ) -> Result<Self, SetupError> {
        let mut config = outbox::Config::default();
        config.order = Order::Unordered;
        config.messages_max = usize::MAX;
        config.receiver_messages_max = hints_max;
        config.backoff.max = RETRY_WAIT_MAX;

        let hints = Arc::new(HintQueue {
            outbox: Outbox::open(Box::new(hints) as AnyStore<_, _>, config)?,
            added: Notify::new(),
            by_key: Mutex::default(),
        });

        // Build the index from the hints of earlier runs.
        let mut foreign = None;
        hints
            .outbox
            .for_each(|receiver, hint| match receiver.parse() {
                Ok(target) => {
                    let (key, value) = &hint.body;
                    hints.count(target, key);
                    hints.merge(target, key, value);
                }
                Err(_) => foreign = Some(receiver.to_owned()),
            })?;

        match foreign {
            None => Ok(Self { store, hints }),
            Some(receiver) => Err(SetupError::ForeignMessages(receiver)),
        }
    }

    /// The store of this node's own values.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// The number of hints that wait for other nodes.
    pub fn hints_waiting(&self) -> usize {
        self.hints.outbox.len()
    }
}

impl<K: Key, V: Merge> HintQueue<K, V> {
    fn push(&self, target: NodeId, key: K, value: V) -> Result<(), outbox::Error> {
        if self.covers(target, &key, &value) {
            return Ok(());
        }

        // The hint is counted first: its delivery, which lowers the count, may end before the push
        // returns.
        self.count(target, &key);
        let hint = (key.clone(), value.clone());
        let pushed = self.outbox.push(&target.to_string(), hint);
        match pushed {
            Ok(_) => self.merge(target, &key, &value),
            Err(_) => self.uncount(target, &key),
        }

        self.added.notify_one();
        pushed.map(drop)
    }

    /// Deletes the hints of a batch that `target` has accepted.
    pub(crate) fn settle(
        &self,
        target: NodeId,
        batch: Batch<(K, V)>,
        accepted: &[bool],
        now: Instant,
    ) -> Result<(), outbox::Error> {
        let answers = batch.messages().iter().zip(accepted);
        for (hint, _) in answers.filter(|(_, accepted)| **accepted) {
            self.uncount(target, &hint.body.0);
        }
        self.outbox.settle(batch, accepted, now)
    }

    /// The merge of all hints of a key.
    fn value(&self, key: &K) -> Option<V> {
        let mut merged = None;
        for held in self.by_key.lock().get(key)?.values() {
            held.value
                .iter()
                .for_each(|value| merge_into(&mut merged, value));
        }
        merged
    }

    /// Returns whether a hint would add nothing, as that of a repeated write.
    fn covers(&self, target: NodeId, key: &K, value: &V) -> bool {
        let by_key = self.by_key.lock();
        let held = by_key
            .get(key)
            .and_then(|all| all.get(&target)?.value.as_ref());
        held.is_some_and(|held| {
            let mut merged = held.clone();
            merged.merge(value);
            merged.is_same(held)
        })
    }

    fn count(&self, target: NodeId, key: &K) {
        let mut by_key = self.by_key.lock();
        let none = Held {
            count: 0,
            value: None,
        };
        by_key
            .entry(key.clone())
            .or_default()
            .entry(target)
            .or_insert(none)
            .count += 1;
    }

    fn merge(&self, target: NodeId, key: &K, value: &V) {
        if let Some(held) = self
            .by_key
            .lock()
            .get_mut(key)
            .and_then(|all| all.get_mut(&target))
        {
            merge_into(&mut held.value, value);
        }
    }

    fn uncount(&self, target: NodeId, key: &K) {
        let mut by_key = self.by_key.lock();
        let Some(all) = by_key.get_mut(key) else {
            return;
        };

        all.entry(target).and_modify(|held| held.count -= 1);
        all.retain(|_, held| held.count > 0);
        if all.is_empty() {
            by_key.remove(key);
        }
    }
}

fn merge_into<V: Merge>(own: &mut Option<V>, value: &V) {
    match own {
        Some(own) => own.merge(value),
        None => *own = Some(value.clone()),
    }
}

impl<S: Store> Store for Hinted<S> {
    type Key = S::Key;
    type Value = S::Value;

    fn get(
        &self,
        reads: &[Read<&S::Key>],
    ) -> impl Iterator<Item = Result<Found<S::Value>, StoreError>> {
        self.store.get(reads).zip(reads).map(|(found, read)| {
            let found = found?;
            let Some(mut value) = self.hints.value(read.key) else {
                return Ok(found);
            };

            if let Found::Copy {
                value: Some(own), ..
            } = found
            {
                value.merge(&own);
            }
            Ok(Found::Copy {
                value: Some(value),
                held: true,
                hash: None,
            })
        })
    }

    fn merge(
        &self,
        changes: Vec<(S::Key, S::Value)>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        self.store.merge(changes)
    }
}

impl<S: Store> Hints for Hinted<S> {
    fn hold(
        &self,
        target: NodeId,
        key: S::Key,
        value: S::Value,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        let hints = Arc::clone(&self.hints);
        let pushed = tokio::task::spawn_blocking(move || hints.push(target, key, value));
        async move { Ok(pushed.await??) }
    }
}
