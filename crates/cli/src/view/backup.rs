//! The output of `dynamokv backup create`, `verify`, `list` and `prune`, and of `dynamokv import`
//! and `export`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use dynamokv_backup::{Found, Gaps, Manifest, Repository};
use serde::Serialize;

use super::{bytes, counted};
use crate::bulk::Loaded;
use crate::output::{Ink, Tone, View, lines};

/// A backup.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ShownBackup {
    pub(super) name: String,
    /// `full`, `differential`, `unfinished` or `unreadable`.
    kind: &'static str,
    /// The full backup from which a differential one differs.
    base: Option<String>,
    cluster: String,
    cluster_id: String,
    pub(super) began_ms: u64,
    ended_ms: u64,
    /// The keyspaces that were asked for; empty for all.
    keyspaces: BTreeSet<String>,
    keys: u64,
    bytes: u64,
    stored_bytes: u64,
    /// Number of tokens; `None` if they were not asked for.
    tokens: Option<usize>,
    /// Number of valid access tokens that it lacks, because they were not asked for.
    tokens_left_out: u64,
    /// The members that did not answer for a part of it.
    absent: BTreeSet<String>,
    /// Whether it is finished, and has all that the cluster had.
    complete: bool,
    /// The partitions of which too few replicas have answered.
    gaps: Gaps,
    /// Number of keys that it lacks, since their only copies were damaged.
    lost: u64,
    /// The keyspaces that were dropped or cleared while it was made.
    emptied: BTreeSet<String>,
    /// The keyspaces whose restore was unfinished.
    restoring: BTreeSet<String>,
    /// Why it cannot be restored.
    problem: Option<String>,
}

impl ShownBackup {
    pub(crate) fn of(manifest: &Manifest) -> Self {
        let usage = manifest.usage();
        let shards = &manifest.shards;
        Self {
            name: manifest.name.clone(),
            kind: manifest.base.as_ref().map_or("full", |_| "differential"),
            base: manifest.base.as_ref().map(|base| base.name.clone()),
            cluster: manifest.cluster.clone(),
            cluster_id: manifest.cluster_id.clone(),
            began_ms: manifest.began_ms,
            ended_ms: manifest.ended_ms,
            keyspaces: manifest.selection.clone(),
            keys: usage.values().map(|usage| usage.keys).sum(),
            bytes: usage.values().map(|usage| usage.bytes).sum(),
            stored_bytes: shards.iter().map(|shard| shard.stored_bytes).sum(),
            tokens: manifest.catalog.tokens.as_ref().map(Vec::len),
            tokens_left_out: match manifest.catalog.tokens {
                Some(_) => 0,
                None => manifest.catalog.valid_tokens,
            },
            absent: shards
                .iter()
                .flat_map(|shard| shard.absent.clone())
                .collect(),
            complete: manifest.ended_ms > 0 && manifest.is_complete(),
            gaps: manifest.gaps(),
            lost: manifest.lost(),
            emptied: manifest.emptied.clone(),
            restoring: manifest.restoring.clone(),
            problem: None,
        }
    }

    fn size(&self) -> String {
        format!(
            "{} with {}",
            counted(self.keys, "key", "keys"),
            bytes(self.bytes)
        )
    }

    /// Says what the backup lacks or needs, or has beside the usual.
    fn remarks(&self) -> Vec<String> {
        let list = |label, names: &BTreeSet<String>| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            (!names.is_empty()).then(|| format!("{label} {}", names.join(", ")))
        };
        let remarks = [
            self.problem.clone(),
            self.base.as_ref().map(|base| format!("needs {base}")),
            list("only", &self.keyspaces),
            self.tokens.map(|count| {
                format!(
                    "with {}",
                    counted(count as u64, "access token", "access tokens")
                )
            }),
            (self.tokens_left_out > 0).then(|| {
                let tokens = counted(self.tokens_left_out, "access token", "access tokens");
                format!("without the cluster's {tokens} (see --tokens)")
            }),
            list("cut short by a drop or clear of", &self.emptied),
            list("made during a restore of", &self.restoring),
            list("made without", &self.absent),
            (!self.gaps.is_empty()).then(|| self.gaps.to_string()),
            (self.lost > 0).then(|| {
                format!(
                    "lacks {}",
                    counted(self.lost, "damaged key", "damaged keys")
                )
            }),
        ];
        remarks.into_iter().flatten().collect()
    }

    pub(super) fn summary(&self) -> String {
        let stored = format!("{}, {} stored", self.size(), bytes(self.stored_bytes));
        [vec![stored], self.remarks()].concat().join("; ")
    }
}

