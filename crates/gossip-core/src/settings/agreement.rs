//! How the nodes agree on the cluster settings.
//!
//! Each node gossips its record and the features that it supports, and takes over any greater
//! record. Invariant: a change begins to use a feature only if all members support it.

use dynamokv_ring::NodeId;

use super::{OFF, ON, REPLICAS, REPLICAS_MAX};
use crate::{
    ClusterFacts, ClusterSettings, Error, Feature, Gossip, KEY_FEATURES, KEY_SETTINGS, Result,
};

impl Gossip {
    /// Returns the cluster settings that this node uses, which it has made durable. They include
    /// the [local ones](Self::set_local_setting). O(settings).
    pub fn settings(&self) -> ClusterSettings {
        self.gossiped_settings().with(self.local_settings.clone())
    }

    /// Adds a value to [`settings`](Self::settings) without gossiping it; `None` deletes it. This is
    /// for what the nodes agree on elsewhere, such as the keyspaces of a [catalog](Feature::Catalog).
    pub fn set_local_setting(&mut self, name: String, value: Option<String>) {
        match value {
            Some(value) => self.local_settings.insert(name, value),
            None => self.local_settings.remove(&name),
        };
    }

    /// Returns the record that this node gossips: its settings without the local ones.
    pub fn gossiped_settings(&self) -> ClusterSettings {
        parse(self.kv(self.id(), KEY_SETTINGS)).unwrap_or_default()
    }

    /// Returns settings of another node that are greater than this node's own, if any. Make them
    /// durable, then [use them](Self::set_settings). O(nodes).
    pub fn newer_settings(&self) -> Option<ClusterSettings> {
        let own = self.kv(self.id(), KEY_SETTINGS);
        let others = self.members().map(|state| state.value(KEY_SETTINGS));
        // Nearly always, all nodes have the same text.
        let greatest = others.filter(|text| *text != own).filter_map(parse).max()?;
        (greatest > self.gossiped_settings()).then_some(greatest)
    }

    /// Uses these settings, which must be durable, and gossips them.
    ///
    /// # Errors
    /// [`Error::TooLong`], but only if this node gossips 256 other keys.
    pub fn set_settings(&mut self, settings: &ClusterSettings) -> Result<bool> {
        self.set_kv(KEY_SETTINGS, settings.to_string())
    }

    /// Gossips which features this release supports, except for those that
    /// [need a catalog](Feature::needs_catalog): a program that has one adds them to [`KEY_FEATURES`] itself.
    ///
    /// # Errors
    /// As for [`set_settings`](Self::set_settings).
    pub fn announce_features(&mut self) -> Result<bool> {
        let own = Feature::KNOWN
            .iter()
            .filter(|feature| !feature.needs_catalog());
        let names: Vec<&str> = own.map(|feature| feature.name()).collect();
        self.set_kv(KEY_FEATURES, names.join(","))
    }

    /// Returns the members of both rings that are not known to support the feature. While there are
    /// any, it must not be switched on. O(members).
    pub fn unaware_of(&self, feature: Feature) -> Vec<NodeId> {
        self.unaware_of_setting(feature.name())
    }

    /// As [`unaware_of`](Self::unaware_of), by the name of a feature or of an
    /// [added setting](crate::AddedSetting).
    pub fn unaware_of_setting(&self, name: &str) -> Vec<NodeId> {
        let members = self.facts().map(ClusterFacts::needed).unwrap_or_default();
        let unaware = members.into_iter().filter(|id| !self.supports(*id, name));
        unaware.collect()
    }

    /// Returns whether a node is known to support the feature or added setting of this name.
    pub(super) fn supports(&self, id: NodeId, name: &str) -> bool {
        let supported = self.kv(id, KEY_FEATURES).unwrap_or_default();
        supported.split(',').any(|supported| supported == name)
    }

    /// Returns the settings after a change that an operator requested. Make them durable, then [use
    /// them](Self::set_settings).
    ///
    /// # Errors
    /// As for [`ClusterSettings::changed`]; [`Error::FeatureUnknown`] if the change switches on a
    /// feature that a member does not support.
    pub fn order_settings<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<ClusterSettings> {
        let known = self
            .newer_settings()
            .unwrap_or_else(|| self.gossiped_settings());
        self.order_settings_on(&known, changes)
    }

    /// As [`order_settings`](Self::order_settings), for a change of the record `known`.
    ///
    /// # Errors
    /// As for [`order_settings`](Self::order_settings).
    pub fn order_settings_on<'a>(
        &self,
        known: &ClusterSettings,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<ClusterSettings> {
        let ordered = known.changed_with(self.added_settings, self.id(), changes)?;
        self.check_catalog(known, &ordered)?;
        self.check_copies_and_keyspaces(&ordered)?;
        self.check_support(known, &ordered)?;
        Ok(ordered)
    }

