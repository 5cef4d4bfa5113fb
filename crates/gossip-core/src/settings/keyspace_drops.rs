//! Drops of keyspaces. All members agree on a drop before any of them deletes data, and the name is
//! free again once all of them have.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use dynamokv_ring::NodeId;

use crate::{
    ClusterFacts, ClusterSettings, Error, Gossip, KEY_PURGED, KEY_SETTINGS, Result, Status,
};

/// Keyspaces, each with the number of a drop: the version of the cluster settings that ordered it.
/// It tells two drops of one name apart.
///
/// The text form is sorted by name, with a space between two:
///
/// ```
/// # use dynamokv_gossip_core::KeyspaceDrops;
/// let drops: KeyspaceDrops = "carts=9 sessions=5".parse()?;
/// assert_eq!(drops.number("sessions"), Some(5));
/// assert_eq!(drops.to_string(), "carts=9 sessions=5");
/// # Ok::<(), dynamokv_gossip_core::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceDrops(BTreeMap<String, u64>);

impl KeyspaceDrops {
    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of the keyspace's drop, if it has one.
    pub fn number(&self, keyspace: &str) -> Option<u64> {
        self.0.get(keyspace).copied()
    }

    /// Returns the names and numbers, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        let drops = self.0.iter();
        drops.map(|(keyspace, number)| (keyspace.as_str(), *number))
    }

    /// Keeps the drops that `keep` accepts.
    #[must_use]
    pub fn filter(mut self, keep: impl Fn(&str, u64) -> bool) -> Self {
        self.0.retain(|keyspace, number| keep(keyspace, *number));
        self
    }
}

impl FromIterator<(String, u64)> for KeyspaceDrops {
    fn from_iter<I: IntoIterator<Item = (String, u64)>>(drops: I) -> Self {
        Self(drops.into_iter().collect())
    }
}

impl fmt::Display for KeyspaceDrops {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let drops = self.iter();
        let words: Vec<String> = drops
            .map(|(keyspace, number)| format!("{keyspace}={number}"))
            .collect();
        f.write_str(&words.join(" "))
    }
}

impl FromStr for KeyspaceDrops {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let drop = |word: &str| {
            let (keyspace, number) = word.split_once('=')?;
            Some((keyspace.to_owned(), number.parse().ok()?))
        };
        let drops = text.split_whitespace().map(drop).collect::<Option<_>>();
        drops.ok_or_else(|| Error::malformed("list of dropped keyspaces", text))
    }
}

impl Gossip {
    /// Returns the drops on which all members agree: each refuses requests for the keyspace, so its
    /// data may be deleted. O(members) for each drop.
    pub fn agreed_drops(&self) -> KeyspaceDrops {
        let drops = self.gossiped_settings().drops();
        drops.filter(|keyspace, number| {
            self.has_purged(self.id(), keyspace, number)
                || (self.facts().is_some() && self.unaware_of_drop(keyspace, number).is_empty())
        })
    }

    /// Returns the members that a drop waits for: those that do not know of it, or else those that
    /// have not deleted the data. O(members).
    pub fn drop_waits_for(&self, keyspace: &str, number: u64) -> Vec<NodeId> {
        let unaware = self.unaware_of_drop(keyspace, number);
        if !unaware.is_empty() {
            return unaware;
        }
        let mut members = self.needed();
        members.retain(|id| !self.has_purged(*id, keyspace, number));
        members
    }

    /// Returns the cluster settings in which the names of all keyspaces are free whose drop is
    /// finished; `None` if there are none. Make them durable, then [use them](Self::set_settings).
    pub fn settings_after_drops(&self) -> Option<ClusterSettings> {
        self.facts()?;
        let known = self
            .newer_settings()
            .unwrap_or_else(|| self.gossiped_settings());
        let is_finished = |keyspace: &str, number| self.drop_waits_for(keyspace, number).is_empty();
        let finished = known.drops().filter(is_finished);
        (!finished.is_empty()).then(|| known.freed(self.id(), &finished))
    }

    /// Returns whether drops that `newer` shows as finished lack this node. They wait for all members,
    /// so its data directory is an older copy, or that of a removed node, and may have data of the
    /// dropped keyspaces.
    pub fn has_missed_drop(&self, newer: &ClusterSettings) -> bool {
        let own = self.gossiped_settings();
        let last = newer.last_drop();
        let known = newer.drops();
        let is_left = |(keyspace, number)| {
            last >= Some(number)
                && known.number(keyspace) != Some(number)
                && !self.has_purged(self.id(), keyspace, number)
        };
        (own.version() > 0 && last > Some(own.version())) || own.drops().iter().any(is_left)
    }

    /// Returns the drops whose data this node has deleted, with one more. Make them durable, then
    /// [gossip them](Self::set_purged). Older ones are left out once no record should have them.
    pub fn purged_with(&self, keyspace: &str, number: u64) -> KeyspaceDrops {
        let open = self.gossiped_settings().drops();
        let mut purged = self.purged_by(self.id());
        purged.0.insert(keyspace.to_owned(), number);
        while purged.0.len() > PURGED_MAX {
            let closed = purged
                .iter()
                .filter(|(name, _)| open.number(name).is_none());
            let Some((oldest, _)) = closed.min_by_key(|(_, number)| *number) else {
                break;
            };
            let oldest = oldest.to_owned();
            purged.0.remove(&oldest);
        }
        purged
    }

    /// Gossips the drops whose data this node has deleted, durably.
    ///
    /// # Errors
    /// As for [`set_settings`](Self::set_settings).
    pub fn set_purged(&mut self, purged: &KeyspaceDrops) -> Result<bool> {
        self.set_kv(KEY_PURGED, purged.to_string())
    }

    /// Returns whether a node has deleted the data of a dropped keyspace.
    pub fn has_purged(&self, id: NodeId, keyspace: &str, number: u64) -> bool {
        self.purged_by(id).number(keyspace) == Some(number)
    }

    fn purged_by(&self, id: NodeId) -> KeyspaceDrops {
        let purged = self.kv(id, KEY_PURGED).unwrap_or_default();
        purged.parse().unwrap_or_default()
    }

    fn unaware_of_drop(&self, keyspace: &str, number: u64) -> Vec<NodeId> {
        let own = self.kv(self.id(), KEY_SETTINGS);
        let own_has = self.gossiped_settings().drops().number(keyspace) == Some(number);
        let knows = |id: NodeId| {
            let settings = self.kv(id, KEY_SETTINGS);
            // Nearly always, all nodes have the same text.
            if settings == own {
                return own_has;
            }
            let settings = settings.and_then(|text| text.parse::<ClusterSettings>().ok());
            settings.is_some_and(|settings| settings.drops().number(keyspace) == Some(number))
        };
        let mut members = self.needed();
        members.retain(|id| !knows(*id) && !self.has_purged(*id, keyspace, number));
        members
    }

    /// The members of both rings, except those that are being removed, and the live nodes that have
    /// left the ring but may still deliver data. Those that are down are mostly gone for good; one
    /// that returns notices that it [has missed the drop](Self::has_missed_drop).
    pub(crate) fn needed(&self) -> Vec<NodeId> {
        let mut members = self.facts().map(ClusterFacts::needed).unwrap_or_default();
        let leaving = self
            .members()
            .filter(|state| state.profile.status == Status::Leaving && self.is_live(state.id));
        members.extend(leaving.map(|state| state.id));
        members.into_iter().collect()
    }
}

/// A finished drop can come back for a moment, when another change of the settings was made at the
/// same time. A node that remembers it does not delete again what was written since.
const PURGED_MAX: usize = 32;
