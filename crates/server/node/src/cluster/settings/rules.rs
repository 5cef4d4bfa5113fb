//! Validates the changes of admin commands. It computes the next value of a catalog entry, or the
//! reason why the change is refused.
//!
//! The *catalog* has the keyspaces, tokens and cluster settings, and the members vote on each entry
//! by Paxos. Nothing here has an effect, so a proposer may ask again whenever it finds a later
//! entry.
//!
//! The *rank* of an entry counts steps that are never undone, and a higher one wins. The rank of a
//! keyspace is its *incarnation*, the number of its present life: a drop, a clear or a `Replace`
//! raises it. A *switch* is a setting that turns a feature on for good.
//!
//! *Late keys* were written under the name of a keyspace, and were set aside when it was created or
//! restored. They stay in the previous incarnation, hidden from clients, for as long as the entry
//! has the mark `keeps_late_keys`.

use std::num::NonZeroU32;

use dynamokv_api::{KeyspaceQuorum, KeyspaceSettings};
use dynamokv_coordinator::quorum::zones::ZoneQuorum;
use dynamokv_storage::Keyspace;

use super::definitions::{Definition, FORMAT_11, Kind, REPLICAS_MAX};
use super::deletion::Deletion;
use super::error::invalid;
use super::keyspace_command::KeyspaceCommand;
use super::keyspace_entry::{KeyspaceEntry, settings_in};
use super::names::{ACCEPTED, DENIED, Name, ON, REPLICAS, REVOKED};
use crate::base::Base;
use crate::base::gossiped_settings::GossipedSettings;
use crate::cluster::catalog::{Entry, Next};
use crate::cluster::migration::switches::fixed_value;
use crate::local::admin_error::AdminError;

/// Greatest number of keyspaces that were created and not dropped.
pub(crate) const KEYSPACES_MAX: usize = 10_000;
/// Greatest number of characters of an unknown name that an error repeats.
const SHOWN_MAX: usize = 64;
const QUORUM_RULE: &str = "a quorum must not exceed the number of replicas of each key";

/// One part of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change<'a> {
    /// The [name](Name) of an entry.
    pub(crate) name: &'a str,
    /// `None` resets the entry.
    pub(crate) value: Option<&'a str>,
}

/// The earlier changes of a command, which a dry run takes to be in force.
#[derive(Default)]
pub(super) struct Assumed<'a> {
    /// The changes of cluster settings.
    pub(super) settings: Vec<Change<'a>>,
    /// The number of keyspaces that they create, less those that they drop.
    pub(super) keyspaces: isize,
}

impl Assumed<'_> {
    /// Returns the number of replicas that an operator has set by now.
    fn ordered_replicas(&self, base: &Base) -> Option<usize> {
        match self.settings.iter().rfind(|change| change.name == REPLICAS) {
            Some(change) => change.value?.parse().ok(),
            None => base
                .cluster
                .gossip()
                .with(|gossip| gossip.settings().replicas()),
        }
    }
}

/// Returns the entry to propose for a change. Returns `None` if the change is valid but needs no
/// proposal: it changes nothing, or `commands` carries it out in another way.
pub(super) fn next(
    base: &Base,
    assumed: &Assumed<'_>,
    change: Change<'_>,
    entry: &Entry,
) -> Result<Option<Next>, AdminError> {
    let Change { name, value } = change;
    match (Name::of(name), value) {
        (Name::Keyspace(keyspace), _) => next_keyspace(base, assumed, keyspace, value, entry),

        // Denials and revocations are declared without a vote.
        (Name::Certificate(_), Some(DENIED)) | (Name::Token(_), Some(REVOKED)) => Ok(None),
        (Name::Certificate(_), None) => Ok(entry.value.as_ref().map(|_| Next {
            rank: entry.rank + 1,
            value: None,
        })),
        (Name::Certificate(_), _) => Err(invalid(format!("{name}: must be `{DENIED}`, or unset"))),
        (Name::Token(_), _) => Err(invalid(format!("{name}: must be `{REVOKED}`"))),

        // An operator accepts that linearizable keys have lost most of their replicas. No entry has
        // this name; `majority_loss` records the consent.
        (Name::Loss, Some(ACCEPTED)) => Ok(None),
        (Name::Loss, _) => Err(invalid(format!("{name}: must be `{ACCEPTED}`"))),

        (
            Name::Origin
            | Name::Backup(_)
            | Name::Change(_)
            | Name::Decisions
            | Name::LossReport
            | Name::Database(_)
            | Name::Restore(_)
            | Name::Setting(_),
            _,
        ) => {
            // Only a `Setting` can pass. The other entries are internal, and `check_setting`
            // refuses their names as unknown.
            let is_changed = check_setting(base, change, entry)? && value != entry.value.as_deref();
            Ok(is_changed.then(|| Next {
                rank: entry.rank,
                value: value.map(str::to_owned),
            }))
        }
    }
}

