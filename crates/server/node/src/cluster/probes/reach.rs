//! Checks whether this node reaches enough members to serve requests. Each error is a text for
//! people.
//!
//! A member is *missing* if gossip takes it to be down, or this node's circuit breaker for it has
//! found it unreachable. The quorum `local` counts only the replicas in this node's zone.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use dynamokv_api::{KeyspaceQuorum, KeyspaceSettings};
use dynamokv_coordinator::quorum::PeerHealth;
use dynamokv_coordinator::quorum::zones::ZoneQuorum;
use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::Gossip;
use dynamokv_ring::{NodeId, PartitionId};
use tokio::time::Instant;

use crate::base::Base;

/// Gossip key of a node that has seen the cluster shrink below its quorums.
const KEY_SHRUNK: &str = "shrunk";

/// Tells all nodes, also those that join later, that the cluster has too few members because some
/// have gone. It then no longer passes for a new one, whose first members count as ready.
pub(crate) fn announce_shrunk(gossip: &mut Gossip) -> Result<bool, dynamokv_gossip::Error> {
    gossip.set_kv(KEY_SHRUNK, "yes")
}

fn has_shrunk(base: &Base) -> bool {
    base.cluster.gossip().with(|gossip| {
        gossip
            .members()
            .any(|state| state.value(KEY_SHRUNK).is_some())
    })
}

/// Checks that this node reaches enough members for its default R and W, or else for the
/// quorum `local` of some keyspace. O(members) while the former holds.
pub(crate) fn check_quorums(base: &Base, view: &View) -> Result<(), String> {
    let needed = base.read_quorum(view).max(base.write_quorum()).get();
    let missing = missing(base, view, PeerHealth::Unreachable);

    // The first members are ready, since tools wait for that before they start the others.
    let members = view.current.members().len();
    let is_forming = members < needed && !has_shrunk(base);
    let checked = check_count(view, &missing, if is_forming { members } else { needed });
    if checked.is_err() && base.keyspaces.has_local() {
        return check_count(view, &missing, fewest_copies(view, ZoneQuorum::Local));
    }
    checked
}

/// Checks that this node can read or write some key of a keyspace. O(members + partitions).
pub(crate) fn check_keyspace(base: &Base, keyspace: &KeyspaceSettings) -> Result<(), String> {
    let view = base.cluster.view();
    let missing = missing(base, &view, PeerHealth::Unreachable);

    let or_usual = |own, usual: NonZeroUsize| match own {
        Some(KeyspaceQuorum::Copies(copies)) => copies.get() as usize,
        Some(KeyspaceQuorum::Zones(zones)) => fewest_copies(&view, zones),
        None => usual.get(),
    };
    let read = or_usual(keyspace.read_quorum, base.read_quorum(&view));
    let write = or_usual(keyspace.write_quorum, base.write_quorum());
    // It suffices that either reads or writes work.
    let quorum = read.min(write);
    // A sloppy quorum counts any members. The others need owners of the key.
    if !keyspace.linearizable && !keyspace.strict {
        return check_count(&view, &missing, quorum);
    }

    let suffice = |owners| match keyspace.linearizable {
        true => has_majority(owners, &missing),
        false => count_without(owners, &missing) >= quorum,
    };
    if owner_sets(&view).any(suffice) {
        return Ok(());
    }
    let names = base.cluster.names(missing);
    Err(format!("no key has enough replicas without {names}"))
}

/// Checks that this node reaches a majority of the owners of its keys wherever other nodes do.
/// Members that are down for all do not count against it, since no node would serve better.
///
/// If a keyspace has the quorum `local`, the members of other zones do not count against it either.
/// They seem up in the first seconds of a network partition, and the nodes and clients of this zone
/// must not avoid this node then.
pub(super) fn check_links(base: &Base) -> Result<(), String> {
    let view = base.cluster.view();
    let missing = missing(base, &view, PeerHealth::Silent);
    let has_local = base.keyspaces.has_local();
    let counts = |id| !has_local || view.shares_zone(id);
    // A missing member whose heartbeats still arrive is running, so other nodes reach it.
    let (cut_off, down): (BTreeSet<_>, BTreeSet<_>) = base.cluster.gossip().with(|gossip| {
        missing
            .iter()
            .partition(|id| counts(**id) && is_heard(gossip, **id))
    });

    let is_better_elsewhere = |owners: &[NodeId]| {
        owners.contains(&view.me) && !has_majority(owners, &missing) && has_majority(owners, &down)
    };
    if !cut_off.is_empty() && owner_sets(&view).any(is_better_elsewhere) {
        return Err(format!("it cannot reach {}", base.cluster.names(cut_off)));
    }
    Ok(())
}

/// Returns whether the heartbeats of a node arrive, directly or through others.
pub(crate) fn is_heard(gossip: &Gossip, node: NodeId) -> bool {
    let phi = gossip.phi(node, Instant::now().into_std());
    phi.is_some_and(|phi| phi < gossip.config().phi_threshold)
}

/// Returns the members that are down, or whose health is at least as bad as `from`.
fn missing(base: &Base, view: &View, from: PeerHealth) -> BTreeSet<NodeId> {
    let members = view.current.members().iter().map(|member| member.id);
    members
        .filter(|id| !view.live.contains(id) || base.cluster.breakers.health(*id) >= from)
        .collect()
}

fn check_count(view: &View, missing: &BTreeSet<NodeId>, needed: usize) -> Result<(), String> {
    let members = view.current.members().len();
    let reached = members - missing.len();
    if reached < needed {
        return Err(format!(
            "it reaches {reached} of {members} members, itself included, and needs {needed}"
        ));
    }
    Ok(())
}

/// Returns the least number of copies that a quorum needs on this node, among all keys.
fn fewest_copies(view: &View, quorum: ZoneQuorum) -> usize {
    let ring = view.current.as_ref();
    let home = view.zone_of(view.me).cloned().unwrap_or_default();
    let copies = owner_sets(view).map(|owners| quorum.copies(ring, owners, &home));
    copies.min().unwrap_or_default()
}

fn owner_sets(view: &View) -> impl Iterator<Item = &[NodeId]> {
    (0..view.current.partitions()).map(|id| view.current.owners_of(PartitionId(id)))
}

fn count_without(owners: &[NodeId], missing: &BTreeSet<NodeId>) -> usize {
    owners.iter().filter(|id| !missing.contains(id)).count()
}

fn has_majority(owners: &[NodeId], missing: &BTreeSet<NodeId>) -> bool {
    count_without(owners, missing) * 2 > owners.len()
}
