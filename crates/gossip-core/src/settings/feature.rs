//! The feature switches that this crate knows.

use super::REPLICAS;

/// A behaviour that nodes start only when all of them support it. It is switched on for the whole
/// cluster, or begins with a setting of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Feature {
    /// Nodes refuse messages of other nodes that do not name their sender and receiver.
    NamedMessages,
    /// The number of copies of each key changes while the cluster runs.
    Replicas,
    /// Values can expire.
    Expiry,
    /// Keyspaces can be dropped.
    KeyspaceDrops,
    /// A partition key can have items.
    Items,
    /// Keyspaces can be linearizable.
    Linearizable,
    /// Keyspaces can have quotas and a longest ttl.
    KeyspaceLimits,
    /// Keyspaces, tokens and settings are decided by a majority, outside of gossip. The record of
    /// each node then only repeats the settings, without those of keyspaces. It stays on.
    Catalog,
    /// Contexts have marks: of the last writer, of expiry, and of repeated requests. It follows
    /// [`Feature::Catalog`], and stays on.
    WriteOrder,
    /// Linearizable keys keep the answers to their writes, which share rounds. It follows
    /// [`Feature::Catalog`], and stays on.
    Receipts,
}

impl Feature {
    /// All features that this crate knows.
    pub const KNOWN: &[Feature] = &[
        Feature::NamedMessages,
        Feature::Replicas,
        Feature::Expiry,
        Feature::KeyspaceDrops,
        Feature::Items,
        Feature::Linearizable,
        Feature::KeyspaceLimits,
        Feature::Catalog,
        Feature::WriteOrder,
        Feature::Receipts,
    ];

    /// Returns the name in the record, which never changes.
    pub fn name(self) -> &'static str {
        match self {
            Feature::NamedMessages => "named-messages",
            Feature::Replicas => REPLICAS,
            Feature::Expiry => "expiry",
            Feature::Items => "items",
            Feature::Linearizable => "linearizable",
            Feature::KeyspaceDrops => "keyspace-drops",
            Feature::KeyspaceLimits => "keyspace-limits",
            Feature::Catalog => "catalog",
            Feature::WriteOrder => "write-order",
            Feature::Receipts => "receipts",
        }
    }

    /// Returns whether nodes of earlier releases can no longer take part once it is on. Otherwise
    /// it need not wait until the upgrade has proved itself.
    pub fn excludes_earlier_releases(self) -> bool {
        matches!(self, Feature::NamedMessages | Feature::Catalog)
    }

    /// Returns whether only a program with a catalog can support it.
    pub fn needs_catalog(self) -> bool {
        self >= Feature::Catalog
    }

    /// Returns whether it is switched on or off. Otherwise a value of the setting uses it.
    pub(super) fn is_switch(self) -> bool {
        self != Feature::Replicas
    }
}
