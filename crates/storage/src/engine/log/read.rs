//! The read path of the log engine: gets and snapshots. It also notes the values that are damaged.
//!
//! The index in memory gives the *extent* of a value: its *segment* (a file of the log), offset,
//! length and checksum. A `View` is that index with the segments, and a clone of it is a snapshot.

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;

use super::fault::Fault;
use super::index::View;
use super::segment::{self, Segment};
use super::step::Extent;
use super::{Core, NAME, descriptors, files};
use crate::engine::{Entries, Family, KeyRange, Snapshot};
use crate::{Error, Result};

/// Greatest value that `try_get` reads. Copying a longer one takes as long as a wait for the disk.
const QUICK_BYTES_MAX: u32 = 256 << 10;

/// Where a value is stored.
struct Located {
    value: Extent,
    segment: Option<Arc<Segment>>,
}

impl Located {
    /// Returns the value if it is short, intact, and in the page cache.
    fn read_cached(self) -> Option<Bytes> {
        let value = self.value;
        let segment = self.segment?;
        if !(1..=QUICK_BYTES_MAX).contains(&value.length) || segment.written() < value.end() {
            return None;
        }

        let from = value.at.offset;
        let mut found = vec![0; value.length as usize];
        let length = segment
            .file_if_open()?
            .try_read_at(&mut found, from.into())?;
        value.within(from, &found[..length])?;
        Some(found.into())
    }
}

impl Core {
    pub(super) fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let read = |at: Located| self.read(family, key, at.segment.as_ref(), at.value);
        self.locate(family, key)?.map(read).transpose()
    }

    pub(super) fn try_get(&self, family: &Family, key: &[u8]) -> Poll<Result<Option<Bytes>>> {
        match self.locate(family, key)?.map(Located::read_cached) {
            Some(None) => Poll::Pending,
            found => Poll::Ready(Ok(found.flatten())),
        }
    }

    fn locate(&self, family: &Family, key: &[u8]) -> Result<Option<Located>> {
        let view = &self.index.read().view;
        Ok(view.tables.table(family)?.get(key).map(|&value| Located {
            value,
            segment: view.segments.get(&value.at.segment).cloned(),
        }))
    }

    fn read(
        &self,
        family: &Family,
        key: &[u8],
        segment: Option<&Arc<Segment>>,
        value: Extent,
    ) -> Result<Bytes> {
        let read = segment.map_or(Err(Fault::Missing), |segment| self.fetch(segment, value));
        read.map_err(|fault| self.damaged(family, key, value, &fault))
    }

    /// Reads a value from its file, or from the records that are not in a file yet.
    pub(super) fn fetch(&self, segment: &Arc<Segment>, value: Extent) -> Result<Bytes, Fault> {
        // A value that is recorded as lost has no bytes either.
        if value.length == 0 {
            return value
                .lost_in()
                .map_or(Ok(Bytes::new()), |_| Err(Fault::Lost));
        }
        if segment.written() < value.end()
            && let Some(found) = self.head.lock().find(value)
        {
            return Ok(found);
        }
        let from = value.at.offset;
        let length = value.length as usize;
        let read = || files::read(segment.file()?.as_ref(), from.into(), length);
        // One failure can pass, and must not cost a good copy. A sector that stays unreadable counts
        // as damaged.
        match files::if_found(read().or_else(|_| read()).or_else(|_| read())) {
            Ok(Some(found)) if value.within(from, &found).is_some() => Ok(found.into()),
            Ok(Some(found)) if found.len() < length => Err(Fault::CutShort),
            Ok(Some(_)) => Err(Fault::Changed),
            Ok(None) => Err(Fault::Missing),
            Err(error) => Err(Fault::Unreadable(error)),
        }
    }

    /// Notes why a value cannot be read, and returns the error for its reader.
    pub(super) fn damaged(&self, family: &Family, key: &[u8], value: Extent, why: &Fault) -> Error {
        // A lack of file descriptors says nothing about the value.
        if let Fault::Unreadable(error) = why
            && descriptors::is_exhausted(error)
        {
            return self.failed(error);
        }
        if value.lost_in().is_none() {
            let loss = (self.index.write()).note_damage(family.as_str(), key, value, why);
            if let Some(damage) = loss {
                tracing::warn!(%family, %damage, "value not readable");
            }
        }
        let file = segment::log_name(value.lost_in().unwrap_or(value.at.segment));
        self.corrupted(&file, &why.reason(value))
    }

    pub(super) fn corrupted(&self, file: &str, reason: &str) -> Error {
        Error::Corrupted {
            engine: NAME,
            reason: format!("{} {reason}", self.path.join(file).display()).into(),
        }
    }
}

pub(super) struct LogSnapshot<'a> {
    core: &'a Core,
    pub(super) view: View,
}

impl<'a> LogSnapshot<'a> {
    pub(super) fn of(core: &'a Core) -> Self {
        let view = core.index.read().view.clone();
        Self { core, view }
    }

    pub(super) fn read(&self, family: &Family, key: &[u8], value: Extent) -> Result<Bytes> {
        let segment = self.view.segments.get(&value.at.segment);
        self.core.read(family, key, segment, value)
    }

    fn entries<'s>(
        &'s self,
        family: &Family,
        extents: impl Iterator<Item = (Bytes, &'s Extent)> + 's,
    ) -> Entries<'s> {
        let family = family.clone();
        Box::new(extents.map(move |(key, value)| {
            let value = self.read(&family, &key, *value)?;
            Ok((key, value))
        }))
    }
}

impl Snapshot for LogSnapshot<'_> {
    fn get(&self, family: &Family, key: &[u8]) -> Result<Option<Bytes>> {
        let value = self.view.tables.table(family)?.get(key);
        let read = value.map(|value| self.read(family, key, *value));
        read.transpose()
    }

    fn range(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        Ok(self.entries(family, self.view.tables.table(family)?.range(range)))
    }

    fn range_reversed(&self, family: &Family, range: KeyRange<'_>) -> Result<Entries<'_>> {
        let extents = self.view.tables.table(family)?.range(range);
        Ok(self.entries(family, extents.rev()))
    }
}
