//! Hinted handoff: sends the hints of a [`Hinted`] store to their nodes.

use std::sync::Arc;

use dynamokv_outbox::{self as outbox, Batch};
use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use super::{Coordinator, Shared};
use crate::{
    Config, Hinted, Key, Membership, NodeId, Replica, ReplicaError, SetupError, Store, Transport,
    View, Write,
};

/// A batch of hints, its node, and whether each hint was accepted.
type Answered<S> = (NodeId, Hints<S>, Vec<bool>);
type Hints<S> = Batch<(<S as Store>::Key, <S as Store>::Value)>;

impl<S: Store, M: Membership, T: Transport<S::Key, S::Value>> Coordinator<Hinted<S>, M, T> {
    /// Starts a node with its values in `store`, and its hints for other nodes in `hints`. A task
    /// delivers them until the node is [stopped](Self::stop), or its last clone is dropped.
    ///
    /// # Errors
    /// [`SetupError::Hints`] or [`SetupError::ForeignMessages`].
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(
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
        self.shared.drain.ended_before(u64::MAX).await;
    }
}

/// `stop` is dropped after `shared`, so that the stores are closed when its sender notices.
async fn deliver<S: Store, M: Membership, T: Transport<S::Key, S::Value>>(
    mut stop: watch::Receiver<()>,
    shared: Arc<Shared<Hinted<S>, M, T>>,
) {
    let queue = &shared.replica.store().hints;
    let mut under_way = FuturesUnordered::new();
    let mut answered: Option<Answered<S>> = None;
    loop {
        let hints = Arc::clone(queue);
        let answers = answered.take();
        let now = Instant::now().into_std();
        let turn = spawn_blocking(move || {
            if let Some((target, batch, accepted)) = answers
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

/// Returns `None` if no node was reached. The batch is dropped then, which begins a back-off.
async fn send<S: Store, M: Membership, T: Transport<S::Key, S::Value>>(
    shared: &Shared<Hinted<S>, M, T>,
    batch: Hints<S>,
) -> Option<Answered<S>> {
    let target = batch.receiver().parse().ok()?;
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
    let is_missed = |result: &Result<_, _>| {
        matches!(
            result,
            Err(ReplicaError::Unreachable(_) | ReplicaError::Lost(_))
        )
    };
    if results.iter().all(is_missed) {
        return None;
    }
    Some((target, batch, results.iter().map(Result::is_ok).collect()))
}

/// Returns `target`, or all owners if it no longer is one.
fn recipients(view: &View, target: NodeId, key: &impl Key) -> Vec<NodeId> {
    if view.takes_writes(target, key.token()) {
        return vec![target];
    }
    view.write_sets(key.token()).concat()
}
