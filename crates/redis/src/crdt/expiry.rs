//! `EXPIRE`, `TTL` and their kin. They run on a placeholder that has only the expiry of the key,
//! and so follow the rules of all other keyspaces. Their change then becomes a request.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::Reason;
use dynamokv_api::crdt::{self, Action};
use dynamokv_redis_core::{Change, Command, Context, Entry, Expiry, Key, Reply};

use super::Run;
use crate::fault::Fault;

impl Run<'_> {
    pub(super) async fn expiry(&mut self, command: &Command) -> Result<Reply, Fault> {
        let found = self.keyspace.describe(self.key).await?;
        let now_ms = found.clock_ms.ok_or_else(|| {
            Fault::new("ERR counters, sets and hashes cannot expire yet; upgrade all nodes")
        })?;
        let kind = found.kinds.first().copied();
        let entry = match kind {
            Some(_) => Some(placeholder(found.expires_ms)),
            None => self.plain_placeholder().await?,
        };

        let mut key = Key::new(self.key.clone(), entry, Context::at(now_ms));
        let reply = key.run(command);

        let exists = match (key.finish(), kind) {
            (Change::Delete, _) => return self.delete().await.map(|_| reply),
            (Change::Expire(expiry), Some(kind)) => {
                self.kind = kind;
                self.expire_crdt(expiry).await?
            }
            (Change::Expire(expiry), None) => self.expire_plain(expiry, now_ms).await?,
            _ if command.spec().is_write => {
                return self
                    .keyspace
                    .authorize_write(self.key)
                    .await
                    .map(|()| reply);
            }
            _ => return Ok(reply),
        };
        Ok(Reply::Integer(exists.into()))
    }

    /// A key with siblings exists until the last one expires.
    async fn plain_placeholder(&self) -> Result<Option<Entry>, Fault> {
        let ends = self
            .plain()
            .await?
            .values
            .into_iter()
            .map(|value| value.expires_ms);
        Ok(ends
            .max_by_key(|end| end.unwrap_or(u64::MAX))
            .map(placeholder))
    }

    /// Returns whether the key still exists.
    async fn expire_crdt(&mut self, expiry: Expiry) -> Result<bool, Fault> {
        Ok(self.send(Action::Expire(requested(expiry))).await?.count > 0)
    }

    /// Returns whether the key still exists.
    async fn expire_plain(&mut self, expiry: Expiry, now_ms: u64) -> Result<bool, Fault> {
        let ttl = Some(match expiry {
            Expiry::After(ms) => Duration::from_millis(ms),
            Expiry::At(ms) => Duration::from_millis(ms.saturating_sub(now_ms).max(1)),
            _ => Duration::ZERO,
        });

        match self.change_plain(dynamokv_api::Action::Touch { ttl }).await {
            Err(fault) if fault.reason() == Some(Reason::NotFound) && !fault.is_unknown() => {
                Ok(false)
            }
            touched => touched.map(|()| true),
        }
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

pub(super) fn placeholder(expires_ms: Option<u64>) -> Entry {
    Entry::new(Bytes::new(), None, expires_ms)
}
