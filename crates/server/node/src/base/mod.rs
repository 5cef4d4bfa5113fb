//! What nearly every higher part uses: the view of the cluster, calls to other nodes, and the state
//! that is saved across restarts.

pub(crate) mod density; // the size of partitions, from samples
pub(crate) mod gossiped_settings; // the cluster settings that each node gossips
pub(crate) mod keyspaces; // the settings of keyspaces
pub(crate) mod lost; // keys of which no replica has a readable copy
pub(crate) mod merged_page; // one page of a scan, merged from those of several nodes
pub(crate) mod relayed; // failures that pass from node to node
pub(crate) mod saved_state; // what a node knows of the cluster across restarts
pub(crate) mod subscribers; // the nodes that wait for changes of this replica
pub(crate) mod transport; // calls to other nodes, and the network below them
pub(crate) mod view; // the current view of the cluster

mod shared; // the struct `Base`, which holds the modules above
pub(crate) mod workers; // paces, restarts and reports the background loops

pub(crate) mod joiner_copies; // whether a former joiner may still send its copies
pub(crate) mod own_records; // a walk over all records of this node
pub(crate) mod peer_request; // the node's own call between peers
mod thin_links; // timeouts that last while bytes move

pub(crate) use shared::{Base, deref_to_base, has_several_zones, stalled};
