//! Hinted handoff: sends the hints of a [`Hinted`] store to their nodes.
//!
//! One task takes the batches that are due from the outbox, sends them, and *settles* them: it
//! deletes the hints that were accepted. Hints for a node that no longer owns their key go to all
//! present replicas. The outbox decides when a node is tried again.
//!
//! Invariant: a hint is deleted only after each of its recipients has a durable copy. It may arrive
//! twice, which merging makes harmless.

use std::sync::Arc;

use dynamokv_outbox::{self as outbox, Batch};
use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use super::{Coordinator, Shared, is_answered};
use crate::{
    Config, Hinted, Key, Membership, NodeId, Replica, SetupError, Store, Transport, View, Write,
};

type HintBatch<S> = Batch<(<S as Store>::Key, <S as Store>::Value)>;

/// A batch of hints that has reached a node.
struct Answered<S: Store> {
    target: NodeId,
    batch: HintBatch<S>,
    /// For each hint, whether it was stored.
    accepted: Vec<bool>,
}

impl<S: Store, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<Hinted<S>, M, T> {
    /// Starts a node, and the task that delivers its hints. It does not check that the store has
    /// all its keys.
    pub(crate) fn start(
        config: Config,
        membership: M,
        transport: T,
        store: S,
        hints: impl outbox::Store<(S::Key, S::Value)> + 'static,
    ) -> Result<Self, SetupError> {
        let membership = Arc::new(membership);
        let store = Hinted::open(store, hints, config.hints_max)?;
        let replica = Arc::new(Replica::new(store, Arc::clone(&membership)));

        let node = Self::new(config, membership, transport, replica);
        tokio::spawn(deliver(node.stop.subscribe(), Arc::clone(&node.shared)));
        Ok(node)
    }

    /// The store of this node's own values.
    pub fn store(&self) -> &S {
        self.replica().store().store()
    }

    /// The number of hints that this node holds for others.
    pub fn hints_waiting(&self) -> usize {
        self.replica().store().hints_waiting()
    }

    /// Ends the delivery of hints, and waits until each write has reached its replicas or left a
    /// hint. If this is the last clone, both stores are closed on return.
    pub async fn stop(self) {
        self.stop.send_replace(());
        self.stop.closed().await;
        // `u64::MAX` stands for all operations in progress, whenever they began.
        self.shared.drain.ended_before(u64::MAX).await;
        self.replica().store().hints.written().await;
    }
}

/// Delivers hints until the node stops.
///
/// `stop` is dropped after `shared`, so that the stores are closed when its sender notices.
async fn deliver<S: Store, M: Membership, T: Transport<S::Key, S::Value>>(
    mut stop: watch::Receiver<()>,
    shared: Arc<Shared<Hinted<S>, M, T>>,
) {
    let queue = &shared.replica.store().hints;
    let mut under_way = FuturesUnordered::new();
    let mut answered: Option<Answered<S>> = None;

    loop {
        // Delete the hints that were accepted, and take those that are due. Both wait for the disk.
        let hints = Arc::clone(queue);
        let answers = answered.take();
        let now = Instant::now().into_std();
        let turn = spawn_blocking(move || {
            if let Some(Answered {
                target,
                batch,
                accepted,
            }) = answers
                && let Err(error) = hints.settle(target, batch, &accepted, now)
            {
                tracing::error!(%target, %error, "deleting delivered hints failed");
            }

            let due = std::iter::from_fn(|| hints.outbox.poll(now).transpose());
            let failed = |error| tracing::error!(%error, "reading hints failed");
            let due: Vec<_> = due.filter_map(|batch| batch.map_err(failed).ok()).collect();
            (due, hints.outbox.next_wakeup(now))
        });
        let Ok((due, wakeup)) = turn.await else {
            return;
        };

        // Send them, and wait for an answer, a new hint, or the end of a back-off.
        under_way.extend(due.into_iter().map(|batch| send(&shared, batch)));
        tokio::select! {
            biased;
            _ = stop.changed() => return,
            Some(answers) = under_way.next() => answered = answers,
            () = queue.added.notified() => {}
            () = sleep_until(wakeup.unwrap_or(now).into()), if wakeup.is_some() => {}
        }
    }
}

/// Sends a batch. Returns `None` if no node was reached; dropping the batch then begins a back-off.
async fn send<S: Store, M: Membership, T: Transport<S::Key, S::Value>>(
    shared: &Shared<Hinted<S>, M, T>,
    batch: HintBatch<S>,
) -> Option<Answered<S>> {
    let target = batch.receiver().parse().ok()?;
    // The view is a snapshot of the rings. A membership change waits while the guard is held.
    let (_guard, view) = shared.begin();

    let sends = batch.messages().iter().map(|hint| {
        let (key, value) = &hint.body;
        let write = Write::new(view.fence, key.clone(), value.clone());
        let send = |to| shared.send(to, write.clone());
        try_join_all(recipients(&view, target, key).into_iter().map(send))
    });
    let results = join_all(sends).await;

    if let Some(error) = results.iter().find_map(|result| result.as_ref().err()) {
        tracing::warn!(%target, error = shared.reason(target, error), "hint delivery failed");
    }

    if !results.iter().any(is_answered) {
        return None;
    }

    let accepted = results.iter().map(Result::is_ok).collect();
    Some(Answered {
        target,
        batch,
        accepted,
    })
}

/// Returns `target`, or all owners if it no longer is one.
fn recipients(view: &View, target: NodeId, key: &impl Key) -> Vec<NodeId> {
    if view.takes_writes(target, key.token()) {
        return vec![target];
    }
    view.write_sets(key.token()).concat()
}
