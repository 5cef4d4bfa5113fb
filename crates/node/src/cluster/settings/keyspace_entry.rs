//! The value of a keyspace's entry in the catalog.
//!
//! [`KeyspaceSettings`] is released and cannot grow, so later facts are words behind its text. In
//! entries of their own they would need a second vote: a member could learn of the next incarnation
//! before the mark of its late keys, and delete them. Each word waits for a switch, and no client
//! gets it.

use std::fmt;

use dynamokv_api::added_settings::AddedSettings;
use dynamokv_gossip::KeyspaceSettings;

use crate::cluster::catalog::Entry;

const LATE_KEYS: &str = " late-keys";
const LOCAL_WRITES: &str = " local-writes";

#[derive(Clone, Copy, Default)]
pub(crate) struct KeyspaceEntry<'a> {
    /// The text of the [`KeyspaceSettings`].
    pub(crate) settings: &'a str,
    /// They need the switch `format-9`.
    pub(crate) added: AddedSettings,
    /// Whether the write quorum is `local`, or once was.
    pub(crate) has_local_writes: bool,
    /// Needs the switch `absent-members`.
    pub(crate) keeps_late_keys: bool,
}

impl<'a> KeyspaceEntry<'a> {
    pub(super) fn of(entry: &'a Entry) -> Option<Self> {
        let value = entry.value.as_deref()?;
        let unmarked = value.strip_suffix(LATE_KEYS);
        let text = unmarked.unwrap_or(value);
        let before_local = text.strip_suffix(LOCAL_WRITES);

        let mut settings = before_local.unwrap_or(text);
        let mut added = AddedSettings::default();
        while let Some((rest, word)) = settings.rsplit_once(' ')
            && added.apply(word) != Ok(false)
        {
            settings = rest;
        }

        Some(Self {
            settings,
            added,
            has_local_writes: before_local.is_some(),
            keeps_late_keys: unmarked.is_some(),
        })
    }
}

impl fmt::Display for KeyspaceEntry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.settings)?;
        if !self.added.is_empty() {
            write!(f, " {}", self.added)?;
        }
        if self.has_local_writes {
            f.write_str(LOCAL_WRITES)?;
        }
        f.write_str(if self.keeps_late_keys { LATE_KEYS } else { "" })
    }
}

/// Returns the settings in the entry of a keyspace; those of a dropped one only tell its kind.
pub(super) fn settings_in(entry: &Entry) -> Option<KeyspaceSettings> {
    KeyspaceEntry::of(entry)?.settings.parse().ok()
}
