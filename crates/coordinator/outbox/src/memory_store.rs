//! The default store of an outbox, which keeps the messages in memory and so is not durable.

use std::collections::BTreeMap;

use crate::{Error, Message, Store};

/// A store whose messages end with the process. It clones them into batches.
#[derive(Debug, Clone)]
pub struct MemoryStore<M> {
    messages: BTreeMap<u64, (String, M)>,
    last_id: u64,
}

impl<M> MemoryStore<M> {
    /// Creates an empty store.
    pub fn new() -> Self {
        Self {
            messages: BTreeMap::new(),
            last_id: 0,
        }
    }
}

impl<M> Default for MemoryStore<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: Clone + Send> Store<M> for MemoryStore<M> {
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error> {
        for (id, (receiver, _)) in &self.messages {
            visit(receiver, *id);
        }
        Ok(self.last_id)
    }

    fn append(&mut self, messages: Vec<(String, Message<M>)>) -> Result<(), Error> {
        for (receiver, Message { id, body }) in messages {
            self.messages.insert(id, (receiver, body));
            self.last_id = id;
        }
        Ok(())
    }

    fn read(&mut self, _: &str, ids: &[u64], _: usize) -> Result<Vec<Message<M>>, Error> {
        let read = |&id| match self.messages.get(&id) {
            Some((_, body)) => Ok(Message::new(id, body.clone())),
            None => Err(Error::missing(id)),
        };
        ids.iter().map(read).collect()
    }

    fn remove(&mut self, _: &str, ids: &[u64]) -> Result<(), Error> {
        for id in ids {
            self.messages.remove(id);
        }
        Ok(())
    }
}
