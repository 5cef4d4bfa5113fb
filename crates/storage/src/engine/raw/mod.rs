//! Plain ordered key-value store without versions, for a standalone node.
//!
//! It adds limits, pages and group commit to an engine. A *family* is a column family of that
//! engine.

#[cfg(test)]
mod tests;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::sync::{Durability, GroupCommit, SyncMode, SyncWait, WriteSeq};
use crate::engine::{Batch, Engine, Family};
use crate::memory_gate::{Growth, MemoryGate, OptionalGate};
use crate::name::{self, KEY_BYTES_MAX, NameKind};
use crate::{Error, Result};

/// A store of plain bytes in the families of an engine, in byte order.
///
/// ```
/// use std::sync::Arc;
/// use dynamokv_storage::{Family, MemoryEngine, RawOptions, RawStore};
///
/// let engine = Arc::new(MemoryEngine::new([Family::DEFAULT]));
/// let store = RawStore::open(engine, RawOptions::default())?;
/// for key in ["a", "b", "c"] {
///     store.put(&Family::DEFAULT, key, "value")?;
/// }
/// let page = store.scan(&Family::DEFAULT, b"a", None, 2)?;
/// assert_eq!(page.entries.len(), 2);
/// assert_eq!(page.next.as_deref(), Some(b"c".as_slice()));
/// # Ok::<(), dynamokv_storage::Error>(())
/// ```
pub struct RawStore {
    sync: GroupCommit,
    options: RawOptions,
    memory: OptionalGate,
}

/// Options of a [`RawStore`].
#[derive(Clone, Debug)]
pub struct RawOptions {
    /// What an acknowledged write survives. Default [`Durability::Sync`].
    pub durability: Durability,
    /// What runs the syncs. Default [`SyncMode::Thread`].
    pub sync_mode: SyncMode,
    /// Greatest length of a key in bytes. Default 64 KiB.
    pub key_bytes_max: usize,
    /// Greatest length of a value in bytes. Default 4 MiB.
    pub value_bytes_max: usize,
    /// Greatest number of entries in a page of a scan. Default 10,000.
    pub page_entries_max: usize,
    /// Greatest size of a page in bytes, unless its only entry is larger. Default 1 MiB.
    pub page_bytes_max: usize,
}

impl Default for RawOptions {
    fn default() -> Self {
        Self {
            durability: Durability::default(),
            sync_mode: SyncMode::default(),
            key_bytes_max: KEY_BYTES_MAX,
            value_bytes_max: 4 << 20,
            page_entries_max: 10_000,
            page_bytes_max: 1 << 20,
        }
    }
}

/// A page of [`RawStore::scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawPage {
    /// Keys with their values, ascending.
    pub entries: Vec<(Bytes, Bytes)>,
    /// The start of the next page: the first key that did not fit. `None` at the end of the range.
    pub next: Option<Bytes>,
}

impl RawStore {
    /// Opens the store over all families of `engine`.
    ///
    /// # Errors
    /// [`Error::Thread`] if the sync thread cannot be started.
    pub fn open(engine: Arc<dyn Engine>, options: RawOptions) -> Result<Self> {
        let sync = GroupCommit::new(engine, options.durability, options.sync_mode)?;
        Ok(Self {
            sync,
            options,
            memory: OptionalGate::default(),
        })
    }

    /// Makes puts of new keys ask `gate`. Only the first call has an effect.
    pub fn limit_memory(&self, gate: Arc<dyn MemoryGate>) {
        self.memory.set(gate);
    }

    /// The engine.
    #[must_use]
    pub fn engine(&self) -> &Arc<dyn Engine> {
        self.sync.engine()
    }

    /// Returns the family with this name; `default` if it is empty.
    ///
    /// # Errors
    /// [`Error::InvalidName`], or [`Error::UnknownFamily`] if the engine does not have it.
    pub fn family(&self, name: &str) -> Result<Family> {
        let name = if name.is_empty() {
            Family::DEFAULT.as_str()
        } else {
            name
        };
        name::check(NameKind::Family, name)?;
        let found = self
            .engine()
            .families()
            .into_iter()
            .find(|family| family.as_str() == name);
        match found {
            Some(family) => Ok(family),
            None => Err(Error::UnknownFamily {
                family: Family::new(name)?,
            }),
        }
    }

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// [`Error::KeyLength`], [`Error::UnknownFamily`], or the engine's failure.
    pub fn get(&self, family: &Family, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let key = key.as_ref();
        self.check_key(key)?;
        self.engine().get(family, key).map_err(|error| match error {
            Error::Corrupted { engine, reason } => Error::Corrupted {
                engine,
                reason: format!("{reason}; the value is lost until the key is put or deleted")
                    .into(),
            },
            error => error,
        })
    }

