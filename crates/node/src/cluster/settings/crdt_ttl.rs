//! The setting by which the counters, sets and maps of a keyspace expire as a whole.
//!
//! It is a word in the [entry](super::keyspace_entry) of the keyspace. Earlier programs could not
//! read it, so clients get it as a separate setting, and a command that does not name it keeps it.

use std::mem::discriminant;

use dynamokv_gossip::KeyspaceSettings;
use dynamokv_rpc::AdminError;

use super::added::FORMAT_9;
use super::error::invalid;
use super::keyspace_command::KeyspaceCommand;

/// The word in commands and entries. Clients see the setting as `crdt-ttl-s/KEYSPACE`.
pub(crate) const NAME: &str = "crdt-ttl-s";
/// Ten years, as for any other TTL.
const SECONDS_MAX: u64 = 3_650 * 24 * 3_600;

/// Applies the words `crdt-ttl-s=N` and `-crdt-ttl-s` of a command, and returns its other words.
pub(super) fn take(command: &str, ttl_s: &mut Option<u64>) -> Result<String, AdminError> {
    if !command.contains(NAME) {
        return Ok(command.to_owned());
    }

    let mut others = Vec::new();
    for word in command.split_whitespace() {
        if word.strip_prefix('-') == Some(NAME) {
            *ttl_s = None;
        } else if word.starts_with(NAME) {
            let wrong = || invalid(format!("`{NAME}` must be 1 to {SECONDS_MAX} (10 years)"));
            *ttl_s = Some(seconds_in(word).ok_or_else(wrong)?);
        } else {
            others.push(word);
        }
    }
    let others = others.join(" ");

    // The caller's role was checked for the whole text, so the rest must not turn into a `drop`.
    let verb = |text| discriminant(&KeyspaceCommand::of(Some(text)));
    if verb(&others) != verb(command) {
        return Err(invalid(format!("`{NAME}` must stand among the settings")));
    }
    Ok(others)
}

/// Checks that a keyspace can have the setting beside these others.
pub(super) fn check(settings: &KeyspaceSettings) -> Result<(), AdminError> {
    let obstacle = if settings.linearizable {
        "a linearizable keyspace has no counters, sets or maps; use `ttl-s` for its keys"
    } else if settings.last_writer {
        "a keyspace with `last-writer` has no counters, sets or maps; remove one of the two"
    } else if settings.ttl_max_s.is_some() {
        "with `ttl-max-s`, members and fields expire one by one; use a keyspace without it"
    } else {
        return Ok(());
    };
    Err(invalid(format!("`{NAME}`: {obstacle}")))
}

/// Returns the refusal of a cluster that may have members of earlier releases.
pub(super) fn switched_off() -> AdminError {
    AdminError::Precondition(format!(
        "`{NAME}` needs `{FORMAT_9}=on`, which `dynamokv settings` shows with the members that \
         prevent it"
    ))
}

pub(super) fn seconds_in(word: &str) -> Option<u64> {
    let seconds = word.strip_prefix(NAME)?.strip_prefix('=')?.parse().ok();
    seconds.filter(|seconds| (1..=SECONDS_MAX).contains(seconds))
}
