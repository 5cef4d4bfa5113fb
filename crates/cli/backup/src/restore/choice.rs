//! Chooses the backup that a restore reads.
//!
//! A backup that would not bring the data back is refused, with the name of an earlier one that
//! would. That one is never taken unasked: it may be weeks old. A *salvage* (`--salvage`) accepts
//! an incomplete backup. The *base* of a differential backup is the full backup that it needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_api::command;

use super::RestoreOptions;
use crate::{Backup, Cluster, Error, Found, Manifest, Mode, Repository, Result};

const SALVAGE: &str = "add --salvage to restore what it has";

pub(super) struct Chosen {
    pub(super) backup: Backup,
    /// The name of its directory.
    pub(super) name: String,
    /// What it is known to lack.
    pub(super) gaps: Vec<String>,
}

/// Chooses the backup, and checks that it has the wanted keyspaces. `begun` names the backup of an
/// unfinished restore that is continued.
pub(super) fn choose(
    cluster: &impl Cluster,
    repository: &Repository,
    options: &RestoreOptions,
    begun: Option<&str>,
    cluster_id: &str,
) -> Result<Chosen> {
    let mut wanted: BTreeSet<String> = options
        .keyspaces
        .iter()
        .map(|(old, _)| old.clone())
        .collect();
    let named = options.backup.as_deref().or(begun);
    let name = named.map_or_else(|| repository.latest(&wanted), Ok)?;
    if options.backup.is_none() {
        tell_of_later(cluster, repository, name, begun.is_some())?;
    }

    let mut chosen = open(repository, name, options.salvage)?;
    let manifest = Arc::clone(&chosen.backup.manifest);
    let before = repository
        .complete()
        .take_while(|(other, _)| *other != name);
    let earlier = Earlier(
        before
            .filter(|(_, other)| other.cluster_id == manifest.cluster_id)
            .collect(),
    );

    let is_all = wanted.is_empty();
    // The keyspaces of earlier backups are checked too, to notice one that this backup has lost.
    if is_all {
        let all = earlier.0.iter().map(|(_, other)| *other).chain([&manifest]);
        wanted.extend(all.flat_map(|other| other.usage().into_keys()));
        wanted.extend(&manifest.emptied | &manifest.restoring);
        wanted.retain(|keyspace| manifest.covers(keyspace));
    }

    let is_affected = |keyspace: &String| manifest.has_gaps_in(keyspace);
    if is_all && manifest.has_gaps() || wanted.iter().any(is_affected) {
        let reason = format!("backup {name} is incomplete: it {}", manifest.gaps());
        if !options.salvage {
            let mut advice = SALVAGE.to_owned();
            if let Some(whole) = earlier.whole_in_series_of(&manifest) {
                advice += ", or use the earlier complete one with ";
                advice += &command!("--backup {}", whole);
            }
            return Err(Error::refused(reason, advice));
        }
        chosen.gaps.push(reason);
    }

    // A merge of a keyspace without keys still brings its deletes to another cluster.
    let brings_deletes = options.mode == Mode::Merge && manifest.cluster_id != cluster_id;
    let usage = manifest.usage();
    let has_any = usage.values().any(|usage| usage.keys > 0);
    let may_be_empty = named.is_some() || brings_deletes || is_all && has_any;

    for keyspace in &wanted {
        let keys = manifest.keys_of(keyspace);
        // Advice that names an earlier backup with keys of this keyspace, if there is one.
        let better = earlier.with_keys_of(keyspace, |_| true);
        let or = |last_resort: String| match &better {
            Some(better) => format!("{better}; or {last_resort}"),
            None => last_resort,
        };

        if manifest.emptied.contains(keyspace) {
            let reason = format!(
                "backup {name} is incomplete: keyspace {keyspace:?} was dropped or cleared while it was made"
            );
            if !options.salvage {
                return Err(Error::refused(reason, or(SALVAGE.to_owned())));
            }
            chosen.gaps.push(reason);
        } else if manifest.restoring.contains(keyspace) && named.is_none() {
            let reason = format!(
                "the latest backup was made while a restore of keyspace {keyspace:?} was unfinished"
            );
            return Err(Error::refused(
                reason,
                or(format!(
                    "take it as it is with {}",
                    command!("--backup {}", name)
                )),
            ));
        } else if let Some(advice) = better.filter(|_| keys == 0) {
            let reason = format!("backup {name} has no key of keyspace {keyspace:?}");
            if !may_be_empty || !is_all && !usage.contains_key(keyspace) {
                return Err(Error::Lacking { reason, advice });
            }
            cluster.tell(&format!("warning: {reason}; {advice}"));
        } else if usage.contains_key(keyspace) && !manifest.has(keyspace) && !may_be_empty {
            return Err(Error::Lacking {
                reason: format!("backup {name} has no key of keyspace {keyspace:?}"),
                advice: "no earlier backup in this location has any; name another location"
                    .to_owned(),
            });
        } else if let Some(advice) =
            earlier.with_keys_of(keyspace, |other| has_shrunk(keyspace, other, &manifest))
        {
            let noun = if keys == 1 { "key" } else { "keys" };
            cluster.tell(&format!("warning: this backup has only {keys} {noun} of {keyspace:?}, and may be from after the loss; {advice}"));
        }
    }

    if let lost @ 1.. = manifest.lost() {
        let noun = if lost == 1 {
            "key that was"
        } else {
            "keys that were"
        };
        let mut reason = format!("backup {name} lacks {lost} {noun} damaged in the cluster");
        if let Some(whole) = earlier.whole_in_series_of(&manifest) {
            reason += &format!("; the earlier backup {whole} lacks none");
        }
        cluster.tell(&format!("warning: {reason}"));

        // The manifest does not say of which keyspaces they are.
        if usage.keys().all(|keyspace| wanted.contains(keyspace)) {
            chosen.gaps.push(reason);
        }
    }
    Ok(chosen)
}

