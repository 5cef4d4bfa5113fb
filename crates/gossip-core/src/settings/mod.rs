//! DynamoKV's cluster settings and keyspaces. They are no part of general gossip, but released
//! programs name them here, and call their methods of [`Gossip`](crate::Gossip).
//!
//! [`Feature`], [`Definition`] and [`KeyspaceSettings`] are frozen, so that this crate does not
//! grow with the product. The program defines each further setting as an [`AddedSetting`].
//!
//! The settings take part in membership changes only through
//! [`RingRules`](crate::ring_rules::RingRules).

mod added;
mod agreement;
mod definition;
mod feature;
mod keys;
mod keyspace_creation;
mod keyspace_drops;
mod keyspace_usage;
mod keyspaces;
mod record;
mod ring_rules;

pub use added::AddedSetting;
pub use definition::Definition;
pub use feature::Feature;
pub use keys::{KEY_FEATURES, KEY_PURGED, KEY_SETTINGS};
pub use keyspace_drops::KeyspaceDrops;
pub use keyspace_usage::{KEY_USAGE, UsageReport};
pub use keyspaces::KeyspaceSettings;
pub use record::ClusterSettings;

const ON: &str = "on";
const OFF: &str = "off";
const REPLICAS: &str = "replicas";
/// The same limit as that of a ring.
const REPLICAS_MAX: usize = 16;
const FEATURE_DELAY: &str = "feature-delay-s";
/// Greatest number of characters of a caller's text that an error repeats.
const SHOWN_MAX: usize = 64;
