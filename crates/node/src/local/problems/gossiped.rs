//! The problems that other nodes report through gossip.

use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;

use super::Kind;

/// Gossip key for the problems of a node: names of kinds, separated by commas.
pub(crate) const KEY_PROBLEMS: &str = "problems";

pub(crate) fn reports(gossip: &Gossip, id: NodeId, kind: Kind) -> bool {
    let problems = gossip.kv(id, KEY_PROBLEMS).unwrap_or_default();
    problems.split(',').any(|name| name == kind.name())
}
