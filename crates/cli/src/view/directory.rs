//! The output of `dynamokv restore`, `rejoin` and `verify`, which work on data directories and
//! snapshots.

use std::fmt::Write as _;
use std::path::Path;

use dynamokv::storage::{DamagedRecord, Family, Loss, LostRecord, VerifyReport};
use serde::Serialize;

use super::{bytes, counted};
use crate::content::Content;
use crate::element::shown_sort;
use crate::output::{Ink, Tone, View};

/// A data directory created from a snapshot.
#[derive(Debug, Serialize)]
pub(crate) struct Restored {
    data_dir: String,
}

impl Restored {
    pub(crate) fn new(data_dir: &Path) -> Self {
        let data_dir = data_dir.display().to_string();
        Self { data_dir }
    }
}

impl View for Restored {
    fn human(&self, _: Ink) -> String {
        format!("restored into {}\n", self.data_dir)
    }
}

/// A removed node that can join again as a new one.
#[derive(Debug, Serialize)]
pub(crate) struct Rejoins {
    data_dir: String,
    /// Its new id.
    node: String,
}

impl Rejoins {
    pub(crate) fn new(data_dir: &Path, node: &str) -> Self {
        Self {
            data_dir: data_dir.display().to_string(),
            node: node.to_owned(),
        }
    }
}

impl View for Rejoins {
    fn human(&self, _: Ink) -> String {
        let Self { data_dir, node } = self;
        format!(
            "{data_dir} now belongs to the new node {node}: start it with --seed HOST:PORT, \
             without `id` and --bootstrap; it then joins and transfers its data to the \
             replicas\n"
        )
    }
}

/// The contents and the damage of a store.
#[derive(Debug, Serialize)]
pub(crate) struct Verified {
    #[serde(rename = "folder")]
    directory: String,
    intact: bool,
    records: u64,
    /// Size of the stored records, including keys.
    bytes: u64,
    other_entries: u64,
    damaged_records: u64,
    /// The first damaged records.
    damaged: Vec<Damaged>,
    damaged_entries: Vec<String>,
    cut_short: Vec<CutShort>,
    lost_synced_writes: bool,
    /// Number of entries whose values are lost.
    lost_entries: usize,
    /// The files that have lost unknown keys, and the first lost entries.
    lost: Vec<Lost>,
    /// Whether writes are lost whose keys are not known, so that any key may be outdated.
    keys_unknown: bool,
    pub(crate) loss_accepted: bool,
}

/// Greatest length of [`Verified::lost`].
const LOST_LISTED_MAX: usize = 1_000;
/// Limit of the listed losses that are node metadata, whose names tell a user little.
const META_LISTED_MAX: usize = 3;

/// What a file has lost: the value of an entry, or unknown keys.
#[derive(Debug, Serialize)]
struct Lost {
    file: String,
    reason: String,
    family: Option<String>,
    keyspace: Option<String>,
    key: Option<Content>,
    sort: Option<Content>,
}

impl Lost {
    fn new(loss: &Loss) -> Self {
        let entry = loss.entry.as_ref();
        let record = LostRecord::of(loss);
        let object = record.as_ref().map(|record| &record.key);
        let key = object.map(|object| Content::of(object.key()));
        Self {
            file: loss.file.to_string(),
            reason: loss.reason.to_string(),
            family: entry.map(|(family, _)| family.to_string()),
            keyspace: object.map(|object| object.keyspace().to_string()),
            key: key.or_else(|| entry.map(|(_, key)| Content::of(key))),
            sort: object.and_then(|object| object.sort().map(shown_sort)),
        }
    }

    fn line(&self) -> String {
        let Self { file, reason, .. } = self;
        let (Some(family), Some(key)) = (&self.family, &self.key) else {
            return format!("{file} {reason}, and the keys of the lost writes are unknown");
        };
        let name = match &self.keyspace {
            Some(keyspace) => format!("record {}", name(keyspace, key, self.sort.as_ref())),
            None => format!("entry {} of column family {family}", key.on_one_line()),
        };
        format!("{name} is lost: {file} {reason}")
    }
}

/// Returns the name of a key or an item.
fn name(keyspace: &str, key: &Content, sort: Option<&Content>) -> String {
    let sort = sort.map_or_else(String::new, |sort| format!("[{}]", sort.on_one_line()));
    format!("{keyspace}/{}{sort}", key.on_one_line())
}

