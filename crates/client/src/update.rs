//! Updates: read, merge, write, and repeat if another client wrote at the same time.

use bytes::Bytes;

use crate::prepare::mismatched_response;
use crate::retry::Pauses;
use crate::transport::Reply;
use crate::{Client, Context, Error, NewValue, Result, Transport, Value};

/// The result of an update.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Updated {
    /// The new value; `None` if `merge` left the key unchanged.
    pub value: Option<NewValue>,
    /// Covers everything that the update read and wrote: pass it to the next write.
    pub context: Context,
    /// The number of merges and writes.
    pub rounds: u32,
}

impl<T: Transport> Client<T> {
    /// Reads a key and writes the value that `merge` returns. `merge` gets no values if the key
    /// does not exist, and several after concurrent writes; it returns `None` to leave the key
    /// unchanged. If another write came in between, both are merged again, up to
    /// [`ClientConfig::update_rounds_max`](crate::ClientConfig::update_rounds_max) times.
    ///
    /// So concurrent updates lose nothing and end in one value. If coordinators learn of each
    /// other's writes too late, siblings remain until the next update.
    ///
    /// In a linearizable keyspace the write requires the version that was read, and so is atomic. The
    /// error is [`Error::VersionDiffers`] if another client was faster each time.
    ///
    /// # Errors
    /// Those of a read, with nothing written; those of [`put_with`](Self::put_with);
    /// [`Error::Contended`].
    pub async fn update(
        &self,
        key: impl Into<Bytes>,
        mut merge: impl FnMut(&[Value]) -> Option<NewValue>,
    ) -> Result<Updated> {
        let key = key.into();
        let seed = self.shared.state.lock().random.u64(..);
        let mut pauses = Pauses::new(&self.shared.config, seed);
        let read = self.read(key.clone(), &Context::new()).await?;
        let (mut values, mut context, mut version) = (read.values, read.context, read.version);
        let rounds_max = self.shared.config.update_rounds_max;
        for rounds in 1..=rounds_max {
            if rounds > 1 {
                // Other clients merge too. After a random pause, one of them usually finds the
                // merge done.
                tokio::time::sleep(pauses.next()).await;
                if version.is_some() {
                    let read = self.read(key.clone(), &Context::new()).await?;
                    (values, context, version) = (read.values, read.context, read.version);
                }
            }
            let Some(merged) = merge(&values) else {
                let rounds = rounds - 1;
                let value = None;
                return Ok(Updated {
                    value,
                    context,
                    rounds,
                });
            };
            if let Some(version) = version {
                let context = match self.replace(key.clone(), version, merged.clone()).await {
                    Err(Error::VersionDiffers { .. }) if rounds < rounds_max => continue,
                    written => written?.context,
                };
                return Ok(Updated {
                    value: Some(merged),
                    context,
                    rounds,
                });
            }
            let prepared = self.prepare_put(key.clone(), merged.clone(), &context, true);
            let completed = self.shared.call(prepared, &self.options).await?;
            let Reply::Put(reply) = completed.reply else {
                return Err(mismatched_response(completed.attempts));
            };
            // The coordinator does not always know the siblings.
            let siblings = if reply.siblings == 0 {
                let read = self.read(key.clone(), &Context::new()).await?;
                (values, context) = (read.values, read.context);
                read.siblings
            } else {
                values = reply.values.into_iter().map(Value::from).collect();
                context = Context::from_bytes(reply.context);
                reply.siblings
            };
            if siblings <= 1 {
                return Ok(Updated {
                    value: Some(merged),
                    context,
                    rounds,
                });
            }
        }
        Err(Error::Contended { rounds: rounds_max })
    }
}
