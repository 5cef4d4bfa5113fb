//! Updates: read, merge, write, and repeat if another client wrote at the same time.

use bytes::Bytes;

use crate::degraded::nothing_seen;
use crate::prepare::mismatched_response;
use crate::retry::Pauses;
use crate::transport::Reply;
use crate::{
    Client, Context, Error, NewValue, QuorumMode, Reason, Result, Transport, Value, Versions,
    Written,
};

/// What an [update](Client::modify) does with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Replaces the values that were read.
    Put(NewValue),
    /// Deletes the values that were read. Where siblings are kept, a concurrent write stays.
    Delete,
    /// Writes nothing.
    Keep,
}

/// The result of an update.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Updated {
    /// The new value; `None` if the key was deleted or left unchanged.
    pub value: Option<NewValue>,
    /// Whether values were deleted.
    pub deleted: bool,
    /// Covers everything that the update read and wrote: pass it to the next write.
    pub context: Context,
    /// The number of merges and writes.
    pub rounds: u32,
    /// Whether a read was [degraded](Versions::degraded) or has failed, so that the key may have
    /// further siblings.
    pub degraded: bool,
}

/// How an update treats the values of its key.
#[derive(Default)]
pub(crate) struct Rules {
    /// Whether a new value expires when those do that it replaces.
    pub(crate) inherits_ttl: bool,
    /// Whether the update ends with its first applied write, even if the key has siblings then.
    pub(crate) leaves_siblings: bool,
}

/// What an update knows of its key.
#[derive(Default)]
struct Known {
    values: Vec<Value>,
    context: Context,
    version: Option<u64>,
    siblings: u32,
    degraded: bool,
    inherits_ttl: bool,
    /// Whether a write was refused because the key had changed.
    is_outdated: bool,
}

impl Known {
    /// Returns whether the write that replaces these values takes over their ttl.
    fn inherits_from(&self, values: &[Value]) -> bool {
        self.inherits_ttl && values.iter().any(|value| value.expires_ms.is_some())
    }

    fn learn(&mut self, read: Versions) {
        self.values = read.values;
        self.context = read.context;
        self.version = read.version;
        self.siblings = read.siblings;
        self.degraded |= read.degraded;
    }

    fn into_result(self, value: Option<NewValue>, rounds: u32) -> Updated {
        Updated {
            value,
            deleted: false,
            context: self.context,
            rounds,
            degraded: self.degraded,
        }
    }
}

impl<T: Transport> Client<T> {
    /// Reads a key and makes the change that `decide` returns. `decide` gets no values if the key
    /// does not exist, and several after concurrent writes. The key keeps its TTL, unless the
    /// handle [has one](Self::with_ttl). If another write came in between, both are merged again,
    /// up to [`ClientConfig::update_rounds_max`](crate::ClientConfig::update_rounds_max) times.
    ///
    /// So concurrent updates lose nothing and end in one value. If coordinators learn of each
    /// other's writes too late, siblings remain until the next update.
    ///
    /// In a linearizable keyspace the write requires the version that was read, and so is atomic. The
    /// error is [`Error::VersionDiffers`] if another client was faster each time.
    ///
    /// It goes on after a [degraded](Versions::degraded) read, and after a failed one if the handle
    /// [allows that](Self::allowing_unread). Neither holds where an unseen value could be lost:
    /// with a last-writer-wins keyspace or resolver, or if a TTL is to be kept.
    ///
    /// # Errors
    /// Those of a read, with nothing written; those of [`put_with`](Self::put_with);
    /// [`Error::Contended`]. A delete fails if a degraded read has found no value.
    pub async fn modify(
        &self,
        key: impl Into<Bytes>,
        mut decide: impl FnMut(&[Value]) -> Change,
    ) -> Result<Updated> {
        let rules = Rules {
            inherits_ttl: self.leaves_ttl_open(),
            leaves_siblings: false,
        };
        self.run_update(key.into(), rules, |values| Ok(decide(values)))
            .await
    }

    /// Returns whether the handle says nothing of the TTL of its writes.
    pub(crate) fn leaves_ttl_open(&self) -> bool {
        self.ttl.is_none() && !self.keeps_ttl
    }