    /// Returns the names of the switches that can never be switched off.
    pub(super) fn lasting_switches(&self) -> impl Iterator<Item = &'static str> {
        let known = [Feature::Catalog, Feature::WriteOrder, Feature::Receipts];
        known
            .into_iter()
            .map(Feature::name)
            .chain(self.added_switches())
    }

    /// Checks that lasting switches stay on, and that no setting precedes the catalog that it needs.
    fn check_catalog(&self, known: &ClusterSettings, ordered: &ClusterSettings) -> Result<()> {
        let refused = |name: &str, reason| Error::BadSetting {
            name: name.to_owned(),
            reason,
        };

        let ends = |name: &&str| known.get(name) == Some(ON) && ordered.get(name) != Some(ON);
        if let Some(name) = self.lasting_switches().find(ends) {
            return Err(refused(name, "cannot be switched off"));
        }
        if known.is_on(Feature::Catalog) {
            return Ok(());
        }

        let later = [
            ClusterSettings::REQUIRE_KEYSPACES,
            Feature::WriteOrder.name(),
            Feature::Receipts.name(),
        ];
        let mut early = later
            .into_iter()
            .filter(|name| ordered.get(name) == Some(ON))
            .chain(self.added_in_use(ordered));
        match early.next() {
            Some(name) => Err(refused(name, "set `catalog=on` first")),
            None => Ok(()),
        }
    }

    /// Checks the number of copies, and that requests can follow the settings of each keyspace.
    fn check_copies_and_keyspaces(&self, ordered: &ClusterSettings) -> Result<()> {
        let kept = self.facts().map(|facts| {
            let open = facts.open.as_ref();
            open.map_or(&facts.current, |open| &open.target).replicas
        });
        if ordered.replicas() == Some(1) && kept > Some(1) {
            return Err(Error::BadSetting {
                name: REPLICAS.to_owned(),
                reason: "must be at least 2 in a cluster that keeps several copies of each key",
            });
        }

        let copies = kept.into_iter().chain(ordered.replicas()).min();
        let copies = copies.unwrap_or(REPLICAS_MAX);
        for (name, settings) in ordered.keyspaces() {
            if let Some(reason) = settings.obstacle(copies, ordered) {
                return Err(Error::BadSetting { name, reason });
            }
        }
        Ok(())
    }

    /// Checks that all members support what a change begins to use.
    fn check_support(&self, known: &ClusterSettings, ordered: &ClusterSettings) -> Result<()> {
        let changes = |name: &str| known.get(name) != ordered.get(name);
        let begins = |name| ordered.get(name).is_some_and(|value| value != OFF) && changes(name);
        let keyspaces_need = |feature| match feature {
            // Releases without expiry ignore the settings of keyspaces.
            Feature::Expiry => ordered.keyspaces() != known.keyspaces(),
            Feature::KeyspaceDrops => ordered.drops() != known.drops(),
            Feature::Linearizable => ordered.pending_keyspaces() != known.pending_keyspaces(),
            _ => false,
        };

        // The catalog admits only members that support everything before it.
        let unproven = Feature::KNOWN
            .iter()
            .copied()
            .filter(|feature| !known.is_on(Feature::Catalog) || *feature > Feature::Catalog);
        let needed = unproven
            .filter(|feature| begins(feature.name()) || keyspaces_need(*feature))
            .map(Feature::name)
            .chain(self.added_in_use(ordered).filter(|name| changes(name)));

        for feature in needed {
            if let Some(&node) = self.unaware_of_setting(feature).first() {
                return Err(Error::FeatureUnknown { feature, node });
            }
        }
        Ok(())
    }

    /// Returns the features that were never set and that all members support. They may be switched
    /// on automatically after [a delay](ClusterSettings::feature_delay_s).
    pub fn features_to_come(&self) -> Vec<Feature> {
        let settings = self.gossiped_settings();
        Feature::KNOWN
            .iter()
            .copied()
            .filter(|feature| *feature <= Feature::Catalog || settings.is_on(Feature::Catalog))
            .filter(|feature| feature.is_switch() && self.is_to_come(&settings, feature.name()))
            .collect()
    }

    /// Returns whether this node is a member, and all members support a switch that was never set.
    pub(super) fn is_to_come(&self, settings: &ClusterSettings, name: &str) -> bool {
        let is_member = self
            .facts()
            .is_some_and(|facts| facts.current.contains(self.id()));
        is_member && settings.get(name).is_none() && self.unaware_of_setting(name).is_empty()
    }
}

/// An invalid text counts as not set.
fn parse(text: Option<&str>) -> Option<ClusterSettings> {
    text?.parse().ok()
}
