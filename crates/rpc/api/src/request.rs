//! The requests that a [`Store`](crate::Store) serves, independent of any wire protocol.
//!
//! A *program* is a list of encoded Redis commands for one key. A *token* in a listing is the hash
//! that places a key on the ring.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_quorum::{Error, QuorumMode};

use crate::crdt::Crdt;
use crate::{Action, Attempt, Failure, Mutation, Watch, Write};

/// A request: what all operations have in common, and the operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Request {
    /// The keyspace; empty means `default`.
    pub keyspace: String,
    /// The key. For an item or a range it is the partition key, for a listing a prefix of keys.
    pub key: Bytes,
    /// The sort key, if a read or write is that of an item.
    pub sort: Option<Bytes>,
    /// R or W, 1 to N; by default that of the keyspace, or else of the node.
    pub quorum: Option<u32>,
    /// Which answers count. Listings and deletes of ranges always count owners only.
    pub mode: QuorumMode,
    /// Longest wait, at most [`Method::TIMEOUT_MAX`]; by default that of the store.
    pub timeout: Option<Duration>,
    /// What to do with the key.
    pub operation: Operation,
}

/// What a request does.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Reads a key; answered by [`Values`](crate::Values).
    Get(Get),
    /// A mutation as flat fields and flags, the form that every [`Store`](crate::Store) takes.
    Write(Write),
    /// Reads items in the order of their sort keys; answered by [`Items`](crate::Items).
    Range(Range),
    /// Lists keys in no meaningful order; answered by [`Keys`](crate::Keys).
    ListKeys(ListKeys),
    /// Deletes the items of a range; answered by [`Deleted`](crate::Deleted).
    DeleteRange(DeleteRange),
    /// Changes a key; answered by [`Values`](crate::Values).
    Mutation(Mutation),
    /// Reads or changes a counter, set or map; answered by [`Elements`](crate::crdt::Elements).
    Crdt(Crdt),
    /// Waits until the result of a read changes; answered by [`Watched`](crate::Watched).
    Watch(Box<Watch>),
    /// Deletes all data of a key; answered by [`Deleted`](crate::Deleted).
    DeleteKey(DeleteKey),
}

/// A read of the concurrent values of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Get {
    /// The context of the last page, if that had more values; empty for the first page.
    pub after: Bytes,
    /// Commands of Redis that only read, as in [`Action::Program`]; empty means none.
    pub program: Bytes,
}

/// A read of a page of items.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Range {
    /// The least sort key; empty for the first one.
    pub from: Bytes,
    /// Greater than all sort keys of the range; empty if it has no end.
    pub to: Bytes,
    /// Whether the greatest sort key comes first.
    pub reverse: bool,
    /// Greatest number of items, 1 to 1,000; 1,000 by default.
    pub limit: Option<u32>,
}

/// A read of a page of the keys that start with [`Request::key`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListKeys {
    /// The cursor of the last page; empty for the first page.
    pub cursor: Bytes,
    /// Greatest number of keys, at least 1. A page has at most about 1,000.
    pub limit: Option<u32>,
    /// Whether the keys that have items are listed, instead of those that have a value.
    pub partition_keys: bool,
    /// Whether every key is listed, with its [types](crate::Keys::types). That takes a read for
    /// each key that has more than a value. It excludes `partition_keys`.
    pub with_types: bool,
}

/// A delete of the items that a read of their range finds; by default all of the partition key.
/// [`Request::quorum`] is W. Only owners count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeleteRange {
    /// The least sort key; empty for the first one.
    pub from: Bytes,
    /// Greater than all sort keys of the range; empty if it has no end.
    pub to: Bytes,
    /// R, 1 to N; by default that of the keyspace, or else of the node.
    pub read_quorum: Option<u32>,
    /// As [`Attempt::deadline_ms`].
    pub deadline_ms: Option<u64>,
}

/// A delete of all that reads find under a key: its value, its items, and its counter, set or map.
/// It works for up to half of the timeout, and is not atomic. [`Request::quorum`] is R and W.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeleteKey {
    /// The [`next`](crate::Deleted::next) of the last response; empty in the first request.
    pub from: Bytes,
    /// Whether the items stay, for a caller that cannot see them.
    pub spares_items: bool,
    /// The relation to the other attempts of the same request.
    pub attempt: Attempt,
}

