//! Errors of an outbox and its stores.

use std::path::PathBuf;
use std::{fmt, io};

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A limit on the number of waiting messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// The value of [`Config::messages_max`](crate::Config::messages_max).
    Total(usize),
    /// The value of [`Config::receiver_messages_max`](crate::Config::receiver_messages_max).
    Receiver(usize),
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Total(max) => write!(f, "{max} messages in total"),
            Self::Receiver(max) => write!(f, "{max} messages for one receiver"),
        }
    }
}

/// Error of an outbox or a store.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The push would exceed a limit, and stored nothing. Deliver or discard messages first.
    #[error(
        "the outbox has no room for a message to {receiver:?}: its limit is {limit}; \
         deliver or discard messages, or raise the limit"
    )]
    #[non_exhaustive]
    Full {
        /// The receiver of the first message that did not fit.
        receiver: String,
        /// The limit that it would exceed.
        limit: Limit,
    },
    /// The store cannot encode a message, and stored nothing. Change the message or its type.
    #[error("a message cannot be encoded: {0}; change the message or its type")]
    Unencodable(Cause),
    /// A stored message cannot be read as the message type. Open the store with a type that reads
    /// it, or [`discard`](crate::Outbox::discard) it. Other receivers are not held up.
    #[error(
        "message {id} to {receiver:?} cannot be decoded: {cause}; \
         use a type that reads it, or discard it"
    )]
    #[non_exhaustive]
    Undecodable {
        /// The receiver of the message.
        receiver: String,
        /// The id of the message.
        id: u64,
        /// The error of the decoder.
        cause: Cause,
    },
    /// The batch was polled from another outbox, which offers it again. Settle it there.
    #[error("the batch belongs to another outbox; settle it where it was polled")]
    ForeignBatch,
    /// A file operation failed. Remove the cause, such as a full disk, and try again.
    #[error("cannot use {}: {cause}; remove the cause and try again", path.display())]
    #[non_exhaustive]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// A sync failed earlier, so the state of the disk is unknown and the store refuses writes.
    /// Drop the outbox and open it again.
    #[error("{} refuses writes after a failure of the disk; open the store again", path.display())]
    #[non_exhaustive]
    Stopped {
        /// The file.
        path: PathBuf,
    },
    /// Another store has the directory open. Close that one, or use another directory.
    #[error("{} is open in another store; close that one, or use another directory", path.display())]
    #[non_exhaustive]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// Bytes that were durable have changed. Restore the file, or cut it at `offset`: that gives up
    /// what follows, whose ids are then used again. At offset 0, move the file away.
    #[error(
        "{} is damaged at byte {offset}; restore it, or give up what follows that byte",
        path.display()
    )]
    #[non_exhaustive]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The start of the damaged part, in bytes.
        offset: u64,
    },
    /// The file has a later format. Open it with the release that wrote it.
    #[error(
        "{} has format {found}, and this release reads format {supported}; use a later release",
        path.display()
    )]
    #[non_exhaustive]
    Format {
        /// The file.
        path: PathBuf,
        /// The format of the file.
        found: u32,
        /// The format of this release.
        supported: u32,
    },
    /// A store of the caller's own failed, or broke the contract of [`Store`](crate::Store). The
    /// cause says what to do.
    #[error("the store of the outbox failed: {0}")]
    Store(Cause),
}

impl Error {
    /// Creates an [`Error::Store`].
    pub fn store(cause: impl Into<Cause>) -> Self {
        Self::Store(cause.into())
    }

    /// Creates an [`Error::Undecodable`].
    pub fn undecodable(receiver: &str, id: u64, cause: impl Into<Cause>) -> Self {
        Self::Undecodable {
            receiver: receiver.to_owned(),
            id,
            cause: cause.into(),
        }
    }

    pub(crate) fn missing(id: u64) -> Self {
        Self::store(format!("message {id} is missing; discard it"))
    }
}
