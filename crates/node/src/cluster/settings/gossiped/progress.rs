//! Shows creations and drops of the catalog as if gossip carried them.
//!
//! The command line follows their progress in the gossip keys of a node, also that of earlier
//! releases. After the switch, the node makes up these keys for its status.

use std::collections::{BTreeMap, VecDeque};

use dynamokv_gossip::{ClusterSettings, KEY_PURGED, KEY_SETTINGS, KeyspaceDrops, KeyspaceSettings};
use parking_lot::Mutex;

use super::Gossiped;

/// The number of pending keyspaces that fit into a record.
const PENDING_SHOWN_MAX: usize = 40;
const RECENT_DROPS_MAX: usize = 32;

/// The last drops that this node has confirmed, the oldest first.
pub(super) type RecentDrops = Mutex<VecDeque<ConfirmedDrop>>;

pub(super) struct ConfirmedDrop {
    keyspace: String,
    /// The version of the settings in the response, which the caller takes for the drop's number.
    version: u64,
}

impl Gossiped<'_> {
    /// Remembers a drop for [`imitated_keys`](Self::imitated_keys), if the catalog has confirmed
    /// it.
    pub(crate) fn note_drop(self, keyspace: &str, version: u64) {
        if self.is_in_use() {
            return;
        }

        let keyspace = keyspace.to_owned();
        let mut drops = self.metadata.gossiped.recent_drops.lock();
        drops.push_back(ConfirmedDrop { keyspace, version });
        if drops.len() > RECENT_DROPS_MAX {
            drops.pop_front();
        }
    }

    /// Returns the keys and values that this node would gossip without the catalog; none while it
    /// does gossip them.
    pub(crate) fn imitated_keys(self) -> Vec<(String, String)> {
        if self.is_in_use() {
            return Vec::new();
        }

        let table = self.base.keyspaces.table();
        let record = self
            .base
            .cluster
            .gossip()
            .with(|gossip| gossip.gossiped_settings());
        let mut values: BTreeMap<_, _> = record
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let pending = table.created().filter(|(_, settings)| settings.pending);
        for (keyspace, _) in pending.take(PENDING_SHOWN_MAX) {
            let name = KeyspaceSettings::name_of(keyspace.as_str());
            values.insert(name, "pending".to_owned());
        }
        let record = ClusterSettings::new(record.version(), record.writer(), values);

        let recent = self.metadata.gossiped.recent_drops.lock();
        let drops: KeyspaceDrops = recent
            .iter()
            .map(|drop| (drop.keyspace.clone(), drop.version))
            .collect();

        vec![
            (KEY_SETTINGS.to_owned(), record.to_string()),
            (KEY_PURGED.to_owned(), drops.to_string()),
        ]
    }
}
