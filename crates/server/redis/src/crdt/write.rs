//! The Redis commands that change counters, members of sets and fields of hashes, in a keyspace
//! with siblings. A command with many arguments becomes several requests, and is not atomic.

use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_api::crdt::{Action, Entry, Kind};
use dynamokv_redis_core::Reply;

use super::{CrdtCommand, batches};
use crate::fault::Fault;

impl CrdtCommand<'_> {
    /// Adds to the field `name`, or to the counter if that is empty, and replies with the new
    /// number.
    pub(super) async fn add(&mut self, name: Bytes, amount: i64) -> Result<Reply, Fault> {
        let added = self.send(Action::Add { name, amount }).await?;
        let number = added.elements.first().and_then(|element| element.number);
        Ok(Reply::Integer(number.ok_or_else(Failure::mismatch)?))
    }

    /// Adds members, or sets fields that are each followed by their value.
    pub(super) async fn put(&mut self, words: &[Bytes]) -> Result<Reply, Fault> {
        // The number of words for each member or field.
        let width = if self.kind == Kind::Map { 2 } else { 1 };
        let values = words.chunks(width).filter_map(|words| words.get(1));
        // All values are checked first, so that none is written if one is too long.
        self.keyspace.check_values(values)?;

        let entry = |words: &[Bytes]| {
            Entry::field(words[0].clone(), words.get(1).cloned().unwrap_or_default())
        };
        let mut count = 0;
        for batch in batches(words, width) {
            let entries = batch.chunks(width).map(entry).collect();
            count += self.send(Action::Put { entries, ttl: None }).await?.count;
        }
        Ok(Reply::Integer(count as i64))
    }

    pub(super) async fn remove(&mut self, names: &[Bytes]) -> Result<Reply, Fault> {
        let mut count = 0;
        for batch in batches(names, 1) {
            count += self.send(Action::Remove(batch.to_vec())).await?.count;
        }
        Ok(Reply::Integer(count as i64))
    }
}
