//! Keeps a replica's values in a storage engine, for the generic coordinator in `replication`. A
//! write reads the stored value, merges the new one into it, and stores the result. The parent
//! module describes the format.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

use dynamokv_replication::outbox::encoding::{decode, encode};
use dynamokv_replication::{Found, Key, Listing, Merge, Read, Store, StoreError};
use dynamokv_storage::{Batch, Family};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::{Disk, RING};

const PAGE_BYTES: usize = 256 << 10;

/// A [`Store`] with a [`Listing`] in an engine. Merges that overlap share a sync.
pub struct ValueStore<K, V> {
    disk: Arc<Disk>,
    /// Merges take turns, so that none undoes another.
    writing: Arc<Mutex<()>>,
    /// Syncs take turns, so that merges wait as tasks and not as threads.
    syncing: Arc<Mutex<()>>,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> ValueStore<K, V> {
    pub(super) fn new(disk: Arc<Disk>) -> Self {
        Self {
            disk,
            writing: Arc::default(),
            syncing: Arc::default(),
            types: PhantomData,
        }
    }

    /// Makes a batch while no other one is made, and completes when it is durable.
    async fn commit(
        &self,
        make: impl FnOnce(&Disk) -> Result<Batch, StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let write = |disk: &Disk| disk.write(make(disk)?);
        let number = self.in_turn(&self.writing, write).await?;
        self.in_turn(&self.syncing, move |disk| disk.sync(number))
            .await
    }

    /// Runs `work` on a blocking thread, while it holds the lock `turns`.
    async fn in_turn<R: Send + 'static>(
        &self,
        turns: &Arc<Mutex<()>>,
        work: impl FnOnce(&Disk) -> Result<R, StoreError> + Send + 'static,
    ) -> Result<R, StoreError> {
        // The thread holds the turn, since it goes on if the future is dropped.
        let turn = Arc::clone(turns).lock_owned().await;
        let disk = Arc::clone(&self.disk);
        let done = spawn_blocking(move || {
            let _turn = turn;
            work(&disk)
        });
        done.await?
    }
}

impl<K, V> Store for ValueStore<K, V>
where
    K: Key + Serialize + DeserializeOwned,
    V: Merge + Serialize + DeserializeOwned,
{
    type Key = K;
    type Value = V;

    fn get(&self, reads: &[Read<&K>]) -> impl Iterator<Item = Result<Found<V>, StoreError>> {
        reads
            .iter()
            .map(|read| Ok(stored(&self.disk, &encode(read.key)?)?.into()))
    }

    async fn merge(&self, changes: Vec<(K, V)>) -> Result<(), StoreError> {
        self.commit(|disk| merged(disk, changes)).await
    }
}

impl<K, V> Listing for ValueStore<K, V>
where
    K: Key + Serialize + DeserializeOwned,
    V: Merge + Serialize + DeserializeOwned,
{
    async fn list(&self, after: Option<K>) -> Result<Vec<(K, V)>, StoreError> {
        let after = after.as_ref().map(encode).transpose()?;
        let disk = Arc::clone(&self.disk);
        spawn_blocking(move || page(&disk, after.as_deref())).await?
    }

    async fn load_ring(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.disk.engine.get(&Family::META, RING)?.map(Vec::from))
    }

    async fn save_ring(&self, record: Vec<u8>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(&Family::META, RING, record);
        self.commit(|_| Ok(batch)).await
    }
}

fn stored<V: DeserializeOwned>(disk: &Disk, key: &[u8]) -> Result<Option<V>, StoreError> {
    let bytes = disk.engine.get(&Family::DEFAULT, key)?;
    bytes.map(|bytes| decode(&bytes)).transpose()
}

/// Returns the batch that merges `changes` into the stored values.
fn merged<K, V>(disk: &Disk, changes: Vec<(K, V)>) -> Result<Batch, StoreError>
where
    K: Serialize + DeserializeOwned,
    V: Merge + Serialize + DeserializeOwned,
{
    let mut by_key = BTreeMap::<Vec<u8>, V>::new();
    for (key, value) in changes {
        let entry = by_key.entry(encode(&key)?);
        entry.and_modify(|all| all.merge(&value)).or_insert(value);
    }

    let mut batch = Batch::new();
    for (key, mut value) in by_key {
        if let Some(own) = stored(disk, &key)? {
            value.merge(&own);
            if value.is_same(&own) {
                continue;
            }
        }
        batch.put(&Family::DEFAULT, key, encode(&value)?);
    }
    Ok(batch)
}

fn page<K: DeserializeOwned, V: DeserializeOwned>(
    disk: &Disk,
    after: Option<&[u8]>,
) -> Result<Vec<(K, V)>, StoreError> {
    let start = after.map_or(Bound::Unbounded, Bound::Excluded);
    let snapshot = disk.engine.snapshot();

    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in snapshot.range(&Family::DEFAULT, (start, Bound::Unbounded))? {
        let (key, value) = entry?;
        entries.push((decode(&key)?, decode(&value)?));

        bytes += key.len() + value.len();
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(entries)
}
