//! Cluster settings that the program defines.

use super::OFF;
use crate::{ClusterSettings, Feature, Gossip};

/// Returns the rule that a value breaks; `None` if it is valid.
pub(super) type Check = fn(&str) -> Option<&'static str>;

/// A cluster setting that the program [defines](Gossip::define_settings).
///
/// It can leave its default once [`Feature::Catalog`] is on, and all members have its name in
/// [`KEY_FEATURES`](crate::KEY_FEATURES).
#[derive(Clone, Copy, Debug)]
pub struct AddedSetting {
    /// Its name, of a-z, 0-9 and `-`.
    pub name: &'static str,
    /// The value if it was not set.
    pub default: &'static str,
    /// Its meaning and allowed values.
    pub meaning: &'static str,
    /// `None` for a switch.
    pub(super) check: Option<Check>,
}

impl AddedSetting {
    /// Defines a feature switch. Once it is on it stays on, and a node that does not support it
    /// cannot become a member.
    pub const fn switch(name: &'static str, meaning: &'static str) -> Self {
        Self {
            name,
            default: OFF,
            meaning,
            check: None,
        }
    }

    /// Defines a setting that can change at any time. `check` returns the rule that a value breaks,
    /// or `None` if it is valid. No valid value may have a line break.
    pub const fn value(
        name: &'static str,
        default: &'static str,
        meaning: &'static str,
        check: fn(&str) -> Option<&'static str>,
    ) -> Self {
        Self {
            name,
            default,
            meaning,
            check: Some(check),
        }
    }

    /// Returns whether it is a [feature switch](Self::switch).
    pub fn is_switch(&self) -> bool {
        self.check.is_none()
    }
}

impl Gossip {
    /// Makes these the settings that [`order_settings`](Self::order_settings) accepts beside the
    /// [known ones](crate::Definition::KNOWN).
    pub fn define_settings(&mut self, added: &'static [AddedSetting]) {
        self.added_settings = added;
    }

    /// As [`features_to_come`](Self::features_to_come), for the names of the added switches.
    pub fn added_switches_to_come(&self) -> Vec<&'static str> {
        let is_to_come = |name: &&str| {
            let settings = self.settings();
            settings.is_on(Feature::Catalog) && self.is_to_come(&settings, name)
        };
        self.added_switches().filter(is_to_come).collect()
    }

    pub(super) fn added_switches(&self) -> impl Iterator<Item = &'static str> {
        let switches = self.added_settings.iter().filter(|added| added.is_switch());
        switches.map(|switch| switch.name)
    }

    /// Returns the names of the added settings that differ from their default in a record.
    pub(super) fn added_in_use(
        &self,
        record: &ClusterSettings,
    ) -> impl Iterator<Item = &'static str> {
        self.added_settings
            .iter()
            .filter(|added| {
                record
                    .get(added.name)
                    .is_some_and(|value| value != added.default)
            })
            .map(|added| added.name)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::ring_rules::RingRules;
    use crate::{ClusterFacts, Config, Definition, KEY_FEATURES, LocalNode, Member, NodeId};

    const ME: NodeId = NodeId(1);
    const ADDED: &[AddedSetting] = &[
        AddedSetting::switch("maps", ""),
        AddedSetting::value("depth", "1", "", |value| {
            value.parse::<u8>().err().and(Some("must be 0 to 255"))
        }),
    ];

    /// Returns the only member of a cluster, which has announced no added setting yet.
    fn member() -> Gossip {
        let local = LocalNode::new(ME, 1, "node:7000");
        let config = Config::new("test");
        let facts = ClusterFacts::bootstrap(9, "test", 8, 1, Member::new(ME)).unwrap();

        let mut node = Gossip::new(config, local, Vec::new(), 1, Instant::now()).unwrap();
        node.set_facts(facts).unwrap();
        node.define_settings(ADDED);
        node.set_kv(KEY_FEATURES, "catalog").unwrap();
        node
    }

    fn set(node: &mut Gossip, name: &str, value: &str) {
        let changed = node.order_settings([(name, Some(value))]).unwrap();
        node.set_settings(&changed).unwrap();
    }

    fn refusal(node: &Gossip, name: &str, value: &str) -> String {
        node.order_settings([(name, Some(value))])
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn a_setting_needs_a_valid_value_the_catalog_and_all_members() {
        for (feature, value) in [("maps", "on"), ("depth", "2")] {
            let mut node = member();
            assert!(refusal(&node, feature, "many").contains("must be"));
            assert!(refusal(&node, feature, value).contains("`catalog=on` first"));

            set(&mut node, "catalog", "on");
            let unknown = crate::Error::FeatureUnknown { feature, node: ME };
            assert_eq!(refusal(&node, feature, value), unknown.to_string());

            node.set_kv(KEY_FEATURES, "catalog,maps,depth").unwrap();
            set(&mut node, feature, value);
            assert_eq!(node.settings().get(feature), Some(value));
        }
    }

    #[test]
    fn a_switch_follows_the_catalog_stays_on_and_keeps_earlier_releases_out() {
        let mut node = member();
        node.set_kv(KEY_FEATURES, "catalog,maps,depth").unwrap();
        assert!(node.added_switches_to_come().is_empty());
        set(&mut node, "catalog", "on");
        assert_eq!(node.added_switches_to_come(), ["maps"]);

        set(&mut node, "maps", "on");
        assert!(node.added_switches_to_come().is_empty());
        assert!(refusal(&node, "maps", "off").contains("cannot be switched off"));

        assert!(node.may_enter(ME));
        node.set_kv(KEY_FEATURES, "catalog").unwrap();
        assert!(!node.may_enter(ME));
    }

    #[test]
    fn the_known_settings_are_frozen() {
        let advice = "define an `AddedSetting` in the program instead";
        assert_eq!(Feature::KNOWN.len(), 10, "{advice}");
        assert_eq!(Definition::KNOWN.len(), 12, "{advice}");
    }
}
