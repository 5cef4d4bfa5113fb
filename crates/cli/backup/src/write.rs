//! Writes the files of one shard of a backup from pages of records.
//!
//! Each data file has a keys file, with the same keys and a hash of each record. A differential
//! backup walks the keys files of its *base*, the last full backup, in step with the pages. It
//! leaves out each record whose hash is unchanged, and writes an empty record for each key that has
//! *vanished*: the base has it, but the cluster does not.
//!
//! A *shard* is one of 16 equal parts of the ring. A *run* is the files that one start of the
//! command writes for a shard.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dynamokv_proto::pb::{ReadRecordsResponse, Record};
use dynamokv_storage::crdt::records::{has_stamps, lifetime_in};
use dynamokv_storage::crdt::{Lifetime, SORT_PREFIX};
use dynamokv_storage::{decode_state, hide_expired, visible_values};
use prost::Message;
use prost::encoding::encode_varint;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::file::{self, Files, Kind, Position};
use crate::{Draft, Result, Run, Shard, Usage, manifest};

/// Size of a file before compression.
const FILE_BYTES: usize = 8 << 20;
/// Interval between saves of the progress. An interruption loses at most so much work.
const SAVE_EVERY_MS: u64 = 5_000;

/// How far a shard has come. All files that it names are durable.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) shard: Shard,
    /// The cursor of the next page, in base64.
    cursor: String,
    /// Number of keys of the base that were compared.
    compared: u64,
    pub(crate) is_done: bool,
    pub(crate) saved_ms: u64,
}

impl Progress {
    pub(crate) fn file_name(shard: u32) -> String {
        format!("progress-{shard:02}.json")
    }

    /// Returns its format. A release that reads only the first would resume without the gaps, and
    /// one that reads the second without the note of the stamps.
    fn format(&self) -> u64 {
        if !self.shard.stamped.is_empty() {
            manifest::FORMAT
        } else if self.shard.gaps.is_empty() {
            manifest::FIRST_FORMAT
        } else {
            manifest::SECOND_FORMAT
        }
    }
}

/// Takes the pages of one shard, in order. It holds one file in memory, and one of the base's keys.
#[derive(Debug)]
pub struct ShardWriter<'a> {
    draft: &'a Draft,
    number: u32,
    progress: Progress,
    base: Option<Files>,
    data: Vec<u8>,
    keys: Vec<u8>,
}

impl<'a> ShardWriter<'a> {
    pub(crate) async fn open(draft: &'a Draft, number: u32, now_ms: u64) -> Result<Self> {
        let mut progress = draft.progress[number as usize].clone();
        progress.saved_ms = now_ms;
        let mut base = draft
            .base
            .as_ref()
            .map(|base| base.files(number, Kind::Keys));
        // A resumed backup skips the keys of the base that it has compared already.
        if let Some(base) = base.as_mut().filter(|_| !progress.is_done) {
            for _ in 0..progress.compared {
                base.next().await?;
            }
        }
        Ok(Self {
            draft,
            number,
            progress,
            base,
            // All files use this buffer. The allocator would keep those that it had outgrown.
            data: Vec::with_capacity(FILE_BYTES + FILE_BYTES / 4),
            keys: Vec::new(),
        })
    }

    /// Returns the cursor of the page that is needed next; `None` if the shard is complete.
    pub fn cursor(&self) -> Option<Bytes> {
        let cursor = BASE64_STANDARD.decode(&self.progress.cursor);
        (!self.progress.is_done).then(|| cursor.unwrap_or_default().into())
    }

    /// Adds the page at the cursor. Its records must have been read with `states`.
    ///
    /// # Errors
    /// A file cannot be written, or one of the base is damaged. The writer is useless then.
    pub async fn add(&mut self, mut page: ReadRecordsResponse, now_ms: u64) -> Result<()> {
        for record in page.records {
            self.add_record(record).await?;
        }
        let shard = &mut self.progress.shard;
        shard
            .absent
            .extend(page.absent.into_iter().map(|answer| answer.node));
        // `lost` has both gaps and damaged keys. Only the damaged keys remain to be counted.
        shard.gaps.take_from(&mut page.lost);
        shard.lost += page.lost.len() as u64;
        shard.version_floor = shard.version_floor.max(page.version_floor);
        self.progress.cursor = BASE64_STANDARD.encode(&page.next);
        self.progress.is_done = page.next.is_empty();
        if self.progress.is_done {
            self.pass_base(None).await?;
        }
        let is_due = now_ms.abs_diff(self.progress.saved_ms) >= SAVE_EVERY_MS;
        if self.progress.is_done || is_due || self.is_full() {
            // The files come first, since the progress may name only files that are durable.
            self.save_files().await?;
            self.progress.saved_ms = now_ms;
            let name = Progress::file_name(self.number);
            manifest::save(
                &self.draft.location,
                &name,
                self.progress.format(),
                &self.progress,
            )
            .await?;
        }
        Ok(())
    }

