//! The engines behind one trait, each with its own defaults.

use std::ops::Bound;
use std::path::Path;

use dynamokv_storage::{Batch, Engine, Family, LogEngine, LogOptions};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What a store of values needs of an engine.
pub(crate) trait Peer: Send + Sync {
    /// One atomic batch, not synced.
    fn write(&self, items: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure>;

    /// Makes everything durable that was written before.
    fn sync(&self) -> Result<(), Failure>;

    /// The length of a value.
    fn get(&self, key: &[u8]) -> Result<usize, Failure>;

    /// The length of all values together, in the order of their keys.
    fn scan(&self) -> Result<usize, Failure>;
}

pub(crate) type Open = fn(&Path) -> Result<Box<dyn Peer>, Failure>;

pub(crate) const ALL: &[(&str, Open)] = &[
    ("log", |directory| {
        let engine = LogEngine::open(directory, Family::CLUSTER, &LogOptions::default())?;
        Ok(Box::new(Ours(engine)))
    }),
    #[cfg(feature = "rocksdb")]
    ("RocksDB", |directory| {
        use dynamokv_storage::{RocksEngine, RocksOptions};
        let engine = RocksEngine::open(directory, Family::CLUSTER, &RocksOptions::default())?;
        Ok(Box::new(Ours(engine)))
    }),
    ("fjall", |directory| Ok(Box::new(Fjall::open(directory)?))),
    ("redb", |directory| {
        Ok(Box::new(Database::create(directory.join("redb"))?))
    }),
];

struct Ours<E>(E);

impl<E: Engine> Peer for Ours<E> {
    fn write(&self, items: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        let mut batch = Batch::new();
        for (key, value) in items {
            batch.put(&Family::OBJECTS, key.clone(), value.clone());
        }
        Ok(self.0.write(batch)?)
    }

    fn sync(&self) -> Result<(), Failure> {
        Ok(self.0.sync()?)
    }

    fn get(&self, key: &[u8]) -> Result<usize, Failure> {
        let value = self.0.get(&Family::OBJECTS, key)?;
        Ok(value.map_or(0, |value| value.len()))
    }

    fn scan(&self) -> Result<usize, Failure> {
        let snapshot = self.0.snapshot();
        let entries = snapshot.range(&Family::OBJECTS, (Bound::Unbounded, Bound::Unbounded))?;
        entries.map(|entry| Ok(entry?.1.len())).sum()
    }
}

struct Fjall {
    database: fjall::Database,
    items: fjall::Keyspace,
}

impl Fjall {
    fn open(directory: &Path) -> Result<Self, Failure> {
        let database = fjall::Database::builder(directory).open()?;
        let items = database.keyspace("items", fjall::KeyspaceCreateOptions::default)?;
        Ok(Self { database, items })
    }
}

impl Peer for Fjall {
    fn write(&self, items: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        let mut batch = self.database.batch();
        for (key, value) in items {
            batch.insert(&self.items, key.as_slice(), value.as_slice());
        }
        Ok(batch.commit()?)
    }

    fn sync(&self) -> Result<(), Failure> {
        Ok(self.database.persist(fjall::PersistMode::SyncData)?)
    }

    fn get(&self, key: &[u8]) -> Result<usize, Failure> {
        Ok(self.items.get(key)?.map_or(0, |value| value.len()))
    }

    fn scan(&self) -> Result<usize, Failure> {
        self.items.iter().map(|item| Ok(item.value()?.len())).sum()
    }
}

const ITEMS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("items");

impl Peer for Database {
    fn write(&self, items: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        let mut transaction = self.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let mut table = transaction.open_table(ITEMS)?;
        for (key, value) in items {
            table.insert(key.as_slice(), value.as_slice())?;
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    fn sync(&self) -> Result<(), Failure> {
        Ok(self.begin_write()?.commit()?)
    }

    fn get(&self, key: &[u8]) -> Result<usize, Failure> {
        let table = self.begin_read()?.open_table(ITEMS)?;
        Ok(table.get(key)?.map_or(0, |value| value.value().len()))
    }

    fn scan(&self) -> Result<usize, Failure> {
        let table = self.begin_read()?.open_table(ITEMS)?;
        table.iter()?.map(|item| Ok(item?.1.value().len())).sum()
    }
}
