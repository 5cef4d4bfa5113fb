//! Membership: which nodes are in the cluster, and how that changes while it serves requests.
//!
//! 1. [`bootstrap`] creates a cluster with one member. Others find it through their [`seeds`].
//! 2. Nodes gossip their requests to join or leave. The live member with the lowest id proposes a
//!    *change* from the current ring to the next one, and the catalog makes the [`choice`].
//! 3. On each node, the [`change_executor`] goes through the stages of that change, in step with
//!    the nodes that are not [absent](absence). [`rebalance`] moves the data. Before reads move, a
//!    [`decision`] commits the change or aborts it, as an operator's [`cancel`] does.
//! 4. From gossip and this node's stage, [`view`](crate::base::view) makes the
//!    [`View`](dynamokv_coordinator::View) that routes all requests. [`gossip_events`] keeps it up
//!    to date, and stops a node that the cluster has removed or refuses.
//! 5. A dead member stays until an operator or [`auto_removal`] requests its [`removal`].
//!
//! Invariant: at each moment of a change, every node writes to the ring from which any other reads,
//! or a majority of the owners refuses one of the two.

mod absence;
pub(crate) mod advice;
mod audit;
pub(crate) mod auto_removal;
pub(crate) mod bootstrap;
pub(crate) mod cancel;
pub(crate) mod change_executor;
mod choice;
pub(crate) mod decision;
pub(crate) mod former_selves;
mod founder;
pub(crate) mod gains;
pub(crate) mod gossip_events;
pub(crate) mod inheritance;
pub(crate) mod keyspace_creation;
pub(crate) mod keyspace_drops;
pub(crate) mod place;
pub(crate) mod rebalance;
pub(crate) mod removal;
pub(crate) mod seeds;
