//! The state that each node gossips about itself: a fixed profile, and versioned keys with values.
//!
//! A *delta* is the part of a state that a message carries: what has changed after some version. A
//! key is deleted by an empty value, its tombstone. A *collection* replaces all tombstones by a
//! list of the keys that remain; see `collection`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use dynamokv_ring::{Member, NodeId, Zone};

use crate::own_keys::{check_settable, is_own};
use crate::{Change, ChangeId, Error, KEY_STOPPING, Result, StageMark, Status};

/// Key of a node's stage in a membership change: a [`StageMark`].
pub const KEY_CHANGE: &str = "change";
/// Key of the [fingerprint](Change::fingerprint) of the change that a node is in.
pub const KEY_CHANGE_FINGERPRINT: &str = "change-fingerprint";
/// Key under which a node repeats the requested removals, and by which it shows that it has fenced
/// these members, and so accepts no open change from them. The value is written by
/// [`format_ids`](crate::format_ids).
pub const KEY_REMOVE: &str = "remove";
/// Key under which a node that is [`Status::Replacing`] names the dead node that it replaces.
pub const KEY_REPLACES: &str = "replaces";
/// Key that a node sets, to any value, while it may lack data that a majority of the owners must
/// keep. Removals count it as lost.
pub const KEY_LEARNER: &str = "learner";
/// Key of a node that may lack writes that it has acknowledged, and is copying them back from other
/// replicas (a *refill*).
#[doc(hidden)]
pub const KEY_RECOVERING: &str = "recovering";

/// Greatest size of a name, an address, a zone or a key, in bytes.
pub const TEXT_BYTES_MAX: usize = 256;
/// Greatest size of a gossiped value, in bytes.
pub const VALUE_BYTES_MAX: usize = 8 * 1024;
/// Greatest number of keys that the application may set on a node, and of items in a delta.
pub(crate) const KEYS_MAX: usize = 256;
/// Greatest number of items in a state: the keys or their tombstones, and two keys of gossip
/// itself, for the latest collection and for the announcement of a stop.
pub(crate) const ITEMS_MAX: usize = KEYS_MAX + 2;

/// Gossiped state of one node. Only the node itself changes it; all others pass it on.
///
/// States are ordered by (generation, version): the generation grows with each start, the version
/// with each change. Heartbeats are separate, so that they do not cause the state to be sent again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// Id of the node.
    pub id: NodeId,
    /// Grows with each start of the node.
    pub generation: u64,
    /// Grows with each change of the profile or a key.
    pub version: u64,
    /// The fixed fields. They are shared, since nodes that pass them on do not change them.
    pub profile: Arc<Profile>,
    /// The version of the latest change of the profile.
    pub profile_version: u64,
    /// The key-values, with tombstones and those of gossip itself: see [`entries`](Self::entries).
    pub kv: BTreeMap<String, Versioned>,
}

impl NodeState {
    /// Returns the node as a member of a ring.
    pub fn member(&self) -> Member {
        let zone = self.profile.zone.clone();
        Member::new(self.id)
            .with_weight(self.profile.weight)
            .with_zone(zone)
    }

    /// Returns the value of a key, or `None` if it is empty or not set. O(log keys).
    pub fn value(&self, key: &str) -> Option<&str> {
        let value = self.kv.get(key)?.value.as_str();
        (!value.is_empty()).then_some(value)
    }

