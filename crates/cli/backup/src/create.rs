//! Makes a backup, or continues one that was interrupted.
//!
//! A backup first writes its *plan*: the manifest without any data. It then copies each *shard*,
//! one of 16 equal parts of the ring, and writes the manifest last. A differential backup has only
//! what differs from its *base*, an earlier full backup. The *incarnation* of a keyspace counts how
//! often it was dropped or cleared.
//!
//! Invariant: a backup that [is complete](Manifest::is_complete) has read each keyspace in one
//! incarnation, and its base was intact when it was made.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_proto::pb::ReadRecordsRequest;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::{Backup, Cluster, Draft, Error, Found, Manifest, Repository, SHARDS, Shard};

/// How long after its last progress an unfinished backup is still continued, and is not pruned. A
/// later command wants a backup of its own time.
pub const ACTIVE_FOR: Duration = Duration::from_secs(3_600);
/// A running command saves its progress within this time, so a longer silence shows that it has
/// stopped.
const SILENCE: Duration = Duration::from_secs(8);

/// What a backup is to have, and how it is made.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct CreateOptions {
    /// The keyspaces; empty for all.
    pub keyspaces: BTreeSet<String>,
    /// Whether it has the records of the access tokens.
    pub tokens: bool,
    /// Whether it must be a full one.
    pub full: bool,
    /// The greatest age of its base; zero for any.
    pub full_after: Duration,
    /// Whether an unfinished backup is continued; by default if it is [recent](ACTIVE_FOR).
    pub resume: Option<bool>,
    /// Whether its files are read back in the end.
    pub verify: bool,
    /// Number of replicas of each key that must answer; by default R. With 1 it has all that can be
    /// read, and may be incomplete.
    pub quorum: Option<u32>,
    /// Number of shards that are read at the same time; 0 means 1. Each holds a file in memory.
    pub at_once: usize,
    /// A random number, for the names of its files.
    pub random: u32,
}

/// Makes a backup. The caller must look whether it [is complete](Manifest::is_complete).
///
/// # Errors
/// Those of the cluster and the location. The same call then continues the backup.
pub async fn create<C: Cluster>(
    cluster: &C,
    repository: &Repository,
    options: &CreateOptions,
) -> Result<Manifest, C::Error> {
    let creation = Creation {
        cluster,
        repository,
        options,
        shares: Default::default(),
    };

    let mut plan = creation.plan().await?;
    if options.tokens {
        plan.catalog.tokens = Some(cluster.tokens().await?);
    }

    // A trial read comes first, so that a caller without the required role leaves no files.
    cluster.read(&creation.request(0), 0).await?;

    let resumed = creation.resume(&plan).await?;
    let is_resumed = resumed.is_some();
    let mut draft = match resumed {
        Some(draft) => draft,
        None => {
            let base = creation.base(&plan).await;
            repository.begin(plan, base, options.random).await?
        }
    };

    let shards = stream::iter(0..SHARDS).map(|number| creation.copy(&draft, number));
    let shards = shards
        .buffered(options.at_once.max(1))
        .try_collect()
        .await?;
    // Keyspaces may have been dropped, cleared or restored while the shards were read.
    note_changes(&mut draft.manifest, creation.plan().await?)?;

    // The files of an earlier command may have been damaged since.
    let verify = async |backup: &Backup| {
        if options.verify || is_resumed {
            creation.verify(backup).await?;
        }
        Ok(())
    };
    let backup = draft
        .write_manifest(shards, cluster.now_ms(), verify)
        .await?;
    if let Err(error) = Draft::tidy(&backup.location).await {
        cluster.tell(&format!(
            "warning: the progress files were not deleted, which is harmless: {error}"
        ));
    }
    Ok(backup.manifest().clone())
}

/// Records in `manifest` what has happened in the cluster during the backup. `now` is the plan of a
/// backup that would begin now.
///
/// # Errors
/// A keyspace has become linearizable, so that its records do not fit the settings in the manifest.
fn note_changes(manifest: &mut Manifest, now: Manifest) -> Result<(), Error> {
    let before = &manifest.catalog;
    let after = &now.catalog;

    let names = before.keyspaces.keys().chain(after.keyspaces.keys());
    for name in names.chain(after.incarnations.keys()) {
        let has_vanished =
            before.keyspaces.contains_key(name) && !after.keyspaces.contains_key(name);
        if has_vanished || before.incarnation(name) != after.incarnation(name) {
            manifest.emptied.insert(name.clone());
        } else if before.is_linearizable(name) != after.is_linearizable(name) {
            return Err(Error::Disturbed(format!(
                "the kind of keyspace {name:?} changed during the backup"
            )));
        }
    }

    manifest.restoring.extend(now.restoring);
    manifest
        .catalog
        .revoked_tokens
        .extend(now.catalog.revoked_tokens);
    Ok(())
}

/// The state of one call of `create`.
struct Creation<'a, C> {
    cluster: &'a C,
    repository: &'a Repository,
    options: &'a CreateOptions,
    /// The fraction of each shard that is done, for the display of progress.
    shares: [Cell<f64>; SHARDS as usize],
}

