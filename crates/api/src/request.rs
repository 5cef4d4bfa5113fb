//! Requests.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_quorum::{Error, QuorumMode};

use crate::{Failure, Reason};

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
    /// Writes or deletes a key; answered by [`Values`](crate::Values).
    Write(Write),
    /// Reads items in the order of their sort keys; answered by [`Items`](crate::Items).
    Range(Range),
    /// Lists keys in no meaningful order; answered by [`Keys`](crate::Keys).
    ListKeys(ListKeys),
    /// Deletes the items of a range; answered by [`Deleted`](crate::Deleted).
    DeleteRange(DeleteRange),
}

/// A read of the concurrent values of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Get {
    /// The context of the last page, if that had more values; empty for the first page.
    pub after: Bytes,
    /// Commands of Redis that only read, as in [`Write::program`]; empty means none.
    pub program: Bytes,
}

/// A write. The default is a delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Write {
    /// The new value; `None` deletes.
    pub value: Option<Bytes>,
    /// Media type, stored with the value.
    pub content_type: Option<String>,
    /// Time until the value expires; zero means never. By default that of the keyspace.
    pub ttl: Option<Duration>,
    /// The context of the last read or write. The write replaces the values that it covers.
    pub context: Bytes,
    /// Whether the response to a put has all values of the key.
    pub return_values: bool,
    /// At most 64 bytes, by which a write that is sent twice is applied once; empty means none.
    pub idempotency_key: Bytes,
    /// The version that a linearizable key must have; 0 if it must not exist.
    pub if_version: Option<u64>,
    /// Whether an earlier attempt with this idempotency key has an unknown outcome.
    pub repeated: bool,
    /// Whether the write replaces all values that the key has, without a context.
    pub replace: bool,
    /// Whether the new value expires when the present one does. Without a context the put replaces
    /// all values. A key without a value is created only if the put has a `ttl` for it.
    pub keep_ttl: bool,
    /// Whether the present values get the `ttl` and otherwise stay; see [`touch`](Self::touch).
    pub touch: bool,
    /// Adds to the number in a linearizable key; see [`increment`](Self::increment).
    pub increment: Option<Increment>,
    /// Whether this only ends the write with the same idempotency key; see [`settle`](Self::settle).
    pub settle: bool,
    /// In a repeat: the time since the first attempt was sent. Implies `repeated`.
    pub age: Option<Duration>,
    /// Whether the value is a program; see [`program`](Self::program).
    pub is_program: bool,
    /// When the sender gives this attempt up, by the clock of the cluster, in milliseconds since
    /// the Unix epoch. A last-writer keyspace refuses to begin it later, and tells its
    /// [clock](Failure::clock_ms). A sender that does not know the clock yet sends 0.
    pub deadline_ms: Option<u64>,
}

/// An addition to a signed 64-bit number, which is stored as decimal text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Increment {
    /// The amount; a negative one subtracts.
    pub by: i64,
    /// A step down to a lower result is refused.
    pub min: Option<i64>,
    /// A step up to a higher result is refused.
    pub max: Option<i64>,
}

impl Increment {
    /// Creates an increment without bounds.
    pub fn by(by: i64) -> Self {
        Self {
            by,
            ..Self::default()
        }
    }

    /// Refuses a step down to less than `min`.
    #[must_use]
    pub fn at_least(self, min: i64) -> Self {
        let min = Some(min);
        Self { min, ..self }
    }

    /// Refuses a step up to more than `max`.
    #[must_use]
    pub fn at_most(self, max: i64) -> Self {
        let max = Some(max);
        Self { max, ..self }
    }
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
}

