//! Finds the backups in a location, which is a directory or a path in an S3 bucket.
//!
//! Each backup is a directory. It has a *plan*, the manifest without any data, until its manifest
//! is written. The *base* of a differential backup is the full backup from which it differs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::manifest::{self, MANIFEST, PLAN, PRUNED};
use crate::name::{self, is_name, order};
use crate::write::Progress;
use crate::{Backup, Draft, Error, Location, Manifest, Result, SHARDS};

/// The backups that a location had when it was opened.
#[derive(Debug)]
pub struct Repository {
    pub(crate) location: Location,
    /// The backups, by the names of their directories.
    pub(crate) found: BTreeMap<String, Found>,
    /// The directories whose deletion was interrupted.
    pub(crate) pruned: Vec<String>,
}

/// What the directory of a backup has.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Found {
    /// A manifest.
    Complete(Arc<Manifest>),
    /// A plan, and when the last progress was saved, in milliseconds since the Unix epoch.
    Unfinished(Arc<Manifest>, u64),
    /// Neither can be read.
    Unreadable(Error),
}

impl Found {
    /// Returns the manifest or the plan.
    pub(crate) fn manifest(&self) -> Option<&Manifest> {
        match self {
            Self::Complete(manifest) | Self::Unfinished(manifest, _) => Some(manifest),
            Self::Unreadable(_) => None,
        }
    }
}

impl Repository {
    /// Reads the manifests in a location. If that is the directory of a backup, opens the location
    /// above it, and also returns the name of the directory.
    ///
    /// # Errors
    /// [`Error::Access`] for the location itself. A backup that cannot be read is
    /// [`Found::Unreadable`].
    pub async fn open(mut location: Location) -> Result<(Self, Option<String>)> {
        let mut listing = location.list().await?;
        let mut named = None;

        let is_backup = [MANIFEST, PLAN]
            .iter()
            .any(|name| listing.files.contains_key(*name));
        let parent = location
            .parent()
            .filter(|(_, name)| is_backup || is_name(name));
        if let Some((parent, name)) = parent {
            listing = parent.list().await?;
            location = parent;
            named = Some(name);
        }

        let mut found = BTreeMap::new();
        let mut pruned = Vec::new();
        for name in listing.directories {
            if is_name(&name) || Some(&name) == named.as_ref() {
                match look(&location.child(&name)).await {
                    Ok(Some(state)) => drop(found.insert(name, state)),
                    Ok(None) => pruned.push(name),
                    Err(error) => drop(found.insert(name, Found::Unreadable(error))),
                }
            }
        }

        Ok((
            Self {
                location,
                found,
                pruned,
            },
            named,
        ))
    }

    /// Returns each backup with the name of its directory, the oldest first. A backup follows those
    /// that were in the location when it began, whatever the clocks said.
    pub fn all(&self) -> Vec<(&str, &Found)> {
        let mut all: Vec<_> = self
            .found
            .iter()
            .map(|(name, found)| (name.as_str(), found))
            .collect();
        all.sort_by_key(|(name, found)| order(name, found.manifest()));
        all
    }

    /// Returns the complete backups, the oldest first.
    pub fn complete(&self) -> impl DoubleEndedIterator<Item = (&str, &Arc<Manifest>)> {
        self.all()
            .into_iter()
            .filter_map(|(name, found)| match found {
                Found::Complete(manifest) => Some((name, manifest)),
                _ => None,
            })
    }

    /// Returns the backup with this name, or else the [latest](Self::latest) one.
    ///
    /// # Errors
    /// It does not exist, cannot be read or lacks its base. Without a name also
    /// [`Error::Ambiguous`].
    pub fn choose(&self, name: Option<&str>) -> Result<Backup> {
        let location = &self.location;
        let Some(name) = name else {
            return self.choose(Some(self.latest(&BTreeSet::new())?));
        };
        let manifest = match self.found.get(name) {
            Some(Found::Complete(manifest)) => Arc::clone(manifest),
            Some(Found::Unfinished(..)) => {
                return Err(Error::Unfinished(location.child(name).to_string()));
            }
            Some(Found::Unreadable(error)) => return Err(error.clone()),
            None => {
                return Err(Error::NotFound(format!(
                    "{location} has no backup {name:?}"
                )));
            }
        };
        Ok(Backup {
            location: location.child(name),
            base: self.base_of(&manifest)?.map(Box::new),
            manifest,
        })
    }

