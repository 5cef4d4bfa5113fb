//! The problems that other nodes report through gossip.

use std::collections::BTreeSet;

use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;

use super::Kind;

/// Gossip key for the problems of a node: names of kinds, separated by commas.
pub(crate) const KEY_PROBLEMS: &str = "problems";

/// Returns whether the node `id` gossips that it has a problem of this kind.
pub(crate) fn reports(gossip: &Gossip, id: NodeId, kind: Kind) -> bool {
    let problems = gossip.kv(id, KEY_PROBLEMS).unwrap_or_default();
    problems.split(',').any(|name| name == kind.name())
}

/// Returns the nodes that refuse writes for lack of disk space or memory. O(members).
pub(crate) fn full_nodes(gossip: &Gossip) -> BTreeSet<NodeId> {
    let kinds = [Kind::DiskFull, Kind::MemoryFull];
    let ids = gossip.members().map(|state| state.id);
    ids.filter(|id| kinds.iter().any(|kind| reports(gossip, *id, *kind)))
        .collect()
}