/// The kind of a request, by which roles are required and requests are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Method {
    /// A [`Get`].
    Get,
    /// A [`Mutation`] other than a delete.
    Put,
    /// An [`Action::Delete`].
    Delete,
    /// A [`Range`].
    Range,
    /// A [`ListKeys`].
    ListKeys,
    /// A [`DeleteRange`] or a [`DeleteKey`].
    DeleteRange,
}

impl Request {
    /// Creates a request with the default options.
    pub fn new(
        keyspace: impl Into<String>,
        key: impl Into<Bytes>,
        operation: impl Into<Operation>,
    ) -> Self {
        Self {
            keyspace: keyspace.into(),
            key: key.into(),
            sort: None,
            quorum: None,
            mode: QuorumMode::default(),
            timeout: None,
            operation: operation.into(),
        }
    }

    /// The name of the keyspace, also of the default one.
    pub fn keyspace(&self) -> &str {
        match self.keyspace.as_str() {
            "" => "default",
            name => name,
        }
    }

    /// The kind of the request. A watch has that of its read.
    pub fn method(&self) -> Method {
        match &self.operation {
            Operation::Get(_) => Method::Get,
            Operation::Mutation(mutation) => match mutation.action {
                Action::Delete(_) => Method::Delete,
                _ => Method::Put,
            },
            Operation::Write(write) if write.value.is_some() => Method::Put,
            Operation::Write(_) => Method::Delete,
            Operation::Range(_) => Method::Range,
            Operation::ListKeys(_) => Method::ListKeys,
            Operation::DeleteRange(_) | Operation::DeleteKey(_) => Method::DeleteRange,
            Operation::Crdt(crdt) => crdt.action.method(),
            Operation::Watch(watch) => match &watch.read {
                Operation::Get(_) => Method::Get,
                Operation::Crdt(crdt) => crdt.action.method(),
                _ => Method::Range,
            },
        }
    }

    /// Returns whether the request is a [`Watch`].
    #[inline]
    pub fn is_watch(&self) -> bool {
        matches!(self.operation, Operation::Watch(_))
    }

    /// Returns the program of a request that has one and no key. Such a request is about its
    /// keyspace, so it is enough if the caller has the role for some of the keys there.
    pub fn keyless_program(&self) -> Option<&Bytes> {
        match &self.operation {
            _ if !self.key.is_empty() => None,
            Operation::Get(get) if !get.program.is_empty() => Some(&get.program),
            Operation::Mutation(Mutation {
                action: Action::Program(program),
                ..
            }) => Some(program),
            Operation::Write(write) if write.is_program => write.value.as_ref(),
            _ => None,
        }
    }

    /// Returns whether it is a mutation that [asks for the outcome](Mutation::asks_for_outcome) of
    /// all its attempts. Its failure is then that [of a retry](Failure::of_retry), which must not
    /// claim that nothing was applied.
    #[inline]
    pub fn asks_for_outcome(&self) -> bool {
        match &self.operation {
            Operation::Mutation(mutation) => mutation.asks_for_outcome(),
            Operation::Write(write) => write.age.is_some() || write.settle,
            _ => false,
        }
    }

    /// Returns what to answer if `failure` has kept this request from reaching the store. That a
    /// retry did not start says nothing of its earlier attempts.
    pub fn unsent(&self, failure: Failure) -> Failure {
        if self.asks_for_outcome() {
            failure.into_unknown()
        } else {
            failure
        }
    }

    /// Subtracts the time for which the request was queued or received from its timeout.
    ///
    /// # Errors
    /// The timeout has passed: the caller has stopped waiting, so the request must not start.
    pub fn charge(&mut self, waited: Duration) -> Result<(), Failure> {
        // The age of a retry includes the wait.
        if let Operation::Mutation(Mutation {
            attempt: Attempt { age: Some(age), .. },
            ..
        })
        | Operation::Write(Write { age: Some(age), .. }) = &mut self.operation
        {
            *age = age.saturating_add(waited);
        }

        match &mut self.timeout {
            // Zero stays, so that the store refuses it as invalid.
            Some(timeout) if timeout.is_zero() => {}
            Some(timeout) if *timeout <= waited => return Err(self.unsent(Error::TooLate.into())),
            // A timeout above the limit stays too, for the same reason.
            Some(timeout) if *timeout <= Method::TIMEOUT_MAX => *timeout -= waited,
            _ => {}
        }
        Ok(())
    }
}

