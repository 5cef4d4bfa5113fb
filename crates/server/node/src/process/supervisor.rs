//! Does for a node what the program that embeds it (its *host*) would otherwise have to: creates
//! its keyspaces, and starts it again after its removal, so that it
//! [rejoins](crate::recovery::rejoin).
//!
//! The tasks hold the node only while they work, so that dropping it stops it at once.

use std::sync::{Arc, Weak};
use std::time::Duration;

use dynamokv_storage::ObjectKey;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::embedded::{PROBE_EVERY, create_keyspace};
use super::node::{Latest, Shared};
use crate::recovery::engine_restart;
use crate::{Error, NodeBuilder, NodeConfig};

pub(super) fn spawn(shared: &Arc<Shared>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    if !shared.template.keyspaces.is_empty() {
        tasks.spawn(create_keyspaces(Arc::downgrade(shared)));
    }
    if shared.template.config.remove_after().is_some() {
        tasks.spawn(keep_rejoining(Arc::downgrade(shared)));
    }
    tasks
}

/// Refuses an invalid name of a keyspace before the node waits for its cluster.
pub(super) fn check_keyspaces(builder: &NodeBuilder) -> Result<(), Error> {
    for (name, _) in &builder.keyspaces {
        // Any valid key does: only the name of the keyspace is checked.
        ObjectKey::new(name, "key").map_err(|error| Error::CannotCreateKeyspace {
            name: name.clone(),
            reason: error.to_string(),
        })?;
    }
    Ok(())
}

/// Waits until the node is a full member, creates the keyspaces of its builder, and records the
/// result.
async fn create_keyspaces(node: Weak<Shared>) {
    while node
        .upgrade()
        .is_some_and(|node| !node.parts().next_may_go())
    {
        sleep(PROBE_EVERY).await;
    }
    let wanted = |node: Arc<Shared>| (node.local.client.clone(), node.template.keyspaces.clone());
    let Some((client, keyspaces)) = node.upgrade().map(wanted) else {
        return;
    };

    let created = async {
        for (name, settings) in keyspaces {
            create_keyspace(&client, &name, settings, Duration::MAX).await?;
        }
        Ok(())
    };
    let created = created.await;
    if let Some(node) = node.upgrade() {
        *node.keyspaces.lock() = Some(created);
    }
}

/// Returns whether the supervisor starts a node again that has ended for this reason.
pub(super) fn is_followed_by_rejoin(reason: &Error, config: &NodeConfig) -> bool {
    matches!(reason, Error::Removed) && config.remove_after().is_some()
}

async fn keep_rejoining(node: Weak<Shared>) {
    while let Some(stopped) = node.upgrade().map(|node| node.parts().stopped()) {
        let reason = stopped.await;
        let rejoins = |node: &Arc<Shared>| is_followed_by_rejoin(&reason, &node.template.config);
        let Some(node) = node.upgrade().filter(rejoins) else {
            return;
        };

        if let Err(failure) = restart(&node).await {
            tracing::error!(%failure, "removed node cannot rejoin");
            let failure = Some(Arc::new(failure));
            return node.latest.send_modify(|latest| latest.failure = failure);
        }
    }
}

/// Starts the node again on the engine that it has open, which may hold the only copy of a write.
async fn restart(node: &Shared) -> Result<(), Error> {
    let engine = Arc::clone(node.parts().store().engine());
    let removed = node.running.lock().take();
    if let Some(removed) = removed
        && let Err(error) = removed.stop(&node.local).await
    {
        tracing::warn!(%error, "removed node has not stopped cleanly");
    }

    let start = || {
        let mut next = node.template.again();
        next.open_engine = Some(Arc::clone(&engine));
        (node.launch)(next)
    };
    let running = engine_restart::retry(start).await?;

    running.serve_local(&node.local);
    node.latest.send_replace(Latest::of(&running));
    *node.running.lock() = Some(running);
    Ok(())
}
