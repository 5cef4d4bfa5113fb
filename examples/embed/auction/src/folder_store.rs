//! A store with one file for each lot.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use dynamokv_replication::{Found, Listing, Merge, Read, Store, StoreError};

use crate::Bid;

/// The file with the record of the ring.
const RING: &str = "ring";
const PAGE_LOTS: usize = 1_000;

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
        let bytes = self.read(&lot.to_string())?;
        Ok(bytes
            .map(|bytes| serde_json::from_slice(&bytes))
            .transpose()?)
    }

    fn write(&self, changes: Vec<(u64, Bid)>) -> Result<(), StoreError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        for (lot, mut bid) in changes {
            self.load(lot)?.iter().for_each(|own| bid.merge(own));
            self.replace(&lot.to_string(), &serde_json::to_vec(&bid)?)?;
        }
        Ok(())
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        match fs::read(self.folder.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(bytes?)),
        }
    }

    /// Replaces a file atomically and durably.
    fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let draft = self.folder.join(format!("draft-{name}"));
        let mut file = File::create(&draft)?;
        file.write_all(bytes)?;
        file.sync_all()?;

        fs::rename(&draft, self.folder.join(name))?;
        Ok(File::open(&self.folder)?.sync_all()?)
    }
}

impl Listing for FolderStore {
    async fn list(&self, after: Option<u64>) -> Result<Vec<(u64, Bid)>, StoreError> {
        let mut lots = BTreeSet::new();
        for file in fs::read_dir(&self.folder)? {
            let lot = file?.file_name().to_string_lossy().parse::<u64>().ok();
            lots.extend(lot.filter(|_| lot > after));
        }

        let mut page = Vec::new();
        for lot in lots.into_iter().take(PAGE_LOTS) {
            page.extend(self.load(lot)?.map(|bid| (lot, bid)));
        }
        Ok(page)
    }

    async fn load_ring(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.read(RING)
    }

    async fn save_ring(&self, record: Vec<u8>) -> Result<(), StoreError> {
        self.replace(RING, &record)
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
