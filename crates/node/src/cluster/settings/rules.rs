//! What a change makes of an entry of the catalog, or why it is refused.
//!
//! Nothing here has an effect, so a proposer may ask again whenever it finds a later entry. The
//! rank of a keyspace's entry is its incarnation: a drop or a clear raises it.

use std::collections::BTreeMap;

use dynamokv_coordinator::quorum::zones::ZoneQuorum;
use dynamokv_gossip::{ClusterSettings, Feature, Gossip, KeyspaceSettings};
use dynamokv_rpc::AdminError;
use dynamokv_storage::Keyspace;

use super::added::{ABSENT_MEMBERS, FORMAT_9, missing_before};
use super::added_words;
use super::error::{invalid, refusal};
use super::keyspace_command::KeyspaceCommand;
use super::keyspace_entry::{KeyspaceEntry, settings_in};
use super::names::{ACCEPTED, DENIED, Name, ON, REVOKED};
use crate::base::Base;
use crate::cluster::catalog::{Entry, Next};

/// Greatest number of keyspaces that were created and not dropped.
pub(crate) const KEYSPACES_MAX: usize = 10_000;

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
    /// Those of cluster settings.
    pub(super) settings: Vec<Change<'a>>,
    /// The number of keyspaces that they create, less those that they drop.
    pub(super) keyspaces: isize,
}

impl Assumed<'_> {
    /// Returns whether a switch that cannot be switched off is on by now.
    fn is_on(&self, base: &Base, switch: &str) -> bool {
        let switches_on = |change: &Change<'_>| change.name == switch && change.value == Some(ON);
        let was_on = |gossip: &mut Gossip| gossip.gossiped_settings().get(switch) == Some(ON);
        self.settings.iter().any(switches_on) || base.cluster.gossip().with(was_on)
    }
}

/// Returns what a change makes of an entry; `None` if there is nothing to vote on.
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

        (Name::Loss, Some(ACCEPTED)) => Ok(None),
        (Name::Loss, _) => Err(invalid(format!("{name}: must be `{ACCEPTED}`"))),

        (
            Name::Origin
            | Name::Backup(_)
            | Name::Change(_)
            | Name::Verdicts
            | Name::LossReport
            | Name::Database(_)
            | Name::Restore(_)
            | Name::Setting(_),
            _,
        ) => {
            let value = next_setting(base, assumed, change)?;
            // The switch `catalog` has no entry of its own: it is on wherever there are entries.
            let is_changed = value != entry.value && name != Feature::Catalog.name();
            Ok(is_changed.then_some(Next {
                rank: entry.rank,
                value,
            }))
        }
    }
}

/// Returns the new value of a cluster setting, if all keyspaces can follow it.
fn next_setting(
    base: &Base,
    assumed: &Assumed<'_>,
    change: Change<'_>,
) -> Result<Option<String>, AdminError> {
    // Keyspaces with the same settings allow the same changes, so one of each kind is checked.
    let table = base.keyspaces.table();
    let kinds: BTreeMap<String, &str> = table
        .created()
        .map(|(name, settings)| (without_quotas(*settings).to_string(), name.as_str()))
        .collect();

    base.cluster.gossip().with(|gossip| {
        for (kind, keyspace) in kinds {
            let keyspaces = BTreeMap::from([(KeyspaceSettings::name_of(keyspace), kind)]);
            checked_value(gossip, keyspaces, assumed, change)?;
        }
        checked_value(gossip, BTreeMap::new(), assumed, change)
    })
}

/// Sets each quota to 1: the rules ask only whether a keyspace has it.
fn without_quotas(mut settings: KeyspaceSettings) -> KeyspaceSettings {
    for quota in [
        &mut settings.keys_max,
        &mut settings.bytes_max,
        &mut settings.requests_per_second,
    ] {
        *quota = quota.and(Some(std::num::NonZeroU64::MIN));
    }
    settings
}

