//! The value of a keyspace's entry in the catalog.
//!
//! [`KeyspaceSettings`] is released and cannot grow, so later facts are words behind its text. In
//! entries of their own they would need a second vote: a member could learn of the next incarnation
//! before the mark of its late keys, and delete them. Each word waits for a switch, and no client
//! gets it.

use std::fmt;

use dynamokv_gossip::KeyspaceSettings;

use super::crdt_ttl;
use crate::cluster::catalog::Entry;

const LATE_KEYS: &str = " late-keys";

#[derive(Clone, Copy, Default)]
pub(crate) struct KeyspaceEntry<'a> {
    /// The text of the [`KeyspaceSettings`].
    pub(crate) settings: &'a str,
    /// Needs the switch `format-9`.
    pub(crate) crdt_ttl_s: Option<u64>,
    /// Needs the switch `absent-members`.
    pub(crate) keeps_late_keys: bool,
}

impl<'a> KeyspaceEntry<'a> {
    pub(super) fn of(entry: &'a Entry) -> Option<Self> {
        let value = entry.value.as_deref()?;
        let unmarked = value.strip_suffix(LATE_KEYS);
        let text = unmarked.unwrap_or(value);

        let last = text.rsplit_once(' ');
        let ttl = last.filter(|(_, word)| word.starts_with(crdt_ttl::NAME));
        Some(Self {
            settings: ttl.map_or(text, |(settings, _)| settings),
            crdt_ttl_s: ttl.and_then(|(_, word)| crdt_ttl::seconds_in(word)),
            keeps_late_keys: unmarked.is_some(),
        })
    }
}

impl fmt::Display for KeyspaceEntry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.settings)?;
        if let Some(ttl_s) = self.crdt_ttl_s {
            write!(f, " {}={ttl_s}", crdt_ttl::NAME)?;
        }
        f.write_str(if self.keeps_late_keys { LATE_KEYS } else { "" })
    }
}

/// Returns the settings in the entry of a keyspace; those of a dropped one only tell its kind.
pub(super) fn settings_in(entry: &Entry) -> Option<KeyspaceSettings> {
    KeyspaceEntry::of(entry)?.settings.parse().ok()
}
