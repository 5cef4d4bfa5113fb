//! Decides for each keyspace of a restore whether it is created, and in which mode it is written.
//!
//! A *target* is a keyspace of the backup together with its name in the cluster. *Late keys* are
//! keys that are set aside when their keyspace is created or restored.
//!
//! A *claim* marks a keyspace whose restore is unfinished (see `claim`). The *incarnation* of a
//! keyspace counts how often it was dropped or cleared.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use dynamokv_api::{KeyspaceQuorum, KeyspaceSettings};
use dynamokv_proto::pb::ReadRecordsRequest;
use dynamokv_storage::crdt::LIFETIME_SORT;

use super::RestoreOptions;
use super::claim::Claims;
use crate::{Catalog, Cluster, Description, Error, Manifest, Mode, Result, Usage};

const OTHER_NAME: &str =
    "restore it under another name with --keyspaces OLD=NEW, or drop the keyspace first";
const HAS_DATA: &str = "add --overwrite to undo later writes and deletes, or --merge to keep them; \
    --keyspaces OLD=NEW restores under another name";

/// A keyspace of the backup, and where it goes.
#[derive(Debug)]
#[non_exhaustive]
pub struct Target {
    /// Its name in the cluster.
    pub name: String,
    /// What the backup has of it.
    pub usage: Usage,
    /// How it is written.
    pub mode: Mode,
    /// The settings with which it is created; `None` if it exists, or needs no creation.
    pub creation: Option<String>,
    /// Whether the keys that exist under its name become late keys, since they do not fit those
    /// settings.
    pub replaces: bool,
    /// Whether it is linearizable.
    pub is_linearizable: bool,
    /// Whether only a keyspace without keys can get the settings of its creation.
    must_be_empty: bool,
    /// Whether it was dropped since the backup, and not created again.
    was_dropped: bool,
    /// Whether keys that are in the way of its creation may become late keys.
    may_replace: bool,
    /// The incarnation of the keyspace in the cluster when the restore was planned.
    incarnation: u64,
}

impl Target {
    /// Creates the keyspace if that is planned.
    pub(super) async fn create<C: Cluster>(&self, cluster: &C) -> Result<(), C::Error> {
        let Some(settings) = &self.creation else {
            return Ok(());
        };
        let name = &self.name;
        let created = cluster.create_keyspace(name, settings, self.replaces).await;
        if created.is_ok() || self.replaces || !self.may_replace {
            return created;
        }

        // Clients may have written since the plan.
        if !has_records(cluster, name).await? {
            return created;
        }
        cluster.tell(&format!(
            "warning: the keys that keyspace {name:?} has by now become late keys"
        ));
        cluster.create_keyspace(name, settings, true).await
    }

    /// Returns whether the keyspace is still the one for which the restore was planned.
    pub(super) fn is_as_planned(&self, now: &Catalog) -> bool {
        match self.creation {
            Some(_) => now.keyspaces.contains_key(&self.name),
            None => now.incarnation(&self.name) == self.incarnation,
        }
    }
}

/// Targets, by the names of their keyspaces in the backup.
pub(super) type Targets = BTreeMap<String, Target>;

/// What a keyspace has, if it has any record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Tombstones,
    Values,
}

/// Returns the keyspaces to restore, as far as the two catalogs decide.
///
/// # Errors
/// A keyspace is not in the backup, is named twice, or has another kind in the cluster.
pub(super) fn of(
    options: &RestoreOptions,
    backup: &Manifest,
    present: &Description,
) -> Result<Targets> {
    let usage = backup.usage();
    let mut named = options.keyspaces.clone();
    if named.is_empty() {
        named.extend(usage.keys().map(|name| (name.clone(), name.clone())));
    }

    let catalog = &present.catalog;

    let mut targets = Targets::new();
    let mut taken = BTreeSet::new();
    for (old, name) in named {
        let Some(&usage) = usage.get(&old) else {
            let known: Vec<&str> = usage.keys().map(String::as_str).take(20).collect();
            return Err(Error::Lacking {
                reason: format!("backup {} has no keyspace {old:?}", backup.name),
                advice: format!("it has: {}", known.join(", ")),
            });
        };
        if !taken.insert(name.clone()) || targets.contains_key(&old) {
            return Err(Error::Options(format!(
                "--keyspaces: {old}={name} names a keyspace a second time"
            )));
        }

        let saved = saved_settings(backup, &old)?;
        let exists = catalog.keyspaces.contains_key(&name);
        let is_linearizable = backup.catalog.is_linearizable(&old);
        if exists && catalog.is_linearizable(&name) != is_linearizable {
            let reason = format!("keyspace {name:?} is of another kind than {old:?} in the backup");
            return Err(Error::refused(reason, OTHER_NAME));
        }

        // A keyspace that the backup has no settings for is created only if the cluster demands it.
        let needed =
            (catalog.requires_keyspaces() && name != "default").then(KeyspaceSettings::default);
        let creation = saved.or(needed).filter(|_| !exists).map(|mut settings| {
            // Settings from before 0.2.0 are converted.
            if !backup.catalog.has_adopted_keyspaces() {
                settings = settings.upgraded(&old);
            }

            // Until the cluster has turned `format-11` on, no node takes this setting. The upgrade
            // adds it later.
            settings.redis_siblings &= catalog.has_format_11();
            settings
        });
        let must_be_empty = creation.is_some_and(|settings| settings.needs_new_keyspace());
        let was_dropped =
            saved.is_some() && !exists && old == name && backup.cluster_id == present.id;
        let has_consent = was_dropped || options.mode != Mode::Fill;

        let target = Target {
            usage,
            mode: options.mode,
            creation: creation.map(|settings| fitted(settings, present.replicas).to_string()),
            replaces: false,
            is_linearizable,
            must_be_empty,
            was_dropped,
            may_replace: must_be_empty && has_consent && old == name,
            incarnation: catalog.incarnation(&name),
            name,
        };
        targets.insert(old, target);
    }
    Ok(targets)
}

