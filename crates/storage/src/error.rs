//! The errors of the engines and the stores. Those of writes say whether anything was written.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::Family;
use crate::name::NameKind;
use crate::objects::key::ObjectKey;
use crate::objects::keyspace::Keyspace;

/// Errors of this crate. Cheap to clone, since one failed sync answers many waiters.
///
/// A message names a key only as `key "NAME"`, with the quotes in the name escaped, so that a
/// server can remove the name for callers that may not read the key.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The engine does not have the column family. Nothing was changed; use a family that it was
    /// opened with.
    #[error("unknown column family {family:?}", family = family.as_str())]
    UnknownFamily {
        /// The requested family.
        family: Family,
    },

    /// The name of a keyspace or family is empty, too long, or has characters other than
    /// `[a-z0-9_-]`.
    #[error("invalid {kind} name {name:?}: use 1..={limit} bytes of a-z, 0-9, '_' and '-'")]
    InvalidName {
        /// Whether it is a keyspace or a family.
        kind: NameKind,
        /// The name, truncated to the limit.
        name: Arc<str>,
        /// Greatest length in bytes.
        limit: usize,
    },

    /// The key is empty or too long.
    #[error("key of {bytes} bytes: 1..={limit} bytes are allowed")]
    KeyLength {
        /// Length of the key.
        bytes: usize,
        /// Greatest length.
        limit: usize,
    },

    /// The keyspace is being dropped. Nothing was written; its name is free again once its data is
    /// deleted.
    #[error(
        "keyspace {keyspace} is being dropped (drop {number}): its name is free again once its data is deleted"
    )]
    KeyspaceDropped {
        /// The keyspace.
        keyspace: Keyspace,
        /// Number of the drop.
        number: u64,
    },

    /// The sort key of an item is empty, or too long beside its partition key.
    #[error("sort key of {bytes} bytes: 1..={limit} bytes are allowed beside this partition key")]
    SortKeyLength {
        /// Length of the sort key.
        bytes: usize,
        /// Greatest length.
        limit: usize,
    },

    /// The value's body is too long.
    #[error("value of {bytes} bytes: at most {limit} are allowed")]
    ValueLength {
        /// Length of the body.
        bytes: usize,
        /// Greatest length.
        limit: usize,
    },

    /// The value's content type is too long.
    #[error("content type of {bytes} bytes: at most {limit} are allowed")]
    ContentTypeLength {
        /// Length of the content type.
        bytes: usize,
        /// Greatest length.
        limit: usize,
    },

    /// The key has too many siblings. Nothing was written. Read the key, merge its siblings, and
    /// write the result with the context of that read.
    #[error(
        "key \"{key}\" has {count} siblings, the limit is {limit}: read and merge them, then write with their context"
    )]
    TooManySiblings {
        /// The key.
        key: ObjectKey,
        /// Number of siblings.
        count: usize,
        /// The limit,
        /// [`StoreOptions::sibling_limit_hard`](crate::StoreOptions::sibling_limit_hard).
        limit: usize,
    },

    /// The siblings of the key would be too large. Nothing was written. Read the key, merge its
    /// siblings, and write the result with the context of that read. A write that does not increase
    /// their size is always accepted.
    #[error(
        "the siblings of key \"{key}\" would have {bytes} bytes, the limit is {limit}: read and merge them, then write with their context"
    )]
    SiblingsTooLarge {
        /// The key.
        key: ObjectKey,
        /// Total size that they would have.
        bytes: usize,
        /// Greatest total size.
        limit: usize,
    },

    /// The causal context of the key would have too many entries. Nothing was written.
    #[error(
        "the causal context of key \"{key}\" would have {entries} entries, the limit is {limit}"
    )]
    ContextTooLarge {
        /// The key.
        key: ObjectKey,
        /// Number of entries that it would have.
        entries: usize,
        /// Greatest number.
        limit: usize,
    },

    /// The stored record is unreadable. It is not served; a join or put replaces it.
    #[error("the record of key \"{key}\" is damaged ({reason}): repair it from another replica")]
    Damaged {
        /// The key.
        key: ObjectKey,
        /// What is wrong with it.
        reason: Damage,
    },

    /// An entry that the store needs for itself is unreadable. Restore the directory from a
    /// snapshot.
    #[error("entry {entry:?} of the store is damaged: restore the data directory from a snapshot")]
    DamagedMeta {
        /// Name of the entry.
        entry: Arc<str>,
    },

    /// The bytes are no canonical encoding of a state. They were damaged on their way, or come from
    /// a newer release.
    #[error("invalid encoding of a state: {reason}")]
    InvalidState {
        /// What is wrong with them.
        reason: Arc<str>,
    },

    /// The bytes are no encoded object key.
    #[error("invalid encoding of key \"{}\"", bytes.escape_ascii())]
    InvalidObjectKey {
        /// The first 32 bytes.
        bytes: Bytes,
    },

    /// The store was written by a newer release. Use that release, or an older copy of the data.
    #[error(
        "the store has format {found}, but this release reads formats up to {supported}: use a newer release"
    )]
    NewerFormat {
        /// Format of the store.
        found: u64,
        /// The newest format that this release can read.
        supported: u64,
    },

    /// The store belongs to another node, whose dots must not be issued under this id.
    #[error(
        "the store belongs to node {found:016x}, not to node {given:016x}: check the data directory and the node id"
    )]
    ForeignNode {
        /// The node id in the store.
        found: u64,
        /// The node id given.
        given: u64,
    },

    /// The node has issued all of its epochs. Replace it by a node with a new id.
    #[error("the node has no epochs left: replace it by a node with a new id")]
    EpochsExhausted,

    /// A sync failed earlier, so the content of the disk is unknown. Reads work; open the store
    /// again to write.
    #[error("the store refuses writes because a sync failed ({reason}): open it again")]
    Poisoned {
        /// The error of the sync.
        reason: Arc<str>,
    },

    /// The store was closed. If the write was waiting for its sync, its outcome is unknown.
    #[error("the store is closed")]
    Closed,

    /// Another process, or another handle of this one, has the directory open.
    #[error("{} is in use ({reason}): close the store or stop the process that has it open, or choose another directory", path.display())]
    InUse {
        /// The directory.
        path: Arc<Path>,
        /// The engine's error message.
        reason: Arc<str>,
    },

    /// The directory cannot be created or written.
    #[error("{} cannot be written ({reason}): check the path, its owner and its mount", path.display())]
    NotWritable {
        /// The directory.
        path: Arc<Path>,
        /// The operating system's error message.
        reason: Arc<str>,
    },

    /// There is no database in the directory.
    #[error("{} holds no store: check the path", path.display())]
    NoStore {
        /// The directory.
        path: Arc<Path>,
    },

    /// A restore into the directory is in progress or was interrupted. It has no complete data yet.
    #[error("{} holds an unfinished restore: wait for it to finish, or retry it", path.display())]
    Unfinished {
        /// The directory.
        path: Arc<Path>,
    },

    /// The directory has a store of an engine that this program was built without.
    #[error("{} holds a store of RocksDB, which this program was built without: build it with the feature `rocksdb`, or choose another directory", path.display())]
    NotBuiltIn {
        /// The directory.
        path: Arc<Path>,
    },

    /// The directory has a column family that was not requested. It belongs to another store, or
    /// the list of families is incomplete.
    #[error("{} has the column family {family:?}, which was not requested: add it, or choose another directory", path.display())]
    ForeignFamily {
        /// The directory.
        path: Arc<Path>,
        /// The family in the directory.
        family: Arc<str>,
    },

    /// No checkpoint was written, since the directory exists. It was not changed.
    #[error("cannot write a checkpoint: {} exists already; choose another directory", path.display())]
    CheckpointExists {
        /// The directory.
        path: Arc<Path>,
    },

    /// A column family of the store is missing, so opening it would silently lose data.
    #[error("{} holds a store without its column family {:?}: restore the directory from a snapshot", path.display(), family.as_str())]
    MissingFamily {
        /// The directory.
        path: Arc<Path>,
        /// The missing family.
        family: Family,
    },

    /// No checkpoint was written. The running store is not affected.
    #[error("cannot write a checkpoint to {} ({reason}): choose a new directory below one that exists and is writable, with enough space", path.display())]
    Checkpoint {
        /// The directory.
        path: Arc<Path>,
        /// The engine's error message.
        reason: Arc<str>,
    },

    /// The engine has no files, so there can be no checkpoint.
    #[error("cannot write a checkpoint to {}: the {engine} engine has no files; use `log` or `rocksdb`", path.display())]
    CheckpointUnsupported {
        /// The engine's name.
        engine: &'static str,
        /// The requested directory.
        path: Arc<Path>,
    },

    /// The disk is full. Nothing of the batch is visible. Reads work, and writes will once there is
    /// space again.
    #[error("the disk of the {engine} engine is full ({reason}): free some space, or delete data")]
    DiskFull {
        /// The engine's name.
        engine: &'static str,
        /// The engine's error message.
        reason: Arc<str>,
    },

    /// The [`MemoryGate`](crate::MemoryGate) has refused the write. Nothing was written. Reads and
    /// overwrites work; another node may have memory left.
    #[error("no memory for more keys ({reason}): raise the limit, add nodes, or clear a keyspace")]
    MemoryFull {
        /// The memory in use, and the limit.
        reason: Arc<str>,
    },

    /// A sync failed because the disk was full. The write is visible, but may not be on disk. Free
    /// some space, then write again or read the key. The store accepts writes again after it has
    /// written all visible data once more.
    #[error(
        "the disk is full ({reason}): the write may not be on disk; free some space, then read the key or write again"
    )]
    Unsynced {
        /// The error of the sync.
        reason: Arc<str>,
    },

    /// The engine failed. The outcome of a write is unknown until the engine is opened again.
    #[error("the {engine} engine failed: {reason}")]
    Engine {
        /// The engine's name.
        engine: &'static str,
        /// The engine's error message.
        reason: Arc<str>,
    },

    /// The store could not begin the write, since it failed to read or write data that it needs
    /// first. Nothing was written, and nothing will reappear. Another node may succeed.
    #[error("nothing was written, because the store failed before: {reason}")]
    NotWritten {
        /// The first error.
        reason: Arc<str>,
    },

    /// Some data on the disk is damaged and cannot be read; all other data can. Get it from another
    /// replica, or restore the directory from a snapshot.
    #[error(
        "data of the {engine} engine is damaged ({reason}): restore the directory from a snapshot"
    )]
    Corrupted {
        /// The engine's name.
        engine: &'static str,
        /// The engine's error message.
        reason: Arc<str>,
    },

    /// A background thread, such as the one that runs the syncs, could not be started.
    #[error("cannot start a thread of the storage engine: {reason}")]
    Thread {
        /// The operating system's error message.
        reason: Arc<str>,
    },
}

impl Error {
    /// Converts the error of a write whose batch did not reach the engine yet. Its outcome is then
    /// not unknown: nothing was written.
    pub(crate) fn before_the_write(self) -> Self {
        match self {
            Self::Engine { reason, .. } | Self::Unsynced { reason } => Self::NotWritten { reason },
            error => error,
        }
    }
}

/// Result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What is wrong with a damaged record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Damage {
    /// It is too short.
    #[error("cut short")]
    Short,
    /// It has a format version that this release does not know.
    #[error("unknown format {0}")]
    Format(u8),
    /// Its checksum does not match.
    #[error("checksum mismatch")]
    Checksum,
    /// Its checksum matches, but the content is invalid.
    #[error("unreadable content")]
    Content,
    /// The engine cannot read it, because the disk is damaged.
    #[error("unreadable on disk")]
    Disk,
    /// Its key is invalid.
    #[error("unreadable key")]
    Key,
}