    /// Returns the shard; `None` if it is not complete.
    pub fn finish(self) -> Option<Shard> {
        self.progress.is_done.then_some(self.progress.shard)
    }

    async fn add_record(&mut self, record: Record) -> Result<()> {
        if let Some(usage) = usage(&record, self.draft.manifest.began_ms)? {
            let all = &mut self.progress.shard.usage;
            *all.entry(record.keyspace.clone()).or_default() += usage;
        }
        if lifetime(&record).is_some() {
            self.progress.shard.expiring.insert(record.keyspace.clone());
        }
        if is_stamped(&record)? {
            self.progress.shard.stamped.insert(record.keyspace.clone());
        }

        let old = match self.base {
            Some(_) => self.pass_base(Some(&file::position(&record)?)).await?,
            None => None,
        };
        // The hash is that of the encoded record. So the record is appended first, and removed
        // again if the base has the same one.
        let before = self.data.len();
        append(&record, &mut self.data);
        let hash = xxh3_128(&self.data[before..]).to_le_bytes();
        if old.is_some_and(|old| old == hash[..]) {
            self.data.truncate(before);
        } else {
            append(
                &with_state(record, Bytes::copy_from_slice(&hash)),
                &mut self.keys,
            );
        }
        Ok(())
    }

    /// Notes the keys of the base before `until`, or all the rest, as vanished. Returns the hash that
    /// the base has for `until`.
    async fn pass_base(&mut self, until: Option<&Position>) -> Result<Option<Bytes>> {
        while let Some(base) = &mut self.base
            && let Some(next) = base.peek().await?
            && until.is_none_or(|until| next <= until)
        {
            let is_reached = Some(next) == until;
            let old = base.next().await?.unwrap_or_default();
            self.progress.compared += 1;
            if is_reached {
                return Ok(Some(old.state));
            }

            let vanished = with_state(old, Bytes::new());
            append(&vanished, &mut self.data);
            append(&vanished, &mut self.keys);

            // The keys of a whole keyspace may have vanished.
            if self.is_full() {
                self.save_files().await?;
            }
        }
        Ok(None)
    }

    fn is_full(&self) -> bool {
        self.data.len() >= FILE_BYTES
    }

    async fn save_files(&mut self) -> Result<()> {
        if self.data.is_empty() {
            return Ok(());
        }
        let draft = self.draft;
        let shard = &mut self.progress.shard;
        // The first file of this command begins a new run, and later ones extend it.
        let run = shard.runs.pop_if(|run| run.name == draft.run);
        let number = run.map_or(0, |run| run.files);
        for (kind, records) in [(Kind::Data, &mut self.data), (Kind::Keys, &mut self.keys)] {
            let name = kind.name(self.number, &draft.run, number);
            let bytes = file::save(&draft.location, &draft.manifest.name, &name, records).await?;
            if Kind::counted(&draft.manifest).contains(&kind) {
                shard.stored_bytes += bytes;
            }
        }

        shard.runs.push(Run {
            name: draft.run.clone(),
            files: number + 1,
            has_keys: true,
        });
        Ok(())
    }
}

fn append(record: &Record, out: &mut Vec<u8>) {
    encode_varint(record.encoded_len() as u64, out);
    record.encode_raw(out);
}

/// Returns a record at the same position, which has only this state.
fn with_state(record: Record, state: Bytes) -> Record {
    Record {
        values: Vec::new(),
        state,
        // A version above 0 marks a linearizable key, which is part of its position.
        version: record.version.min(1),
        ..record
    }
}

/// Returns the lifetime that the record of an element notes for its key.
fn lifetime(record: &Record) -> Option<Lifetime> {
    let note = record
        .values
        .first()
        .filter(|_| record.sort.starts_with(SORT_PREFIX))?;
    lifetime_in(note.content_type.as_ref()?)
}

/// Returns whether a record is a counter with *stamps*, the notes in which its values record their
/// own lifetime. They need the latest format of backups.
fn is_stamped(record: &Record) -> Result<bool> {
    let is_element = record.sort.starts_with(SORT_PREFIX) && !record.state.is_empty();
    Ok(is_element && has_stamps(&decode_state(&record.state)?))
}

/// Returns the live data of a record at `now_ms`, or `None` if it is deleted or has expired.
pub(crate) fn usage(record: &Record, now_ms: u64) -> Result<Option<Usage>> {
    let sizes: Vec<usize> = if record.state.is_empty() {
        record
            .values
            .iter()
            .map(|value| value.value.len())
            .collect()
    } else {
        let state = hide_expired(decode_state(&record.state)?, now_ms);
        let state = lifetime(record)
            .unwrap_or_default()
            .at(now_ms)
            .hide(state)?;
        let bodies = visible_values(&state)
            .into_iter()
            .flat_map(|value| &value.body);
        bodies.map(Bytes::len).collect()
    };
    let bytes = record.key.len() + record.sort.len() + sizes.iter().sum::<usize>();
    Ok((!sizes.is_empty()).then_some(Usage {
        keys: 1,
        bytes: bytes as u64,
    }))
}
