//! The syncs of a node in paused time, which has no thread for them.

use std::sync::Arc;
use std::time::Duration;

use dynamokv::Node;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Dropping it ends the syncs, and releases the store.
pub(crate) struct Syncs {
    _task: JoinSet<()>,
}

impl Syncs {
    pub(crate) fn start(node: &Node, every: watch::Receiver<Duration>) -> Self {
        let store = Arc::clone(node.parts().store());
        let mut task = JoinSet::new();
        if store.engine().needs_sync() {
            task.spawn(async move {
                loop {
                    store.run_pending_syncs();
                    let pause = *every.borrow();
                    sleep(pause).await;
                }
            });
        }
        Self { _task: task }
    }
}