/// Checks the change of a cluster setting. Returns `false` for one whose value is fixed in this
/// release.
fn check_setting(base: &Base, change: Change<'_>, entry: &Entry) -> Result<bool, AdminError> {
    let Change { name, value } = change;
    let broken = |rule: &str| invalid(format!("{name}: {rule}"));

    if let Some(fixed) = fixed_value(name) {
        if value.is_some_and(|value| value != fixed) {
            return Err(broken(&format!("is always `{fixed}` in this release")));
        }
        return Ok(false);
    }

    let Some(definition) = Definition::of(name) else {
        // A setting of another release can be reset.
        let is_set = matches!(Name::of(name), Name::Setting(_)) && entry.value.is_some();
        if is_set && value.is_none() {
            return Ok(true);
        }
        let shown: String = name.chars().take(SHOWN_MAX).collect();
        return Err(invalid(format!("{shown}: unknown cluster setting")));
    };
    if let Some(value) = value {
        definition.check(value).map_err(broken)?;
    }

    let is_on = entry.value.as_deref() == Some(ON);
    match definition.kind {
        Kind::Switch if is_on && value != Some(ON) => return Err(broken("cannot be switched off")),
        Kind::Switch if !is_on && value == Some(ON) => check_support(base, name)?,
        Kind::Replicas => check_replicas(base, value.and_then(|value| value.parse().ok()))?,
        Kind::Switch | Kind::Flag | Kind::Seconds | Kind::ClusterId => {}
    }
    Ok(true)
}

/// Checks that all members support a feature.
fn check_support(base: &Base, feature: &str) -> Result<(), AdminError> {
    let unaware = base
        .cluster
        .gossip()
        .with(|gossip| gossip.unaware_of(feature));
    if unaware.is_empty() {
        return Ok(());
    }

    Err(AdminError::Precondition(format!(
        "{feature}: not known to be supported by {}; upgrade or start each, or remove one that is \
         permanently lost",
        base.cluster.names(unaware)
    )))
}

/// Checks that the cluster and all its keyspaces can follow a number of replicas.
fn check_replicas(base: &Base, ordered: Option<usize>) -> Result<(), AdminError> {
    if ordered == Some(1) && kept_replicas(base) > Some(1) {
        return Err(invalid(format!(
            "{REPLICAS}: must be at least 2 in a cluster that keeps several copies of each key"
        )));
    }

    let replicas = fewest_replicas(base, ordered);
    let table = base.keyspaces.table();
    let stuck = table
        .created()
        .filter(|(_, it)| it.has_quorum_above(replicas));
    match stuck.map(|(keyspace, _)| keyspace).min() {
        Some(keyspace) => Err(invalid(format!("{keyspace}: {QUORUM_RULE}"))),
        None => Ok(()),
    }
}

/// Returns the number of replicas after the open membership change.
fn kept_replicas(base: &Base) -> Option<usize> {
    base.cluster.gossip().with(|gossip| {
        let ring_state = gossip.ring_state()?;
        let open = ring_state.open.as_ref();
        Some(
            open.map_or(&ring_state.current, |open| &open.target)
                .replicas,
        )
    })
}

/// Returns the smaller of two numbers of replicas: that of the ring after the open membership
/// change, and the one that an operator has set (`ordered`).
fn fewest_replicas(base: &Base, ordered: Option<usize>) -> usize {
    let numbers = kept_replicas(base).into_iter().chain(ordered);
    numbers.min().unwrap_or(REPLICAS_MAX)
}