/// Returns whether a keyspace has lost most of its keys, or some by a drop or a clear.
fn has_shrunk(keyspace: &str, before: &Manifest, after: &Manifest) -> bool {
    let was_emptied = before.catalog.incarnation(keyspace) < after.catalog.incarnation(keyspace);
    let factor = if was_emptied { 1 } else { 2 };
    before.keys_of(keyspace) > after.keys_of(keyspace) * factor
}

/// Says why a backup that was not named is not the last one.
fn tell_of_later(
    cluster: &impl Cluster,
    repository: &Repository,
    name: &str,
    is_continued: bool,
) -> Result<()> {
    if is_continued && !repository.found.contains_key(name) {
        let location = &repository.location;
        return Err(Error::Lacking {
            reason: format!(
                "the unfinished restore is of backup {name}, which {location} does not have"
            ),
            advice: "name the location that has it, or begin another restore with --anew"
                .to_owned(),
        });
    }

    match repository.all().pop().filter(|(last, _)| *last != name) {
        Some((last, _)) if is_continued => cluster.tell(&format!(
            "warning: the unfinished restore goes on with its own backup, not with the later {last}; --anew begins another"
        )),
        Some((last, Found::Unfinished(..))) => cluster.tell(&format!("warning: the later backup {last} is unfinished")),
        _ => {}
    }
    Ok(())
}

/// Opens a backup. A salvage does without a base that is gone.
fn open(repository: &Repository, name: &str, salvages: bool) -> Result<Chosen> {
    let mut gaps = Vec::new();
    let backup = match (repository.choose(Some(name)), repository.found.get(name)) {
        (Err(error), Some(Found::Complete(manifest))) if salvages => {
            gaps.push(error.to_string());
            Backup {
                location: repository.location.child(name),
                manifest: Arc::clone(manifest),
                base: None,
            }
        }
        (backup, _) => backup?,
    };

    let name = name.to_owned();
    Ok(Chosen { backup, name, gaps })
}

/// The backups of the same cluster before the chosen one, the oldest first.
struct Earlier<'a>(Vec<(&'a str, &'a Arc<Manifest>)>);

impl Earlier<'_> {
    /// Names the latest one of the same keyspaces that lacks nothing.
    fn whole_in_series_of(&self, manifest: &Manifest) -> Option<&str> {
        let mut whole = self.0.iter().filter(|(_, other)| other.is_whole());
        let (name, _) = whole.rfind(|(_, other)| other.is_same_series(manifest))?;
        Some(name)
    }

    /// Returns advice to use the latest backup that `fits`, and has a keyspace completely, with at
    /// least one key.
    fn with_keys_of(&self, keyspace: &str, fits: impl Fn(&Manifest) -> bool) -> Option<String> {
        let (name, manifest) = self.0.iter().rfind(|(_, other)| {
            let is_partial = other.emptied.contains(keyspace)
                || other.restoring.contains(keyspace)
                || other.has_gaps_in(keyspace);
            !is_partial && other.keys_of(keyspace) > 0 && fits(other)
        })?;
        let keys = manifest.keys_of(keyspace);
        Some(format!(
            "an earlier backup has {keys} of its keys: use {}",
            command!("--backup {}", name)
        ))
    }
}
