#![doc = include_str!("../README.md")]

// The parts by floor, from the lowest up; an empty line begins the next floor. A part imports only
// from lower floors. `tests/floors.rs` checks that, also within each part that has such a list.

mod local; // settings, clock, engine, memory and problems of this one node
#[doc(hidden)]
pub mod objects; // checks the requests of clients, and forms the responses

mod base; // the view of the cluster, calls to other nodes, saved state, workers

mod cluster; // the catalog, and the settings, keyspaces, tokens and quotas in it

mod repair; // hosts the repair of replicas; expiry, tombstone collection

mod registers; // linearizable keyspaces: a majority decides each key

mod recovery; // quarantine, stale data directories, restored and removed nodes

mod membership; // executes membership changes, and moves the partitions

mod requests; // the gate that every request of a client passes

mod services; // answers other nodes, operators and monitoring

mod process; // assembles, starts and stops a node

#[doc(hidden)]
pub mod cuttable_network; // the network of the demo, the playground and the cluster below

#[cfg(feature = "testing")]
pub mod testing; // a cluster for the unit tests of a program

pub use dynamokv_antientropy as antientropy;
pub use dynamokv_api as api;
pub use dynamokv_client as client;
pub use dynamokv_coordinator as coordinator;
pub use dynamokv_gossip as gossip;
pub use dynamokv_handoff as handoff;
pub use dynamokv_register as register;
pub use dynamokv_ring as ring;
pub use dynamokv_rpc as rpc;
pub use dynamokv_settings as settings;
pub use dynamokv_storage as storage;
pub use dynamokv_vclock as vclock;

pub use base::transport::{Network, Transport};
#[doc(hidden)]
pub use cluster::quotas::usage::{KEY_USAGE, UsageReport};
pub use dynamokv_api::KeyspaceSettings;
pub use dynamokv_security::Secret;
pub use dynamokv_settings::Invalid as ConfigError;
#[doc(hidden)]
pub use local::admin_error::AdminError;
#[doc(hidden)]
pub use local::blocking::blocking_threads;
pub use local::config::{DurabilityMode, EngineKind, NodeConfig};
pub use local::error::Error;
pub use local::memory::shares::SystemMemory;
pub use local::open_files::raise_open_files_limit;
pub use local::problems::Problem;
#[doc(hidden)]
pub use membership::seeds::Resolver;
pub use process::builder::NodeBuilder;
pub use process::members::Member;
pub use process::node::Node;
pub use process::parts::{Addresses, Parts};
pub use process::serve::{serve, serve_with_names};
pub use process::service::Service;
pub use process::standalone::Standalone;
pub use process::startup::Environment;
pub use process::stop_signal::StopSignal;
pub use recovery::rejoin::{Rejoin, rejoin};
pub use recovery::restore::{Restore, restore, restore_on};
pub use recovery::unknown_loss::accept_loss;
