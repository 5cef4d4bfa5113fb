//! The mark of a keyspace that [keeps late keys](crate::base::keyspaces::Defined::keeps_late_keys).
//!
//! The mark is a word behind the settings in the keyspace's own entry. With an entry of its own, a
//! member could learn of the next incarnation first, and delete the keys. Only a cluster with the
//! switch `absent-members` has the word, and no client gets it.

use crate::cluster::catalog::Entry;

/// Begins the name under which operators see and export the late keys of a keyspace.
pub(crate) const PREFIX: &str = "late-keys/";
const MARK: &str = " late-keys";

/// Returns the value of an entry with these settings.
pub(crate) fn marked_if(keeps_late_keys: bool, settings: String) -> String {
    if keeps_late_keys {
        settings + MARK
    } else {
        settings
    }
}

pub(super) fn is_marked(entry: &Entry) -> bool {
    entry
        .value
        .as_ref()
        .is_some_and(|value| value.ends_with(MARK))
}

/// Returns the text of the settings in an entry.
pub(super) fn unmarked(entry: &Entry) -> Option<&str> {
    let value = entry.value.as_deref()?;
    Some(value.strip_suffix(MARK).unwrap_or(value))
}
