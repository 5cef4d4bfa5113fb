//! `Client::increment`: adds to the number in a linearizable key. The request travels as a put
//! without a value. The counters of other keyspaces are CRDTs, in the module `crdt`.

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Increment, Reason};

use crate::wire::Reply;
use crate::{Client, Details, Error, Result, Transport};

/// The result of an increment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incremented {
    /// The number after this increment.
    pub value: i64,
    /// The version that the increment made.
    pub version: u64,
}

impl<T: Transport> Client<T> {
    /// Adds to the number in a linearizable key, atomically and once. The number is stored as
    /// decimal text. A key that does not exist counts as 0, and only such a key gets the TTL of
    /// [`with_ttl`](Self::with_ttl).
    ///
    /// # Errors
    /// [`Error::Precondition`] with [`Reason::OutOfBounds`] or [`Reason::NotANumber`],
    /// [`Error::Invalid`] if the keyspace is not linearizable, and those of
    /// [`put_with`](Self::put_with).
    pub async fn increment(
        &self,
        key: impl Into<Bytes>,
        increment: Increment,
    ) -> Result<Incremented> {
        let prepared = self.prepare_valueless(key.into(), |put| put.incrementing(Some(increment)));
        let completed = self.shared.call(prepared, &self.options).await?;
        incremented(completed.reply).ok_or_else(|| {
            // Any other error would claim that nothing was applied.
            let message = "the increment was acknowledged, but the response has no number";
            let failure = Failure::new(ErrorKind::Unknown, Reason::Other, message);
            Error::Unknown(Details::of(failure, completed.attempts))
        })
    }
}

/// Extracts the new number, which the node returns as decimal text, and its version.
fn incremented(reply: Reply) -> Option<Incremented> {
    let Reply::Put(reply) = reply else {
        return None;
    };
    let text = str::from_utf8(&reply.values.first()?.value).ok()?;
    Some(Incremented {
        value: text.parse().ok()?,
        version: reply.version?,
    })
}
