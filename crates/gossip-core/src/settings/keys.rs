//! The gossip keys of cluster settings and keyspaces.

/// Key of the greatest [`ClusterSettings`](crate::ClusterSettings) that are durable on the node.
pub const KEY_SETTINGS: &str = "settings";
/// Key of the [features](crate::Feature) that the node supports, separated by commas.
pub const KEY_FEATURES: &str = "features";
/// Key of the [dropped keyspaces](crate::KeyspaceDrops) whose data the node has deleted, durably.
pub const KEY_PURGED: &str = "purged-keyspaces";
