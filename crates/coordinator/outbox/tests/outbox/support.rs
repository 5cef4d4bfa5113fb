//! Outboxes to test, and views of them.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use dynamokv_outbox::{Batch, Config, Error, FileStore, MemoryStore, Order, Outbox, Store};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

/// The default wait after a first failure.
pub(crate) const BACKOFF: Duration = Duration::from_millis(200);

/// Returns a directory in memory if the system has one, where a sync takes no time.
pub(crate) fn new_directory() -> TempDir {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    directory.unwrap()
}

pub(crate) fn config(order: Order, batch_messages: usize) -> Config {
    let mut config = Config::default();
    config.order = order;
    config.batch_messages = NonZeroUsize::new(batch_messages).unwrap();
    config
}

/// An outbox in memory with the messages `1..=count` for "a". Each body is its id.
pub(crate) fn filled(config: Config, count: u64) -> Outbox<u64> {
    let outbox = Outbox::open(MemoryStore::new(), config).unwrap();
    outbox.push_all((1..=count).map(|n| ("a", n))).unwrap();
    outbox
}

pub(crate) fn on_disk<M: Serialize + DeserializeOwned>(
    directory: &Path,
) -> Result<Outbox<M, FileStore>, Error> {
    Outbox::open(FileStore::open(directory)?, Config::default())
}

pub(crate) fn ids<M>(batch: &Batch<M>) -> Vec<u64> {
    batch.messages().iter().map(|message| message.id).collect()
}

pub(crate) fn bodies<M: Clone, S: Store<M>>(outbox: &Outbox<M, S>) -> Vec<M> {
    let mut bodies = Vec::new();
    outbox
        .for_each(|_, message| bodies.push(message.body.clone()))
        .unwrap();
    bodies
}
