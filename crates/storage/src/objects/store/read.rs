//! Reads of single keys, through the cache.
//!
//! A *state* is the siblings of a key with their causal context. A record is *warm* if the cache
//! has it. Its *position* is the id of this node's last write to the key.

use bytes::Bytes;

use super::ObjectStore;
use super::cache::Cached;
use crate::engine::Family;
use crate::objects::hash::StateHash;
use crate::objects::key::ObjectKey;
use crate::objects::record;
use crate::objects::value::State;
use crate::{Damage, Error, Result};

impl ObjectStore {
    /// Returns the state of `key`, or `None` if there is no record. One engine look-up; takes no
    /// lock.
    ///
    /// # Errors
    /// [`Error::Damaged`] for an unreadable record, or the engine's failure.
    pub fn get(&self, key: &ObjectKey) -> Result<Option<State>> {
        self.look_up(key)?.readable(key)
    }

    /// As [`get`](Self::get), with the hash of the state. O(size of the state).
    ///
    /// # Errors
    /// As those of [`get`](Self::get).
    pub fn get_hashed(&self, key: &ObjectKey) -> Result<Option<(State, StateHash)>> {
        let found = self.look_up(key)?;
        let hash = found.hash(key);
        Ok(found.readable(key)?.zip(hash))
    }

    /// Returns the hash of the state of `key` if its record is cached. `None` means that it is not,
    /// even if there is a record. O(1).
    #[must_use]
    pub fn warm_hash(&self, key: &ObjectKey) -> Option<StateHash> {
        let warm = key.with_encoded(|engine_key| self.cache.get(engine_key));
        warm?.map(|cached| cached.hash)
    }

    /// Returns whether the state of `key` is known to have `hash`, without asking the engine. The
    /// cache knows that of more keys than it has records. `false` proves nothing. O(1).
    #[must_use]
    pub fn has_cached_hash(&self, key: &ObjectKey, hash: StateHash) -> bool {
        key.with_encoded(|engine_key| self.cache.has_hash(engine_key, hash))
    }

    /// Reads the record of a key that is not locked.
    fn look_up(&self, key: &ObjectKey) -> Result<Stored> {
        key.with_encoded(|engine_key| {
            if let Some(warm) = self.load_warm(engine_key) {
                return Ok(warm);
            }
            if !self.cache.is_on() {
                return self.load_from_engine(key, engine_key);
            }
            // Held until the record is cached. Without the lock, a writer could replace the record
            // before it is stored there.
            let lock = self.stripes.try_lock(key.token());
            let mut stored = self.load_from_engine(key, engine_key)?;
            if lock.is_none() {
                // A writer's new state may be in the engine while the cache still has the older
                // one, which another reader has just stored. A client that has read the newer state
                // must not get the older one next.
                return Ok(self.load_warm(engine_key).unwrap_or(stored));
            }
            if let Some(record) = stored.to_cached(key) {
                stored.found = Found::Hashed(record.hash);
                self.cache.put(engine_key, Some(record));
            }
            Ok(stored)
        })
    }

    /// Reads the record of a locked key, with the hash that a change needs.
    pub(super) fn load(&self, key: &ObjectKey, engine_key: &[u8]) -> Result<Stored> {
        if let Some(warm) = self.load_warm(engine_key) {
            return Ok(warm);
        }
        let stored = self.read(key, engine_key, |bytes| {
            let (record, hash) = record::decode_hashed(key, engine_key, &bytes)?;
            Ok((record, Found::Hashed(hash)))
        })?;
        if let Some(observer) = &self.observer
            && stored.damage.is_some()
        {
            observer.damaged(key);
        }
        Ok(stored)
    }

    /// Returns `None` if the cache does not know the key.
    fn load_warm(&self, engine_key: &[u8]) -> Option<Stored> {
        let Some(cached) = self.cache.get(engine_key)? else {
            return Some(Stored::default());
        };
        let record::Record { position, state } = record::decode_trusted(&cached.record)?;
        Some(Stored {
            state,
            position,
            found: Found::Hashed(cached.hash),
            damage: None,
        })
    }

    fn load_from_engine(&self, key: &ObjectKey, engine_key: &[u8]) -> Result<Stored> {
        self.read(key, engine_key, |bytes| {
            let (record, state) = record::decode(engine_key, &bytes)?;
            let state_at = bytes.len() - state.len();
            let found = Found::Encoded {
                record: bytes,
                state_at,
            };
            Ok((record, found))
        })
    }

    /// Reads a record from the engine. A damaged one is counted.
    fn read(
        &self,
        key: &ObjectKey,
        engine_key: &[u8],
        decode: impl FnOnce(Bytes) -> Result<(record::Record, Found), Damage>,
    ) -> Result<Stored> {
        let decoded = match self.engine().get(&Family::OBJECTS, engine_key) {
            Ok(Some(bytes)) => decode(bytes),
            Ok(None) => return Ok(Stored::default()),
            Err(Error::Corrupted { .. }) => Err(Damage::Disk),
            Err(error) => return Err(error),
        };
        Ok(match decoded {
            Ok((record, found)) => Stored {
                state: record.state,
                position: record.position,
                found,
                damage: None,
            },
            Err(reason) => self.damaged(key, reason),
        })
    }

    fn damaged(&self, key: &ObjectKey, reason: Damage) -> Stored {
        // The cache must no longer confirm the hash of a record that cannot be read.
        key.with_encoded(|engine_key| self.cache.remove_fingerprint(engine_key));
        self.meters.count_damaged();
        tracing::warn!(%key, %reason, "damaged record");
        Stored {
            damage: Some(reason),
            ..Stored::default()
        }
    }
}

/// Result of reading a key's record.
#[derive(Default)]
pub(super) struct Stored {
    pub(super) state: State,
    pub(super) position: Option<record::Stamped>,
    found: Found,
    pub(super) damage: Option<Damage>,
}

/// What is known about the hash of a state.
#[derive(Default)]
enum Found {
    /// There is no readable record.
    #[default]
    Nothing,
    /// The encoded record, and the offset of the state in it.
    Encoded {
        record: Bytes,
        state_at: usize,
    },
    Hashed(StateHash),
}

impl Stored {
    /// Returns whether there is a record, readable or not.
    pub(super) fn exists(&self) -> bool {
        self.damage.is_some() || !matches!(self.found, Found::Nothing)
    }

    /// Returns the state if there is a record.
    fn readable(self, key: &ObjectKey) -> Result<Option<State>> {
        match self.damage {
            Some(reason) => Err(Error::Damaged {
                key: key.clone(),
                reason,
            }),
            None => Ok((!matches!(self.found, Found::Nothing)).then_some(self.state)),
        }
    }

    /// Returns the hash of the state. It is computed on demand, since hashing a large state costs
    /// as much as reading it, and reads need no hash.
    pub(super) fn hash(&self, key: &ObjectKey) -> Option<StateHash> {
        match &self.found {
            Found::Nothing => None,
            Found::Encoded { record, state_at } => {
                Some(StateHash::of_encoded(key, &record[*state_at..]))
            }
            Found::Hashed(hash) => Some(*hash),
        }
    }

    /// The record for the cache; `None` if it came from there, or if there is none.
    fn to_cached(&self, key: &ObjectKey) -> Option<Cached> {
        let Found::Encoded { record, .. } = &self.found else {
            return None;
        };
        Some(Cached {
            record: record.clone(),
            hash: self.hash(key)?,
        })
    }
}
