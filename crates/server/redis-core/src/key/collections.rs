//! Gives commands the *collection* of a key: its hash, set, sorted set or list. A key that does not
//! exist has an empty one.
//!
//! The stored bytes, the *body*, are decoded on first use, unless the store has passed in a
//! *shared* collection that is decoded already. The work of each step is *charged* to the key's
//! `meter`, in estimated nanoseconds.

use std::any::Any;

use bytes::Bytes;

use super::{Changed, Key};
use crate::value::{Decode, Record, Scan, Value};
use crate::{Reply, cost, errors};

impl Key {
    /// Returns the collection.
    pub(crate) fn read<T: Decode>(&mut self) -> Result<&T, Reply> {
        if self.open_shared::<T>()? {
            let shared = self.shared.as_ref().and_then(|shared| shared.get());
            return shared.ok_or(errors::WRONG_TYPE);
        }
        Ok(self.open::<T>()?)
    }

    /// Returns the collection, and counts the work of finding this many members in it.
    pub(crate) fn search<T: Decode>(&mut self, members: usize) -> Result<&T, Reply> {
        let len = self.read::<T>()?.len();
        self.meter.charge(cost::of_searches(members, len))?;
        self.read()
    }

    /// Returns how many of `count` elements the collection has. Fails unless the allowance has room
    /// for `width` replies for each.
    pub(crate) fn expect_elements<T: Decode>(
        &mut self,
        count: usize,
        width: usize,
    ) -> Result<usize, Reply> {
        let count = self.read::<T>()?.len().min(count);
        self.expect_replies(count * width)?;
        Ok(count)
    }

    /// Returns the collection for a change that leaves it with an element. The change adds `added`
    /// bytes to the encoding, and removes `freed` bytes.
    pub(crate) fn change<T: Decode>(
        &mut self,
        added: usize,
        freed: usize,
    ) -> Result<&mut T, Reply> {
        let size = self.read::<T>()?.size();
        // Only growth is checked, so a value above the limit can still shrink.
        if added > freed {
            self.require_room(T::KIND, size.saturating_add(added - freed))?;
        }
        self.changed = Changed::Value;
        self.open()
    }

    /// Removes elements, and deletes the key with its last one.
    pub(crate) fn shrink<T: Decode, R>(
        &mut self,
        remove: impl FnOnce(&mut T) -> R,
    ) -> Result<R, Reply> {
        let collection = self.open::<T>()?;
        let before = collection.len();
        let result = remove(collection);
        match collection.len() {
            after if after == before => {}
            0 => self.delete(),
            _ => self.changed = Changed::Value,
        }
        Ok(result)
    }

    /// Removes elements, and replies with their number.
    pub(crate) fn remove<T: Decode>(
        &mut self,
        remove: impl FnOnce(&mut T),
    ) -> Result<Reply, Reply> {
        self.shrink(|collection: &mut T| {
            let before = collection.len();
            remove(collection);
            Reply::count(before - collection.len())
        })
    }

    /// Passes over the first `limit` records (fields, members or items) of a body, and lets
    /// `choose` pick those to decode. See [`Scan::of`].
    pub(super) fn scan<T: Decode>(
        &mut self,
        body: &[u8],
        limit: usize,
        record_work: u64,
        choose: impl FnMut(Record) -> bool,
    ) -> Result<Scan, Reply> {
        let scan = Scan::of::<T>(body, limit, record_work, &mut self.meter, choose)?;
        scan.ok_or_else(|| self.refuse(errors::undecodable(T::KIND)))
    }

    /// Returns the collection of the records that a scan of this body has chosen.
    pub(super) fn decode<T: Decode>(&mut self, body: Bytes, scan: Scan) -> Result<T, Reply> {
        T::decode(body, scan.chosen).ok_or_else(|| self.refuse(errors::undecodable(T::KIND)))
    }

    pub(super) fn decode_all<T: Decode>(&mut self, body: Bytes) -> Result<T, Reply> {
        self.meter.charge(cost::of_bytes(body.len()))?;
        // The work of decoding a record includes that of passing it.
        let all = self.scan::<T>(&body, usize::MAX, 0, |_| true)?;
        self.decode(body, all)
    }

    /// Returns the collection, which it decodes on first use.
    fn open<T: Decode>(&mut self) -> Result<&mut T, Reply> {
        // Other requests read the shared collection, so a change works on a clone.
        if self.open_shared::<T>()? {
            let collection = self.read::<T>()?.clone();
            self.meter.charge(collection.passing_work())?;
            self.value = Value::decoded(collection);
        }

        match (self.kind(), &self.value) {
            (None, _) => self.value = Value::decoded(T::default()),
            (Some(kind), Value::Encoded(body, _)) if kind == T::KIND => {
                self.value = Value::decoded(self.decode_all::<T>(body.clone())?);
            }
            _ => {}
        }
        let Value::Decoded { collection, .. } = &mut self.value else {
            return Err(errors::WRONG_TYPE);
        };
        let collection: &mut dyn Any = &mut **collection;
        collection.downcast_mut().ok_or(errors::WRONG_TYPE)
    }
}
