//! Keeps a node's hints in a storage engine. It implements the `Store` of an outbox, the queue that
//! delivers them: a message is a hint, and its receiver the node that has missed the write. The
//! parent module describes the format.

use std::sync::Arc;

use dynamokv_replication::StoreError;
use dynamokv_replication::outbox::encoding::{decode, encode};
use dynamokv_replication::outbox::{Error, Message, Store};
use dynamokv_storage::engine::EVERYTHING;
use dynamokv_storage::{Batch, Family};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Disk;

/// The key of the greatest id so far, which must outlast its hint so that no id is used twice.
const LAST_ID: &[u8] = b"replication/last-hint";

/// The [`Store`] of an outbox in an engine.
pub struct HintStore {
    disk: Arc<Disk>,
}

impl HintStore {
    pub(super) fn new(disk: Arc<Disk>) -> Self {
        Self { disk }
    }

    fn visit_all(&self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, StoreError> {
        let snapshot = self.disk.engine.snapshot();
        let saved = snapshot.get(&Family::META, LAST_ID)?;
        let mut last_id: u64 = saved.map_or(Ok(0), |bytes| decode(&bytes))?;

        for entry in snapshot.range(&Family::HINTS, EVERYTHING)? {
            let (key, _) = entry?;
            let (id, receiver) = key.split_first_chunk().ok_or("a hint has no id")?;
            let id = u64::from_be_bytes(*id);
            visit(str::from_utf8(receiver)?, id);

            // Damage may have taken the saved id, and left the hint.
            last_id = last_id.max(id);
        }
        Ok(last_id)
    }
}

impl<M: Serialize + DeserializeOwned> Store<M> for HintStore {
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error> {
        self.visit_all(visit).map_err(Error::store)
    }

    fn append(&mut self, messages: Vec<(String, Message<M>)>) -> Result<(), Error> {
        let mut batch = Batch::new();
        for (receiver, message) in &messages {
            batch.put(
                &Family::HINTS,
                key(receiver, message.id),
                encode(&message.body)?,
            );
        }
        if let Some((_, last)) = messages.last() {
            batch.put(&Family::META, LAST_ID, encode(&last.id)?);
        }

        self.disk.commit(batch).map_err(Error::store)
    }

    fn read(
        &mut self,
        receiver: &str,
        ids: &[u64],
        bytes_max: usize,
    ) -> Result<Vec<Message<M>>, Error> {
        let mut messages = Vec::new();
        let mut bytes = 0;

        for &id in ids {
            let stored = self.disk.engine.get(&Family::HINTS, &key(receiver, id));
            let stored = stored.map_err(Error::store)?.unwrap_or_default();
            match decode(&stored) {
                Ok(body) => messages.push(Message::new(id, body)),
                // The next read begins here, and reports the error.
                Err(_) if !messages.is_empty() => break,
                Err(cause) => return Err(Error::undecodable(receiver, id, cause)),
            }

            bytes += stored.len();
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(messages)
    }

    fn remove(&mut self, receiver: &str, ids: &[u64]) -> Result<(), Error> {
        let mut batch = Batch::new();
        for &id in ids {
            batch.delete(&Family::HINTS, key(receiver, id));
        }
        self.disk.commit(batch).map_err(Error::store)
    }
}

fn key(receiver: &str, id: u64) -> Vec<u8> {
    [&id.to_be_bytes(), receiver.as_bytes()].concat()
}