impl Operation {
    /// Returns the [deadline](Attempt::deadline_ms) of a delete of a range or a key, or of any
    /// write to a counter, set or map. Returns `None` for all others.
    ///
    /// Except for an addition, these remove or replace what they read. So they need a deadline in
    /// every keyspace, or a delayed attempt could undo a newer write.
    pub fn deadline_of_removal(&mut self) -> Option<&mut Option<u64>> {
        match self {
            Self::Crdt(crdt) if crdt.action.method().is_write() => {
                Some(&mut crdt.attempt.deadline_ms)
            }
            Self::DeleteRange(range) => Some(&mut range.deadline_ms),
            Self::DeleteKey(delete) => Some(&mut delete.attempt.deadline_ms),
            _ => None,
        }
    }
}

impl ListKeys {
    /// The prefix that marks a [cursor](Self::from_token) as a token.
    pub const TOKEN_PREFIX: &[u8] = b"token/";

    /// Creates a listing of the keys whose tokens are above this one, in the order of the tokens;
    /// of all keys for 0. Its first page takes bounded work, and so may be empty.
    pub fn from_token(token: u64) -> Self {
        Self {
            cursor: [Self::TOKEN_PREFIX, &token.to_be_bytes()].concat().into(),
            ..Self::default()
        }
    }

    /// Returns the token at which the previous page has ended, as read from its cursor.
    pub fn position(&self) -> Option<u64> {
        self.cursor.first_chunk().copied().map(u64::from_be_bytes)
    }
}

impl Method {
    /// All methods, in the order of their discriminants.
    pub const ALL: &[Self] = &[
        Self::Get,
        Self::Put,
        Self::Delete,
        Self::Range,
        Self::ListKeys,
        Self::DeleteRange,
    ];

    /// The longest timeout of a request.
    pub const TIMEOUT_MAX: Duration = Duration::from_secs(60);

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Range => "range",
            Self::ListKeys => "list_keys",
            Self::DeleteRange => "delete_range",
        }
    }

    /// Returns whether the request changes data.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Put | Self::Delete | Self::DeleteRange)
    }

    /// Returns the timeout that holds. That of a range or listing is shortened to the limit: its
    /// caller may have set one timeout for all pages.
    ///
    /// # Errors
    /// [`Error::Timeout`] for zero, and for another request above the limit.
    pub fn timeout(self, asked: Option<Duration>) -> Result<Option<Duration>, Error> {
        let limit = Self::TIMEOUT_MAX;
        let is_paged = matches!(self, Self::Range | Self::ListKeys | Self::DeleteRange);
        match asked {
            Some(value) if value > limit && is_paged => Ok(Some(limit)),
            Some(value) if value > limit || value.is_zero() => Err(Error::Timeout { value, limit }),
            _ => Ok(asked),
        }
    }
}

macro_rules! operations {
    ($($name:ident)*) => {$(
        impl From<$name> for Operation {
            fn from(operation: $name) -> Self {
                Self::$name(operation)
            }
        }
    )*};
}

operations!(Get Write Range ListKeys DeleteRange DeleteKey Mutation Crdt);

impl From<Action> for Operation {
    fn from(action: Action) -> Self {
        Mutation::new(action).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reason;

    #[test]
    fn a_retry_that_times_out_in_a_queue_has_an_unknown_outcome() {
        let mut request = Request::new("locks", "key", Action::Settle);
        request.timeout = Some(Duration::from_millis(1));
        let failure = request.charge(Duration::from_secs(1)).unwrap_err();
        assert_eq!(failure.kind, crate::ErrorKind::Unknown);
    }

    #[test]
    fn a_request_does_not_start_after_its_timeout() {
        let left = |timeout_ms: Option<u64>, waited_ms| {
            let mut request = Request::new("", "key", Get::default());
            request.timeout = timeout_ms.map(Duration::from_millis);
            let charged = request.charge(Duration::from_millis(waited_ms));
            let left = request.timeout.map(|left| left.as_millis());
            charged.map(|()| left).map_err(|failure| failure.reason)
        };
        assert_eq!(left(Some(1_000), 999), Ok(Some(1)));
        for invalid in [0, 60_001] {
            assert_eq!(left(Some(invalid), 5), Ok(Some(invalid.into())));
        }
        for waited_ms in [1_000, 1 << 40] {
            assert_eq!(left(Some(1_000), waited_ms), Err(Reason::TooLate));
            assert_eq!(left(None, waited_ms), Ok(None), "no timeout");
        }
    }

    #[test]
    fn methods_index_their_list() {
        for (index, method) in Method::ALL.iter().enumerate() {
            assert_eq!(*method as usize, index);
        }
    }
}
