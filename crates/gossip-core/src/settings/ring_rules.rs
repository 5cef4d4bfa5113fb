//! How the cluster settings bear on membership changes.

use dynamokv_ring::NodeId;

use super::ON;
use crate::ring_rules::RingRules;
use crate::{ClusterSettings, Feature, Gossip, KEY_SETTINGS};

impl RingRules for Gossip {
    fn ordered_replicas(&self) -> Option<usize> {
        let ordered = self.gossiped_settings().replicas();
        ordered.filter(|_| self.unaware_of(Feature::Replicas).is_empty())
    }

    fn follows_replicas(&self, id: NodeId) -> bool {
        self.supports(id, Feature::Replicas.name())
    }

    /// An earlier release would take partitions without their linearizable keys, and ignore the
    /// catalog and all settings of a keyspace with limits.
    fn may_enter(&self, id: NodeId) -> bool {
        let lacks = |name| !self.supports(id, name);
        let lacks_switch = self
            .lasting_switches()
            .any(|name| lacks(name) && self.gossiped_settings().get(name) == Some(ON));

        !(lacks_switch
            || lacks(Feature::Linearizable.name()) && self.gossiped_settings().has_linearizable()
            || lacks(Feature::KeyspaceLimits.name()) && self.gossiped_settings().has_limits())
    }

    fn needs_most_owners(&self) -> bool {
        // A member that has not caught up may not know of linearizable keys.
        let live = self.members().filter(|state| self.is_live(state.id));

        // Nearly always, all nodes have the same text.
        let mut texts = Vec::from_iter(live.filter_map(|state| state.value(KEY_SETTINGS)));
        texts.dedup();

        let mut records = texts.into_iter().filter_map(|text| text.parse().ok());
        records.any(|record: ClusterSettings| record.has_linearizable())
    }
}
