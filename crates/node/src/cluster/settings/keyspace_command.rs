//! What an operator's command makes of a keyspace.

use std::collections::BTreeMap;

use dynamokv_gossip::KeyspaceSettings;
use dynamokv_redis::database_number;
use dynamokv_rpc::AdminError;

/// A command for a keyspace, with the text of its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyspaceCommand<'a> {
    /// Replaces the settings; `None` takes them away.
    Set(Option<&'a str>),
    Create(&'a str),
    /// As `Create`, but the keys that the name has become late keys.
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

    /// Returns whether the command deletes all keys, by beginning the next incarnation.
    pub(super) fn ends_incarnation(self) -> bool {
        matches!(self, Self::Drop | Self::Clear)
    }

    /// Returns the command as a record takes it: all settings, or [`KeyspaceSettings::DROP`].
    ///
    /// # Errors
    /// Why a keyspace with the settings `before` cannot take it.
    pub(super) fn value(
        self,
        name: &str,
        before: Option<KeyspaceSettings>,
    ) -> Result<Option<String>, AdminError> {
        let refused = |reason| {
            Err(AdminError::Precondition(format!(
                "keyspace {name:?} {reason}"
            )))
        };

        match (self, before) {
            (Self::Create(_) | Self::Replace(_), Some(before)) if before.pending => refused(
                "is being created; `dynamokv keyspace list` shows what that waits for, and a drop cancels it",
            ),
            (Self::Create(_), Some(before))
                if before.linearizable && database_number(name).is_some() =>
            {
                refused(
                    "exists already and is linearizable, as the first write of a Redis client makes \
                     it. `dynamokv keyspace update` keeps that kind. For another kind, stop the \
                     clients, delete its keys by `dynamokv keyspace drop`, and create it again; or \
                     name another keyspace in `redis-databases`",
                )
            }
            (Self::Create(_) | Self::Replace(_), Some(before)) if before.dropped.is_none() => {
                refused("exists already; change it with `dynamokv keyspace update`")
            }
            (Self::Update(_), None) => {
                refused("was not created; do that with `dynamokv keyspace create`")
            }
            (Self::Update(changes), Some(before)) => updated(before, changes).map(Some),
            (Self::Create(settings) | Self::Replace(settings), _) => Ok(Some(settings.to_owned())),
            (Self::Set(settings), _) => Ok(settings.map(str::to_owned)),
            (Self::Drop, _) => Ok(Some(KeyspaceSettings::DROP.to_owned())),
            (Self::Discard, _) => refused("keeps no late keys"),
            (Self::Clear, _) => refused("cannot be cleared before `dynamokv settings catalog=on`"),
        }
    }
}

/// Applies changes such as `keys-max=5 strict -ttl-s`.
fn updated(before: KeyspaceSettings, changes: &str) -> Result<String, AdminError> {
    let invalid = |error: dynamokv_gossip::Error| AdminError::InvalidArgument(error.to_string());
    let name_of = |word: &str| word.split('=').next().unwrap_or_default().to_owned();
    let before = before.to_string();
    let mut words: BTreeMap<String, &str> = before
        .split_whitespace()
        .map(|word| (name_of(word), word))
        .collect();

    for change in changes.split_whitespace() {
        match change.strip_prefix('-') {
            Some(name) if REMOVABLE.contains(&name) => words.remove(name),
            Some(name) => {
                let known = REMOVABLE.join("`, `");
                let message = format!("{name:?} cannot be removed; these can: `{known}`");
                return Err(AdminError::InvalidArgument(message));
            }
            None => words.insert(name_of(change), change),
        };
    }

    let words: Vec<&str> = words.into_values().collect();
    Ok(words
        .join(" ")
        .parse::<KeyspaceSettings>()
        .map_err(invalid)?
        .to_string())
}

/// The kind and `ttl-max-s` are fixed within an incarnation.
const REMOVABLE: [&str; 10] = [
    "bytes-max",
    "keys-max",
    "last-writer",
    "non-atomic",
    "read-quorum",
    "requests-per-second",
    "strict",
    "ttl-s",
    "value-bytes-max",
    "write-quorum",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn value(command: &str, before: Option<&str>) -> Result<Option<String>, AdminError> {
        KeyspaceCommand::of(Some(command)).value("k", before.map(|text| text.parse().unwrap()))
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
            ("update -ttl-s -last-writer -strict", "keys-max=1"),
            ("keys-max=2", "keys-max=2"),
        ] {
            assert_eq!(
                value(command, before),
                Ok(Some(after.to_owned())),
                "{command}"
            );
        }
        for wrong in [
            "update -ttl",
            "update -ttl-max-s",
            "update keys-max=0",
            "update x",
        ] {
            assert!(
                matches!(value(wrong, before), Err(AdminError::InvalidArgument(_))),
                "{wrong}"
            );
        }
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
