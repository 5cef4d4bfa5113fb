//! Keeps the latest events of this node, such as joins and admin commands, in its store, so that
//! they outlast restarts. It also logs them.

use std::collections::VecDeque;

use dynamokv_rpc::pb::ClusterEvent;
use dynamokv_storage::{Batch, Error, ObjectStore};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;

/// Number of events that are kept. A new one overwrites the oldest.
const EVENTS_MAX: usize = 1_000;
/// The prefix of the events' names in the store's metadata.
const ENTRY: &str = "event/";

#[derive(Default)]
pub(crate) struct Journal {
    /// The events that are not written yet.
    new: Mutex<VecDeque<ClusterEvent>>,
    /// The numbered events, oldest first; `None` until they are loaded.
    kept: Mutex<Option<VecDeque<ClusterEvent>>>,
    added: Notify,
}

impl Journal {
    /// Takes an event without a number. Does not block.
    pub(crate) fn add(&self, event: ClusterEvent) {
        // Problems are logged as warnings, with their details.
        if !matches!(event.kind.as_str(), "problem" | "down") {
            let by = Some(event.by.as_str()).filter(|by| !by.is_empty());
            tracing::info!(target: "dynamokv::events", event = event.kind, by, "{}", event.text);
        }
        push(&mut self.new.lock(), event);
        self.added.notify_one();
    }

    /// Takes an event that this node may have heard of before its start. Must follow a
    /// [`save`](Self::save), which loads those.
    pub(super) fn add_unless_known(&self, event: ClusterEvent) {
        let is_same =
            |known: &ClusterEvent| known.time_ms == event.time_ms && known.text == event.text;
        let is_known = self.kept.lock().iter().flatten().any(is_same);
        if !is_known {
            self.add(event);
        }
    }

    pub(super) async fn added(&self) {
        self.added.notified().await;
    }

    /// Returns the events after this number, or all if there is no such event: the node has lost its
    /// disk then.
    pub(crate) fn after(&self, number: u64) -> Vec<ClusterEvent> {
        let kept = self.kept.lock();
        let kept = kept.iter().flatten();
        let is_known = kept
            .clone()
            .next_back()
            .is_some_and(|last| last.number >= number);
        let wanted = kept.filter(|event| !is_known || event.number > number);
        wanted.cloned().collect()
    }

    /// Numbers the new events, and writes them. Those that the disk refuses stay in memory alone.
    pub(super) async fn save(&self, store: &ObjectStore) -> Result<(), Error> {
        let mut batch = Batch::new();
        if self.kept.lock().is_none() {
            let entries = store.meta_values(ENTRY)?.into_iter().flatten();
            let events = entries.filter_map(|entry| ClusterEvent::decode(entry).ok());
            let mut events: Vec<_> = events.collect();
            events.sort_by_key(|event| event.number);
            *self.kept.lock() = Some(events.into());
        }
        for mut event in std::mem::take(&mut *self.new.lock()) {
            let mut kept = self.kept.lock();
            let kept = kept.get_or_insert_default();
            event.number = kept.back().map_or(1, |last| last.number + 1);
            // The names repeat, so that an event overwrites the oldest one.
            let name = format!("{ENTRY}{}", event.number % EVENTS_MAX as u64);
            ObjectStore::stage_meta(&mut batch, &name, event.encode_to_vec());
            push(kept, event);
        }
        match batch.is_empty() {
            true => Ok(()),
            false => store.wait_durable(store.write(batch)?).await,
        }
    }
}

fn push(events: &mut VecDeque<ClusterEvent>, event: ClusterEvent) {
    if events.len() >= EVENTS_MAX {
        events.pop_front();
    }
    events.push_back(event);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dynamokv_storage::{Family, MemoryEngine, StoreOptions};

    use super::*;

    #[tokio::test]
    async fn the_latest_events_outlive_restarts() {
        let engine = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let store = ObjectStore::open(engine, StoreOptions::new(1, 1)).unwrap();
        let mut journal = Journal::default();
        for _start in 0..3 {
            journal = Journal::default();
            for _ in 0..700 {
                journal.add(ClusterEvent::default());
            }
            journal.save(&store).await.unwrap();
        }
        let numbers = |after| Vec::from_iter(journal.after(after).iter().map(|event| event.number));
        assert_eq!(numbers(0), Vec::from_iter(1_101..=2_100));
        assert_eq!((numbers(2_099), numbers(2_100)), (vec![2_100], vec![]));
        assert_eq!(numbers(2_101), numbers(0));
        assert_eq!(store.meta_values(ENTRY).unwrap().len(), EVENTS_MAX);
    }
}
