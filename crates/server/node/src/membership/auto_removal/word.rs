//! Asks the platform, such as Kubernetes, which members it no longer runs. The platform has a DNS
//! name that lists all nodes, and its answer is called its *word*.
//!
//! Automatic removal uses the word to tell a dead member from one that is only cut off.
//! `planted::is` enables a deliberate bug, in tests only.

use std::collections::BTreeSet;

use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use futures_util::future::{OptionFuture, try_join_all};

use crate::base::Base;
use crate::membership::seeds::Seeds;

/// What the platform's name says of the members.
pub(super) enum Word {
    /// The seeds are no such name, or it does not list this node.
    None,
    /// The resolver has failed, for this reason.
    Failed(String),
    /// The name lists this node, and omits these members.
    Omits(BTreeSet<NodeId>),
}

impl Word {
    /// Resolves the platform's name, and compares its addresses with those of `members`.
    pub(super) async fn ask(base: &Base, seeds: &Seeds, members: &BTreeSet<NodeId>) -> Self {
        let Some(name) = base.config.platform_name() else {
            return Self::None;
        };

        let mut nodes = members.clone();
        nodes.insert(base.me);
        match omitted(base, seeds, name, &nodes).await {
            // A list that lacks this very node is incomplete.
            Ok(omitted) if omitted.contains(&base.me) && !planted::is("partial-list-trusted") => {
                Self::None
            }
            Ok(omitted) => Self::Omits(omitted),
            Err(_) if planted::is("failed-lookup-trusted") => {
                Self::Omits(nodes.into_iter().filter(|id| !is_live(base, *id)).collect())
            }
            Err(failure) => Self::Failed(failure),
        }
    }

    /// Returns those of the `silent` members that the platform has given up.
    pub(super) fn gone(&self, gossip: &Gossip, silent: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        // A member is also gone if a live node has taken over its address.
        let live = BTreeSet::from_iter(gossip.live().filter_map(|id| gossip.address_of(id)));
        let is_displaced = |id: &NodeId| {
            gossip
                .last_address_of(*id)
                .is_some_and(|at| live.contains(at))
        };
        let mut gone = BTreeSet::from_iter(silent.iter().copied().filter(is_displaced));

        // A list that omits a member that answers is incomplete, and proves nothing of the others.
        if let Self::Omits(omitted) = self
            && (omitted.is_subset(silent) || planted::is("partial-list-trusted"))
        {
            gone.extend(omitted & silent);
        }
        gone
    }

    /// Describes why this word does not confirm that a silent member is gone.
    pub(super) fn lack(&self, name: Option<&str>) -> String {
        match (self, name) {
            (Self::Failed(failure), _) => failure.clone(),
            (_, None) => "`seeds` is not one name that could confirm the loss".to_owned(),
            (Self::None, Some(name)) => format!("{name} does not list this node"),
            (Self::Omits(_), Some(name)) => {
                format!("{name} still lists a silent member, or omits one that answers")
            }
        }
    }
}

fn is_live(base: &Base, id: NodeId) -> bool {
    base.cluster.gossip().with(|gossip| gossip.is_live(id))
}

/// Returns those of the `nodes` that `name` does not list.
async fn omitted(
    base: &Base,
    seeds: &Seeds,
    name: &str,
    nodes: &BTreeSet<NodeId>,
) -> Result<BTreeSet<NodeId>, String> {
    let listed = seeds.resolve(name).await?;
    let gossip = base.cluster.gossip();
    let live = gossip.with(|gossip| BTreeSet::from_iter(gossip.live()));

    let resolve = async |id: NodeId| {
        let address = gossip.with(|gossip| gossip.last_address_of(id).map(str::to_owned));
        match OptionFuture::from(address.as_ref().map(|it| seeds.resolve(it))).await {
            Some(Err(failure)) if live.contains(&id) => Err(failure),
            resolved => Ok((id, resolved.and_then(Result::ok))),
        }
    };
    let resolved = try_join_all(nodes.union(&live).copied().map(resolve)).await?;

    // The address of a dead node may be unknown, or its own name may be gone with it. It is then
    // omitted only if live nodes have all listed addresses.
    let of_live = resolved.iter().filter(|(id, _)| live.contains(id));
    let taken = BTreeSet::from_iter(of_live.flat_map(|(_, found)| found.iter().flatten()));
    let are_all_taken = listed.iter().all(|address| taken.contains(address));

    let omitted = resolved.iter().filter(|(id, found)| {
        let is_omitted = found
            .as_ref()
            .map_or(are_all_taken, |it| it.is_disjoint(&listed));
        is_omitted && nodes.contains(id)
    });
    Ok(omitted.map(|(id, _)| *id).collect())
}