    /// Returns the name of the latest backup that has the `wanted` keyspaces, or all if that is empty.
    /// If none has, returns the latest of any keyspaces. An unfinished one is the last resort.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Ambiguous`]
    pub fn latest(&self, wanted: &BTreeSet<String>) -> Result<&str> {
        // An empty selection means that the backup has all keyspaces.
        let has = |Manifest { selection, .. }: &Manifest| {
            selection.is_empty() || !wanted.is_empty() && selection.is_superset(wanted)
        };
        let any_has = self.complete().any(|(_, manifest)| has(manifest));
        let fits = |manifest: &Manifest| has(manifest) || !any_has;
        let differ = |one: &Manifest, other: &Manifest| match any_has {
            true => one.cluster_id != other.cluster_id,
            false => !one.is_same_series(other),
        };

        let location = &self.location;
        let mut complete = self.complete().rev().filter(|(_, manifest)| fits(manifest));
        if let Some((name, last)) = complete.next()
            && let Some((other, _)) = complete.find(|(_, other)| differ(other, last))
        {
            return Err(Error::Ambiguous(format!(
                "{location} has backups of different clusters or keyspaces, such as {name} and {other}"
            )));
        }

        let all = self.all();
        let ended = all.iter().rfind(|(_, found)| match found {
            Found::Complete(manifest) => fits(manifest),
            Found::Unfinished(..) => false,
            // It may be the latest one, so the caller gets its error, not an older backup.
            Found::Unreadable(_) => true,
        });
        let (name, _) = ended
            .or(all.last())
            .ok_or_else(|| Error::NotFound(format!("{location} has no backup")))?;
        Ok(name)
    }

    /// Replaces each manifest that cannot be read by its copy, if that is intact.
    pub(crate) async fn salvage_manifests(&mut self) {
        for (name, found) in &mut self.found {
            if matches!(found, Found::Unreadable(_))
                && let Some(copy) = manifest::load_copy(&self.location.child(name)).await
            {
                *found = Found::Complete(copy.into());
            }
        }
    }

    /// Finds the base of a backup by the manifests, since its directory may have been renamed.
    /// Returns `None` for a full backup.
    fn base_of(&self, manifest: &Manifest) -> Result<Option<Backup>> {
        let Some(base) = &manifest.base else {
            return Ok(None);
        };
        let is_base = |full: &Manifest| full.as_base() == *base && full.base.is_none();
        let found = self
            .complete()
            .find(|(_, full)| is_base(full) && full.is_same_series(manifest));
        match (found, self.found.get(&base.name)) {
            (Some((name, _)), _) => self.choose(Some(name)).map(Some),
            (None, Some(Found::Unreadable(error))) => Err(error.clone()),
            (None, _) => {
                let reason = format!(
                    "is missing or another backup, and {} has only what differs from it",
                    manifest.name
                );
                Err(self.location.damaged(&base.name, reason))
            }
        }
    }

    /// Begins a backup with the cluster, time, selection and catalog of `plan`. With a `base` it is
    /// differential.
    ///
    /// # Errors
    /// [`Error::Access`]
    pub async fn begin(
        &self,
        mut plan: Manifest,
        base: Option<Backup>,
        random: u32,
    ) -> Result<Draft> {
        let last = self
            .all()
            .pop()
            .map(|(name, found)| order(name, found.manifest()));
        plan.name = name::after(last, &plan, random);
        Draft::begin(&self.location, plan, base, random).await
    }

    /// Continues an unfinished backup.
    ///
    /// # Errors
    /// It is not unfinished, lacks its base, or a file of its progress is damaged.
    pub async fn resume(&self, name: &str, random: u32) -> Result<Draft> {
        let Some(Found::Unfinished(plan, _)) = self.found.get(name) else {
            let location = &self.location;
            return Err(Error::NotFound(format!(
                "{location} has no unfinished backup {name:?}"
            )));
        };
        let location = self.location.child(name);
        let base = self.base_of(plan)?;
        let saved = (Manifest::clone(plan), progress(&location).await?);
        Ok(Draft::new(location, saved, base, random))
    }
}

/// Reads the state of the backup in a directory. Returns `None` if the directory is being deleted,
/// or is empty.
async fn look(location: &Location) -> Result<Option<Found>> {
    if let Some(manifest) = manifest::load::<Manifest>(location, MANIFEST).await? {
        return Ok(Some(Found::Complete(manifest.into())));
    }
    let files = location.list().await?.files;
    // `plan.json.*` is the temporary file of a plan that was not completely written.
    if files.contains_key(PRUNED) || files.keys().all(|name| name.starts_with("plan.json.")) {
        return Ok(None);
    }
    match manifest::load::<Manifest>(location, PLAN).await? {
        Some(plan) => {
            // A damaged progress matters only to a command that continues the backup.
            let saved = progress(location)
                .await
                .unwrap_or_default()
                .into_iter()
                .map(|shard| shard.saved_ms);
            let saved_ms = saved.fold(plan.began_ms, u64::max);
            Ok(Some(Found::Unfinished(plan.into(), saved_ms)))
        }
        // It may have been completed meanwhile.
        None => match manifest::load::<Manifest>(location, MANIFEST).await? {
            Some(manifest) => Ok(Some(Found::Complete(manifest.into()))),
            None => Err(location.damaged(MANIFEST, "is missing")),
        },
    }
}

async fn progress(location: &Location) -> Result<Vec<Progress>> {
    let mut all = Vec::new();
    for shard in 0..SHARDS {
        let saved = manifest::load(location, &Progress::file_name(shard)).await?;
        all.push(saved.unwrap_or_default());
    }
    Ok(all)
}
