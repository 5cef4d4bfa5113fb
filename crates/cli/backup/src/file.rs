//! The files that hold the records of a backup: their names, their bytes, and the order of their
//! records.
//!
//! A file is a Zstandard frame and a checksum. The frame has a line that names the backup and the
//! file, and then length-delimited records. A *shard* is one of 16 equal parts of the ring, and a
//! *run* is what one start of the command has written for a shard.
//!
//! A file is packed and unpacked on the caller's thread, in about 20 ms. On a thread for blocking work
//! its buffers could pile up: some allocators are late to reuse what another thread has freed.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use dynamokv_proto::pb::Record;
use dynamokv_storage::ObjectKey;
use prost::Message;
use xxhash_rust::xxh3::xxh3_128;

use crate::{Error, Location, Manifest, Result, Shard};

/// What a file has of its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The whole records.
    Data,
    /// Only the keys, each with a hash of its record. A differential backup compares against these.
    Keys,
}

impl Kind {
    pub(crate) const ALL: &[Self] = &[Self::Data, Self::Keys];

    /// Returns the kinds of files whose sizes `Shard::stored_bytes` sums. Earlier releases check
    /// that sum too, so it leaves out the keys files of a differential backup.
    pub(crate) fn counted(manifest: &Manifest) -> &'static [Self] {
        match manifest.base {
            Some(_) => &[Self::Data],
            None => Self::ALL,
        }
    }

    pub(crate) fn name(self, shard: u32, run: &str, number: u32) -> String {
        let kind = match self {
            Self::Data => "data",
            Self::Keys => "keys",
        };
        format!("{shard:02}-{run}-{number:05}.{kind}.zst")
    }

    /// Returns the names of the files of a shard, in order.
    pub(crate) fn names(self, manifest: &Manifest, shard: u32) -> VecDeque<String> {
        let runs = manifest.shards.get(shard as usize).into_iter();
        let runs = runs.flat_map(|Shard { runs, .. }| runs);
        let runs = runs.filter(|run| run.has_keys || Self::counted(manifest).contains(&self));
        runs.flat_map(|run| (0..run.files).map(move |number| self.name(shard, &run.name, number)))
            .collect()
    }
}

/// The position of a record in its shard: ordinary keys come before linearizable ones.
pub(crate) type Position = (bool, ObjectKey);

pub(crate) fn position(record: &Record) -> Result<Position> {
    let key = ObjectKey::new(&record.keyspace, record.key.clone())?;
    let key = match record.sort.is_empty() {
        true => key,
        false => key.with_sort(record.sort.clone())?,
    };
    // Only a linearizable key has a version above 0.
    Ok((record.version > 0, key))
}

/// The header of a skippable Zstandard frame of 16 bytes. The checksum is its content, so the file
/// remains valid Zstandard.
const TRAILER: [u8; 8] = [0x50, 0x2a, 0x4d, 0x18, 16, 0, 0, 0];
/// The compression level. Higher levels gain little, and take twice the time.
const LEVEL: i32 = 1;
/// Limit of a decompressed file: far above any record, and below what would exhaust the memory.
const CONTENT_BYTES_MAX: u64 = 1 << 30;

/// Returns the line that begins a file's content. It reveals a file that was renamed, or copied
/// from another backup.
fn first_line(backup: &str, name: &str) -> String {
    format!("dynamokv backup 1 {backup}/{name}\n")
}

/// Writes a file of records that each follow their length. Returns its size, and empties the buffer.
pub(crate) async fn save(
    location: &Location,
    backup: &str,
    name: &str,
    records: &mut Vec<u8>,
) -> Result<u64> {
    records.splice(..0, first_line(backup, name).into_bytes());
    let compressed = zstd::bulk::compress(records, LEVEL);
    let mut bytes = compressed.map_err(|error| Error::Record(error.to_string()))?;
    records.clear();
    let checksum = xxh3_128(&bytes).to_le_bytes();
    bytes.extend(TRAILER.into_iter().chain(checksum));
    let size = bytes.len() as u64;
    location.put(name, bytes.into()).await.map(|()| size)
}

/// Checks a file, and returns its records.
pub(crate) async fn load(location: &Location, backup: &str, name: &str) -> Result<Bytes> {
    let bytes = location.get(name).await?;
    let bytes = bytes.ok_or_else(|| location.damaged(name, "is missing"))?;
    unpack(&bytes, &first_line(backup, name)).map_err(|reason| location.damaged(name, reason))
}

