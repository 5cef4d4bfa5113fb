//! Decides whether a put, delete or update goes on when the read before it has failed or is
//! *degraded*: it has reached too few copies of its key, and may lack values.
//!
//! Such a call reads first to get the context of the values that it replaces. A write is *unread*
//! if it is sent without that context. In a keyspace with siblings, the values that it has not seen
//! then stay. A *handle* is a clone of a `Client` with options of its own.

use bytes::Bytes;
use dynamokv_api::Failure;

use crate::retry::Kind;
use crate::{
    Client, Context, Details, Error, ErrorKind, Options, QuorumMode, Reason, Result, Seen,
    Transport, Written,
};

/// A key that no application has, so that the trial delete of `keeps_siblings` harms nothing.
const UNUSED_KEY: &str = "dynamokv-unused-5f0c9be27a41d683";

impl<T: Transport> Client<T> {
    /// Returns a handle whose [update](Self::modify) goes on after a failed read, if the keyspace
    /// keeps siblings. Its function then gets no values, and those of the key stay as siblings.
    #[must_use]
    pub fn allowing_unread(&self) -> Self {
        let mut client = self.clone();
        client.allows_unread = true;
        client
    }

    /// Reads what a [`put`](Self::put) replaces; `None` if the values are [lost](Error::Damaged).
    ///
    /// If too few replicas answer within half of the timeout, the result is empty and
    /// [degraded](Seen::degraded), unless the handle is strict or [keeps the
    /// TTL](Self::keeping_ttl).
    ///
    /// # Errors
    /// As for [`get`](Self::get).
    pub async fn seen_for_put(&self, key: impl Into<Bytes>) -> Result<Option<Seen>> {
        let seen = match self.may_write_unread() {
            true => self.with_half_timeout().seen(key).await,
            false => self.seen(key).await,
        };

        match seen {
            Ok(seen) => Ok(Some(seen)),
            Err(Error::Damaged(_)) => Ok(None),
            Err(Error::NotApplied(_)) if self.may_write_unread() => Ok(Some(Seen {
                degraded: true,
                ..Seen::default()
            })),
            Err(error) => Err(self.unsent(error)),
        }
    }

    /// Returns whether a write may go on although its read has failed. One that keeps the TTL may
    /// not, since it replaces all values if it has no context.
    pub(crate) fn may_write_unread(&self) -> bool {
        self.options.mode == QuorumMode::Sloppy && !self.keeps_ttl
    }

    /// Returns a handle for the read before a write. It has half of the timeout, so that time is
    /// left for the write if the read fails.
    pub(crate) fn with_half_timeout(&self) -> Self {
        let timeout = self.shared.config.timeout_of(self.options.timeout);
        let mut client = self.clone();
        client.options.timeout = Some(timeout / 2);
        client
    }

    /// Ends the delete of a key in which a degraded read has found no value.
    pub(crate) async fn delete_unseen(&self, key: Bytes, seen: &Seen) -> Result<Written> {
        let error = nothing_seen();
        if seen.last_writer {
            // A last-writer-wins delete needs no context, and also removes the unseen values.
            self.delete_unread(key, error).await
        } else if self.retries.is_some() && !seen.context.is_empty() {
            // The read may have found the tombstone of the first attempt.
            let written = self.delete_with(key, &seen.context).await?;
            Ok(written.after_read(seen.degraded))
        } else {
            Err(self.unsent(error))
        }
    }

    /// Deletes without a context. Where siblings are kept, that fails with the error of the read.
    pub(crate) async fn delete_unread(&self, key: Bytes, of_read: Error) -> Result<Written> {
        match self.delete_with(key, &Context::new()).await {
            Err(Error::Invalid(_)) => Err(self.unsent(of_read)),
            written => Ok(written?.after_read(true)),
        }
    }

    /// Returns whether a node confirms that the keyspace keeps siblings, which a failed read does
    /// not tell.
    ///
    /// It sends a trial delete without a context, and looks at the reason of the refusal. Only a
    /// keyspace with siblings demands a context. A linearizable one refuses W = 1, and a
    /// last-writer-wins one refuses the deadline.
    pub(crate) async fn keeps_siblings(&self) -> bool {
        let options = Options {
            w: Some(1),
            timeout: self.options.timeout,
            ..Options::default()
        };
        let mut client = self.with(options);
        client.retries = None;

        let mut delete = client.prepare_delete(UNUSED_KEY.into(), &Context::new());
        // The delete is retried as a read. As a write, one attempt without an answer would make its
        // outcome unknown, and hide the refusal of the next node.
        delete.kind = Kind::Read;

        // The deadline 0 has always passed, so a last-writer-wins keyspace deletes nothing.
        let answer = self.shared.pass_on(delete, &client.options, Some(0)).await;
        matches!(answer, Err(Error::Invalid(details)) if details.reason == Reason::ContextRequired)
    }
}

/// Returns the failure of a call that cannot go on after a degraded read.
pub(crate) fn too_few_replicas(obstacle: &str) -> Failure {
    let message =
        format!("the read is degraded: too few replicas have answered, {obstacle}; retry later");
    Failure::new(ErrorKind::NotApplied, Reason::Unreadable, message)
}

/// Returns the error of a delete whose degraded read has found no value.
pub(crate) fn nothing_seen() -> Error {
    let failure = too_few_replicas("and these have no value to delete");
    Error::NotApplied(Details::of(failure, 1))
}