fn saved_settings(backup: &Manifest, name: &str) -> Result<Option<KeyspaceSettings>> {
    backup.catalog.read_settings(name).map_err(|error| {
        Error::refused(format!("keyspace {name:?}: {error}"), "use a later release")
    })
}

/// Lowers the quorums to the copies that the cluster keeps.
fn fitted(mut settings: KeyspaceSettings, replicas: u32) -> KeyspaceSettings {
    for quorum in [&mut settings.read_quorum, &mut settings.write_quorum] {
        if let Some(KeyspaceQuorum::Copies(copies)) = *quorum {
            *quorum = NonZeroU32::new(copies.get().min(replicas)).map(KeyspaceQuorum::Copies);
        }
    }
    settings
}

/// Fits the targets to what their keyspaces have. `claims` are those of the restore to continue.
///
/// # Errors
/// A keyspace has data, and the options do not say what becomes of it.
pub(super) async fn examine<C: Cluster>(
    cluster: &C,
    targets: &mut Targets,
    claims: &Claims,
) -> Result<(), C::Error> {
    let scanned = targets
        .values()
        .filter(|target| target.mode == Mode::Fill || target.must_be_empty);
    let contents = scan(cluster, scanned.map(|target| target.name.clone()).collect()).await?;

    for (old, target) in targets {
        let Some(&content) = contents.get(&target.name) else {
            continue;
        };
        let has_data = format!("keyspace {:?} has data", target.name);

        if target.may_replace && content == Content::Values {
            target.replaces = true;
        } else if content == Content::Tombstones {
            // The tombstones may cover the records, so these become new writes.
            if target.mode == Mode::Fill {
                target.mode = Mode::Overwrite;
            }
        } else if target.must_be_empty && *old != target.name {
            let reason =
                format!("{has_data}, and only an empty one can get the settings of the backup");
            return Err(Error::refused(reason, OTHER_NAME).into());
        } else {
            target.mode = match claims.get(&target.name).map(|claim| claim.mode) {
                Some(Mode::Fill) => Mode::ContinuedFill,
                Some(mode) => mode,
                None if target.was_dropped => {
                    cluster.tell(&format!(
                        "warning: {has_data} from after its drop, so the backup is merged with \
                         that as by --merge; --overwrite prefers the values of the backup"
                    ));
                    Mode::Merge
                }
                None => return Err(Error::refused(has_data, HAS_DATA).into()),
            };
        }
    }
    Ok(())
}

/// Returns whether a keyspace has a value or a tombstone.
pub(super) async fn has_records<C: Cluster>(cluster: &C, name: &str) -> Result<bool, C::Error> {
    Ok(!scan(cluster, vec![name.to_owned()]).await?.is_empty())
}

/// Reads each keyspace up to its first value.
async fn scan<C: Cluster>(
    cluster: &C,
    keyspaces: Vec<String>,
) -> Result<BTreeMap<String, Content>, C::Error> {
    let mut request = ReadRecordsRequest {
        keyspaces,
        ..ReadRecordsRequest::default()
    };
    let mut contents = BTreeMap::new();
    let mut near = 0;

    while !request.keyspaces.is_empty() {
        let page = cluster.read(&request, near).await?;
        for record in page.records {
            let content = contents
                .entry(record.keyspace)
                .or_insert(Content::Tombstones);
            // The record that says when a counter, set or map expires is not a value.
            if !record.values.is_empty() && record.sort != LIFETIME_SORT {
                *content = Content::Values;
            }
        }
        if page.next.is_empty() {
            break;
        }

        request
            .keyspaces
            .retain(|name| contents.get(name) != Some(&Content::Values));
        request.cursor = page.next;
        near = page.next_token;
    }
    Ok(contents)
}

/// Warns of existing keyspaces whose settings differ from those of the backup.
pub(super) fn warn(
    cluster: &impl Cluster,
    targets: &Targets,
    backup: &Manifest,
    present: &Catalog,
) {
    for (old, Target { name, .. }) in targets {
        let saved = backup.catalog.settings_of(old).unwrap_or_default();
        if present
            .settings_of(name)
            .is_some_and(|existing| existing != saved)
        {
            let saved = match saved.to_string().as_str() {
                "" => "the defaults".to_owned(),
                text => format!("`{text}`"),
            };
            cluster.tell(&format!(
                "warning: keyspace {name:?} keeps its settings; the backup has {saved}"
            ));
        }
    }
}
