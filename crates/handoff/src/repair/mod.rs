//! Background work that makes replicas converge, and moves data to its owners. DynamoKV nodes run
//! this code.
//!
//! | task | what it does |
//! |---|---|
//! | anti-entropy | Compares Merkle trees with the other owners, and merges what differs. So a replica gets a write that it has missed, even without a hint or a read |
//! | hint delivery | Sends the writes kept for another node as soon as that node is live. At its start, it fetches those that others keep for this node |
//! | cleanup | Hands data that this node no longer owns to its owners, and then deletes it |
//! | trees | Builds the Merkle trees after a start, and scrubs the store for damaged records |
//! | transfer | Copies the partitions that this node gains by a membership change |
//!
//! [`Repair::run`] does the first four. Your membership change calls [`Repair::transfer`].
//!
//! Invariant: replicas only merge. A copy is deleted only when each of its owners, or a fallback
//! for it, has synced exactly that state.
//!
//! # Adding repair to a store
//!
//! ```
//! use std::collections::BTreeSet;
//! use std::sync::Arc;
//!
//! use dynamokv_handoff::coordinator::replication::FixedMembership;
//! use dynamokv_handoff::coordinator::{Config, Coordinator, Replica, ReplicaTransport, WallClock};
//! use dynamokv_handoff::repair::{self, BoxFuture, Hints, Host, Repair, Transport, Trees};
//! use dynamokv_handoff::storage::{Engine, ObjectStore, StoreOptions};
//! use dynamokv_handoff::{HintBounds, NodeId};
//!
//! /// The host of a cluster whose members never change.
//! struct Fixed;
//!
//! impl Host for Fixed {
//!     fn changed(&self) -> BoxFuture<'static, ()> {
//!         Box::pin(std::future::pending())
//!     }
//!
//!     fn removals(&self) -> BTreeSet<NodeId> {
//!         BTreeSet::new()
//!     }
//! }
//!
//! fn start(
//!     engine: Arc<dyn Engine>,
//!     options: StoreOptions,
//!     members: Arc<FixedMembership>,
//!     network: Arc<impl ReplicaTransport + Transport>,
//!     clock: WallClock,
//! ) -> Result<Arc<Repair>, repair::Error> {
//!     let trees = Trees::default();
//!     let store = ObjectStore::open_observed(engine, options, trees.clone())?;
//!     let hints = Arc::new(Hints::open(store.clone(), HintBounds::default())?);
//!     let replica = Arc::new(Replica::new(store, members.clone(), hints));
//!     let coordinator = Coordinator::new(Config::default(), members, network, replica, clock);
//!
//!     let repair = Repair::new(repair::Config::default(), coordinator, trees, Arc::new(Fixed))?;
//!     tokio::spawn(repair.clone().run());
//!     Ok(repair)
//! }
//! ```
//!
//! Each node must also answer the others. In `dynamokv-rpc`, `Peers` is a [`Transport`], and
//! `ReplicaService::with_repair` answers it. A transport of your own passes each [`Request`] to
//! [`Repair::answer`] of the receiver.
//!
//! # Pace
//!
//! All tasks of a node share one rate, which follows the delay of the requests that its
//! coordinator and replica serve. With fewer than 16 requests a second, only the rates of the
//! [`Config`] apply. Otherwise the work takes smaller steps and pauses when it delays requests, but
//! keeps at least 1 MiB a second.
//!
//! # Limits
//!
//! - Tombstones are never deleted. That is safe only with agreed clocks, the detection of pauses,
//!   and the refusal of old disks, which the package `dynamokv` has.
//! - After a start the trees are built from the whole store, at the rate of
//!   [`Config::exchange_bytes_per_second`]. A partition is compared once its tree is built.
//! - The tasks read the disk on the threads of the runtime, unless [`Host::run_blocking`] moves
//!   them.

mod anti_entropy;
mod bisection;
mod bounded;
mod cleanup;
mod config;
mod erased;
mod error;
mod hash_request;
mod hint_delivery;
mod hint_fetching;
mod hint_sink;
mod hints;
mod host;
mod item_scan;
mod links;
mod own_partitions;
mod recipients;
mod retries;
mod service;
mod status;
pub mod testing;
mod transfer;
mod transport;
mod trees;
mod worker;

pub use config::Config;
pub use dynamokv_antientropy::{self as antientropy, ExchangeRequest, ExchangeResponse};
pub use error::Error;
#[doc(no_inline)]
pub use futures_util::future::BoxFuture;
pub use hints::Hints;
pub use host::{Event, Host, Task};
pub use item_scan::{ItemScan, ItemState, ItemStates};
pub use transport::{Request, Response, Transport};
pub use trees::Trees;
pub use worker::Repair;

/// The pieces with which a DynamoKV node supervises each task, and shows it to operators.
#[doc(hidden)]
pub mod node {
    pub use super::anti_entropy::{Pair, PairStats, Refill, TransferCounts, run as anti_entropy};
    pub use super::bounded::decode_request;
    pub use super::cleanup::{Cleanup, PAUSES as CLEANUP_PAUSES};
    pub use super::hash_request::{COMPARE_ITEMS, COMPARE_PARTITIONS, OFFER_STATES};
    pub use super::hint_delivery::run as deliver_hints;
    pub use super::hints::Deliveries;
    pub use super::host::Strays;
    pub use super::item_scan::{ITEMS_MAX as SCAN_ITEMS_MAX, ItemLister, scan_for_repair};
    pub use super::own_partitions::{OwnPartitions, OwnPartitionsCache};
    pub use super::recipients::damage::replace as replace_damaged;
    pub use super::recipients::{accepted_by_all, by_recipient};
    pub use super::retries::KeyName;
    pub use super::transfer::{positions, source};
    pub use super::trees::{load as load_trees, maintain as maintain_trees, save as save_trees};
}
