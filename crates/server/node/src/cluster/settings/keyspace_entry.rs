//! Parses and writes the value of a keyspace's entry in the catalog: its settings, and two *marks*
//! behind them, for late keys and for writes with the quorum `local`.
//!
//! In entries of their own the marks would need a second vote. A member could then learn of the
//! next *incarnation* (the numbered life of a keyspace) before the mark of its late keys, and
//! delete them. No client gets the marks.
//!
//! *Late keys* were set aside when the keyspace was created, and stay in its previous incarnation.

use std::fmt;

use dynamokv_api::KeyspaceSettings;

use crate::cluster::catalog::Entry;

const LATE_KEYS: &str = " late-keys";
const LOCAL_WRITES: &str = " local-writes";

#[derive(Clone, Copy, Default)]
pub(crate) struct KeyspaceEntry {
    pub(crate) settings: KeyspaceSettings,
    /// Whether the write quorum is `local`, or once was.
    pub(crate) has_local_writes: bool,
    /// Whether the previous incarnation is kept for its late keys.
    pub(crate) keeps_late_keys: bool,
}

impl KeyspaceEntry {
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        let value = entry.value.as_deref()?;
        let unmarked = value.strip_suffix(LATE_KEYS);
        let text = unmarked.unwrap_or(value);
        let before_local = text.strip_suffix(LOCAL_WRITES);

        Some(Self {
            settings: before_local.unwrap_or(text).parse().ok()?,
            has_local_writes: before_local.is_some(),
            keeps_late_keys: unmarked.is_some(),
        })
    }
}

impl fmt::Display for KeyspaceEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Nodes of 0.1.1 read the words only in this order.
        let (together, apart) = self.settings.split();
        together.fmt(f)?;
        if apart != KeyspaceSettings::default() {
            write!(f, " {apart}")?;
        }

        if self.has_local_writes {
            f.write_str(LOCAL_WRITES)?;
        }
        f.write_str(if self.keeps_late_keys { LATE_KEYS } else { "" })
    }
}

/// Returns the settings in the entry of a keyspace; those of a dropped one only tell its quorum.
pub(super) fn settings_in(entry: &Entry) -> Option<KeyspaceSettings> {
    KeyspaceEntry::of(entry).map(|stored| stored.settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_the_spelling_in_which_it_is_stored() {
        for value in [
            "",
            " late-keys",
            " non-exclusive-nx",
            "strict write-quorum=2 crdt-ttl-s=60 read-quorum=local",
            "ttl-max-s=60 write-quorum=local local-writes late-keys",
        ] {
            let entry = Entry {
                value: Some(value.to_owned()),
                ..Entry::default()
            };
            assert_eq!(KeyspaceEntry::of(&entry).unwrap().to_string(), value);
        }
    }
}