    /// Sets `key` to `value`. Visible at once; before acknowledging it, wait for
    /// [`wait_durable`](Self::wait_durable).
    ///
    /// # Errors
    /// [`Error::KeyLength`], [`Error::ValueLength`], [`Error::UnknownFamily`],
    /// [`Error::MemoryFull`], [`Error::Poisoned`], or the engine's failure.
    pub fn put(
        &self,
        family: &Family,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<WriteSeq> {
        let key = key.into();
        let value = value.into();
        self.check_key(&key)?;
        if value.len() > self.options.value_bytes_max {
            return Err(Error::ValueLength {
                bytes: value.len(),
                limit: self.options.value_bytes_max,
            });
        }
        // The memory limit refuses only new keys. So the key is looked up only if the limit is
        // reached.
        if let Err(refused) = self.memory.admit(Growth::NewKey, key.len())
            && matches!(self.engine().get(family, &key), Ok(None))
        {
            return Err(refused);
        }
        let mut batch = Batch::new();
        batch.put(family, key, value);
        self.sync.write(batch)
    }

    /// Deletes `key`. It is no error if there is none.
    ///
    /// # Errors
    /// [`Error::KeyLength`], [`Error::UnknownFamily`], [`Error::Poisoned`], or the engine's failure.
    pub fn delete(&self, family: &Family, key: impl Into<Bytes>) -> Result<WriteSeq> {
        let key = key.into();
        self.check_key(&key)?;
        let mut batch = Batch::new();
        batch.delete(family, key);
        self.sync.write(batch)
    }

    /// Returns the entries from `start` to `end`, or to the end of the family. The page has at most
    /// `limit` entries, keeps the limits in [`RawOptions`], and has at least one entry if there is
    /// any. An empty `start` is the beginning of the family. The range is empty if `end` is not
    /// greater than `start`.
    ///
    /// # Errors
    /// [`Error::KeyLength`] for a bound that is too long, [`Error::UnknownFamily`], or the engine's
    /// failure.
    pub fn scan(
        &self,
        family: &Family,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<RawPage> {
        for bound in [Some(start), end].into_iter().flatten() {
            if !bound.is_empty() {
                self.check_key(bound)?;
            }
        }

        let limit = limit.clamp(1, self.options.page_entries_max.max(1));
        let snapshot = self.engine().snapshot();
        let mut page = RawPage::default();
        let mut bytes = 0;

        for entry in snapshot.range(
            family,
            (
                Bound::Included(start),
                end.map_or(Bound::Unbounded, Bound::Excluded),
            ),
        )? {
            let (key, value) = entry?;
            bytes += key.len() + value.len();
            let full = page.entries.len() >= limit || bytes > self.options.page_bytes_max;
            if full && !page.entries.is_empty() {
                page.next = Some(key);
                break;
            }
            page.entries.push((key, value));
        }

        Ok(page)
    }

    /// Waits until the write is as durable as [`RawOptions::durability`] asks.
    pub fn wait_durable(&self, seq: WriteSeq) -> SyncWait {
        self.sync.wait_durable(seq)
    }

    /// Waits until the write is on disk, whatever the durability is.
    pub fn wait_fsync(&self, seq: WriteSeq) -> SyncWait {
        self.sync.wait_fsync(seq)
    }

    /// Makes all writes so far durable, on the caller's thread. For a clean stop.
    ///
    /// # Errors
    /// [`Error::Poisoned`] if this sync or an earlier one failed.
    pub fn sync(&self) -> Result<()> {
        self.sync.sync_now()
    }

    /// Runs a sync on the caller's thread if one is due. Returns whether there was one. For
    /// [`SyncMode::Manual`].
    pub fn run_pending_syncs(&self) -> bool {
        self.sync.run_pending()
    }

    fn check_key(&self, key: &[u8]) -> Result<()> {
        let limit = self.options.key_bytes_max;
        if (1..=limit).contains(&key.len()) {
            Ok(())
        } else {
            Err(Error::KeyLength {
                bytes: key.len(),
                limit,
            })
        }
    }
}

impl std::fmt::Debug for RawStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RawStore")
            .field("engine", &self.engine().name())
            .finish_non_exhaustive()
    }
}
