//! `Client::modify`: reads a key, lets the caller's function decide on a change, and writes that
//! with the context or version of the read.
//!
//! A *round* is one such decision and write. Another round follows only if the write was refused
//! because the key had changed, so the change is applied at most once.

use bytes::Bytes;

use crate::degraded::nothing_seen;
use crate::retry::Pauses;
use crate::{
    Client, Context, Error, NewValue, QuorumMode, Reason, Result, Transport, Value, Versions,
    Written,
};

/// What an [update](Client::modify) does with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Replaces the values that were read. Without a content type, it takes theirs.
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
    /// The number of writes that were sent. At most one was applied.
    pub rounds: u32,
    /// Whether a read was [degraded](Versions::degraded) or has failed, so that the key may have
    /// further siblings.
    pub degraded: bool,
}

/// What an update knows of its key.
#[derive(Default)]
struct Known {
    values: Vec<Value>,
    context: Context,
    version: Option<u64>,
    degraded: bool,
    inherits_ttl: bool,
}

impl Known {
    /// Returns whether the write that replaces these values takes over their ttl.
    fn inherits_from(&self, values: &[Value]) -> bool {
        self.inherits_ttl && values.iter().any(|value| value.expires_ms.is_some())
    }

    /// Returns the content type of the values, if they agree on one.
    fn content_type(&self) -> Option<String> {
        let mut types = self.values.iter().filter_map(|it| it.content_type.as_ref());
        let first = types.next()?;
        types.all(|other| other == first).then(|| first.clone())
    }

    fn learn(&mut self, read: Versions) {
        self.values = read.values;
        self.context = read.context;
        self.version = read.version;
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
    /// handle [has one](Self::with_ttl).
    ///
    /// The change is applied once. A concurrent write stays as a sibling, which the next update
    /// merges. In a linearizable keyspace the write requires the version that was read, and so is
    /// atomic. If another client was faster, `decide` runs again, up to
    /// [`ClientConfig::update_rounds_max`](crate::ClientConfig::update_rounds_max) times. Then the
    /// error is [`Error::VersionDiffers`].
    ///
    /// It goes on after a [degraded](Versions::degraded) read, and after a failed one if the handle
    /// [allows that](Self::allowing_unread). Neither holds where an unseen value could be lost:
    /// with a last-writer-wins keyspace or resolver, or if a TTL is to be kept.
    ///
    /// # Errors
    /// Those of a read, with nothing written; those of [`put_with`](Self::put_with). A delete fails
    /// if a degraded read has found no value.
    pub async fn modify(
        &self,
        key: impl Into<Bytes>,
        mut decide: impl FnMut(&[Value]) -> Change,
    ) -> Result<Updated> {
        let decide = |values: &[Value]| Ok(decide(values));
        self.run_update(key.into(), self.leaves_ttl_open(), decide)
            .await
    }

    /// Returns whether the handle says nothing of the TTL of its writes.
    pub(crate) fn leaves_ttl_open(&self) -> bool {
        self.ttl.is_none() && !self.keeps_ttl
    }

    /// With `inherits_ttl`, a new value expires when those do that it replaces. An error of `decide`
    /// ends the update.
    pub(crate) async fn run_update(
        &self,
        key: Bytes,
        inherits_ttl: bool,
        mut decide: impl FnMut(&[Value]) -> Result<Change>,
    ) -> Result<Updated> {
        let seed = self.shared.state.lock().random.u64(..);
        let mut pauses = Pauses::new(&self.shared.config, seed);
        let rounds_max = self.shared.config.update_rounds_max;

        // Wait for dropped writes of the key that may still arrive, so that the read sees them.
        self.shared.cancelled.outlast(self.token(&key)).await;

        let mut known = Known {
            inherits_ttl,
            ..Known::default()
        };
        match self.first_read(&key, &known).await? {
            Some(read) => known.learn(read),
            None => known.degraded = true,
        }

        let mut rounds = 0;
        loop {
            let (value, written) = match decide(&known.values)? {
                Change::Put(mut value) => {
                    value.content_type = value.content_type.or_else(|| known.content_type());
                    let written = self.put_known(key.clone(), value.clone(), &known).await;
                    (Some(value), written)
                }
                Change::Delete if !known.values.is_empty() => {
                    (None, self.delete_known(key.clone(), &known).await)
                }
                // A degraded read may have missed values, so finding none does not complete a
                // delete.
                Change::Delete if known.degraded && rounds == 0 => return Err(nothing_seen()),
                Change::Delete | Change::Keep => return Ok(known.into_result(None, rounds)),
            };
            rounds += 1;

            let is_outdated = match &written {
                Err(Error::VersionDiffers { .. }) => true,
                // The values whose ttl was to be kept have expired since the read.
                Err(Error::Precondition(details)) => {
                    details.reason == Reason::NotFound && known.inherits_from(&known.values)
                }
                _ => false,
            };
            if !is_outdated || rounds >= rounds_max {
                known.context = written?.context;
                return Ok(Updated {
                    deleted: value.is_none(),
                    ..known.into_result(value, rounds)
                });
            }

            // Rivals start over too, and a random pause lets one of them come first.
            tokio::time::sleep(pauses.next()).await;
            known.learn(self.read_for_update(&key, &known).await?);
        }
    }

    /// Returns `None` if the read has failed, and the update may go on without it.
    async fn first_read(&self, key: &Bytes, known: &Known) -> Result<Option<Versions>> {
        if !self.allows_unread || !self.may_write_unread() || self.resolver.discards_siblings() {
            return self.read_for_update(key, known).await.map(Some);
        }

        // Half of the timeout leaves time for the write. That goes on without a read only where
        // siblings are kept, since there it replaces no value that it has not seen.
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

    async fn put_known(&self, key: Bytes, value: NewValue, known: &Known) -> Result<Written> {
        let mut writer = self.clone();
        writer.keeps_ttl |= known.inherits_from(&known.values);

        match known.version {
            Some(version) => writer.replace(key, version, value).await,
            None => writer.put_with(key, value, &known.context).await,
        }
    }
}
