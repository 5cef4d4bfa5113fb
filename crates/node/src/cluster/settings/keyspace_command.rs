//! What an operator's command makes of a keyspace.

use dynamokv_api::KeyspaceSettings;
use dynamokv_redis::database_number;
use dynamokv_rpc::AdminError;

use super::error::invalid;

/// A command for a keyspace, with the text of its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyspaceCommand<'a> {
    /// Replaces the settings, and keeps those that are listed apart; `None` takes all away.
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

    /// Returns the settings that a keyspace has after the command; `None` if it has none.
    ///
    /// # Errors
    /// Why a keyspace with the settings `before` cannot take it.
    pub(super) fn settings(
        self,
        name: &str,
        before: Option<KeyspaceSettings>,
    ) -> Result<Option<KeyspaceSettings>, AdminError> {
        let asked = self.asked(name, before)?;
        let after = with_fixed_settings(before, asked).and_then(|after| {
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
            (Self::Create(_) | Self::Replace(_), Some(_)) => {
                refused("exists already; change it with `dynamokv keyspace update`")
            }
            (Self::Update(_), None) => {
                refused("was not created; do that with `dynamokv keyspace create`")
            }
            (Self::Update(words), Some(before)) => changed(before, words),
            (Self::Create(words) | Self::Replace(words) | Self::Set(Some(words)), _) => {
                // A caller that sends back what `keyspace/NAME` lists must not lose the others.
                let (_, listed_apart) = before.unwrap_or_default().split();
                changed(listed_apart, words)
            }
            (Self::Set(None) | Self::Drop | Self::Clear, _) => Ok(None),
            (Self::Discard, _) => refused("keeps no late keys"),
        }
    }
}

/// Applies the words of an operator.
fn changed(before: KeyspaceSettings, words: &str) -> Result<Option<KeyspaceSettings>, AdminError> {
    let after = before.with(words).map_err(invalid)?;
    if after.dropped.is_some() {
        return Err(invalid("a keyspace is dropped by `dynamokv keyspace drop`"));
    }
    if before.linearizable && !after.linearizable
        || before.ttl_max_s.is_some() && after.ttl_max_s.is_none()
    {
        return Err(invalid(FIXED));
    }
    Ok(Some(after))
}

const FIXED: &str = "a keyspace stays linearizable, and keeps its `ttl-max-s`, until it is dropped";

/// Completes the settings that are `asked` for by those that last until a drop. The error says why
/// they are refused.
fn with_fixed_settings(
    before: Option<KeyspaceSettings>,
    asked: Option<KeyspaceSettings>,
) -> Result<Option<KeyspaceSettings>, &'static str> {
    let (before, mut after) = match (before, asked) {
        (Some(before), Some(asked)) => (before, asked),
        (Some(before), None) if before.needs_new_keyspace() => return Err(FIXED),
        (_, None) => return Ok(None),
        (None, Some(mut created)) => {
            created.pending = created.needs_new_keyspace();
            return Ok(Some(created));
        }
    };

    after.pending = before.pending;
    after.linearizable |= before.linearizable;
    after.ttl_max_s = after.ttl_max_s.or(before.ttl_max_s);

    if after.linearizable != before.linearizable {
        Err("only a new keyspace can be linearizable; use another name, or drop this one")
    } else if after.ttl_max_s != before.ttl_max_s {
        Err("only a new keyspace can get a `ttl-max-s`; use another name, or drop this one")
    } else {
        Ok(Some(after))
    }
}

/// Returns why no keyspace can have all of these settings.
fn conflict(settings: &KeyspaceSettings) -> Option<&'static str> {
    let KeyspaceSettings {
        linearizable,
        last_writer,
        non_exclusive_nx,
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
    ];
    let mut conflicts = conflicts.into_iter();
    conflicts.find_map(|(holds, rule)| holds.then_some(rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(command: &str, before: Option<&str>) -> Result<Option<String>, AdminError> {
        let before = before.map(|text| text.parse().unwrap());
        let after = KeyspaceCommand::of(Some(command)).settings("k", before)?;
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
            ("update -ttl-s -last-writer -strict", "keys-max=1"),
            ("keys-max=2", "keys-max=2"),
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
        let before = open.map(|text| text.parse().unwrap());
        assert!(KeyspaceCommand::Set(None).settings("k", before).is_err());
        assert!(value("ttl-max-s=60", Some("strict")).is_err());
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