impl<C: Cluster> Creation<'_, C> {
    /// Describes a backup that begins now.
    async fn plan(&self) -> Result<Manifest, C::Error> {
        let described = self.cluster.describe().await?;
        let mut plan = Manifest {
            began_ms: self.cluster.now_ms(),
            cluster: described.name,
            cluster_id: described.id,
            selection: self.options.keyspaces.clone(),
            catalog: described.catalog,
            restoring: described.restoring,
            ..Manifest::default()
        };

        let selection = &plan.selection;
        if !selection.is_empty() {
            plan.catalog.select(selection);
            plan.restoring.retain(|name| selection.contains(name));
        }
        Ok(plan)
    }

    /// Opens the last backup if it is unfinished and fits `plan`.
    async fn resume(&self, plan: &Manifest) -> Result<Option<Draft>, Error> {
        let options = self.options;
        let is_demanded = options.resume == Some(true);
        let last = self.repository.all().into_iter().rfind(|(_, found)| {
            found
                .manifest()
                .is_some_and(|other| other.is_same_series(plan))
        });

        // The files that exist are usable only if the options still allow them, and no keyspace has
        // changed its settings or its incarnation.
        if let Some((name, Found::Unfinished(begun, saved_ms))) = last
            && options.resume != Some(false)
            && !(options.full && begun.base.is_some())
            && begun.catalog.tokens.is_some() == options.tokens
            && begun.catalog.keyspaces == plan.catalog.keyspaces
            && plan
                .catalog
                .incarnations
                .keys()
                .all(|name| begun.catalog.incarnation(name) == plan.catalog.incarnation(name))
            && (is_demanded || self.has_stopped_lately(name, *saved_ms).await?)
        {
            match self.reopen(name).await {
                Ok(mut draft) => {
                    let age =
                        Duration::from_secs(plan.began_ms.saturating_sub(begun.began_ms) / 1_000);
                    self.cluster.tell(&format!(
                        "continuing {name}, which began {} ago and may lack later writes; --anew begins another backup",
                        humantime::format_duration(age)
                    ));
                    draft.manifest.restoring.extend(plan.restoring.clone());
                    return Ok(Some(draft));
                }
                Err(error) if is_demanded => return Err(error),
                Err(error) => self
                    .cluster
                    .tell(&format!("warning: {name} is not continued: {error}")),
            }
        }

        if is_demanded {
            let location = &self.repository.location;
            return Err(Error::Lacking {
                reason: format!(
                    "{location} has no unfinished backup with these options and keyspaces"
                ),
                advice: "leave out --resume to begin one".to_owned(),
            });
        }
        Ok(None)
    }

    /// Opens an unfinished backup, and verifies its base again.
    async fn reopen(&self, name: &str) -> Result<Draft, Error> {
        let draft = self.repository.resume(name, self.options.random).await?;
        if let Some(base) = &draft.base {
            self.verify(base).await?;
        }
        Ok(draft)
    }

    /// Returns whether an unfinished backup is recent, and no command works on it any more. A
    /// location has no locks, so this watches its progress.
    async fn has_stopped_lately(&self, name: &str, saved_ms: u64) -> Result<bool, Error> {
        let silent = Duration::from_millis(self.cluster.now_ms().abs_diff(saved_ms));
        let seconds = SILENCE.saturating_sub(silent).as_secs();
        if seconds > 0 {
            self.cluster.tell(&format!(
                "waiting up to {seconds} s to see whether {name} is still being written"
            ));
        }

        for _ in 0..seconds {
            self.cluster.pause(Duration::from_secs(1)).await;
            let (now, _) = Repository::open(self.repository.location.clone()).await?;
            if !matches!(now.found.get(name), Some(Found::Unfinished(_, ms)) if *ms == saved_ms) {
                return Ok(false);
            }
        }
        Ok(silent <= ACTIVE_FOR)
    }

    /// Returns the full backup from which the new one may differ.
    async fn base(&self, plan: &Manifest) -> Option<Backup> {
        let options = self.options;
        let mut complete = self.repository.complete();
        let (name, full) =
            complete.rfind(|(_, other)| other.base.is_none() && other.is_same_series(plan))?;

        let age = Duration::from_millis(plan.began_ms.abs_diff(full.began_ms));
        if options.full || !options.full_after.is_zero() && age > options.full_after {
            return None;
        }

        let base = self.repository.choose(Some(name)).ok()?;
        if let Err(error) = self.verify(&base).await {
            self.cluster
                .tell(&format!("warning: {error}; this backup is a full one"));
            return None;
        }
        Some(base)
    }

    async fn verify(&self, backup: &Backup) -> Result<(), Error> {
        backup
            .verify(|share| self.cluster.advance("verifying", 0, share))
            .await
    }

    fn request(&self, shard: u32) -> ReadRecordsRequest {
        ReadRecordsRequest {
            keyspaces: self.options.keyspaces.iter().cloned().collect(),
            shards: SHARDS,
            shard,
            states: true,
            r: self.options.quorum,
            ..ReadRecordsRequest::default()
        }
    }

    /// Copies one shard page by page, from where its saved progress ends.
    async fn copy(&self, draft: &Draft, number: u32) -> Result<Shard, C::Error> {
        let cluster = self.cluster;
        let width = u64::MAX / u64::from(SHARDS) + 1;
        let first = width * u64::from(number);
        let share = &self.shares[number as usize];

        let mut request = self.request(number);
        let mut writer = draft.shard(number, cluster.now_ms()).await?;
        let mut near = first;
        while let Some(cursor) = writer.cursor() {
            request.cursor = cursor;
            let page = cluster.read(&request, near).await?;
            near = page.next_token.max(first);

            // Progress is the position of the next page within the shard's range of the ring.
            share.set(share.get().max((near - first) as f64 / width as f64));
            let done = self.shares.iter().map(Cell::get).sum::<f64>() / f64::from(SHARDS);
            cluster.advance("backing up", page.records.len(), done);
            writer.add(page, cluster.now_ms()).await?;
        }

        share.set(1.0);
        Ok(writer
            .finish()
            .ok_or_else(|| Error::Unfinished(draft.location.to_string()))?)
    }
}