/// As `next`, for the entry of a keyspace.
fn next_keyspace(
    base: &Base,
    assumed: &Assumed<'_>,
    keyspace: &str,
    value: Option<&str>,
    entry: &Entry,
) -> Result<Option<Next>, AdminError> {
    Keyspace::new(keyspace).map_err(invalid)?;
    let stored = KeyspaceEntry::of(entry).unwrap_or_default();
    let command = KeyspaceCommand::of(value);

    let saved = settings_in(entry);
    let before = saved.filter(|settings| settings.dropped.is_none());

    // A discard of late keys and a clear both keep the settings, and give up the late keys. So
    // their next value is the present one without that mark. A keyspace that was never created has
    // no value, and gets none.
    let unmarked = KeyspaceEntry {
        keeps_late_keys: false,
        ..stored
    };
    let unmarked = entry.value.is_some().then(|| unmarked.to_string());
    if command == KeyspaceCommand::Discard && stored.keeps_late_keys {
        return Ok(Some(Next {
            rank: entry.rank,
            value: unmarked,
        }));
    }

    if command.ends_incarnation() {
        // This is a drop or a clear. It is refused if members that are out of reach could still
        // take writes, which they would lose later.
        let deletion = Deletion::of(base, keyspace, entry);
        deletion.check_reachable(base, keyspace)?;
        let incarnation = entry.rank + 1;
        if command == KeyspaceCommand::Clear {
            return Ok(Some(Next {
                rank: incarnation,
                value: unmarked,
            }));
        }

        // The drop may end unconfirmed. So the entry keeps the kind and the write quorum, from
        // which `Deletion` computes how many members a later command must reach.
        let mut dropped = KeyspaceSettings::default();
        dropped.dropped = Some(incarnation);
        dropped.linearizable = saved.is_some_and(|saved| saved.linearizable);
        dropped.write_quorum = match deletion {
            // The mark ends here, so that a new keyspace of this name does not inherit it. The
            // entry keeps the quorum that the mark has lowered instead.
            Deletion::Ordinary(copies) if stored.has_local_writes => {
                NonZeroU32::new(copies as u32).map(KeyspaceQuorum::Copies)
            }
            _ => stored.settings.write_quorum,
        };
        return Ok(Some(Next {
            rank: incarnation,
            value: Some(dropped.to_string()),
        }));
    }

    let after = command.settings(
        keyspace,
        before,
        base.keyspaces.is_usable_uncreated(keyspace),
    )?;
    if after == before {
        return Ok(None);
    }

    // This switch is on once no member runs release 0.1.1 any more.
    let has_format_11 = || {
        base.cluster
            .gossip()
            .with(|gossip| gossip.settings().is_on(FORMAT_11))
    };
    if after.is_some_and(|after| after.redis_siblings) && !has_format_11() {
        return Err(AdminError::Precondition(format!(
            "`redis-siblings` needs the switch `{FORMAT_11}`; until that is on, Redis clients \
             write without it"
        )));
    }

    let replicas = fewest_replicas(base, assumed.ordered_replicas(base));
    if after.is_some_and(|after| after.has_quorum_above(replicas)) {
        return Err(invalid(format!("{keyspace}: {QUORUM_RULE}")));
    }

    let created = || base.keyspaces.table().created().count();
    if before.is_none() && created().saturating_add_signed(assumed.keyspaces) >= KEYSPACES_MAX {
        return Err(AdminError::Precondition(format!(
            "the cluster has {KEYSPACES_MAX} keyspaces, which is the limit; drop one first"
        )));
    }

    // `Replace` creates the keyspace in the next incarnation, so that the keys under its name
    // become late keys.
    let replaces = matches!(command, KeyspaceCommand::Replace(_));
    let next = after.map(|settings| KeyspaceEntry {
        settings,
        // This mark outlasts the setting: a zone that is cut off may still write with the quorum
        // `local`, and a drop or clear must allow for that.
        has_local_writes: stored.has_local_writes
            || settings.write_zones() == Some(ZoneQuorum::Local),
        keeps_late_keys: stored.keeps_late_keys || replaces,
    });
    Ok(Some(Next {
        rank: entry.rank + u64::from(replaces),
        value: next.map(|next| next.to_string()),
    }))
}
