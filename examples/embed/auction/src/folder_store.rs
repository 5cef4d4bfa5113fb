//! A store with one file for each lot.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use dynamokv_replication::{Found, Merge, Read, Store, StoreError};

use crate::Bid;

#[derive(Clone)]
pub struct FolderStore {
    folder: PathBuf,
    /// Held from the read of a bid to its write, so that no merge undoes another.
    writing: Arc<Mutex<()>>,
}

impl FolderStore {
    pub fn open(folder: PathBuf) -> Result<Self, StoreError> {
        fs::create_dir_all(&folder)?;
        let writing = Arc::default();
        Ok(Self { folder, writing })
    }

    pub fn load(&self, lot: u64) -> Result<Option<Bid>, StoreError> {
        match fs::read(self.folder.join(lot.to_string())) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        }
    }

    fn write(&self, changes: Vec<(u64, Bid)>) -> Result<(), StoreError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let draft = self.folder.join("draft");
        for (lot, mut bid) in changes {
            self.load(lot)?.iter().for_each(|own| bid.merge(own));
            let mut file = File::create(&draft)?;
            file.write_all(&serde_json::to_vec(&bid)?)?;
            file.sync_all()?;
            fs::rename(&draft, self.folder.join(lot.to_string()))?;
        }
        Ok(File::open(&self.folder)?.sync_all()?)
    }
}

impl Store for FolderStore {
    type Key = u64;
    type Value = Bid;

    fn get(&self, reads: &[Read<&u64>]) -> impl Iterator<Item = Result<Found<Bid>, StoreError>> {
        reads.iter().map(|read| Ok(self.load(*read.key)?.into()))
    }

    async fn merge(&self, changes: Vec<(u64, Bid)>) -> Result<(), StoreError> {
        let store = self.clone();
        tokio::task::spawn_blocking(move || store.write(changes)).await?
    }
}