    /// Returns the keys that the node's program has set, with their values, sorted by key.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.kv.iter();
        entries
            .map(|(key, entry)| (key.as_str(), entry.value.as_str()))
            .filter(|(key, value)| !value.is_empty() && !is_own(key))
    }

    /// Returns how far the node is with which membership change.
    pub fn stage_mark(&self) -> Option<StageMark> {
        self.value(KEY_CHANGE)?.parse().ok()
    }

    /// Returns whether the node is in a different change that has the same id as the change with
    /// this fingerprint. Nodes of older releases gossip no fingerprint, so the result is `false`.
    pub(crate) fn is_in_namesake_of(&self, id: ChangeId, fingerprint: u64) -> bool {
        self.stage_mark().is_some_and(|mark| mark.change == id)
            && self
                .value(KEY_CHANGE_FINGERPRINT)
                .is_some_and(|theirs| theirs != format_fingerprint(fingerprint))
    }

    /// Sets how far the node is, and with which change. O(members).
    pub(crate) fn set_stage(&mut self, mark: StageMark, open: Option<&Change>) -> Result<bool> {
        let open = open.filter(|open| open.id() == mark.change);
        let fingerprint = open.map(|open| format_fingerprint(open.fingerprint()));
        // The fingerprint is set first. A peer may get only the earlier of the two keys, and must
        // not take the stage for one in a change with another fingerprint.
        let other = self.set(
            KEY_CHANGE_FINGERPRINT.to_owned(),
            fingerprint.unwrap_or_default(),
        )?;
        Ok(self.set(KEY_CHANGE.to_owned(), mark.to_string())? || other)
    }

    /// Returns the dead node that it replaces.
    pub fn replaces(&self) -> Option<NodeId> {
        self.value(KEY_REPLACES)?.parse().ok()
    }

    /// Returns whether the node announced that its process is about to end.
    pub fn is_stopping(&self) -> bool {
        self.value(KEY_STOPPING).is_some()
    }

    pub(crate) fn new(local: LocalNode) -> Result<Self> {
        local.profile.validate()?;
        let mut state = NodeState {
            id: local.id,
            generation: local.generation,
            version: 1,
            profile: Arc::new(local.profile),
            profile_version: 1,
            kv: BTreeMap::new(),
        };
        for (key, value) in local.kv {
            state.set(key, value)?;
        }
        Ok(state)
    }

    /// Sets a key, or deletes it if the value is empty. Returns whether anything changed.
    pub(crate) fn set(&mut self, key: String, value: String) -> Result<bool> {
        check_item(&key, &value)?;
        check_settable(&key)?;
        let known = self.kv.get(&key);
        if known.map_or("", |known| &known.value) == value {
            return Ok(false);
        }

        // Peers of earlier releases hold at most `KEYS_MAX` items, tombstones included, so those
        // are collected at that size. The keys of gossip itself (`is_own`) are never refused.
        if known.is_none() && self.kv.len() >= KEYS_MAX {
            if !is_own(&key) && self.entries().count() >= KEYS_MAX {
                return Err(too_long("keys", KEYS_MAX + 1, KEYS_MAX));
            }
            self.collect(self.version);
        }

        self.version += 1;
        let version = self.version;
        self.kv.insert(key, Versioned { value, version });
        Ok(true)
    }

    /// Adds what a delta has of a peer's keys. Returns whether anything changed.
    pub(crate) fn merge(&mut self, items: Vec<(String, Versioned)>) -> bool {
        let mut added = Vec::new();
        let mut changed = false;
        for (key, entry) in items {
            // An unknown key counts only if it is newer than the whole known state. An older one
            // comes from a delayed delta, and has since been collected or set again.
            let known = self.kv.get(&key).map(|known| known.version);
            if entry.version > known.unwrap_or(self.version) {
                added.extend(known.is_none().then(|| key.clone()));
                self.kv.insert(key, entry);
                changed = true;
            }
        }

        if changed {
            self.drop_collected();
        }
        // Only a faulty peer sends more keys than the limit.
        while self.kv.len() > ITEMS_MAX
            && let Some(key) = added.pop()
        {
            self.kv.remove(&key);
        }
        changed
    }

    pub(crate) fn set_profile(&mut self, profile: Profile) {
        self.version += 1;
        self.profile_version = self.version;
        self.profile = Arc::new(profile);
    }
}

/// The fixed fields of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// Display name.
    pub name: String,
    /// Address, as `host:port`.
    pub address: String,
    /// Failure domain.
    pub zone: Zone,
    /// Relative capacity; an ordinary node has 100.
    pub weight: NonZeroU32,
    /// Membership status.
    pub status: Status,
}

impl Profile {
    pub(crate) fn validate(&self) -> Result<()> {
        check_text("name", &self.name)?;
        check_text("zone", self.zone.as_str())?;
        check_text("address", &self.address)?;
        if self.address.is_empty() {
            return Err(Error::malformed("address (host:port)", &self.address));
        }
        Ok(())
    }
}

/// A value and the version of its latest change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// The value.
    pub value: String,
    /// The version of the node when it was set.
    pub version: u64,
}

/// State with which a node starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    /// Id of the node, which never changes.
    pub id: NodeId,
    /// Generation: greater than at any start before.
    pub generation: u64,
    /// Upper limit for the heartbeats of earlier generations, if the node counts them on its disk
    /// (see [`Gossip::allow_heartbeats`](crate::Gossip::allow_heartbeats)). A node with a stale
    /// data directory is then refused.
    pub heartbeats_before: Option<u64>,
    /// The fixed fields.
    pub profile: Profile,
    /// Key-values that are kept across restarts. Those under [`KEY_CHANGE`] and [`KEY_REMOVE`] must
    /// have their last gossiped values, since other nodes rely on them.
    pub kv: BTreeMap<String, String>,
}

impl LocalNode {
    /// Returns an ordinary node that waits to be admitted, in the zone without a name. Its display
    /// name is its id.
    pub fn new(id: NodeId, generation: u64, address: impl Into<String>) -> Self {
        LocalNode {
            id,
            generation,
            heartbeats_before: None,
            profile: Profile {
                name: id.to_string(),
                address: address.into(),
                zone: Zone::default(),
                weight: Member::ORDINARY_WEIGHT,
                status: Status::Joining,
            },
            kv: BTreeMap::new(),
        }
    }
}

fn format_fingerprint(fingerprint: u64) -> String {
    format!("{fingerprint:016x}")
}

pub(crate) fn check_item(key: &str, value: &str) -> Result<()> {
    check_text("key", key)?;
    match value.len() {
        0..=VALUE_BYTES_MAX => Ok(()),
        given => Err(too_long("value", given, VALUE_BYTES_MAX)),
    }
}

fn check_text(field: &'static str, text: &str) -> Result<()> {
    match text.len() {
        0..=TEXT_BYTES_MAX => Ok(()),
        given => Err(too_long(field, given, TEXT_BYTES_MAX)),
    }
}

pub(crate) fn too_long(field: &'static str, given: usize, limit: usize) -> Error {
    Error::TooLong {
        field,
        given,
        limit,
    }
}
