//! Restores a backup into a running cluster.
//!
//! A restore has four steps:
//!
//! - It chooses the backup ([`choice`]), and decides how each keyspace is written ([`targets`]).
//! - It verifies every data file, denies certificates, and creates the keyspaces. It marks each
//!   keyspace as being restored by this run ([`claim`]).
//! - It writes every record, even if it continues an earlier run: any key may have changed since.
//! - It checks that every record was answered and that it still has its claims. Then it adds tokens
//!   and settings ([`additions`]), and ends the claims.
//!
//! Invariant: if the outcome [is complete](Outcome::is_complete), the cluster has answered for each
//! record in this run, and no keyspace was dropped, cleared or claimed by another restore
//! meanwhile.
//!
//! A *claim* is the mark of the second step. A *target* is a keyspace of the backup together with
//! its name in the cluster.

mod additions;
mod choice;
mod claim;
mod revival;
mod targets;

use std::collections::BTreeMap;

use dynamokv_proto::pb::Record;
use dynamokv_storage::crdt::SORT_PREFIX;

use self::additions::Additions;
use self::claim::Claim;
pub use self::claim::abandon;
pub use self::targets::Target;
use self::targets::Targets;
use crate::file::Kind;
use crate::read::Entry;
use crate::{Account, Backup, Cluster, Error, Manifest, Mode, Repository, SHARDS, Spans, write};

/// Number of records between two reports of the progress.
const STEP_RECORDS: usize = 64;

/// What is to be restored, and how.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The name of the backup; by default that of the restore to continue, or else the latest.
    pub backup: Option<String>,
    /// Pairs of a keyspace's name in the backup and in the cluster. Empty means all keyspaces, with
    /// access tokens and settings.
    pub keyspaces: Vec<(String, String)>,
    /// What becomes of the records that a keyspace already has.
    pub mode: Mode,
    /// Whether a merge may bring back keys whose deletes the cluster has forgotten.
    pub revive_deleted: bool,
    /// Whether an unfinished restore is replaced instead of continued.
    pub anew: bool,
    /// Whether a backup that is damaged or incomplete is restored as far as it goes.
    pub salvage: bool,
    /// A random number, which tells this run from others.
    pub random: u32,
}

/// A restore that is planned, and has changed nothing yet.
#[derive(Debug)]
pub struct Restore {
    options: RestoreOptions,
    backup: Backup,
    /// The name of the backup's directory.
    name: String,
    targets: Targets,
    additions: Additions,
    is_continued: bool,
    gaps: Vec<String>,
}

/// What a restore has done. `E` is the error of the cluster.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome<E> {
    /// What has become of the records that were read.
    pub account: Account,
    /// Number of records that damaged files have cost. Each was [named](Cluster::tell_lost).
    pub lost: u64,
    /// What else the backup lacks, whose keys are not known.
    pub gaps: Vec<String>,
    /// The keyspaces that could not be prepared, with the cause. Nothing was written to them.
    pub skipped: BTreeMap<String, E>,
}

impl<E> Outcome<E> {
    /// Returns whether every record is written, present, expired or kept back by the mode.
    pub fn is_complete(&self) -> bool {
        self.is_final() && self.lost == 0 && self.gaps.is_empty()
    }

    /// Returns whether a retry could bring no more.
    fn is_final(&self) -> bool {
        self.account.rejected == 0 && self.skipped.is_empty()
    }
}

impl Restore {
    /// Chooses the backup, and decides what is done with each keyspace.
    ///
    /// # Errors
    /// The backup cannot be read, lacks what is asked for, or does not fit the cluster.
    pub async fn plan<C: Cluster>(
        cluster: &C,
        mut repository: Repository,
        options: RestoreOptions,
    ) -> Result<Self, C::Error> {
        if options.salvage {
            repository.salvage_manifests().await;
        }

        let present = cluster.describe().await?;
        let claims = claim::continued(cluster, &repository, &options).await?;
        let begun = claims.values().next().map(|claim| claim.backup.as_str());
        let chosen = choice::choose(cluster, &repository, &options, begun, &present.id)?;

        let manifest = chosen.backup.manifest();
        let mut targets = targets::of(&options, manifest, &present)?;
        targets::examine(cluster, &mut targets, &claims).await?;
        if options.mode == Mode::Merge && !options.revive_deleted {
            revival::refuse(cluster, &targets, &claims, manifest, &present).await?;
        }
        targets::warn(cluster, &targets, manifest, &present.catalog);

        let additions = Additions::of(cluster, &repository, &options, manifest, &present);

        Ok(Self {
            options,
            backup: chosen.backup,
            name: chosen.name,
            targets,
            additions,
            is_continued: !claims.is_empty(),
            gaps: chosen.gaps,
        })
    }

    /// The description of the backup.
    pub fn manifest(&self) -> &Manifest {
        self.backup.manifest()
    }

    /// The keyspaces, by their names in the backup.
    pub fn targets(&self) -> &BTreeMap<String, Target> {
        &self.targets
    }

    /// The cluster settings that it sets.
    pub fn settings(&self) -> &BTreeMap<String, String> {
        &self.additions.settings
    }

    /// The number of tokens that it adds, with the revoked ones.
    pub fn tokens(&self) -> usize {
        self.additions.tokens.len()
    }

    /// Returns whether it continues an unfinished restore.
    pub fn is_continued(&self) -> bool {
        self.is_continued
    }