/// A backup that was just made.
#[derive(Debug, Serialize)]
pub(crate) struct Created(pub(crate) ShownBackup);

impl View for Created {
    fn human(&self, _: Ink) -> String {
        let Self(backup) = self;
        let outcome = if backup.complete {
            "complete"
        } else {
            "incomplete"
        };
        format!(
            "{} backup {} {outcome}: {}\n",
            backup.kind,
            backup.name,
            backup.summary()
        )
    }
}

/// A backup whose files were all checked.
#[derive(Debug, Serialize)]
pub(crate) struct Intact(pub(crate) ShownBackup);

impl View for Intact {
    fn human(&self, ink: Ink) -> String {
        let Self(backup) = self;
        let intact = if backup.complete {
            ink.paint(Tone::Good, "intact")
        } else {
            ink.paint(Tone::Warn, "intact, but incomplete")
        };
        format!("backup {} is {intact}: {}\n", backup.name, backup.summary())
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct BackupList {
    backups: Vec<ShownBackup>,
}

impl BackupList {
    pub(crate) fn new(repository: &Repository, mut problems: BTreeMap<&str, String>) -> Self {
        let shown = |(name, found): (&str, &Found)| {
            let (kind, shown) = match found {
                Found::Complete(manifest) => (None, ShownBackup::of(manifest)),
                Found::Unfinished(plan, _) => (Some("unfinished"), ShownBackup::of(plan)),
                _ => (Some("unreadable"), ShownBackup::default()),
            };
            ShownBackup {
                name: name.to_owned(),
                kind: kind.unwrap_or(shown.kind),
                problem: problems.remove(name),
                ..shown
            }
        };
        let backups = repository.all().into_iter().map(shown).collect();
        Self { backups }
    }
}

impl View for BackupList {
    fn human(&self, ink: Ink) -> String {
        let mut table = ink.table(&[
            "NAME", "KIND", "CLUSTER", "KEYS", "DATA", "STORED", "REMARKS",
        ]);

        for backup in &self.backups {
            let id = backup.cluster_id.get(..8).unwrap_or_default();
            let sizes = [
                backup.keys.to_string(),
                bytes(backup.bytes),
                bytes(backup.stored_bytes),
            ];
            let sizes = sizes.map(|size| {
                if backup.ended_ms > 0 {
                    size
                } else {
                    "-".to_owned()
                }
            });

            let mut remarks = backup.remarks();
            // The problem of an unfinished backup only repeats its kind.
            remarks.retain(|remark| {
                backup.kind != "unfinished" || Some(remark) != backup.problem.as_ref()
            });
            if backup.ended_ms > 0 && !backup.complete {
                remarks.insert(0, "incomplete".to_owned());
            }

            let cells = [
                backup.name.clone(),
                backup.kind.to_owned(),
                format!("{} {id}", backup.cluster),
            ];
            let cells = cells.into_iter().chain(sizes).chain([remarks.join("; ")]);
            table.add_row(cells.map(|text| {
                ink.cell(
                    Tone::warn_if(backup.problem.is_some() || !backup.complete),
                    text,
                )
            }));
        }
        lines(table)
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Pruned {
    pub(crate) deleted: Vec<String>,
    pub(crate) kept: usize,
    #[serde(skip)]
    pub(crate) keep: usize,
    pub(crate) dry_run: bool,
}

impl View for Pruned {
    fn human(&self, _: Ink) -> String {
        let mut text = String::new();
        let verb = if self.dry_run {
            "would delete"
        } else {
            "deleted"
        };
        for name in &self.deleted {
            let _ = writeln!(text, "{verb} {name}");
        }
        text += &counted(self.kept as u64, "backup stays", "backups stay");
        if self.kept > self.keep {
            text += ": the latest for each cluster and selection of keyspaces, the last complete \
                backup, and the full backups they depend on";
        }
        text + "\n"
    }
}

/// The number of imported records with each outcome.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Tally {
    written: u64,
    /// Those of the written ones that have replaced other values.
    replaced: u64,
    unchanged: u64,
    expired: u64,
    pub(crate) rejected: u64,
}

impl Tally {
    pub(crate) fn new<T>(loaded: &Loaded<T>, rejected: u64) -> Self {
        Self {
            written: loaded.written,
            replaced: loaded.replaced,
            unchanged: loaded.unchanged,
            expired: loaded.expired,
            rejected,
        }
    }

    fn text(&self) -> String {
        let mut text = counted(self.written, "record written", "records written");
        for (count, what) in [
            (self.replaced, "of them replacing other values"),
            (self.unchanged, "unchanged"),
            (self.expired, "skipped as deleted or expired"),
            (self.rejected, "rejected"),
        ] {
            if count > 0 {
                let _ = write!(text, ", {count} {what}");
            }
        }
        text
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Imported {
    pub(crate) keyspace: String,
    pub(crate) records: Tally,
    /// The file of the rejected rows of the first input that has any.
    pub(crate) rejects: Option<String>,
}

impl View for Imported {
    fn human(&self, _: Ink) -> String {
        format!("imported into {}: {}\n", self.keyspace, self.records.text())
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct ImportedRedis {
    /// The URL, without user, password and database.
    pub(crate) source: String,
    pub(crate) databases: Vec<ImportedDatabase>,
    /// What the import lacks, apart from single keys.
    pub(crate) gaps: Vec<String>,
    /// The file that lists the rejected keys, if there are any.
    pub(crate) rejects: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ImportedDatabase {
    pub(crate) database: u32,
    pub(crate) keyspace: String,
    pub(crate) records: Tally,
}

impl View for ImportedRedis {
    fn human(&self, _: Ink) -> String {
        let line = |it: &ImportedDatabase| {
            let records = it.records.text();
            format!(
                "imported database {} into {}: {records}\n",
                it.database, it.keyspace
            )
        };
        self.databases.iter().map(line).collect()
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Exported {
    pub(crate) keyspace: String,
    pub(crate) file: String,
    pub(crate) records: u64,
}

impl View for Exported {
    fn human(&self, _: Ink) -> String {
        let records = counted(self.records, "record", "records");
        format!("exported {records} of {} to {}\n", self.keyspace, self.file)
    }
}

#[cfg(test)]
impl ShownBackup {
    pub(super) fn example() -> Self {
        Self {
            name: "20261227T030000Z-5e0c41".to_owned(),
            kind: "full",
            cluster: "shop".to_owned(),
            cluster_id: "3b81f0c2a95d7e64".to_owned(),
            began_ms: 1_798_340_400_000,
            ended_ms: 1_798_340_434_000,
            keys: 1_200_040,
            bytes: 340 << 20,
            stored_bytes: 112 << 20,
            complete: true,
            ..Self::default()
        }
    }
}

#[cfg(test)]
impl ImportedRedis {
    pub(super) fn example() -> Self {
        let loaded = Loaded::<()> {
            written: 48_210,
            expired: 12,
            ..Loaded::default()
        };
        Self {
            source: "redis://cache:6379".to_owned(),
            databases: vec![ImportedDatabase {
                database: 0,
                keyspace: "redis".to_owned(),
                records: Tally::new(&loaded, 1),
            }],
            gaps: Vec::new(),
            rejects: Some("import.rejected.jsonl".to_owned()),
        }
    }
}

#[cfg(test)]
impl BackupList {
    pub(super) fn example() -> Self {
        let later = ShownBackup {
            name: "20261228T030000Z-a7d913".to_owned(),
            kind: "differential",
            base: Some(ShownBackup::example().name),
            stored_bytes: 3 << 20,
            absent: ["n3".to_owned()].into(),
            ..ShownBackup::example()
        };
        let backups = vec![ShownBackup::example(), later];
        Self { backups }
    }
}
