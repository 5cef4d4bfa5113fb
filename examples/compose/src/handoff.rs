//! `dynamokv-handoff`: hints go to a node that is back, and partitions to their new owners. The
//! module `repair` of `dynamokv-coordinator` sends them, and also runs anti-entropy.
//!
//! Invariant: a node deletes a copy only when its recipients have exactly that state on disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_coordinator::Membership;
use dynamokv_gossip::{ClusterFacts, Gossip, GossipHandle};
use dynamokv_handoff::gained_partitions;
use dynamokv_handoff::repair::{BoxFuture, Event, Host, Task};
use dynamokv_ring::NodeId;
use tokio::time::sleep;

use crate::ring::Routing;
use crate::{Parts, QUORUM, Result, TICK};

/// What repair needs to know of this node.
pub(crate) struct RepairHost {
    pub(crate) routing: Arc<Routing>,
    pub(crate) gossip: GossipHandle,
}

impl Host for RepairHost {
    fn changed(&self) -> BoxFuture<'static, ()> {
        let mut views = self.routing.subscribe();
        Box::pin(async move { drop(views.changed().await) })
    }

    fn removals(&self) -> BTreeSet<NodeId> {
        self.gossip.with(|gossip| gossip.removals())
    }

    fn report(&self, task: Task, event: Event<'_>) {
        match event {
            Event::Failed(error) => eprintln!("{task:?} failed: {error}"),
            Event::Stuck {
                node,
                reason,
                failures,
            } if failures.is_power_of_two() => eprintln!("{task:?} with {node} delayed: {reason}"),
            _ => {}
        }
    }
}

/// Copies the partitions that this node gains from their owners. After a restart it continues where
/// it has stopped.
pub(crate) async fn fetch_gained_partitions(parts: &Parts, facts: &ClusterFacts) -> Result<()> {
    let me = parts.routing.view().me;
    let current = facts.current_ring()?;
    let next = facts.next_ring()?.ok_or("no change is open")?;
    let change = facts.open_id().ok_or("no change is open")?.to_string();

    // In place of a removed owner, enough others are read to find each acknowledged write.
    let given_up = parts.gossip.with(|gossip| gossip.given_up());
    let gains = gained_partitions(&current, &next, me, QUORUM, &given_up)?;

    let is_outdated = |gossip: &mut Gossip| {
        gossip.given_up() != given_up || gossip.facts() != Some(facts) || gossip.is_removed()
    };
    let outdated = async {
        while !parts.gossip.with(is_outdated) {
            sleep(TICK).await;
        }
    };

    tokio::select! {
        biased;
        () = outdated => Err("a node was removed, so the transfer is planned again".into()),
        copied = parts.repair.transfer(&change, gains, |_| {}) => Ok(copied?),
    }
}
