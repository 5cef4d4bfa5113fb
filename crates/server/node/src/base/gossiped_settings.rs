//! Reads and writes the copy of the cluster settings that each node gossips. The catalog decides
//! the settings, but gossip plans the membership changes, and takes its rules from this copy.

use dynamokv_api::ClusterSettings;
use dynamokv_gossip::{Gossip, RingRules};

/// Key of the [`ClusterSettings`] that are in force on the node.
pub(crate) const KEY_SETTINGS: &str = "settings";

/// What the settings demand of membership changes: the number of replicas, and that a removal waits
/// if it would cost linearizable keys the majority of their owners.
pub(crate) const RING_RULES: RingRules = RingRules {
    replicas: |gossip| gossip.settings().replicas(),
    needs_most_owners: has_linearizable,
};

pub(crate) trait GossipedSettings {
    /// Returns the cluster settings that this node gossips. O(settings).
    fn settings(&self) -> ClusterSettings;

    /// Gossips these settings, which must be durable.
    fn set_settings(&mut self, settings: &ClusterSettings) -> dynamokv_gossip::Result<bool>;
}

impl GossipedSettings for Gossip {
    fn settings(&self) -> ClusterSettings {
        let text = self.kv(self.id(), KEY_SETTINGS).unwrap_or_default();
        text.parse().unwrap_or_default()
    }

    fn set_settings(&mut self, settings: &ClusterSettings) -> dynamokv_gossip::Result<bool> {
        self.set_kv(KEY_SETTINGS, settings.to_string())
    }
}

fn has_linearizable(gossip: &Gossip) -> bool {
    // The settings of all live members count, since this one may not know of such a keyspace yet.
    let live = gossip.members().filter(|state| gossip.is_live(state.id));

    // Nearly always, all nodes have the same text.
    let mut texts = Vec::from_iter(live.filter_map(|state| state.value(KEY_SETTINGS)));
    texts.dedup();

    let mut records = texts.into_iter().filter_map(|text| text.parse().ok());
    records.any(|record: ClusterSettings| record.has_linearizable())
}

#[cfg(test)]
mod tests {
    use dynamokv_gossip::{Config, LocalNode, NodeId};
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    fn gossip() -> Gossip {
        let local = LocalNode::new(NodeId(1), 1, "here");
        let now = tokio::time::Instant::now().into_std();
        Gossip::new(Config::new("test"), local, Vec::new(), 1, now).unwrap()
    }

    proptest! {
        #[test]
        fn records_read_back(
            version: u64,
            writer: u64,
            values in btree_map("[a-z/.-]{1,9}", "[a-z0-9= ]{0,9}", 0..4),
        ) {
            let record = ClusterSettings::new(version, NodeId(writer), values);
            let mut node = gossip();
            node.set_settings(&record).unwrap();
            prop_assert_eq!(node.settings(), record);
        }
    }

    #[test]
    fn an_invalid_text_counts_as_not_set() {
        let id = NodeId(1);
        let large = format!("1 {id}\na={}", "x".repeat(ClusterSettings::BYTES_MAX));
        let texts = [
            "",
            "1",
            &format!("01 {id}"),
            &format!("1 {id}\nb=1\na=1"),
            &format!("1 {id}\n"),
            &large,
        ];
        for text in texts {
            assert!(text.parse::<ClusterSettings>().is_err(), "{text:?}");
            let mut node = gossip();
            node.set_kv(KEY_SETTINGS, text).unwrap();
            assert_eq!(node.settings(), ClusterSettings::default());
        }
    }
}