/// The kind of a request, by which roles are required and requests are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Method {
    /// A [`Get`].
    Get,
    /// A [`Write`] with a value.
    Put,
    /// A [`Write`] without a value.
    Delete,
    /// A [`Range`].
    Range,
    /// A [`ListKeys`].
    ListKeys,
    /// A [`DeleteRange`].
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

    /// The kind of the request.
    pub fn method(&self) -> Method {
        match &self.operation {
            Operation::Get(_) => Method::Get,
            Operation::Write(write) if write.value.is_some() => Method::Put,
            Operation::Write(_) => Method::Delete,
            Operation::Range(_) => Method::Range,
            Operation::ListKeys(_) => Method::ListKeys,
            Operation::DeleteRange(_) => Method::DeleteRange,
        }
    }

    /// Returns the program of a request that has one and no key. Such a request is about its
    /// keyspace, and needs its role for only some of the keys.
    pub fn keyless_program(&self) -> Option<&Bytes> {
        match &self.operation {
            _ if !self.key.is_empty() => None,
            Operation::Get(get) if !get.program.is_empty() => Some(&get.program),
            Operation::Write(write) if write.is_program => write.value.as_ref(),
            _ => None,
        }
    }

    /// Subtracts the time for which the request was queued or received from its timeout.
    ///
    /// # Errors
    /// The timeout has passed: the caller has stopped waiting, so the request must not start.
    pub fn charge(&mut self, waited: Duration) -> Result<(), Failure> {
        if let Operation::Write(Write { age: Some(age), .. }) = &mut self.operation {
            *age = age.saturating_add(waited);
        }
        match &mut self.timeout {
            // Zero stays, so that the store refuses it as invalid.
            Some(timeout) if timeout.is_zero() => {}
            Some(timeout) if *timeout <= waited => return Err(Error::TooLate.into()),
            // As does a timeout above the limit.
            Some(timeout) if *timeout <= Method::TIMEOUT_MAX => *timeout -= waited,
            _ => {}
        }
        Ok(())
    }
}

impl ListKeys {
    /// The start of a [cursor](Self::from_token) that is a token.
    pub const TOKEN_PREFIX: &[u8] = b"token/";

    /// Creates a listing of the keys whose tokens are above this one, in the order of the tokens;
    /// of all keys for 0. Its first page takes bounded work, and so may be empty.
    pub fn from_token(token: u64) -> Self {
        Self {
            cursor: [Self::TOKEN_PREFIX, &token.to_be_bytes()].concat().into(),
            ..Self::default()
        }
    }

    /// Returns the token at which the page has ended whose cursor this listing has.
    pub fn position(&self) -> Option<u64> {
        self.cursor.first_chunk().copied().map(u64::from_be_bytes)
    }
}

impl Write {
    /// Creates a write of a value that replaces nothing.
    pub fn put(value: impl Into<Bytes>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// Creates a write that gives all values of a key a new ttl. It is a put with an empty value,
    /// which is not stored. It fails for a key without a value.
    pub fn touch() -> Self {
        Self {
            touch: true,
            ..Self::put(Bytes::new())
        }
    }

    /// Creates a write that adds to a number. A key that does not exist counts as 0, and only such
    /// a key gets the `ttl`. The response has the new number as its only value.
    pub fn increment(increment: Increment) -> Self {
        Self {
            increment: Some(increment),
            ..Self::put(Bytes::new())
        }
    }

    /// Creates a request that ends a write to a linearizable key whose outcome is unknown. It gets
    /// the response of that write if it was applied. After a failure that
    /// [is final](Failure::is_final), the write never will be.
    pub fn settle(idempotency_key: impl Into<Bytes>) -> Self {
        Self {
            settle: true,
            idempotency_key: idempotency_key.into(),
            ..Self::put(Bytes::new())
        }
    }

    /// Creates a write that runs commands of Redis on the key: an encoded `Program` of
    /// `dynamokv-redis-core`. The response has the encoded `Answer` as its only value.
    pub fn program(program: Bytes) -> Self {
        Self {
            is_program: true,
            ..Self::put(program)
        }
    }

    /// Checks that a program is no longer than a value, the longest key, and some further words.
    ///
    /// # Errors
    /// Its length and the limit.
    pub fn check_program(program: &[u8], value_bytes_max: usize) -> Result<(), Failure> {
        let bytes = program.len();
        let limit = value_bytes_max + (128 << 10);
        if bytes <= limit {
            return Ok(());
        }
        let message = format!(
            "the commands for one key have {bytes} bytes, but a value may have {value_bytes_max}"
        );
        Err(Failure::beyond(Reason::Length, limit as u64, message))
    }

    /// Returns whether an earlier attempt may have been applied.
    pub fn is_repeat(&self) -> bool {
        self.repeated || self.settle || self.age.is_some()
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

operations!(Get Write Range ListKeys DeleteRange);

#[cfg(test)]
mod tests {
    use super::*;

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