#[derive(Debug, Serialize)]
struct Damaged {
    keyspace: Option<String>,
    key: Option<Content>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sort: Option<Content>,
    engine_key: Content,
    reason: String,
}

/// A column family that could only be read in part.
#[derive(Debug, Serialize)]
struct CutShort {
    family: String,
    reason: String,
}

impl Verified {
    pub(crate) fn new(directory: &Path, report: &VerifyReport) -> Self {
        let cut_short = report.cut_short.iter().map(|(family, reason)| CutShort {
            family: family.to_string(),
            reason: reason.to_string(),
        });

        let losses = report.losses.iter();
        let (named, unknown): (Vec<_>, Vec<_>) = losses.partition(|loss| loss.entry.is_some());
        let lost_entries = named.len();
        let is_meta = |loss: &&Loss| matches!(&loss.entry, Some((of, _)) if *of == Family::META);
        let (meta, named): (Vec<_>, Vec<_>) = named.into_iter().partition(is_meta);
        let meta = meta.into_iter().take(META_LISTED_MAX);
        let listed = unknown.into_iter().chain(meta).chain(named);
        let listed = listed.take(LOST_LISTED_MAX);

        Self {
            directory: directory.display().to_string(),
            intact: report.is_intact(),
            records: report.records,
            bytes: report.bytes,
            other_entries: report.other_entries,
            damaged_records: report.damaged_records,
            damaged: report.damaged.iter().map(Damaged::new).collect(),
            damaged_entries: report
                .damaged_entries
                .iter()
                .map(ToString::to_string)
                .collect(),
            cut_short: cut_short.collect(),
            lost_synced_writes: report.lost_synced_writes,
            lost_entries,
            lost: listed.map(Lost::new).collect(),
            keys_unknown: report.keys_unknown,
            loss_accepted: false,
        }
    }
}

impl Damaged {
    fn new(record: &DamagedRecord) -> Self {
        let key = record.key.as_ref();
        Self {
            keyspace: key.map(|key| key.keyspace().to_string()),
            key: key.map(|key| Content::of(key.key())),
            sort: key.and_then(|key| key.sort().map(shown_sort)),
            engine_key: Content::of(&record.engine_key),
            reason: record.reason.to_string(),
        }
    }

    fn name(&self) -> String {
        match (&self.keyspace, &self.key) {
            (Some(keyspace), Some(key)) => name(keyspace, key, self.sort.as_ref()),
            _ => format!("at {}", self.engine_key.on_one_line()),
        }
    }
}

impl View for Verified {
    fn human(&self, ink: Ink) -> String {
        let mut text = format!(
            "{}: {} of {} in all, {}, ",
            self.directory,
            counted(self.records, "record", "records"),
            bytes(self.bytes),
            counted(self.other_entries, "other entry", "other entries"),
        );
        if self.intact {
            text += &ink.paint(Tone::Good, "nothing damaged");
            text.push('\n');
            return text;
        }

        text += &ink.paint(Tone::Bad, "damaged:");
        text.push('\n');
        for record in &self.damaged {
            let _ = writeln!(text, "  record {}: {}", record.name(), record.reason);
        }
        let unlisted = self.damaged_records - self.damaged.len() as u64;
        if unlisted > 0 {
            let more = counted(unlisted, "more record", "more records");
            let _ = writeln!(text, "  and {more}");
        }

        for name in &self.damaged_entries {
            let _ = writeln!(text, "  node metadata {name}");
        }
        for CutShort { family, reason } in &self.cut_short {
            let _ = writeln!(
                text,
                "  a part of column family {family} is unreadable, so its records are unknown: {reason}"
            );
        }

        for lost in &self.lost {
            let _ = writeln!(text, "  {}", lost.line());
        }
        let listed = self.lost.iter().filter(|lost| lost.key.is_some()).count();
        if self.lost_entries > listed {
            let more = counted((self.lost_entries - listed) as u64, "more is", "more are");
            let _ = writeln!(text, "  and {more} lost");
        }

        if self.keys_unknown {
            text +=
                "  synced writes are missing: any key may have an older value than its last one\n";
        }
        if self.loss_accepted {
            text += "the loss is accepted: the node starts with what is left\n";
        }
        text
    }
}
