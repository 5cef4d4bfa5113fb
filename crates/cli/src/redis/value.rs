//! The commands that read each of the five types of Redis in an import, and the conversion of their
//! replies to the form that a keyspace stores.
//!
//! A value is built by running the commands that a client would send (`SET`, `HSET`, ...) on an
//! empty key of `dynamokv_redis_core`. For a keyspace that keeps siblings, sets and hashes are
//! instead collected as the elements of a set or map.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dynamokv::api::crdt;
use dynamokv_redis::older_peers::exceeded_limit;
use dynamokv_redis_core::{Change, Command, Context, Key, Kind, Reply};

use super::connection::{TOO_LONG, scanned, strings};
use super::{Words, on_key};

/// Strings in one command that builds a value. The number is even, so that pairs stay together.
const STRINGS_AT_ONCE: usize = 2_048;

/// Returns the command that counts the bytes of a string, or the elements of a collection.
pub(super) fn read_length(kind: Kind, key: &Bytes) -> Words {
    let name = match kind {
        Kind::String => "STRLEN",
        Kind::Hash => "HLEN",
        Kind::Set => "SCARD",
        Kind::SortedSet => "ZCARD",
        Kind::List => "LLEN",
    };
    on_key(name, key, &[])
}

pub(super) fn read_whole(kind: Kind, key: &Bytes) -> Words {
    match kind {
        Kind::String => on_key("GET", key, &[]),
        Kind::Hash => on_key("HGETALL", key, &[]),
        Kind::Set => on_key("SMEMBERS", key, &[]),
        Kind::SortedSet => on_key("ZRANGE", key, &["0", "-1", "WITHSCORES"]),
        Kind::List => on_key("LRANGE", key, &["0", "-1"]),
    }
}

/// Returns the command that reads about `count` elements. The first cursor is 0.
pub(super) fn read_page(kind: Kind, key: &Bytes, cursor: u64, count: u64) -> Words {
    let first = cursor.to_string();
    let scan = |name| on_key(name, key, &[&first, "COUNT", &count.to_string()]);
    match kind {
        Kind::String => read_whole(kind, key),
        Kind::Hash => scan("HSCAN"),
        Kind::Set => scan("SSCAN"),
        Kind::SortedSet => scan("ZSCAN"),
        Kind::List => on_key("LRANGE", key, &[&first, &(cursor + count - 1).to_string()]),
    }
}

/// Returns the next cursor, which is 0 at the end, and the strings of the page at `cursor`.
pub(super) fn page(kind: Kind, cursor: u64, reply: Reply) -> Result<(u64, Vec<Bytes>), Reply> {
    match kind {
        Kind::String => Ok((0, strings(reply)?)),
        Kind::Hash | Kind::Set | Kind::SortedSet => scanned(reply),
        Kind::List => match strings(reply)? {
            items if items.is_empty() => Ok((0, items)),
            items => Ok((cursor + items.len() as u64, items)),
        },
    }
}

/// A value as a keyspace stores it.
pub(crate) struct Value {
    pub(crate) form: Form,
    /// What was left of its TTL at `read_at`, or later.
    pub(crate) ttl: Option<Duration>,
    pub(crate) read_at: Instant,
    /// The fields of a hash.
    pub(super) fields: Vec<Bytes>,
}

pub(crate) enum Form {
    Whole {
        body: Bytes,
        media_type: Option<String>,
    },
    /// The members of a set, or the fields of a map with their bytes.
    Elements(crdt::Kind, BTreeMap<Bytes, Bytes>),
}

/// Builds a value by the commands that a Redis client would send, or collects its elements.
pub(super) struct Builder {
    kind: Kind,
    key: Key,
    fields: Vec<Bytes>,
    /// The type whose elements are collected, in place of building `key`.
    crdt: Option<crdt::Kind>,
    elements: BTreeMap<Bytes, Bytes>,
    bytes_left: usize,
}

impl Builder {
    /// The stored value does not depend on the name of its key.
    const NAME: Bytes = Bytes::from_static(b"key");

    pub(super) fn new(kind: Kind, bytes_max: usize, as_elements: bool) -> Self {
        let mut context = Context::at(0);
        context.value_bytes_max = bytes_max;
        Self {
            kind,
            key: Key::new(Self::NAME, None, context),
            fields: Vec::new(),
            crdt: match kind {
                Kind::Set if as_elements => Some(crdt::Kind::Set),
                Kind::Hash if as_elements => Some(crdt::Kind::Map),
                _ => None,
            },
            elements: BTreeMap::new(),
            bytes_left: bytes_max,
        }
    }

    /// Adds the strings of a reply. Fails with [`TOO_LONG`] if the value would exceed its limit.
    pub(super) fn add(&mut self, mut strings: Vec<Bytes>) -> Result<(), Reply> {
        let name = match self.kind {
            Kind::String => "SET",
            Kind::Set => "SADD",
            Kind::List => "RPUSH",
            Kind::Hash => {
                self.fields.extend(strings.iter().step_by(2).cloned());
                "HSET"
            }
            Kind::SortedSet => {
                // A reply has the score after its member, and `ZADD` before it. Reversing swaps
                // each pair, and the order of the pairs does not matter.
                strings.reverse();
                "ZADD"
            }
        };

        if self.crdt.is_some() {
            return self.collect(strings);
        }

        for chunk in strings.chunks(STRINGS_AT_ONCE) {
            let mut words = on_key(name, &Self::NAME, &[]);
            words.extend_from_slice(chunk);
            match self.key.run(&Command::parse(words)?) {
                reply if exceeded_limit(&reply).is_some() => return Err(TOO_LONG),
                error @ Reply::Error(_) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn collect(&mut self, strings: Vec<Bytes>) -> Result<(), Reply> {
        let bytes = strings.iter().map(Bytes::len).sum();
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(TOO_LONG)?;

        let mut strings = strings.into_iter().peekable();
        while let Some(name) = strings.next() {
            let bytes = strings.next_if(|_| self.kind == Kind::Hash);
            self.elements.insert(name, bytes.unwrap_or_default());
        }
        Ok(())
    }

    /// Returns the value, given the reply to a `PTTL` that was sent at `read_at`; `None` if the key
    /// is gone.
    pub(super) fn finish(self, ttl: Reply, read_at: Instant) -> Result<Option<Value>, Reply> {
        // `PTTL` returns -2 for a missing key, and -1 for one without a TTL.
        let ttl = match ttl {
            Reply::Integer(-2) => return Ok(None),
            Reply::Integer(ms) => u64::try_from(ms).ok().map(Duration::from_millis),
            other => return Err(other),
        };
        let form = match (self.crdt, self.key.finish()) {
            (Some(kind), _) => Form::Elements(kind, self.elements),
            (
                None,
                Change::Write {
                    body, media_type, ..
                },
            ) => Form::Whole { body, media_type },
            (None, _) => return Ok(None),
        };

        Ok(Some(Value {
            form,
            ttl,
            read_at,
            fields: self.fields,
        }))
    }
}
