//! Saves the other nodes as they were last known. With them a cluster recovers from a restart of
//! all nodes at once.
//!
//! The fields are spread over three entries, so that earlier releases can still read those that
//! they know. A *generation* counts the starts of a node, and *process* is a random number of one
//! start.

use std::collections::BTreeMap;

use dynamokv_gossip::KnownNode;
use dynamokv_ring::NodeId;
use dynamokv_storage::{Batch, ObjectStore};

pub(super) const ADDRESSES: &str = "cluster/peers";
pub(super) const NODES: &str = "cluster/nodes";
pub(super) const PROCESSES: &str = "cluster/processes";

/// Greatest number of saved nodes. Any one of them is enough to meet the others again.
const NODES_MAX: usize = 4096;

pub(super) fn stage_nodes(batch: &mut Batch, nodes: &BTreeMap<NodeId, KnownNode>) {
    let [addresses, rest, processes] = texts(nodes);
    ObjectStore::stage_meta(batch, ADDRESSES, addresses);
    ObjectStore::stage_meta(batch, NODES, rest);
    ObjectStore::stage_meta(batch, PROCESSES, processes);
}

/// Encodes the three entries, each with one node a line: id and address, in the format of the first
/// preview release; all else but the process; and the process.
fn texts(nodes: &BTreeMap<NodeId, KnownNode>) -> [String; 3] {
    let nodes = || nodes.values().take(NODES_MAX);
    let address = |node: &KnownNode| format!("{} {}", node.id, node.address);
    let rest = |node: &KnownNode| {
        let name = node.name.replace(char::is_control, " ");
        format!("{} {} {} {name}", node.id, node.generation, node.heartbeat)
    };
    let process = |node: &KnownNode| format!("{} {} {}", node.id, node.generation, node.process);
    let lines = |lines: Vec<String>| lines.join("\n");
    [
        lines(nodes().map(address).collect()),
        lines(nodes().map(rest).collect()),
        lines(nodes().map(process).collect()),
    ]
}

/// Decodes the entries. Nodes saved by the first preview release have an address only.
pub(super) fn nodes_from_text(
    addresses: &str,
    rest: &str,
    processes: &str,
) -> Option<BTreeMap<NodeId, KnownNode>> {
    let address = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        let id: NodeId = id.parse().ok()?;
        let node = KnownNode {
            id,
            name: id.to_string(),
            address: address.to_owned(),
            generation: 0,
            heartbeat: 0,
            process: 0,
        };
        Some((id, node))
    };
    let mut nodes: BTreeMap<NodeId, KnownNode> =
        addresses.lines().map(address).collect::<Option<_>>()?;

    for line in rest.lines() {
        let mut fields = line.splitn(4, ' ');
        if let Some(node) = nodes.get_mut(&fields.next()?.parse().ok()?) {
            node.generation = fields.next()?.parse().ok()?;
            node.heartbeat = fields.next()?.parse().ok()?;
            node.name = fields.next()?.to_owned();
        }
    }

    for line in processes.lines() {
        let mut fields = line.split(' ');
        let id = fields.next()?;
        let generation = fields.next()?;
        let process = fields.next()?;
        let generation: u64 = generation.parse().ok()?;
        let process: u64 = process.parse().ok()?;
        // Another release may have saved a later generation without its process.
        if let Some(node) = nodes.get_mut(&id.parse().ok()?)
            && node.generation == generation
        {
            node.process = process;
        }
    }
    Some(nodes)
}

/// Returns whether more than heartbeats has changed. Those are saved once a minute only.
pub(super) fn has_changed(
    old: &BTreeMap<NodeId, KnownNode>,
    new: &BTreeMap<NodeId, KnownNode>,
) -> bool {
    let still = |node: &KnownNode| KnownNode {
        heartbeat: 0,
        ..node.clone()
    };
    !old.values().map(still).eq(new.values().map(still))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node() -> impl Strategy<Value = KnownNode> {
        let numbers = (any::<u64>(), any::<u64>(), any::<u64>());
        let fields = (any::<u64>(), "[^\\p{Cc}]{0,12}", numbers);
        fields.prop_map(|(id, name, (generation, heartbeat, process))| KnownNode {
            id: NodeId(id),
            name,
            address: format!("host-{id}:7070"),
            generation,
            heartbeat,
            process,
        })
    }

    proptest! {
        #[test]
        fn saved_nodes_are_loaded_unchanged(nodes in prop::collection::vec(node(), 0..9)) {
            let nodes: BTreeMap<_, _> = nodes.into_iter().map(|node| (node.id, node)).collect();
            let [addresses, rest, processes] = texts(&nodes);
            let loaded = nodes_from_text(&addresses, &rest, &processes);
            prop_assert_eq!(loaded, Some(nodes.clone()));
            // Preview 1 keeps only the addresses up to date.
            let earlier = nodes_from_text(&addresses, "", "");
            prop_assert_eq!(earlier.map(|earlier| earlier.len()), Some(nodes.len()));
        }
    }

    #[test]
    fn an_invalid_list_of_nodes_is_detected() {
        assert_eq!(nodes_from_text("x", "", ""), None);
        assert_eq!(
            nodes_from_text("0000000000000001 a:1", "0000000000000001 x", ""),
            None
        );
    }
}
