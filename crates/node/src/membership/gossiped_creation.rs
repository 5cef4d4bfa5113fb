//! The steps of [`keyspace_creation`](super::keyspace_creation) before the catalog is switched on,
//! when gossip carries them.

use dynamokv_coordinator::Membership;
use dynamokv_gossip::ClusterSettings;
use dynamokv_storage::Keyspace;

use super::keyspace_creation::in_use;
use crate::Error;
use crate::base::Base;
use crate::cluster::settings::{Metadata, gossiped};
use crate::registers::{Registers, catch_up};

/// `searched` has the state in which the store was last searched.
pub(super) async fn step(
    base: &Base,
    metadata: &Metadata,
    registers: &Registers,
    searched: &mut Option<(ClusterSettings, bool)>,
) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let now = gossip.with(|gossip| (gossip.settings(), gossip.with_other_settings().is_empty()));
    let (settings, all_know) = &now;
    let view = base.cluster.view();
    let pending = settings.pending_keyspaces();
    if pending.is_empty() {
        return Ok(());
    }
    if searched.as_ref() != Some(&now) {
        let keyspaces = pending.iter().filter_map(|name| Keyspace::new(name).ok());
        if let Some(keyspace) = in_use(base, &keyspaces.collect()).await?.first() {
            tracing::warn!(%keyspace, "keyspace not created: it has keys");
            return gossiped::advance(base, metadata, |gossip| {
                (gossip.settings() == *settings)
                    .then(|| settings.creation_withdrawn(base.me, keyspace.as_str()))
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
    gossiped::advance(base, metadata, |gossip| {
        let is_agreed = gossip.settings() == *settings && gossip.creation_waits_for().is_empty();
        (is_agreed && gossip.is_proposer()).then(|| settings.creation_finished(base.me))
    })
    .await
}
