//! The Redis commands on a key of any type, such as `TYPE` and `DEL`, in a keyspace with siblings.
//! A *plain* value, which clients of other protocols write, is a string unless a counter, set or
//! map hides it.

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, Elements, Kind};
use dynamokv_api::{DeleteKey, Deleted, Get, NodeId, Reason, Values};
use dynamokv_redis_core::Reply;

use super::CrdtCommand;
use crate::fault::Fault;
use crate::keyspace::Keyspace;

impl Keyspace<'_> {
    /// Returns the types of a key: several only after concurrent writes.
    pub(crate) async fn kinds(&self, key: &Bytes) -> Result<Vec<Kind>, Fault> {
        Ok(self.describe(key).await?.kinds)
    }

    /// Returns the types of a key with its expiry and the clock.
    pub(super) async fn describe(&self, key: &Bytes) -> Result<Elements, Fault> {
        let request = Crdt::new(None, Action::Kinds);
        self.send(key.clone(), request.into()).await
    }
}

impl CrdtCommand<'_> {
    /// Returns the reply to `TYPE`; `None` if the key does not exist.
    pub(super) async fn type_name(&self) -> Result<Option<&'static str>, Fault> {
        Ok(match self.keyspace.kinds(self.key).await?.first() {
            Some(Kind::Set) => Some("set"),
            Some(Kind::Map) => Some("hash"),
            Some(_) => Some("string"),
            None => self.has_plain().await?.then_some("string"),
        })
    }

    /// Runs `DEL`, page by page. It leaves plain items, which do not exist for Redis clients.
    pub(super) async fn delete(&mut self) -> Result<Reply, Fault> {
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            // Fails once the whole command has taken too long.
            self.check_time()?;
            let mut delete = DeleteKey::default();
            delete.from = from;
            delete.spares_items = true;
            delete.attempt.idempotency_key = self.idempotency_key();

            let deleted: Deleted = self.keyspace.send(self.key.clone(), delete.into()).await?;
            self.has_written |= deleted.count > 0;
            next = deleted.next;
        }
        Ok(Reply::Integer(self.has_written.into()))
    }

    /// Deletes the counter, set or map of each of these kinds, and leaves a plain value.
    pub(super) async fn delete_kinds(&mut self, kinds: Vec<Kind>) -> Result<(), Fault> {
        for kind in kinds {
            self.kind = kind;
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                next = match self.send(Action::Delete { from }).await {
                    // Another client has deleted this type meanwhile.
                    Err(fault) if fault.reason() == Some(Reason::WrongType) => None,
                    deleted => deleted?.next,
                };
            }
        }
        Ok(())
    }

    pub(super) async fn has_plain(&self) -> Result<bool, Fault> {
        Ok(!self.plain().await?.values.is_empty())
    }

    /// Returns the plain values of the key; none if it is a counter, set or map.
    pub(super) async fn plain(&self) -> Result<Values, Fault> {
        let get = Get::default().into();
        match self.keyspace.send(self.key.clone(), get).await {
            Err(fault) if fault.reason() == Some(Reason::WrongType) => {
                Ok(Values::new(Bytes::new(), Vec::new(), NodeId(0)))
            }
            found => found,
        }
    }
}
