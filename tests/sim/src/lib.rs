//! The DynamoKV cluster in one thread and in virtual time, from one seed, under faults.
//!
//! A seed decides a run: the cluster, its clients, and all faults. The nodes are the code that
//! ships ([`dynamokv::Parts`]), on a simulated [network], [disks](disk) and clocks. In the safety
//! phase clients [work](workload) while the [nemesis] injects faults. In the liveness phase the
//! faults end, and the cluster must come to [rest]. The [invariants] check the [history] of the
//! clients, and the state at the [end].
//!
//! That is the fast path, for most seeds. The full path, for fewer, has gRPC between the nodes and
//! from the clients: [wire]. On a [platform], the nodes have no operator.
//!
//! ```
//! use dynamokv_sim::{Plan, run};
//!
//! let report = run(Plan::new(7, 50), false);
//! assert_eq!(report.violation, None);
//! assert_eq!(report.digest, run(Plan::new(7, 50), false).digest, "the same seed, the same run");
//! ```

mod admin;
mod applications;
mod backups;
mod conditions;
mod courier;
mod crdts;
mod creations;
pub mod dead_ends;
mod deadline;
pub mod dice;
pub mod disk;
mod down;
#[allow(unreachable_pub)]
mod earlier_release;
pub mod end;
mod expiry;
mod filling;
mod foreign;
pub mod history;
mod horizons;
mod host;
mod incarnations;
pub mod invariants;
pub mod kv;
mod last_writer;
mod limits;
pub mod migration;
pub mod nemesis;
pub mod network;
mod orders;
mod panics;
mod phone;
pub mod plan;
pub mod planted;
pub mod platform;
mod ranges;
pub mod record;
mod registers;
pub mod rest;
mod run;
mod shrink;
mod sites;
mod size;
mod standstill;
mod tally;
pub mod trace;
mod transport;
mod watchers;
pub mod wire;
pub mod workload;
mod world;

pub use disk::EngineKind;
pub use plan::{Fault, Plan};
pub use run::{Report, SETTLING_MAX, run};
pub use shrink::shrink;
pub use sites::Sites;
pub use tally::describe_counts;
pub use transport::Wires;
pub use world::World;