    /// Runs the restore. The caller must check whether the outcome [is
    /// complete](Outcome::is_complete).
    ///
    /// # Errors
    /// [`Error::Damaged`] before anything is written, [`Error::Disturbed`], and those of the cluster.
    pub async fn run<C: Cluster>(mut self, cluster: &mut C) -> Result<Outcome<C::Error>, C::Error> {
        if !self.options.salvage {
            let passed = |share| cluster.advance("verifying", 0, share);
            self.backup.read_files(&[Kind::Data], passed).await?;
        }

        self.additions.deny_certificates(cluster).await?;
        let mut outcome = Outcome {
            account: Account::default(),
            lost: 0,
            gaps: std::mem::take(&mut self.gaps),
            skipped: self.prepare(cluster).await,
        };
        self.targets
            .retain(|_, target| !outcome.skipped.contains_key(&target.name));
        claim::take(cluster, &self.claims()).await?;

        // A claim reveals only a drop that follows it, so an earlier one is looked for here.
        let now = cluster.describe().await?.catalog;
        if let Some(Target { name, .. }) = self
            .targets
            .values()
            .find(|target| !target.is_as_planned(&now))
        {
            let reason = format!("keyspace {name:?} was dropped or cleared since the plan");
            return Err(Error::Disturbed(reason).into());
        }

        let sent = self.copy(cluster, &mut outcome).await?;
        outcome.account = cluster.flush().await?;
        claim::check(cluster, &self.claims()).await?;
        self.check_account(sent, &outcome)?;

        self.additions.restore(cluster).await?;
        // If a retry could restore more, the claims stay, so that it continues this restore.
        if outcome.is_final() {
            self.additions.name_predecessor(cluster).await?;
            claim::end(cluster, self.claims().keys(), "finished").await?;
        }
        Ok(outcome)
    }

    fn claims(&self) -> BTreeMap<String, Claim> {
        let claim = |target: &Target| {
            (
                target.name.clone(),
                Claim::new(&self.options, &self.name, target.mode),
            )
        };
        self.targets.values().map(claim).collect()
    }

    /// Creates the keyspaces, and raises the versions of linearizable keys. Returns those that
    /// fail.
    async fn prepare<C: Cluster>(&self, cluster: &C) -> BTreeMap<String, C::Error> {
        let mut floor = self
            .manifest()
            .shards
            .iter()
            .map(|shard| shard.version_floor)
            .max();
        let mut skipped = BTreeMap::new();

        for target in self.targets.values() {
            let prepared = async {
                target.create(cluster).await?;
                if let Some(lowest) = floor.filter(|_| target.is_linearizable) {
                    cluster.raise_versions(lowest).await?;
                    // The floor applies to the whole cluster, so it is raised only once.
                    floor = None;
                }
                Ok(())
            };
            if let Err(error) = prepared.await {
                skipped.insert(target.name.clone(), error);
            }
        }
        skipped
    }

    /// Sends all records of the targets, and returns their number.
    async fn copy<C: Cluster>(
        &self,
        cluster: &mut C,
        outcome: &mut Outcome<C::Error>,
    ) -> Result<u64, C::Error> {
        let mut sent = 0_u64;
        let mut spans = Spans::default();
        let expected = self.keys().max(1) as f64;

        for shard in 0..SHARDS {
            let mut records = self.backup.records(shard);
            if self.options.salvage {
                records.salvage();
            }

            while let Some(entry) = records.next_entry().await? {
                let is_lost = matches!(entry, Entry::Lost(_));
                let (Entry::Whole(mut record) | Entry::Lost(mut record)) = entry;
                let Some(target) = self.targets.get(&record.keyspace) else {
                    continue;
                };
                if is_lost {
                    outcome.lost += 1;
                    cluster.tell_lost(&record);
                    continue;
                }

                record.keyspace.clone_from(&target.name);
                // An overwrite must also remove the elements that the backup lacks. `Spans` adds
                // the notes for that, and so returns each record one call later.
                if !self.resets_key(&record, cluster.now_ms())? {
                    cluster.write(target.mode, record).await?;
                } else if let Some(before) = spans.push(record) {
                    cluster.write(self.options.mode, before).await?;
                }

                sent += 1;
                if sent.is_multiple_of(STEP_RECORDS as u64) {
                    cluster.advance("restoring", STEP_RECORDS, (sent as f64 / expected).min(1.0));
                }
            }
            outcome
                .gaps
                .extend(records.into_gaps().map(|error| error.to_string()));
        }

        if let Some(last) = spans.finish() {
            cluster.write(self.options.mode, last).await?;
        }
        Ok(sent)
    }

    /// Returns whether a record is a live element of a key that is reset as a whole.
    fn resets_key(&self, record: &Record, now_ms: u64) -> Result<bool, Error> {
        // A partial backup would remove the elements that it lacks.
        let manifest = self.manifest();
        let is_partial =
            self.options.salvage || manifest.lost() > 0 || !manifest.restoring.is_empty();

        let resets = self.options.mode.overwrites() && !is_partial;
        Ok(resets
            && record.sort.starts_with(SORT_PREFIX)
            && write::usage(record, now_ms)?.is_some())
    }

    /// Returns the number of live keys that the manifest states for the targets.
    fn keys(&self) -> u64 {
        self.targets.values().map(|target| target.usage.keys).sum()
    }

    /// Checks that the files had the keys of the manifest, and that the cluster has answered for each.
    fn check_account<E>(&self, sent: u64, outcome: &Outcome<E>) -> Result<(), Error> {
        let keys = self.keys();
        let answered = outcome.account.total();
        if answered != sent || sent + outcome.lost < keys && outcome.gaps.is_empty() {
            return Err(Error::Record(format!(
                "the backup states {keys} keys, {sent} records were sent, and {answered} are answered"
            )));
        }
        Ok(())
    }
}