fn unpack(bytes: &[u8], line: &str) -> Result<Bytes, String> {
    let parts = bytes.split_last_chunk().and_then(|(rest, checksum)| {
        Some((rest.strip_suffix(&TRAILER)?, u128::from_le_bytes(*checksum)))
    });
    let (frame, checksum) = parts.ok_or("is cut or damaged: its checksum is missing")?;
    if xxh3_128(frame) != checksum {
        return Err("is damaged: its checksum differs".to_owned());
    }
    let size = zstd::zstd_safe::get_frame_content_size(frame)
        .ok()
        .flatten();
    let size = size.filter(|size| *size <= CONTENT_BYTES_MAX);
    let content = zstd::bulk::decompress(frame, size.unwrap_or(0) as usize);
    let mut content = Bytes::from(content.map_err(|error| format!("is damaged: {error}"))?);
    if !content.starts_with(line.as_bytes()) {
        let found = content
            .split(|byte| *byte == b'\n')
            .next()
            .unwrap_or_default();
        let found = String::from_utf8_lossy(&found[..found.len().min(200)]);
        return Err(format!(
            "is from another location: it begins with {found:?}"
        ));
    }
    content.advance(line.len());
    Ok(content)
}

/// Reads the files of one shard, one at a time.
#[derive(Debug)]
pub(crate) struct Files {
    location: Location,
    backup: String,
    names: VecDeque<String>,
    /// The name of the file that is being read.
    name: String,
    /// The part of that file that is not decoded yet.
    rest: Bytes,
    next: Option<(Position, Record)>,
    /// Whether a file of data that cannot be read is replaced by that of its keys, or skipped.
    pub(crate) salvages: bool,
    /// Whether the present file is such a replacement.
    pub(crate) lacks_values: bool,
    /// Whether a file was skipped before the next record.
    pub(crate) follows_gap: bool,
    /// Why the skipped files cannot be read.
    pub(crate) gaps: Vec<Error>,
}

impl Files {
    pub(crate) fn new(location: &Location, manifest: &Manifest, shard: u32, kind: Kind) -> Self {
        Self {
            location: location.clone(),
            backup: manifest.name.clone(),
            names: kind.names(manifest, shard),
            name: String::new(),
            rest: Bytes::new(),
            next: None,
            salvages: false,
            lacks_values: false,
            follows_gap: false,
            gaps: Vec::new(),
        }
    }

    /// Returns the position of the next record; `None` at the end.
    pub(crate) async fn peek(&mut self) -> Result<Option<&Position>> {
        while self.next.is_none() {
            if !self.rest.is_empty() {
                let damaged = |reason| {
                    self.location
                        .damaged(&self.name, format!("is damaged: {reason}"))
                };
                // A copy, since a part would keep the whole file in memory.
                let mut rest = &self.rest[..];
                let record = Record::decode_length_delimited(&mut rest);
                self.rest.advance(self.rest.len() - rest.len());
                let record = record.map_err(|error| damaged(error.to_string()))?;
                let position = position(&record).map_err(|error| damaged(error.to_string()))?;
                self.next = Some((position, record));
            } else if let Some(name) = self.names.pop_front() {
                // The last file is released before the next one is read.
                self.rest = Bytes::new();
                self.rest = self.load(&name).await?;
                self.name = name;
            } else {
                break;
            }
        }
        Ok(self.next.as_ref().map(|(position, _)| position))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Record>> {
        self.peek().await?;
        self.follows_gap = false;
        Ok(self.next.take().map(|(_, record)| record))
    }

    /// Loads a file. With `salvages`, an unreadable one gives way to its keys file, which at least
    /// tells which keys are lost.
    async fn load(&mut self, name: &str) -> Result<Bytes> {
        let loaded = load(&self.location, &self.backup, name).await;
        self.lacks_values = loaded.is_err();
        let error = match loaded {
            Err(error) if self.salvages => error,
            loaded => return loaded,
        };

        let keys = load(
            &self.location,
            &self.backup,
            &name.replace(".data.", ".keys."),
        )
        .await;
        if keys.is_err() {
            self.follows_gap = true;
            self.gaps.push(error);
        }
        Ok(keys.unwrap_or_default())
    }
}
