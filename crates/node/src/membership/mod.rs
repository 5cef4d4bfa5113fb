//! Who is in the cluster, and how that changes.
//!
//! Gossip (`dynamokv-gossip`) tells each node about the others. From that, and from the stage that this
//! node has reached in the open membership change, [`view`](crate::base::view) makes the one
//! [`View`](dynamokv_coordinator::View) that all requests go by. [`change_executor`] takes this node
//! through a change, stage by stage; [`gossip_events`] stops the node where going on would be wrong.
//!
//! Rule: what a node tells the others about a change is durable first, and a stage is entered only when
//! the operations that began under an earlier view have ended.

pub(crate) mod advice;
mod audit;
pub(crate) mod bootstrap;
pub(crate) mod change_executor;
pub(crate) mod gossip_events;
mod gossiped_creation;
mod gossiped_drops;
pub(crate) mod keyspace_creation;
pub(crate) mod keyspace_drops;
pub(crate) mod rebalance;
