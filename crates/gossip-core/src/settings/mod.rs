//! DynamoKV's cluster settings, as far as nodes gossip them. The node decides them elsewhere;
//! membership changes only follow them.

mod keyspace_usage;
mod record;

pub use keyspace_usage::{KEY_USAGE, UsageReport};
pub use record::ClusterSettings;

use crate::{Gossip, Result};

/// Key of the [`ClusterSettings`] that are in force on the node.
pub const KEY_SETTINGS: &str = "settings";

impl Gossip {
    /// Returns the cluster settings that this node gossips. O(settings).
    pub fn settings(&self) -> ClusterSettings {
        let text = self.kv(self.id(), KEY_SETTINGS).unwrap_or_default();
        text.parse().unwrap_or_default()
    }

    /// Gossips these settings, which must be durable.
    ///
    /// # Errors
    /// [`Error::TooLong`](crate::Error::TooLong), but only if this node gossips 256 other keys.
    pub fn set_settings(&mut self, settings: &ClusterSettings) -> Result<bool> {
        self.set_kv(KEY_SETTINGS, settings.to_string())
    }

    /// Returns whether some data is lost with a majority of its owners.
    pub(crate) fn needs_most_owners(&self) -> bool {
        // A member that has not caught up may not know of linearizable keys.
        let live = self.members().filter(|state| self.is_live(state.id));

        // Nearly always, all nodes have the same text.
        let mut texts = Vec::from_iter(live.filter_map(|state| state.value(KEY_SETTINGS)));
        texts.dedup();

        let mut records = texts.into_iter().filter_map(|text| text.parse().ok());
        records.any(|record: ClusterSettings| record.has_linearizable())
    }
}
