//! Creates keyspaces that must be empty at first: linearizable ones, and those with a longest ttl.
//!
//! While one is pending, each member refuses requests for it and looks for its keys. A member that
//! finds one withdraws the creation. The keyspace opens when all members have found none.

use std::ops::ControlFlow;
use std::sync::Arc;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::ClusterSettings;
use dynamokv_ring::TokenRange;
use dynamokv_storage::visible_values;

use crate::Error;
use crate::membership::cluster_settings;
use crate::node::core::NodeCore;
use crate::registers::catch_up;
use crate::transport::Transport;

/// Records read in one step.
const STEP_RECORDS: usize = 512;

/// Takes part in creations for as long as the node runs.
pub(crate) async fn run<T: Transport>(core: Arc<NodeCore<T>>) {
    let mut searched = None;
    loop {
        tokio::time::sleep(core.config.gossip_interval()).await;
        if core.features.keyspaces.has_pending()
            && let Err(error) = step(&core, &mut searched).await
        {
            tracing::warn!(%error, "new keyspace not checked");
        }
    }
}

/// The store is searched at once, so that a keyspace in use is not blocked for long, and again when
/// all members refuse writes to it.
async fn step<T: Transport>(
    core: &NodeCore<T>,
    searched: &mut Option<(ClusterSettings, bool)>,
) -> Result<(), Error> {
    let gossip = core.cluster.gossip();
    let now = gossip.with(|gossip| (gossip.settings(), gossip.with_other_settings().is_empty()));
    let ((settings, all_know), view) = (&now, core.cluster.view());
    let pending = settings.pending_keyspaces();
    if pending.is_empty() {
        return Ok(());
    }
    if searched.as_ref() != Some(&now) {
        core.coordinator
            .drain()
            .ended_before(core.cluster.refresh())
            .await;
        if let Some(keyspace) = first_in_use(core, &pending).await? {
            tracing::warn!(%keyspace, "keyspace not created: it has keys");
            return cluster_settings::advance(core, |gossip| {
                (gossip.settings() == *settings)
                    .then(|| settings.creation_withdrawn(core.me, &keyspace))
            })
            .await;
        }
        *searched = Some(now.clone());
    }
    // Voters come first, so that the new keyspace survives the loss of a node from its first moment.
    if *all_know
        && catch_up::behind(core, &view).is_empty()
        && gossip.with(|gossip| gossip.set_checked(settings))?
    {
        gossip.gossip_now();
    }
    cluster_settings::advance(core, |gossip| {
        let is_agreed = gossip.settings() == *settings && gossip.creation_waits_for().is_empty();
        (is_agreed && gossip.is_proposer()).then(|| settings.creation_finished(core.me))
    })
    .await
}

/// Returns one of the keyspaces of which this node has a value. With a longest ttl a tombstone counts
/// too: it may cover a value that never expires. O(data).
async fn first_in_use<T: Transport>(
    core: &NodeCore<T>,
    keyspaces: &[String],
) -> Result<Option<String>, Error> {
    let mut rest = Some(TokenRange::ALL);
    let mut found = None;
    while let Some(range) = rest.take().filter(|_| found.is_none()) {
        let mut read = 0;
        core.store.snapshot().walk(range, |record| {
            let (first, name) = (record.key.token(), record.key.keyspace().as_str());
            read += 1;
            if read > STEP_RECORDS && first > range.first {
                rest = Some(TokenRange { first, ..range });
                return ControlFlow::Break(());
            }
            if keyspaces.iter().any(|keyspace| keyspace == name)
                && (!core
                    .features
                    .keyspaces
                    .get(record.key.keyspace())
                    .linearizable
                    || !visible_values(&record.state).is_empty())
            {
                found = Some(name.to_owned());
            }
            ControlFlow::Continue(())
        })?;
        tokio::task::yield_now().await;
    }
    Ok(found)
}
