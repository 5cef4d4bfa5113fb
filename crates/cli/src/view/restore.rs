//! The output of `dynamokv backup restore`: its plan, and what has become of the records.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use dynamokv_backup::{Mode, Outcome, Restore, Target};
use serde::Serialize;

use super::{ShownBackup, bytes, counted, utc};
use crate::bulk::Nodes;
use crate::escape;
use crate::output::{Ink, View, lines};

/// The plan of a restore, and after it the outcome.
#[derive(Debug, Serialize)]
pub(crate) struct Restoration {
    backup: ShownBackup,
    cluster: String,
    nodes: usize,
    keyspaces: Vec<RestoredKeyspace>,
    settings: BTreeMap<String, String>,
    tokens: usize,
    continued: bool,
    /// `None` until the restore has run.
    records: Option<RestoredRecords>,
}

#[derive(Debug, Serialize)]
struct RestoredKeyspace {
    from: String,
    to: String,
    keys: u64,
    bytes: u64,
    /// `fill`, `merge` or `overwrite`.
    mode: &'static str,
    /// Its settings, if it is created.
    created_with: Option<String>,
    /// What becomes of keys that it has now.
    remark: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct RestoredRecords {
    complete: bool,
    total: u64,
    written: u64,
    /// Those of the written ones that have replaced other values.
    replaced: u64,
    unchanged: u64,
    /// Those of the unchanged ones whose key keeps a later write or delete.
    kept: u64,
    expired: u64,
    rejected: u64,
    lost: u64,
}

impl Restoration {
    pub(crate) fn new(restore: &Restore, nodes: &Nodes) -> Self {
        let keyspace = |(old, target): (&String, &Target)| RestoredKeyspace {
            from: old.clone(),
            to: target.name.clone(),
            keys: target.usage.keys,
            bytes: target.usage.bytes,
            mode: target.mode.name(),
            created_with: target.creation.clone(),
            remark: remark(target),
        };

        Self {
            backup: ShownBackup::of(restore.manifest()),
            cluster: nodes.status.cluster_name.clone(),
            nodes: nodes.topology.nodes().len(),
            keyspaces: restore.targets().iter().map(keyspace).collect(),
            settings: restore.settings().clone(),
            tokens: restore.tokens(),
            continued: restore.is_continued(),
            records: None,
        }
    }

    /// Adds the outcome. `are_leases_decided` is false if keys with a lease were skipped without
    /// the operator's choice, which makes the restore incomplete.
    pub(crate) fn set_outcome<E>(&mut self, outcome: &Outcome<E>, are_leases_decided: bool) {
        let account = outcome.account;
        self.records = Some(RestoredRecords {
            complete: outcome.is_complete() && are_leases_decided,
            total: account.total() + outcome.lost,
            written: account.written,
            replaced: account.replaced,
            unchanged: account.present + account.kept,
            kept: account.kept,
            expired: account.expired,
            rejected: account.rejected,
            lost: outcome.lost,
        });
    }
}

fn remark(target: &Target) -> Option<&'static str> {
    let may_have_locks = target.is_linearizable && target.creation.is_none();
    match target.mode {
        _ if target.replaces => Some(
            "its existing keys do not fit these settings; they become late keys, which only \
             `dynamokv export --late-keys` shows",
        ),
        Mode::Overwrite if may_have_locks => Some(
            "a held lock reverts to the holder recorded in the backup, and its lease is not \
             shortened",
        ),
        Mode::OverwriteKeepingLeases if may_have_locks => Some(
            "keys with a TTL stay untouched, sessions as well as locks; --reset-leases resets them",
        ),
        Mode::ContinuedFill => Some(
            "what clients have written or deleted since the interruption is merged; --overwrite undoes it instead",
        ),
        _ => None,
    }
}

impl RestoredRecords {
    fn text(&self) -> String {
        let outcome = if self.complete {
            "restored"
        } else {
            "restored in part"
        };
        let written = counted(self.written, "record written", "records written");
        let mut text = format!("{outcome}: {written}");

        for (count, what) in [
            (self.replaced, "of them replacing other values"),
            (self.unchanged - self.kept, "already present"),
            (self.kept, "skipped as changed or in use"),
            (self.expired, "deleted or expired in the backup"),
            (self.rejected, "rejected"),
            (self.lost, "lost"),
        ] {
            if count > 0 {
                let _ = write!(text, ", {count} {what}");
            }
        }
        format!("{text}; {} in all\n", self.total)
    }
}

impl View for Restoration {
    fn human(&self, ink: Ink) -> String {
        if let Some(records) = &self.records {
            return records.text();
        }

        let backup = &self.backup;
        let nodes = counted(self.nodes as u64, "node", "nodes");
        let mut text = format!(
            "backup {} of {}: {}\n",
            backup.name,
            utc(backup.began_ms),
            backup.summary()
        );
        let again = if self.continued {
            ", continuing an interrupted restore"
        } else {
            ""
        };
        let _ = writeln!(
            text,
            "into cluster {} with {nodes}{again}",
            escape::line(&self.cluster)
        );

        let mut table = ink.table(&["KEYSPACE", "INTO", "KEYS", "DATA", "MODE", "CREATED WITH"]);
        for keyspace in &self.keyspaces {
            let created = match keyspace.created_with.as_deref() {
                Some("") => "default settings",
                other => other.unwrap_or("-"),
            };
            let keys = keyspace.keys.to_string();
            let data = bytes(keyspace.bytes);
            table.add_row([
                &keyspace.from,
                &keyspace.to,
                &keys,
                &data,
                keyspace.mode,
                created,
            ]);
        }
        text += &lines(table);

        for keyspace in &self.keyspaces {
            if let Some(remark) = keyspace.remark {
                let _ = writeln!(text, "{}: {remark}", keyspace.to);
            }
        }
        for (name, value) in &self.settings {
            let _ = writeln!(text, "sets {name}={value}");
        }
        if self.tokens > 0 {
            let tokens = counted(self.tokens as u64, "access token", "access tokens");
            let _ = writeln!(
                text,
                "adds {tokens}; any that are revoked in the cluster or in a backup at this \
                 location stay revoked"
            );
        }
        text
    }
}

/// The keyspaces whose unfinished restore was ended.
#[derive(Debug, Serialize)]
pub(crate) struct Abandoned {
    pub(crate) abandoned: BTreeSet<String>,
}

impl View for Abandoned {
    fn human(&self, _: Ink) -> String {
        if self.abandoned.is_empty() {
            return "no restore of these keyspaces is unfinished\n".to_owned();
        }
        let line = |keyspace| {
            format!("abandoned the restore of {keyspace}; the data restored so far is kept\n")
        };
        self.abandoned.iter().map(line).collect()
    }
}

#[cfg(test)]
impl Restoration {
    pub(super) fn example() -> Self {
        let keyspace = RestoredKeyspace {
            from: "carts".to_owned(),
            to: "carts-sunday".to_owned(),
            keys: 1_200_000,
            bytes: 339 << 20,
            mode: "fill",
            remark: None,
            created_with: Some("strict".to_owned()),
        };
        Self {
            backup: ShownBackup::example(),
            cluster: "shop".to_owned(),
            nodes: 5,
            keyspaces: vec![keyspace],
            settings: BTreeMap::new(),
            tokens: 0,
            continued: false,
            records: None,
        }
    }
}
