//! Decides what a restore does with each keyspace.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use bytes::Bytes;
use dynamokv::gossip::{ClusterSettings, KeyspaceSettings};
use dynamokv::ring::Token;
use dynamokv_backup::{Catalog, Keyspace, Manifest, Usage};
use dynamokv_rpc::pb::{ReadRecordsRequest, RestoreMode};

use crate::args::RestoreBackupArgs;
use crate::bulk::{Nodes, Pace, Pages};
use crate::error::{Error, Result};
use crate::output::note;

/// A keyspace of the backup, and where it goes.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) usage: Usage,
    /// The settings with which it is created; `None` if it exists, or needs no creation.
    pub(super) creation: Option<KeyspaceSettings>,
    pub(super) mode: RestoreMode,
}

/// By the names in the backup.
pub(super) type Targets = BTreeMap<String, Target>;

pub(super) fn settings(keyspace: &Keyspace) -> KeyspaceSettings {
    keyspace.settings.parse().unwrap_or_default()
}

/// Returns the keyspaces to restore, as far as the two catalogs decide.
///
/// # Errors
/// A keyspace is not in the backup, is named twice, or has another kind in the cluster.
pub(super) fn targets(
    args: &RestoreBackupArgs,
    backup: &Manifest,
    present: &Catalog,
    replicas: u32,
) -> Result<Targets> {
    let usage = backup.usage();
    let mut named = args.keyspaces.clone();
    if named.is_empty() {
        named = usage
            .keys()
            .map(|name| (name.clone(), name.clone()))
            .collect();
    }

    let required = |catalog: &Catalog| {
        catalog
            .settings
            .get(ClusterSettings::REQUIRE_KEYSPACES)
            .is_some_and(|value| value == "on")
    };

    let mut targets = Targets::new();
    let mut taken = BTreeSet::new();
    for (old, name) in named {
        let Some(&usage) = usage.get(&old) else {
            let known: Vec<&str> = usage.keys().map(String::as_str).take(20).collect();
            let message = format!("backup {} has no keyspace {old:?}", backup.name);
            return Err(Error::NotFound(message).with_hint(format!("it has: {}", known.join(", "))));
        };
        if !taken.insert(name.clone()) || targets.contains_key(&old) {
            return Err(Error::Usage(format!(
                "--keyspaces: {old}={name} names a keyspace a second time"
            )));
        }

        let saved = backup
            .catalog
            .keyspaces
            .get(&old)
            .map(|keyspace| keyspace.settings.parse());
        let saved: Option<KeyspaceSettings> = saved.transpose().map_err(|error| {
            Error::Refused(format!("keyspace {old:?}: {error}")).with_hint("use a later release")
        })?;
        let existing = present.keyspaces.get(&name).map(settings);
        if existing
            .is_some_and(|existing| existing.linearizable != saved.unwrap_or_default().linearizable)
        {
            let message =
                format!("keyspace {name:?} is of another kind than {old:?} in the backup");
            return Err(Error::Refused(message).with_hint(OTHER_NAME));
        }

        let needed = (required(present) && name != "default").then(KeyspaceSettings::default);
        let creation = saved.or(needed).filter(|_| existing.is_none());
        let target = Target {
            creation: creation.map(|settings| fitted(settings, replicas)),
            mode: match (args.merge, args.overwrite) {
                (true, _) => RestoreMode::Merge,
                (_, true) => RestoreMode::Overwrite,
                _ => RestoreMode::Fill,
            },
            name,
            usage,
        };
        targets.insert(old, target);
    }
    Ok(targets)
}

/// Lowers the quorums to the copies that the cluster keeps.
fn fitted(mut settings: KeyspaceSettings, replicas: u32) -> KeyspaceSettings {
    for quorum in [&mut settings.read_quorum, &mut settings.write_quorum] {
        *quorum = quorum.and_then(|quorum| NonZeroU32::new(quorum.get().min(replicas)));
    }
    settings
}

/// Scans the keyspaces that must be empty. Where all keys are deleted, the records become new writes,
/// since the tombstones may cover them.
///
/// # Errors
/// A keyspace has data.
pub(super) async fn check_empty(nodes: &Nodes, targets: &mut Targets) -> Result<()> {
    let is_fixed = |target: &Target| {
        target
            .creation
            .is_some_and(|settings| settings.needs_new_keyspace())
    };
    let scanned = targets
        .values_mut()
        .filter(|target| target.mode == RestoreMode::Fill || is_fixed(target));
    let mut scanned: BTreeMap<String, &mut Target> = scanned
        .map(|target| (target.name.clone(), target))
        .collect();

    let request = ReadRecordsRequest {
        keyspaces: scanned.keys().cloned().collect(),
        ..ReadRecordsRequest::default()
    };

    let pages = Pages::new(nodes, Pace::new(0.0));
    let mut next = (!scanned.is_empty()).then_some((Bytes::new(), 0));
    while let Some((cursor, near)) = next {
        let page = pages.read(&request, cursor, Some(Token(near))).await?;
        for record in &page.records {
            let Some(target) = scanned.get_mut(&record.keyspace) else {
                continue;
            };
            let message = format!("keyspace {:?} has data", target.name);
            if !record.values.is_empty() && is_fixed(target) {
                let message =
                    format!("{message}, and only an empty one can get the settings of the backup");
                return Err(Error::Refused(message).with_hint(OTHER_NAME));
            } else if !record.values.is_empty() {
                return Err(Error::Refused(message).with_hint(HAS_DATA));
            } else if target.mode == RestoreMode::Fill {
                target.mode = RestoreMode::Overwrite;
            }
        }
        next = (!page.next.is_empty()).then_some((page.next, page.next_token));
    }
    Ok(())
}

/// Warns of existing keyspaces whose settings differ from those of the backup.
pub(super) fn warn_of_settings(targets: &Targets, backup: &Manifest, present: &Catalog) {
    for (old, Target { name, .. }) in targets {
        let saved = backup
            .catalog
            .keyspaces
            .get(old)
            .map(settings)
            .unwrap_or_default();
        if present
            .keyspaces
            .get(name)
            .is_some_and(|existing| settings(existing) != saved)
        {
            note(&format!(
                "warning: keyspace {name:?} keeps its settings; those of the backup are `{saved}`"
            ));
        }
    }
}

const OTHER_NAME: &str =
    "restore it under another name with --keyspaces OLD=NEW, or drop the keyspace first";
const HAS_DATA: &str = "add --overwrite to undo later writes and deletes, or --merge to keep them; \
    --keyspaces OLD=NEW restores under another name";
