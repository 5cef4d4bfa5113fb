//! A node that is down stays a member, until an operator declares it dead.
//!
//! Gossip spreads that request. An open change then stops waiting for the node, and the next one
//! gives its partitions to the others. This serves a dead member, a dead joiner and a lost disk.
//!
//! Invariant: a node never serves a ring that the others have reached without it.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_gossip::{ChangeProgress, Gossip, KEY_REMOVE, Stage, Status};
use dynamokv_ring::NodeId;
use dynamokv_storage::Batch;
use tokio::time::{sleep_until, timeout};

use crate::{Node, Parts, REMOVED, Result, storage};

/// Longest time that the failure detector may need to notice a crash.
const DETECTION: Duration = Duration::from_secs(10);

/// A node of the cluster, as another one sees it.
#[derive(Debug)]
pub struct Member {
    /// The id, which belongs to its disk.
    pub id: NodeId,
    /// Its last address, unless all nodes have restarted since it was live.
    pub address: Option<String>,
    /// `Joining`, `Up` or `Removing`.
    pub status: Status,
    /// Whether it answers.
    pub is_live: bool,
}

impl Node {
    /// Lists the members, and the nodes that ask to join.
    pub fn members(&self) -> Vec<Member> {
        let view = self.view();
        let rings = view.next.iter().chain([&view.current]);
        let in_rings = rings.flat_map(|ring| ring.members());
        let mut ids: BTreeSet<NodeId> = in_rings.map(|member| member.id).collect();

        self.parts.gossip.with(|gossip| {
            ids.extend(gossip.members().map(|node| node.id));
            let mut removed = gossip.removals();
            removed.extend(gossip.left());
            removed.extend(self.parts.is_removed.borrow().then_some(view.me));

            let describe = |id| Member {
                id,
                address: gossip.address_of(id).map(String::from),
                status: match view.current.contains(id) {
                    _ if removed.contains(&id) => Status::Removing,
                    true => Status::Up,
                    false => Status::Joining,
                },
                is_live: gossip.is_live(id),
            };
            ids.into_iter().map(describe).collect()
        })
    }

    /// Declares a node dead, which cannot be undone. It leaves [`members`](Self::members) when its
    /// keys have new copies. The request outlasts a restart if the node is in a ring.
    ///
    /// Fails if the node is live or unknown, or if no majority of the members would remain.
    pub async fn remove(&self, id: NodeId) -> Result<()> {
        let Parts { store, gossip, .. } = self.parts.as_ref();
        if *self.parts.is_removed.borrow() {
            return Err(REMOVED.into());
        }

        // A node that has just started takes all others for down.
        sleep_until((self.started + DETECTION).into()).await;
        let is_down = self.parts.routing.until(|view| !view.live.contains(&id));
        if timeout(DETECTION, is_down).await.is_err() {
            return Err(format!("node {id} is live; stop it first").into());
        }

        gossip.with(|gossip| gossip.request_removal(id))?;
        gossip.gossip_now();
        let removals = gossip.with(|gossip| removals(gossip));
        storage::save_removals(store, Batch::new(), &removals).await
    }

    /// Completes when this node learns that it was removed. It serves nothing from then on.
    pub async fn removed(&self) {
        let mut is_removed = self.parts.is_removed.subscribe();
        let _ = is_removed.wait_for(|is_removed| *is_removed).await;
    }

    /// Says what keeps this node from being ready.
    pub(crate) fn obstacle(&self) -> String {
        if self.parts.gossip.with(|gossip| gossip.facts().is_none()) {
            return "no seed knows a cluster; start all seeds, one with `bootstrap`".to_owned();
        }

        let me = self.view().me;
        let mut others = self.members();
        others.retain(|member| member.id != me && member.status != Status::Removing);
        if !others.is_empty() && others.iter().all(|member| !member.is_live) {
            return "no other node answers; start them, or check the network".to_owned();
        }

        let advice = |Member { id, address, .. }: &Member| match address.as_deref() {
            Some(address) if address == self.address => {
                format!("node {id} had this address before; remove it if its disk is lost")
            }
            address => format!(
                "node {id} at {} is down; start it, and remove it only if its disk is lost",
                address.unwrap_or("an unknown address")
            ),
        };
        let down = others.iter().filter(|member| !member.is_live);
        match &down.map(advice).collect::<Vec<_>>()[..] {
            [] => "waiting for a join to finish".to_owned(),
            all => all.join(". "),
        }
    }
}

/// Returns the requests for removals that this node gossips.
pub(crate) fn removals(gossip: &Gossip) -> String {
    let removals = gossip.kv(gossip.id(), KEY_REMOVE);
    removals.unwrap_or_default().to_owned()
}

/// Returns whether the others have gone on without this node. It may still be in their ring, as the
/// owner of partitions that it has never copied.
pub(crate) fn is_left_behind(gossip: &Gossip, progress: &ChangeProgress) -> bool {
    let Some(facts) = gossip.facts() else {
        return gossip.is_removed();
    };

    let ring = &facts.current;
    let reached = progress.mark().map(|mark| (mark.change.number, mark.stage));
    let is_dropped = reached.is_some() && !facts.needed().contains(&gossip.id());
    let missed_stage = progress.lost_stage(facts, &gossip.change_view()).is_some();
    let missed_ring = ring.number > 0
        && ring.contains(gossip.id())
        && reached < Some((ring.number, Stage::SingleNew));

    gossip.is_removed() || is_dropped || missed_stage || missed_ring
}
