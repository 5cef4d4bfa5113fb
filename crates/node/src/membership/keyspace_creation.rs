//! Creates keyspaces that must be empty at first: linearizable ones, and those with a longest ttl.
//!
//! While one is pending, each member refuses requests for it and looks for its keys. A member that
//! finds one withdraws the creation. The keyspace opens when all members have found none.

use std::ops::ControlFlow;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::ClusterSettings;
use dynamokv_ring::TokenRange;
use dynamokv_storage::visible_values;

use crate::Error;
use crate::base::Base;
use crate::cluster_settings::{self, Features};
use crate::registers::{Registers, catch_up};
use crate::transport::Transport;
use crate::workers::{Ended, Worker};

/// Records read in one step.
const STEP_RECORDS: usize = 512;

/// Takes part in creations for as long as the node runs.
pub(crate) async fn run<T: Transport>(
    base: &Base<T>,
    features: &Features,
    registers: &Registers<T>,
    worker: &Worker,
) -> Ended {
    let mut searched = None;
    loop {
        if features.keyspaces.has_pending() {
            step(base, features, registers, &mut searched).await?;
        }
        worker.rest(base.config.gossip_interval()).await;
    }
}

/// The store is searched at once, so that a keyspace in use is not blocked for long, and again when
/// all members refuse writes to it.
async fn step<T: Transport>(
    base: &Base<T>,
    features: &Features,
    registers: &Registers<T>,
    searched: &mut Option<(ClusterSettings, bool)>,
) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let now = gossip.with(|gossip| (gossip.settings(), gossip.with_other_settings().is_empty()));
    let ((settings, all_know), view) = (&now, base.cluster.view());
    let pending = settings.pending_keyspaces();
    if pending.is_empty() {
        return Ok(());
    }
    if searched.as_ref() != Some(&now) {
        base.coordinator
            .drain()
            .ended_before(base.cluster.refresh())
            .await;
        if let Some(keyspace) = first_in_use(base, features, &pending).await? {
            tracing::warn!(%keyspace, "keyspace not created: it has keys");
            return cluster_settings::advance(base, features, |gossip| {
                (gossip.settings() == *settings)
                    .then(|| settings.creation_withdrawn(base.me, &keyspace))
            })
            .await;
        }
        *searched = Some(now.clone());
    }
    // Voters come first, so that the new keyspace survives the loss of a node from its first moment.
    if *all_know
        && catch_up::behind(registers, &view).is_empty()
        && gossip.with(|gossip| gossip.set_checked(settings))?
    {
        gossip.gossip_now();
    }
    cluster_settings::advance(base, features, |gossip| {
        let is_agreed = gossip.settings() == *settings && gossip.creation_waits_for().is_empty();
        (is_agreed && gossip.is_proposer()).then(|| settings.creation_finished(base.me))
    })
    .await
}

/// Returns one of the keyspaces of which this node has a value. With a longest ttl a tombstone counts
/// too: it may cover a value that never expires. O(data).
async fn first_in_use<T: Transport>(
    base: &Base<T>,
    features: &Features,
    keyspaces: &[String],
) -> Result<Option<String>, Error> {
    let mut rest = Some(TokenRange::ALL);
    let mut found = None;
    while let Some(range) = rest.take().filter(|_| found.is_none()) {
        let mut read = 0;
        base.store.snapshot().walk(range, |record| {
            let (first, name) = (record.key.token(), record.key.keyspace().as_str());
            read += 1;
            if read > STEP_RECORDS && first > range.first {
                rest = Some(TokenRange { first, ..range });
                return ControlFlow::Break(());
            }
            if keyspaces.iter().any(|keyspace| keyspace == name)
                && (!features.keyspaces.get(record.key.keyspace()).linearizable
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
