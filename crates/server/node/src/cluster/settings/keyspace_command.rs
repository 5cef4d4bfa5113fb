//! Parses an operator's command for a keyspace, and computes the settings that the keyspace has
//! afterwards, or why the command is refused.
//!
//! The *fixed* settings, the kind and `ttl-max-s`, last until a drop. Some others are *listed
//! apart*: the value of `keyspace/NAME` in a listing of the settings lacks them. A new keyspace is
//! *pending* while the members check that it is empty.
//!
//! *Late keys* are keys that were set aside, hidden from clients, when their keyspace was created.

use dynamokv_api::KeyspaceSettings;
use dynamokv_redis::database_number;
use dynamokv_storage::DEFAULT_KEYSPACE;

use super::error::invalid;
use crate::local::admin_error::AdminError;

/// A command for a keyspace, with the text of its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyspaceCommand<'a> {
    /// Replaces the settings, and keeps the kind and those that are listed apart; `None` resets all.
    Set(Option<&'a str>),
    /// Creates the keyspace, or checks that it has these settings.
    Create(&'a str),
    /// Creates the keyspace. Keys that already exist under its name become late keys.
    Replace(&'a str),
    Update(&'a str),
    Drop,
    Clear,
    /// Deletes the late keys.
    Discard,
}

impl<'a> KeyspaceCommand<'a> {
    pub(super) fn of(value: Option<&'a str>) -> Self {
        match value.map(|value| value.split_once(' ').unwrap_or((value, ""))) {
            Some(("create", settings)) => Self::Create(settings),
            Some(("replace", settings)) => Self::Replace(settings),
            Some(("update", settings)) => Self::Update(settings),
            // Any other spelling of these would pass the check of roles as a lesser command.
            _ if value == Some(KeyspaceSettings::DROP) => Self::Drop,
            _ if value == Some("clear") => Self::Clear,
            _ if value == Some("discard") => Self::Discard,
            _ => Self::Set(value),
        }
    }

    /// Returns whether the command deletes all keys. It does so by beginning the next
    /// *incarnation*, a numbered life of the keyspace.
    pub(super) fn ends_incarnation(self) -> bool {
        matches!(self, Self::Drop | Self::Clear)
    }

    /// Returns the settings that a keyspace has after the command; `None` if it has none.
    /// `is_usable` says whether clients can use the name without creating it.
    ///
    /// # Errors
    /// Why a keyspace with the settings `before` cannot take it.
    pub(super) fn settings(
        self,
        name: &str,
        before: Option<KeyspaceSettings>,
        is_usable: bool,
    ) -> Result<Option<KeyspaceSettings>, AdminError> {
        let asked = self.asked(name, before)?;
        let after = with_fixed_settings(before, asked, is_usable).and_then(|after| {
            let conflict = after.as_ref().and_then(conflict);
            conflict.map_or(Ok(after), Err)
        });
        after.map_err(|rule| invalid(format!("{}: {rule}", KeyspaceSettings::name_of(name))))
    }

    /// Returns all settings that the command asks for; `None` if it asks for none.
    fn asked(
        self,
        name: &str,
        before: Option<KeyspaceSettings>,
    ) -> Result<Option<KeyspaceSettings>, AdminError> {
        let refused = |reason: &str| {
            Err(AdminError::Precondition(format!(
                "keyspace {name:?} {reason}"
            )))
        };

        match (self, before) {
            (Self::Create(words), Some(before)) => {
                let asked = KeyspaceSettings::default().with(words).map_err(invalid)?;
                match before.differences(asked).join(", ").as_str() {
                    "" => Ok(Some(before)),
                    differences => {
                        let advice = advice(name, before, asked);
                        refused(&format!(
                            "exists with other settings: {differences}; {advice}"
                        ))
                    }
                }
            }
            (Self::Replace(_), Some(_)) => refused("exists already"),
            (Self::Update(words), None) if name == DEFAULT_KEYSPACE => {
                updated(KeyspaceSettings::default(), words)
            }
            (Self::Update(_), None) => {
                refused("was not created; do that with `dynamokv keyspace create`")
            }
            (Self::Update(words), Some(before)) => updated(before, words),
            (Self::Create(words) | Self::Replace(words) | Self::Set(Some(words)), _) => {
                // Keep the settings that are listed apart, so that a caller does not lose them by
                // sending back what `keyspace/NAME` lists.
                let (_, listed_apart) = before.unwrap_or_default().split();
                changed(listed_apart, words)
            }
            (Self::Set(None) | Self::Drop | Self::Clear, _) => Ok(None),
            (Self::Discard, _) => refused("keeps no late keys"),
        }
    }
}

/// Says what to do about a keyspace that exists with other settings than were `asked` for.
fn advice(name: &str, before: KeyspaceSettings, asked: KeyspaceSettings) -> &'static str {
    if before.pending {
        "it is being created, which a drop cancels"
    } else if fixed(before) == fixed(asked) {
        "change them with `dynamokv keyspace update`"
    } else if before.linearizable && database_number(name).is_some() {
        "the first write of a Redis client makes it linearizable. For another kind, stop the \
         clients, delete its keys by `dynamokv keyspace drop`, and create it again; or name \
         another keyspace in `redis-databases`"
    } else {
        FIXED
    }
}

/// Applies the words of an operator.
fn changed(before: KeyspaceSettings, words: &str) -> Result<Option<KeyspaceSettings>, AdminError> {
    let after = before.with(words).map_err(invalid)?;
    if after.dropped.is_some() {
        return Err(invalid("a keyspace is dropped by `dynamokv keyspace drop`"));
    }
    Ok(Some(after))
}

/// As [`changed`], for a keyspace that exists.
fn updated(before: KeyspaceSettings, words: &str) -> Result<Option<KeyspaceSettings>, AdminError> {
    match changed(before, words)? {
        Some(after) if fixed(after) != fixed(before) => Err(invalid(FIXED)),
        after => Ok(after),
    }
}

const FIXED: &str = "a keyspace keeps its kind and its `ttl-max-s` until it is dropped; export \
                     its keys, and import them into a new one";

/// Returns the settings that last until a drop.
fn fixed(settings: KeyspaceSettings) -> KeyspaceSettings {
    let mut fixed = KeyspaceSettings::default();
    fixed.linearizable = settings.linearizable;
    fixed.last_writer = settings.last_writer;
    fixed.ttl_max_s = settings.ttl_max_s;
    fixed
}

/// Completes the settings that are `asked` for by those that last until a drop. The error says why
/// they are refused.
fn with_fixed_settings(
    before: Option<KeyspaceSettings>,
    asked: Option<KeyspaceSettings>,
    is_usable: bool,
) -> Result<Option<KeyspaceSettings>, &'static str> {
    let (before, mut after) = match (before, asked) {
        (Some(before), Some(asked)) => (before, asked),
        (Some(before), None) => (before, KeyspaceSettings::default()),
        (None, None) => return Ok(None),
        (None, Some(mut created)) => {
            // Last-writer-wins would hide the siblings, counters and sets that clients may have
            // written under the name. So such a keyspace must be empty too, if they could.
            created.pending = created.needs_new_keyspace() || created.last_writer && is_usable;
            return Ok(Some(created));
        }
    };

    after.pending = before.pending;
    after.linearizable |= before.linearizable;
    after.last_writer |= before.last_writer;
    after.ttl_max_s = after.ttl_max_s.or(before.ttl_max_s);

    match fixed(after) == fixed(before) {
        true => Ok(Some(after)),
        false => Err(FIXED),
    }
}

/// Returns why no keyspace can have all of these settings.
fn conflict(settings: &KeyspaceSettings) -> Option<&'static str> {
    let KeyspaceSettings {
        linearizable,
        last_writer,
        non_exclusive_nx,
        redis_siblings,
        ttl_max_s,
        ..
    } = *settings;
    let has_quorum = settings.read_quorum.or(settings.write_quorum).is_some();
    let has_crdt_ttl = settings.crdt_ttl_s.is_some();

    let conflicts = [
        (
            ttl_max_s.is_some_and(|max| settings.ttl_s > Some(max.get())),
            "`ttl-s` must not exceed `ttl-max-s`",
        ),
        (
            linearizable && last_writer,
            "a linearizable keyspace has one value for each key, which a majority decides; leave \
             out `last-writer`",
        ),
        (
            linearizable && has_quorum,
            "a linearizable keyspace always needs a majority of all replicas; leave out the \
             quorums, or use an ordinary keyspace",
        ),
        (
            linearizable && has_crdt_ttl,
            "a linearizable keyspace has no counters, sets or maps; use `ttl-s` for its keys, \
             not `crdt-ttl-s`",
        ),
        (
            last_writer && has_crdt_ttl,
            "a keyspace with `last-writer` has no counters, sets or maps for `crdt-ttl-s`; remove \
             one of the two",
        ),
        (
            ttl_max_s.is_some() && has_crdt_ttl,
            "with `ttl-max-s`, members and fields expire one by one; use `crdt-ttl-s` in a \
             keyspace without it",
        ),
        (
            linearizable && non_exclusive_nx,
            "a linearizable keyspace has an exclusive `NX`; leave out `non-exclusive-nx`, or use \
             an ordinary keyspace",
        ),
        (
            last_writer && non_exclusive_nx,
            "a keyspace with `last-writer` takes no `NX` or `XX`, even with `non-exclusive-nx`; \
             remove one of the two",
        ),
        (
            redis_siblings && !settings.keeps_siblings(),
            "only a keyspace with siblings needs `redis-siblings`; leave it out",
        ),
    ];
    let mut conflicts = conflicts.into_iter();
    conflicts.find_map(|(holds, rule)| holds.then_some(rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(command: &str, before: Option<&str>) -> Result<Option<String>, AdminError> {
        let before = before.map(|text| text.parse().unwrap());
        let after = KeyspaceCommand::of(Some(command)).settings("k", before, false)?;
        Ok(after.map(|after| after.to_string()))
    }

    #[test]
    fn an_update_changes_only_what_it_names() {
        let before = Some("keys-max=1 last-writer ttl-s=60");
        for (command, after) in [
            ("update", "keys-max=1 last-writer ttl-s=60"),
            (
                "update strict keys-max=2",
                "keys-max=2 last-writer strict ttl-s=60",
            ),
            ("update -ttl-s -strict", "keys-max=1 last-writer"),
            ("keys-max=2", "keys-max=2 last-writer"),
        ] {
            assert_eq!(
                value(command, before),
                Ok(Some(after.to_owned())),
                "{command}"
            );
        }
        for wrong in ["update -ttl", "update keys-max=0", "update x"] {
            assert!(
                matches!(value(wrong, before), Err(AdminError::InvalidArgument(_))),
                "{wrong}"
            );
        }
    }

    #[test]
    fn only_a_new_keyspace_gets_a_longest_ttl_and_then_keeps_it() {
        let open = Some("ttl-max-s=60");
        let created = value("ttl-max-s=60", None);
        assert_eq!(created.unwrap().unwrap(), "pending ttl-max-s=60");
        let changed = value("ttl-s=60", open);
        assert_eq!(changed.unwrap().unwrap(), "ttl-max-s=60 ttl-s=60");

        for refused in ["update -ttl-max-s", "ttl-max-s=30", "ttl-s=61", "dropped=1"] {
            assert!(value(refused, open).is_err(), "{refused}");
        }
        assert!(value("ttl-max-s=60", Some("strict")).is_err());
    }

    #[test]
    fn no_command_changes_the_kind_or_takes_the_keyspace_away() {
        let kinds = ["", "last-writer", "linearizable"];
        for before in kinds.map(|kind| kind.parse::<KeyspaceSettings>().unwrap()) {
            let words = kinds
                .iter()
                .flat_map(|kind| [kind.to_string(), format!("-{kind}")]);
            let verbs = ["", "create ", "replace ", "update "];
            let commands = words.flat_map(|words| verbs.map(|verb| Some(format!("{verb}{words}"))));

            for command in commands.chain([None]) {
                let after =
                    KeyspaceCommand::of(command.as_deref()).settings("k", Some(before), true);
                assert_eq!(after.unwrap_or(Some(before)), Some(before), "{command:?}");
            }
        }
    }

    #[test]
    fn a_repeated_creation_succeeds_or_names_the_difference() {
        for before in ["keys-max=1", "keys-max=1 redis-siblings"] {
            let repeated = value("create keys-max=1", Some(before));
            assert_eq!(repeated.unwrap().unwrap(), before);
        }

        let other = value("create keys-max=2 strict", Some("keys-max=1")).unwrap_err();
        let differences = "`keys-max` is 1, not 2, `strict` is unset, not on;";
        assert!(other.to_string().contains(differences), "{other}");
    }

    #[test]
    fn only_a_new_keyspace_is_created_and_only_a_created_one_updated() {
        assert_eq!(value("create", None), Ok(Some(String::new())));
        for (command, before) in [("create strict", Some("")), ("update strict", None)] {
            assert!(
                matches!(value(command, before), Err(AdminError::Precondition(_))),
                "{command}"
            );
        }
    }
}
