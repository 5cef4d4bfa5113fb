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
            let settings = self.gossiped_settings();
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
