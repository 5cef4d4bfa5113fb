//! The trait [`Store`], by which an outbox saves, reads and removes its messages.

use crate::Error;

/// A message and its id.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message<M> {
    /// The id. Ids begin at 1, grow with each push over all receivers, and are never used twice.
    pub id: u64,
    /// The value that was pushed.
    pub body: M,
}

impl<M> Message<M> {
    /// Creates a message, as a store does when it reads one.
    pub fn new(id: u64, body: M) -> Self {
        Self { id, body }
    }
}

/// Storage of messages by id. Order, limits and retries are the work of the outbox.
///
/// One outbox owns the store, and makes one call at a time. [`check_store`] tests an
/// implementation.
///
/// [`check_store`]: crate::testing::check_store
pub trait Store<M>: Send {
    /// Calls `visit` with receiver and id of each stored message, in any order. Returns the
    /// greatest id that was ever appended, even if it was removed since, or 0.
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error>;

    /// Stores messages with their receivers, all or none. They are durable on success. Their ids
    /// ascend and exceed all earlier ones.
    fn append(&mut self, messages: Vec<(String, Message<M>)>) -> Result<(), Error>;

    /// Returns the messages with these `ids`, which ascend and are stored for `receiver`.
    ///
    /// It may stop after any message, and should once it has read `bytes_max` bytes. It stops
    /// before a message that it cannot decode; if that is the first, it fails with
    /// [`Error::undecodable`].
    fn read(
        &mut self,
        receiver: &str,
        ids: &[u64],
        bytes_max: usize,
    ) -> Result<Vec<Message<M>>, Error>;

    /// Deletes the messages of `receiver` with these `ids`, durably and without decoding them. An
    /// id that is not stored is ignored.
    fn remove(&mut self, receiver: &str, ids: &[u64]) -> Result<(), Error>;
}

impl<M, S: Store<M> + ?Sized> Store<M> for Box<S> {
    fn load(&mut self, visit: &mut dyn FnMut(&str, u64)) -> Result<u64, Error> {
        (**self).load(visit)
    }

    fn append(&mut self, messages: Vec<(String, Message<M>)>) -> Result<(), Error> {
        (**self).append(messages)
    }

    fn read(
        &mut self,
        receiver: &str,
        ids: &[u64],
        bytes_max: usize,
    ) -> Result<Vec<Message<M>>, Error> {
        (**self).read(receiver, ids, bytes_max)
    }

    fn remove(&mut self, receiver: &str, ids: &[u64]) -> Result<(), Error> {
        (**self).remove(receiver, ids)
    }
}
