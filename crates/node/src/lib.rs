#![doc = include_str!("../README.md")]

// In the order in which a reader needs them. Each folder opens with the page that explains it.

mod config; // settings of a node

mod error; // why a node does not start, or stops

mod node; // starts and stops a node; lists its background tasks

mod membership; // the current view of the cluster; executes membership changes

mod rebalance; // streams gained partitions in, cleans up lost ones

mod hints; // hinted handoff: writes kept for unreachable replicas

mod anti_entropy; // compares replicas by hash trees, and repairs them

mod expiry; // hides and deletes expired values

mod keyspaces; // applies the settings of keyspaces to requests

mod quotas; // limits the keys, bytes and requests of keyspaces

mod registers; // linearizable keyspaces: a majority decides each key

mod tombstone_gc; // deletes tombstones that every member has confirmed

mod recovery; // stale data directories, lost writes, restored and removed nodes

mod health; // what does not work, and whether the node is ready

mod transport; // calls to other nodes, and the network below them

mod service; // answers clients, other nodes and operators

mod metrics; // Prometheus metrics of all of the above

mod deprecated; // former names of public items

pub use dynamokv_antientropy as antientropy;
pub use dynamokv_coordinator as coordinator;
pub use dynamokv_gossip as gossip;
pub use dynamokv_handoff as handoff;
pub use dynamokv_register as register;
pub use dynamokv_ring as ring;
pub use dynamokv_rpc as rpc;
pub use dynamokv_settings as settings;
pub use dynamokv_storage as storage;
pub use dynamokv_vclock as vclock;

#[allow(deprecated)]
pub use deprecated::asked_to_stop;

pub use config::{DurabilityMode, EngineKind, NodeConfig};
pub use dynamokv_settings::Invalid as ConfigError;
pub use error::Error;
pub use node::open_files::raise_open_files_limit;
pub use node::parts::{Addresses, Parts, Surroundings};
pub use node::process::serve;
pub use node::standalone::Standalone;
pub use node::stop_signal::StopSignal;
pub use node::{Node, NodeBuilder};
pub use recovery::rejoin::{Rejoin, rejoin};
pub use recovery::restore::{Restore, restore, restore_on};
pub use service::Service;
pub use transport::{ExchangeTransport, HandoverTransport, ListingTransport, Network, Transport};
