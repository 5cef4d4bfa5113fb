//! What released programs name by a path of this crate, though it is no part of general gossip:
//! former names, and DynamoKV's cluster settings and keyspaces. Other programs should not use it.
//!
//! Nothing outside this module refers to it. It takes part in membership changes only through
//! [`RingRules`](crate::ring_rules::RingRules).

mod keys;
mod keyspace_creation;
mod keyspace_drops;
mod keyspace_usage;
mod keyspaces;
mod renamed;
mod ring_rules;
mod settings;

pub use keys::{KEY_FEATURES, KEY_PURGED, KEY_SETTINGS};
pub use keyspace_drops::KeyspaceDrops;
pub use keyspace_usage::{KEY_USAGE, UsageReport};
pub use keyspaces::KeyspaceSettings;
pub use renamed::*;
pub use settings::{ClusterSettings, Definition, Feature};
