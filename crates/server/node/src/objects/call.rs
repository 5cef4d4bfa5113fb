//! `Call` is a client's request after `parse` has checked its form: what the node then runs.

use dynamokv_api::{DeleteKey, Method};
use dynamokv_coordinator::{GetRequest, Options};
use dynamokv_storage::{Keyspace, ObjectKey};

use crate::objects::crdt::CrdtCall;
use crate::objects::{ItemsRequest, Listing, ProgramCall, WriteCall};

/// A request that is well-formed.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A box would cost each put an allocation.
pub enum Call {
    /// Reads a key.
    Get(GetRequest),
    /// Writes or deletes a key.
    Write(WriteCall),
    /// Reads items.
    Range(ItemsRequest),
    /// Lists keys.
    List(Listing),
    /// Deletes the items that a range finds.
    DeleteRange {
        /// The read that finds them.
        read: ItemsRequest,
        /// The options of the deletes.
        options: Options,
        /// No read may end after this time.
        deadline_ms: Option<u64>,
    },
    /// Runs commands of Redis on a key.
    Program(ProgramCall),
    /// Reads or changes a counter, set or map.
    Crdt(Box<CrdtCall>),
    /// Deletes all data of a key.
    DeleteKey(Box<DeleteKeyCall>),
}

/// A well-formed delete of all data of a key.
#[derive(Debug)]
pub struct DeleteKeyCall {
    /// The key, without a sort key.
    pub key: ObjectKey,
    /// What to delete.
    pub delete: DeleteKey,
    /// W, mode and timeout.
    pub options: Options,
}

impl Call {
    /// The kind of the request.
    pub fn method(&self) -> Method {
        match self {
            Self::Get(_) => Method::Get,
            Self::Write(write) if write.request.value.is_some() => Method::Put,
            Self::Write(_) => Method::Delete,
            Self::Range(_) => Method::Range,
            Self::List(_) => Method::ListKeys,
            Self::DeleteRange { .. } | Self::DeleteKey(_) => Method::DeleteRange,
            Self::Program(run) if run.write.is_some() => Method::Put,
            Self::Program(_) => Method::Get,
            Self::Crdt(call) => call.crdt.action.method(),
        }
    }

    /// The key, or the key whose items a range covers; `None` for a listing.
    pub fn key(&self) -> Option<&ObjectKey> {
        match self {
            Self::Get(get) => Some(&get.key),
            Self::Write(write) => Some(&write.request.key),
            Self::Program(run) => Some(&run.key),
            Self::Crdt(call) => Some(&call.key),
            Self::DeleteKey(call) => Some(&call.key),
            Self::Range(read) | Self::DeleteRange { read, .. } => Some(&read.key),
            Self::List(_) => None,
        }
    }

    /// The keyspace.
    pub fn keyspace(&self) -> &Keyspace {
        match self {
            Self::Get(get) => get.key.keyspace(),
            Self::Write(write) => write.request.key.keyspace(),
            Self::Program(run) => run.key.keyspace(),
            Self::Crdt(call) => call.key.keyspace(),
            Self::DeleteKey(call) => call.key.keyspace(),
            Self::Range(read) | Self::DeleteRange { read, .. } => read.key.keyspace(),
            Self::List(listing) => &listing.keyspace,
        }
    }

    /// Directs the call to another incarnation of its keyspace. An incarnation is one numbered life
    /// of a keyspace, which a drop or a clear ends.
    pub fn move_to(&mut self, keyspace: Keyspace) {
        let key = match self {
            Self::Get(get) => &mut get.key,
            Self::Write(write) => &mut write.request.key,
            Self::Program(run) => &mut run.key,
            Self::Crdt(call) => &mut call.key,
            Self::DeleteKey(call) => &mut call.key,
            Self::Range(read) | Self::DeleteRange { read, .. } => &mut read.key,
            Self::List(listing) => {
                listing.keyspace = keyspace.clone();
                let Some(after) = &mut listing.after else {
                    return;
                };
                after
            }
        };

        *key = key.clone().moved_to(keyspace);
    }

    /// The deadline of a write, if it has one.
    pub fn deadline_ms(&self) -> Option<u64> {
        match self {
            Self::Write(write) => write.deadline_ms,
            Self::Program(run) => run.write.as_ref()?.deadline_ms,
            Self::Crdt(call) => call.crdt.attempt.deadline_ms,
            Self::DeleteRange { deadline_ms, .. } => *deadline_ms,
            Self::DeleteKey(call) => call.delete.attempt.deadline_ms,
            _ => None,
        }
    }

    /// Returns whether the call first reads what it removes or replaces, as the delete of a range
    /// does. The deadline of such a call holds in every kind of keyspace.
    #[inline]
    pub fn removes_what_it_reads(&self) -> bool {
        match self {
            Self::Crdt(call) => call.crdt.action.has_deadline(),
            _ => matches!(self, Self::DeleteRange { .. } | Self::DeleteKey(_)),
        }
    }

    /// Quorum, mode, timeout and ttl.
    pub fn options(&mut self) -> &mut Options {
        match self {
            Self::Get(get) => &mut get.options,
            Self::Write(write) => &mut write.request.options,
            Self::Program(run) => &mut run.options,
            Self::Crdt(call) => &mut call.options,
            Self::DeleteKey(call) => &mut call.options,
            Self::Range(read) => &mut read.options,
            Self::DeleteRange { options, .. } => options,
            Self::List(listing) => &mut listing.options,
        }
    }
}
