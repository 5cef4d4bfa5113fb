//! What the nodes of DynamoKV gossip about their store: settings, keyspaces, usage and clocks.
//!
//! Other programs do not need these.

pub use dynamokv_gossip_core::{
    AddedSetting, ClockCheck, ClusterSettings, ClusterTime, Definition, Feature, KEY_FEATURES,
    KEY_PURGED, KEY_SETTINGS, KEY_USAGE, KeyspaceDrops, KeyspaceSettings, UsageReport,
};
