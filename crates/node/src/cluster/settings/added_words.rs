//! The [`AddedSettings`] of a keyspace in commands, and the rules for them.
//!
//! Earlier programs do not know these settings, so a command that does not name one keeps it.
//!
//! Invariant: a quorum has a name or a number, never both. The later word replaces the earlier.

use std::mem::discriminant;

use dynamokv_api::added_settings::{AddedSettings, CRDT_TTL, NON_EXCLUSIVE_NX, is_quorum, name_in};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_rpc::AdminError;

use super::added::FORMAT_9;
use super::error::invalid;
use super::keyspace_command::KeyspaceCommand;

/// Applies the words of a command to `added`, and returns the command for the other settings.
pub(super) fn take(command: &str, added: &mut AddedSettings) -> Result<String, AdminError> {
    let verb = KeyspaceCommand::of(Some(command));

    let mut others = Vec::new();
    let mut taken = None;
    for word in command.split_whitespace() {
        let name = name_in(word);
        let wrong = |reason| invalid(format!("`{name}`: {reason}"));
        if !added.apply(word).map_err(wrong)? {
            others.push(word.to_owned());
            continue;
        }
        taken = Some(name);

        // The number of a quorum goes, whether the command or the keyspace has it.
        others.retain(|other| name_in(other) != name);
        if is_quorum(name) && matches!(verb, KeyspaceCommand::Update(_)) {
            others.push(format!("-{name}"));
        }
    }
    let Some(name) = taken else {
        return Ok(command.to_owned());
    };

    // The caller's role was checked for the whole text, so the rest must not turn into a `drop`.
    let others = others.join(" ");
    if discriminant(&KeyspaceCommand::of(Some(&others))) != discriminant(&verb) {
        return Err(invalid(format!("`{name}` must stand among the settings")));
    }
    Ok(others)
}

/// Checks that a keyspace can have the added settings beside these others.
pub(super) fn check(added: &AddedSettings, settings: &KeyspaceSettings) -> Result<(), AdminError> {
    for name in added.names() {
        if let Some(obstacle) = obstacle(name, settings) {
            return Err(invalid(format!("`{name}`: {obstacle}")));
        }
    }
    Ok(())
}

fn obstacle(name: &str, settings: &KeyspaceSettings) -> Option<&'static str> {
    Some(match name {
        CRDT_TTL if settings.linearizable => {
            "a linearizable keyspace has no counters, sets or maps; use `ttl-s` for its keys"
        }
        CRDT_TTL if settings.last_writer => {
            "a keyspace with `last-writer` has no counters, sets or maps; remove one of the two"
        }
        CRDT_TTL if settings.ttl_max_s.is_some() => {
            "with `ttl-max-s`, members and fields expire one by one; use a keyspace without it"
        }
        NON_EXCLUSIVE_NX if settings.linearizable => {
            "a linearizable keyspace has an exclusive `NX`; leave the setting out, or use an \
             ordinary keyspace"
        }
        NON_EXCLUSIVE_NX if settings.last_writer => {
            "a keyspace with `last-writer` takes no `NX` or `XX`; remove one of the two"
        }
        _ if is_quorum(name) && settings.linearizable => {
            "a linearizable keyspace always needs a majority of all replicas; leave out the \
             quorums, or use an ordinary keyspace"
        }
        _ => return None,
    })
}

/// Refuses any added setting, in a cluster that may have members of earlier releases.
pub(super) fn refuse_any(added: &AddedSettings) -> Result<(), AdminError> {
    if added.is_empty() {
        return Ok(());
    }
    Err(AdminError::Precondition(format!(
        "`{added}` needs `{FORMAT_9}=on`, which `dynamokv settings` shows with the members that \
         prevent it"
    )))
}
