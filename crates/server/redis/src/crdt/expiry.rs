//! `EXPIRE`, `TTL` and their variants in a keyspace with siblings. They run on a placeholder that
//! has only the expiry of the key, and so follow the rules of all other keyspaces. Their change
//! then becomes a request.
//!
//! A *plain* value is one that a client of another protocol has put, and is no counter, set or map.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_api::crdt::{self, Action};
use dynamokv_redis_core::{Change, Command, Context, Entry, Expiry, Key, Reply};

use super::{CrdtCommand, refusal};
use crate::fault::Fault;
use crate::keyspace_query::NEEDS_AGREEMENT;

impl CrdtCommand<'_> {
    /// Runs a command that reads or sets the expiry. `string` is what the placeholder shows to one
    /// that also reads the value.
    pub(super) async fn expiry(
        &mut self,
        command: &Command,
        string: Bytes,
    ) -> Result<Reply, Fault> {
        let found = self.keyspace.describe(self.key).await?;
        let now_ms = found.clock_ms.ok_or_else(Failure::mismatch)?;
        let kind = found.kinds.first().copied();
        // The outer `None` means that the key does not exist, and the inner one that it never
        // expires.
        let end_ms = match kind {
            Some(_) => Some(found.expires_ms),
            None => self.end_of_plain().await?,
        };
        let entry = end_ms.map(|end_ms| Entry::new(string, None, end_ms));

        let mut key = Key::new(self.key.clone(), entry, Context::at(now_ms));
        let reply = key.run(command);

        let exists = match (key.finish(), kind) {
            (Change::Delete, _) => return self.delete().await.map(|_| reply),
            (Change::Expire(expiry), Some(kind)) => {
                self.kind = kind;
                self.expire_crdt(expiry).await?
            }
            (Change::Expire(_), None) => return Err(self.refuse_renewal(command).await),
            // No write is sent, so no node would check the caller's role for one.
            _ if command.spec().is_write => {
                return self
                    .keyspace
                    .authorize_write(self.key)
                    .await
                    .map(|()| reply);
            }
            _ => return Ok(reply),
        };
        Ok(match reply {
            Reply::Integer(_) => Reply::Integer(exists.into()),
            // The key has ended since it was read, and so was not renewed.
            _ if !exists => Reply::Null,
            string => string,
        })
    }

    /// Returns when the last plain value expires, if it does; `None` if the key has none.
    async fn end_of_plain(&self) -> Result<Option<Option<u64>>, Fault> {
        let ends = self
            .plain()
            .await?
            .values
            .into_iter()
            .map(|value| value.expires_ms);
        Ok(ends.max_by_key(|end| end.unwrap_or(u64::MAX)))
    }

    /// Sets the expiry of a counter, set or map. Returns whether the key still exists.
    async fn expire_crdt(&mut self, expiry: Expiry) -> Result<bool, Fault> {
        Ok(self.send(Action::Expire(requested(expiry))).await?.count > 0)
    }

    async fn refuse_renewal(&self, command: &Command) -> Fault {
        // Tells the operators that a command was refused because the keyspace keeps siblings.
        self.keyspace.report(NEEDS_AGREEMENT).await;
        refusal(format!(
            "'{}' could undo a delete or a write of this plain value, since the keyspace {} keeps \
             siblings; use a keyspace of `--kind last-writer` or `--kind linearizable`",
            command.spec().name,
            self.keyspace.name,
        ))
    }
}

/// Returns the expiry of a command as a request states it.
pub(super) fn requested(expiry: Expiry) -> crdt::Expiry {
    match expiry {
        Expiry::After(ms) => crdt::Expiry::After(Duration::from_millis(ms)),
        Expiry::At(ms) => crdt::Expiry::At(ms),
        _ => crdt::Expiry::Never,
    }
}
