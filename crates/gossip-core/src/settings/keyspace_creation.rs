//! Creation of keyspaces that [must be new](KeyspaceSettings::needs_new_keyspace). One is pending
//! until all members have the same cluster settings, and each has found no ordinary key in it.

use dynamokv_ring::NodeId;

use crate::{ClusterSettings, Gossip, KEY_SETTINGS, KeyspaceSettings, Result};

/// Gossip key of the cluster settings whose pending keyspaces are empty on a node.
const KEY_CHECKED: &str = "checked-settings";

impl ClusterSettings {
    pub(crate) fn has_linearizable(&self) -> bool {
        let keyspaces = self.keyspaces();
        self.get(Self::HAS_LINEARIZABLE).is_some()
            || keyspaces.values().any(|settings| settings.linearizable)
    }

    /// Returns the names of the keyspaces that are being created.
    pub fn pending_keyspaces(&self) -> Vec<String> {
        let keyspaces = self.keyspaces().into_iter();
        let pending = keyspaces.filter(|(_, settings)| settings.pending);
        pending.map(|(name, _)| name).collect()
    }

    /// Returns the next record, in which a pending keyspace is an ordinary one again.
    #[must_use]
    pub fn creation_withdrawn(&self, writer: NodeId, keyspace: &str) -> Self {
        self.next(writer, |values| {
            values.remove(&KeyspaceSettings::name_of(keyspace));
        })
    }

    /// Returns the next record, in which no keyspace is pending.
    #[must_use]
    pub fn creation_finished(&self, writer: NodeId) -> Self {
        self.next(writer, |values| {
            for (keyspace, mut settings) in self.keyspaces() {
                settings.pending = false;
                values.insert(KeyspaceSettings::name_of(&keyspace), settings.to_string());
            }
        })
    }

    fn id(&self) -> String {
        format!("{} {}", self.version(), self.writer())
    }
}

impl Gossip {
    /// Returns the members whose cluster settings differ from this node's. O(members).
    pub fn with_other_settings(&self) -> Vec<NodeId> {
        let mut members = self.needed();
        members.retain(|id| self.kv(*id, KEY_SETTINGS) != self.kv(self.id(), KEY_SETTINGS));
        members
    }

    /// Returns the members that pending keyspaces wait for. O(members).
    pub fn creation_waits_for(&self) -> Vec<NodeId> {
        let mut members = self.with_other_settings();
        if members.is_empty() {
            let id = self.gossiped_settings().id();
            members = self.needed();
            members.retain(|node| self.kv(*node, KEY_CHECKED) != Some(&id));
        }
        members
    }

    /// Gossips that this node has no key of the keyspaces that are pending in `settings`.
    ///
    /// # Errors
    /// As for [`set_settings`](Self::set_settings).
    pub fn set_checked(&mut self, settings: &ClusterSettings) -> Result<bool> {
        self.set_kv(KEY_CHECKED, settings.id())
    }
}