fn next_keyspace(
    base: &Base,
    assumed: &Assumed<'_>,
    keyspace: &str,
    value: Option<&str>,
    entry: &Entry,
) -> Result<Option<Next>, AdminError> {
    Keyspace::new(keyspace).map_err(invalid)?;
    let stored = KeyspaceEntry::of(entry).unwrap_or_default();
    let mut added = value.map(|_| stored.added).unwrap_or_default();
    let others = value.map(|value| added_words::take(value, &mut added));
    let others = others.transpose()?;
    let command = KeyspaceCommand::of(others.as_deref());

    let saved = settings_in(entry);
    let before = saved.filter(|settings| settings.dropped.is_none());

    let name = &KeyspaceSettings::name_of(keyspace);
    let check = |value: Option<&str>| {
        let keyspaces =
            BTreeMap::from_iter(before.map(|before| (name.clone(), before.to_string())));
        let gossip = base.cluster.gossip();
        gossip.with(|gossip| checked_value(gossip, keyspaces, assumed, Change { name, value }))
    };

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
        check(Some(KeyspaceSettings::DROP))?;
        let incarnation = entry.rank + 1;
        if command == KeyspaceCommand::Clear {
            return Ok(Some(Next {
                rank: incarnation,
                value: unmarked,
            }));
        }

        // The entry keeps the kind, which tells a later command how many members must confirm it.
        let mut dropped = KeyspaceSettings::default();
        dropped.dropped = Some(incarnation);
        dropped.linearizable = saved.is_some_and(|saved| saved.linearizable);
        return Ok(Some(Next {
            rank: incarnation,
            value: Some(dropped.to_string()),
        }));
    }

    let value = command.value(keyspace, before)?;
    let value = check(value.as_deref())?;
    if value == before.map(|before| before.to_string()) && added == stored.added {
        return Ok(None);
    }

    if let Some(settings) = &value {
        added_words::check(&added, &settings.parse().map_err(refusal)?)?;
    }
    if !assumed.is_on(base, FORMAT_9) {
        added_words::refuse_any(&added)?;
    }

    let created = || base.keyspaces.table().created().count();
    if before.is_none() && created().saturating_add_signed(assumed.keyspaces) >= KEYSPACES_MAX {
        return Err(AdminError::Precondition(format!(
            "the cluster has {KEYSPACES_MAX} keyspaces, which is the limit; drop one first"
        )));
    }

    let replaces = matches!(command, KeyspaceCommand::Replace(_));
    if replaces && !assumed.is_on(base, ABSENT_MEMBERS) {
        return Err(AdminError::Precondition(format!(
            "the keys of keyspace {keyspace:?} cannot be set aside before `dynamokv settings {ABSENT_MEMBERS}=on`"
        )));
    }

    let next = value.as_deref().map(|settings| KeyspaceEntry {
        settings,
        added,
        has_local_writes: stored.has_local_writes || added.write_quorum == Some(ZoneQuorum::Local),
        keeps_late_keys: stored.keeps_late_keys || replaces,
    });
    Ok(Some(Next {
        rank: entry.rank + u64::from(replaces),
        value: next.map(|next| next.to_string()),
    }))
}

/// Returns the value that a change leaves in a record of the cluster settings and of `keyspaces`.
/// A record checks each change, but has no room for all keyspaces of a catalog.
fn checked_value(
    gossip: &Gossip,
    keyspaces: BTreeMap<String, String>,
    assumed: &Assumed<'_>,
    change: Change<'_>,
) -> Result<Option<String>, AdminError> {
    // Left in the record, these could be reset by an operator.
    let kept_by_nodes = [
        ClusterSettings::HAS_LINEARIZABLE,
        ClusterSettings::LAST_DROP,
    ];
    let record = gossip.gossiped_settings();
    let values = record
        .iter()
        .filter(|(name, _)| !kept_by_nodes.contains(name))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .chain(keyspaces)
        .collect();
    let known = ClusterSettings::new(record.version(), record.writer(), values);

    let changes = assumed.settings.iter().copied().chain([change]);
    let changed = gossip
        .order_settings_on(&known, changes.map(|change| (change.name, change.value)))
        .map_err(refusal)?;

    if change.value == Some(ON)
        && let Some(missing) = missing_before(change.name, &changed)
    {
        return Err(invalid(format!(
            "{}: set `{missing}=on` first",
            change.name
        )));
    }
    Ok(changed.get(change.name).map(str::to_owned))
}
