//! Decides which old backups can go, and deletes them.
//!
//! A *series* is the backups of the same keyspaces of the same cluster. A *base* is the full backup
//! that a differential one needs. A backup is *usable* if its manifest and that of its base can be
//! read. It is *whole* if it lacks nothing: no keyspace was dropped, cleared or being restored
//! while it was made, no key was lost, and it has every keyspace that was asked for and no *gap*. A
//! gap is a partition of which too few replicas have answered.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use bytes::Bytes;

use crate::manifest::{MANIFEST, PLAN, PRUNED};
use crate::name::is_name;
use crate::{Error, Found, Manifest, Repository, Result};

impl Repository {
    /// Returns the backups that can be deleted. The list has each base after the backups that need
    /// it. These backups stay:
    ///
    /// - The latest `keep` usable ones of each [series](Manifest::is_same_series). A backup with
    ///   gaps counts as a later one only for other backups with gaps.
    /// - The latest whole backup of each series.
    /// - All complete backups of a series, if a restore was unfinished during its latest usable
    ///   one.
    /// - An unfinished backup that has made progress since `active_since_ms`, or that no later
    ///   usable one replaces.
    /// - An unreadable backup, and the last full one of each series before it, which may be its
    ///   base.
    /// - The base of each backup that stays.
    ///
    /// # Errors
    /// [`Error::LaterFormat`]: such a backup may need any other.
    pub fn obsolete(&self, keep: NonZeroUsize, active_since_ms: u64) -> Result<Vec<String>> {
        let mut usable = Vec::<&Manifest>::new();
        let mut bases = BTreeSet::new();
        let mut obsolete = Vec::new();
        // The full backups that the last unreadable one may need: one of each series.
        let mut possible_bases = None::<Vec<&Manifest>>;

        // The newest comes first, since later backups decide whether an earlier one stays.
        for (name, found) in self.all().into_iter().rev() {
            // Counts the later usable backups that can take the place of `of`.
            let later = |of: &Manifest| {
                usable
                    .iter()
                    .filter(|other| other.is_same_series(of))
                    .filter(|other| !other.has_gaps() || of.has_gaps())
                    .count()
            };
            let (manifest, stays) = match found {
                Found::Unreadable(error @ Error::LaterFormat { .. }) => return Err(error.clone()),
                Found::Unreadable(_) => {
                    possible_bases = Some(Vec::new());
                    continue;
                }
                Found::Complete(manifest) => {
                    if let Some(fulls) = &mut possible_bases
                        && manifest.base.is_none()
                        && !fulls.iter().any(|full| full.is_same_series(manifest))
                    {
                        fulls.push(manifest);
                        bases.insert(&manifest.name);
                    }

                    let replaces =
                        |other: &&Manifest| other.is_same_series(manifest) && other.is_whole();
                    let is_last_whole = manifest.is_whole() && !usable.iter().any(replaces);

                    // An unfinished restore may be of any backup.
                    let latest = usable.iter().find(|other| other.is_same_series(manifest));
                    let may_be_in_use = latest.is_some_and(|latest| !latest.restoring.is_empty());
                    (
                        manifest,
                        is_last_whole || may_be_in_use || later(manifest) < keep.get(),
                    )
                }
                Found::Unfinished(plan, saved_ms) => {
                    (plan, later(plan) == 0 || *saved_ms >= active_since_ms)
                }
            };
            // `choose` fails for an unfinished backup, and for one without a readable base.
            if self.choose(Some(name)).is_ok() {
                usable.push(manifest);
            }
            match stays {
                true => bases.extend(manifest.base.iter().map(|base| &base.name)),
                false => obsolete.push((name, manifest)),
            }
        }

        obsolete.retain(|(name, manifest)| is_name(name) && !bases.contains(&manifest.name));
        Ok(obsolete
            .into_iter()
            .map(|(name, _)| name.to_owned())
            .collect())
    }

    /// Deletes these backups, and the rest of those whose deletion was interrupted. Files of other
    /// names stay. First [verifies](crate::Backup::verify) the latest whole backup of each series that
    /// loses one, or else its latest usable one.
    ///
    /// # Errors
    /// [`Error::Damaged`]: nothing is deleted. [`Error::Access`]: the next call deletes the rest.
    pub async fn prune(&self, names: &[String]) -> Result<()> {
        let (lost, mut kept): (Vec<_>, Vec<_>) = self
            .complete()
            .partition(|(name, _)| names.iter().any(|other| other == name));
        // A series loses a backup only after one that stays has been read back.
        let mut unproved: Vec<_> = lost.into_iter().map(|(_, manifest)| manifest).collect();

        // The sort is stable, so the loop sees whole backups first, and of these the latest.
        kept.sort_by_key(|(_, manifest)| manifest.is_whole());
        for (name, manifest) in kept.into_iter().rev() {
            if unproved.iter().any(|lost| lost.is_same_series(manifest))
                && let Ok(backup) = self.choose(Some(name))
            {
                backup.verify(|_| ()).await?;
                unproved.retain(|lost| !lost.is_same_series(manifest));
            }
        }

        for name in names.iter().chain(&self.pruned) {
            let location = self.location.child(name);
            if !self.pruned.contains(name) {
                // This file is written first and deleted last, so that the next call can finish an
                // interrupted deletion.
                location.put(PRUNED, Bytes::new()).await?;
                location.delete(vec![MANIFEST.to_owned()]).await?;
            } else if location.get(PRUNED).await?.is_none() {
                // `self.pruned` also lists directories that have no plan yet. Without the file
                // `PRUNED`, a new backup may be beginning there.
                continue;
            }

            let is_ours = |file: &String| {
                file.starts_with("progress-")
                    || file == PLAN
                    || [".zst", ".partial"].iter().any(|end| file.ends_with(end))
            };
            let files = location.list().await?.files;
            location
                .delete(files.into_keys().filter(is_ours).collect())
                .await?;
            location.delete(vec![PRUNED.to_owned()]).await?;
        }
        Ok(())
    }
}