    /// An error of `decide` ends the update.
    pub(crate) async fn run_update(
        &self,
        key: Bytes,
        rules: Rules,
        mut decide: impl FnMut(&[Value]) -> Result<Change>,
    ) -> Result<Updated> {
        let seed = self.shared.state.lock().random.u64(..);
        let mut pauses = Pauses::new(&self.shared.config, seed);
        let rounds_max = self.shared.config.update_rounds_max;

        let mut known = Known {
            inherits_ttl: rules.inherits_ttl,
            ..Known::default()
        };
        match self.first_read(&key, &known).await? {
            Some(read) => known.learn(read),
            None => known.degraded = true,
        }

        for rounds in 1..=rounds_max {
            if rounds > 1 {
                // Other clients merge too. After a random pause, one of them usually finds the
                // merge done.
                tokio::time::sleep(pauses.next()).await;
                if known.is_outdated || known.version.is_some() {
                    known.learn(self.read_for_update(&key, &known).await?);
                }
            }

            let merged = match decide(&known.values)? {
                Change::Put(merged) => merged,
                Change::Delete if !known.values.is_empty() => {
                    known.context = match self.delete_known(key.clone(), &known).await {
                        Err(Error::VersionDiffers { .. }) if rounds < rounds_max => continue,
                        written => written?.context,
                    };
                    return Ok(Updated {
                        deleted: true,
                        ..known.into_result(None, rounds)
                    });
                }
                Change::Delete if known.degraded && rounds == 1 => return Err(nothing_seen()),
                Change::Delete | Change::Keep => return Ok(known.into_result(None, rounds - 1)),
            };

            let inherits = known.inherits_from(&known.values);
            let mut writer = self.clone();
            writer.keeps_ttl |= inherits;
            let written = writer.write_merged(&key, merged.clone(), &mut known).await;

            known.is_outdated = match &written {
                Err(Error::VersionDiffers { .. }) => true,
                // The values have expired since the read.
                Err(Error::Precondition(details)) => inherits && details.reason == Reason::NotFound,
                _ => false,
            };
            if known.is_outdated && rounds < rounds_max {
                continue;
            }

            written?;
            if known.version.is_some() || known.siblings <= 1 || rules.leaves_siblings {
                return Ok(known.into_result(Some(merged), rounds));
            }
        }
        Err(Error::Contended { rounds: rounds_max })
    }

    /// Returns `None` if the read has failed, and the update may go on without it.
    async fn first_read(&self, key: &Bytes, known: &Known) -> Result<Option<Versions>> {
        if !self.allows_unread || !self.may_write_unread() || self.resolver.discards_siblings() {
            return self.read_for_update(key, known).await.map(Some);
        }

        match self.with_half_timeout().read_for_update(key, known).await {
            Err(Error::NotApplied(_)) if self.keeps_siblings().await => Ok(None),
            read => read.map(Some),
        }
    }

    async fn read_for_update(&self, key: &Bytes, known: &Known) -> Result<Versions> {
        let read = self.read(key.clone(), &Context::new()).await?;

        let keeps_ttl = self.keeps_ttl || known.inherits_from(&read.values);
        let could_lose = read.last_writer || self.resolver.discards_siblings() || keeps_ttl;
        if !(read.degraded && could_lose) {
            return Ok(read);
        }

        // An unseen value or ttl would be lost. A strict read waits longer, and tries other nodes.
        let mut strict = self.clone();
        strict.options.mode = QuorumMode::Strict;
        strict.read(key.clone(), &Context::new()).await
    }

    async fn delete_known(&self, key: Bytes, known: &Known) -> Result<Written> {
        match known.version {
            Some(version) => self.compare_and_set(key, version, None).await,
            None => self.delete_with(key, &known.context).await,
        }
    }

    /// Replaces the known values, and learns which the key has then.
    async fn write_merged(&self, key: &Bytes, merged: NewValue, known: &mut Known) -> Result<()> {
        if let Some(version) = known.version {
            known.context = self.replace(key.clone(), version, merged).await?.context;
            return Ok(());
        }

        let prepared = self.prepare_put(key.clone(), merged, &known.context, true);
        let completed = self.shared.call(prepared, &self.options).await?;
        let Reply::Put(reply) = completed.reply else {
            return Err(mismatched_response(completed.attempts));
        };

        known.values = reply.values.into_iter().map(Value::from).collect();
        known.context = Context::from_bytes(reply.context);
        known.siblings = reply.siblings;

        // The coordinator does not always know the siblings.
        if known.siblings == 0 {
            match self.read_for_update(key, known).await {
                Ok(read) => known.learn(read),
                // The write is applied, which the error of the read would deny.
                Err(_) => known.degraded = true,
            }
        }
        Ok(())
    }
}
