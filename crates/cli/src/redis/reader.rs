//! Reads the values of keys from a Redis server for an import, each with its TTL and as it was at
//! one moment.
//!
//! Types and sizes come first. Small values are then read whole, many in one pipeline. A large one
//! is read in pages, so that Redis serves its other clients meanwhile.
//!
//! Each read stands between `WATCH` and an empty transaction, which fails if the key has changed.
//! It cannot stand in the transaction, since a Redis at its `maxmemory` may refuse to queue it.

use std::collections::VecDeque;
use std::mem::take;
use std::time::Instant;

use bytes::Bytes;
use dynamokv_redis_core::{Kind, Reply};

use super::connection::{REPLY_BYTES_MAX, TOO_LONG, strings};
use super::value::{self, Builder};
use super::{Connection, Value, Words, on_key, words};
use crate::content::Content;
use crate::error::Result;

/// About so many bytes are asked for at once.
const PAGE_BYTES: u64 = 1 << 20;
/// About so many elements are asked for by one command.
const PAGE_ELEMENTS: u64 = 1_024;
/// The assumed size of an element where `MEMORY USAGE` is refused.
const ELEMENT_BYTES: u64 = 1_024;
const ATTEMPTS_MAX: u32 = 5;
/// Stands for the replies about a key that has changed between them.
const CHANGED: Reply = Reply::Error(Bytes::from_static(b"CHANGED"));

/// What has become of a key.
pub(crate) enum Outcome {
    Read(Value),
    /// It has expired or was deleted since the scan.
    Gone,
    /// It cannot be imported, for this reason.
    Left(String),
}

/// A key with its type and size.
struct Measured {
    key: Bytes,
    kind: Kind,
    elements: u64,
    /// An estimate.
    bytes: u64,
}

impl Measured {
    fn is_large(&self) -> bool {
        self.elements > PAGE_ELEMENTS || self.bytes > PAGE_BYTES
    }

    fn elements_of_a_page(&self) -> u64 {
        (self.elements * PAGE_BYTES / self.bytes.max(1)).clamp(1, PAGE_ELEMENTS)
    }
}

/// Reads one batch of keys. Each goes from `unmeasured` to `small` or `large`, and then to
/// `outcomes`.
pub(crate) struct Reader<'a> {
    connection: &'a mut Connection,
    value_bytes_max: usize,
    has_field_ttls: bool,
    /// Whether the values are for a keyspace that keeps siblings, which stores sets and hashes
    /// element by element.
    as_elements: bool,
    /// How often `unmeasured` has been worked through.
    attempts: u32,
    /// A key returns here if it changes during its read.
    unmeasured: Vec<Bytes>,
    small: VecDeque<Measured>,
    large: Vec<Measured>,
    outcomes: Vec<(Bytes, Outcome)>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        connection: &'a mut Connection,
        keys: Vec<Bytes>,
        value_bytes_max: usize,
        has_field_ttls: bool,
        as_elements: bool,
    ) -> Self {
        Self {
            connection,
            value_bytes_max,
            has_field_ttls,
            as_elements,
            attempts: 0,
            unmeasured: keys,
            small: VecDeque::new(),
            large: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Takes a step, and returns the keys that it has ended; `None` once all have an outcome.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<(Bytes, Outcome)>>> {
        if !self.small.is_empty() {
            let group = self.take_group();
            self.read_whole(group).await?;
        } else if let Some(large) = self.large.pop() {
            self.read_large(large).await?;
        } else if !self.unmeasured.is_empty() {
            self.attempts += 1;
            let typed = self.read_types().await?;
            self.measure(typed).await?;
        } else {
            return Ok(None);
        }

        if self.has_field_ttls {
            self.leave_hashes_with_field_ttls().await?;
        }
        Ok(Some(take(&mut self.outcomes)))
    }

    async fn read_types(&mut self) -> Result<Vec<(Bytes, Kind)>> {
        let keys = take(&mut self.unmeasured);
        let commands = keys.iter().map(|key| on_key("TYPE", key, &[])).collect();
        let replies = self.connection.exchange(commands, REPLY_BYTES_MAX).await?;

        let mut typed = Vec::new();
        for (key, reply) in keys.into_iter().zip(replies) {
            let Reply::Status(name) = reply else {
                self.end(key, Err(reply));
                continue;
            };
            match Kind::named(&name) {
                Some(Kind::List | Kind::SortedSet) if self.as_elements => {
                    let cause = "lists and sorted sets need a linearizable keyspace";
                    self.outcomes.push((key, Outcome::Left(cause.to_owned())));
                }
                Some(kind) => typed.push((key, kind)),
                None if name == "none" => self.end(key, Ok(None)),
                None => {
                    let name = Content::of(&name).on_one_line();
                    let cause = format!("the type {name} is not supported");
                    self.outcomes.push((key, Outcome::Left(cause)));
                }
            }
        }
        Ok(typed)
    }

    async fn measure(&mut self, typed: Vec<(Bytes, Kind)>) -> Result<()> {
        let mut commands = Vec::new();
        for (key, kind) in &typed {
            commands.push(value::read_length(*kind, key));
            commands.push(vec!["MEMORY".into(), "USAGE".into(), key.clone()]);
        }
        let replies = self.connection.exchange(commands, REPLY_BYTES_MAX).await?;

        for ((key, kind), [length, memory]) in typed.into_iter().zip(replies.as_chunks().0) {
            let Reply::Integer(length) = length else {
                self.end(key, Err(length.clone()));
                continue;
            };
            // Each element takes at least a byte.
            let length = length.unsigned_abs();
            if length > self.value_bytes_max as u64 {
                self.end(key, Err(TOO_LONG));
                continue;
            }

            let (elements, bytes) = match (kind, memory) {
                (Kind::String, _) => (1, length),
                (_, Reply::Integer(bytes)) => (length, bytes.unsigned_abs()),
                _ => (length, length * ELEMENT_BYTES),
            };
            let measured = Measured {
                key,
                kind,
                elements,
                bytes,
            };
            if measured.is_large() {
                self.large.push(measured);
            } else {
                self.small.push_back(measured);
            }
        }
        Ok(())
    }

    /// Takes the small keys that fill a page.
    fn take_group(&mut self) -> Vec<Measured> {
        let mut group = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some(measured) = self.small.pop_front()
        {
            bytes += measured.bytes;
            group.push(measured);
        }
        group
    }

    async fn read_whole(&mut self, group: Vec<Measured>) -> Result<()> {
        let is_alone = group.len() == 1;
        let read = |Measured { key, kind, .. }: &Measured| {
            let start = [on_key("WATCH", key, &[]), value::read_whole(*kind, key)];
            start.into_iter().chain(end_watch(key))
        };
        let commands = group.iter().flat_map(read).collect();
        let read_at = Instant::now();
        let replies = self
            .connection
            .exchange(commands, self.reply_bytes_max())
            .await?;

        // Each key has five replies: to `WATCH`, the read, `PTTL`, `MULTI` and `EXEC`.
        for (measured, replies) in group.into_iter().zip(replies.as_chunks::<5>().0) {
            let [_, value, ..] = replies;
            let value = watched_ttl(replies).and_then(|ttl| {
                let mut builder =
                    Builder::new(measured.kind, self.value_bytes_max, self.as_elements);
                builder.add(strings(value.clone())?)?;
                builder.finish(ttl, read_at)
            });
            match value {
                // An estimate was too low, perhaps that of another key.
                Err(error) if error == TOO_LONG && !is_alone => self.large.push(measured),
                value => self.end(measured.key, value),
            }
        }
        Ok(())
    }

    async fn read_large(&mut self, measured: Measured) -> Result<()> {
        let key = measured.key.clone();
        let watch = on_key("WATCH", &key, &[]);
        let builder = match self.connection.send(watch, REPLY_BYTES_MAX).await? {
            error @ Reply::Error(_) => Err(error),
            _ => self.read_pages(&measured).await?,
        };

        // The transaction ends the watch, so it is sent after a failure too.
        let commands = end_watch(&key).into();
        let read_at = Instant::now();
        let replies = self.connection.exchange(commands, REPLY_BYTES_MAX).await?;

        match (builder, watched_ttl(&replies)) {
            (Err(error), _) => self.end(key, Err(error)),
            (Ok(builder), Ok(ttl)) => self.end(key, builder.finish(ttl, read_at)),
            // The key has changed, and a busy one would again. The pages have shown that it is
            // within the limit, so one command may read it.
            (Ok(builder), _) => {
                drop(builder);
                self.read_whole(vec![measured]).await?;
            }
        }
        Ok(())
    }

    /// Reads up to the end of the value, or up to its limit. The inner error concerns only this key.
    async fn read_pages(&mut self, measured: &Measured) -> Result<Result<Builder, Reply>> {
        let Measured { key, kind, .. } = measured;
        let mut builder = Builder::new(*kind, self.value_bytes_max, self.as_elements);
        let mut cursor = 0;
        loop {
            let command = value::read_page(*kind, key, cursor, measured.elements_of_a_page());
            let reply = self
                .connection
                .send(command, self.reply_bytes_max())
                .await?;
            let page = value::page(*kind, cursor, reply);
            match page.and_then(|(next, strings)| builder.add(strings).map(|()| next)) {
                Ok(0) => return Ok(Ok(builder)),
                Ok(next) => cursor = next,
                Err(error) => return Ok(Err(error)),
            }
        }
    }

    /// Leaves out each hash in which a field expires: its copy would keep that field for ever.
    async fn leave_hashes_with_field_ttls(&mut self) -> Result<()> {
        let mut commands = Vec::new();
        let mut indexes = Vec::new();
        for (index, (key, outcome)) in self.outcomes.iter().enumerate() {
            let Outcome::Read(value) = outcome else {
                continue;
            };
            for fields in value.fields.chunks(PAGE_ELEMENTS as usize) {
                let head = on_key("HPTTL", key, &["FIELDS", &fields.len().to_string()]);
                commands.push([&head, fields].concat());
                indexes.push(index);
            }
        }
        let replies = self
            .connection
            .exchange(commands, self.reply_bytes_max())
            .await?;

        let expires = |ttl: &Reply| matches!(ttl, Reply::Integer(0..));
        for (index, reply) in indexes.into_iter().zip(replies) {
            let cause = match reply {
                Reply::Array(ttls) if !ttls.iter().any(expires) => continue,
                Reply::Array(_) => {
                    "a field of the hash has a TTL, which is not supported".to_owned()
                }
                other => self.cause(&other),
            };
            self.outcomes[index].1 = Outcome::Left(cause);
        }
        Ok(())
    }

    /// Returns the limit of replies with values. An element counts up to four times its stored size.
    fn reply_bytes_max(&self) -> usize {
        4 * self.value_bytes_max.max(PAGE_BYTES as usize) + PAGE_BYTES as usize
    }

    /// Ends an attempt to read a key.
    fn end(&mut self, key: Bytes, value: Result<Option<Value>, Reply>) {
        let outcome = match value {
            Ok(Some(value)) => Outcome::Read(value),
            Ok(None) => Outcome::Gone,
            Err(error) if has_changed(&error) => {
                if self.attempts < ATTEMPTS_MAX {
                    return self.unmeasured.push(key);
                }
                Outcome::Left(format!("it changed during {ATTEMPTS_MAX} attempts"))
            }
            Err(error) => Outcome::Left(self.cause(&error)),
        };
        self.outcomes.push((key, outcome));
    }

    fn cause(&self, error: &Reply) -> String {
        match error {
            _ if *error == TOO_LONG => format!(
                "the value exceeds the limit of {} bytes; split it, or raise `value-bytes-max`",
                self.value_bytes_max
            ),
            Reply::Error(text) => Content::of(text).on_one_line(),
            _ => "the server does not answer as Redis does".to_owned(),
        }
    }
}

/// Returns the commands that read the TTL of a watched key, and end the watch.
fn end_watch(key: &Bytes) -> [Words; 3] {
    [
        on_key("PTTL", key, &[]),
        words(&["MULTI"]),
        words(&["EXEC"]),
    ]
}

/// Returns the TTL from replies that end with those to [`end_watch`], or their first error.
fn watched_ttl(replies: &[Reply]) -> Result<Reply, Reply> {
    if let Some(error) = replies.iter().find(|it| matches!(it, Reply::Error(_))) {
        return Err(error.clone());
    }
    // `EXEC` returns an array only if the watched key has not changed.
    match replies {
        [.., ttl, _, Reply::Array(_)] => Ok(ttl.clone()),
        _ => Err(CHANGED),
    }
}

/// Returns whether an error shows that the key has changed during its read, perhaps to another
/// type.
fn has_changed(error: &Reply) -> bool {
    *error == CHANGED || matches!(error, Reply::Error(text) if text.starts_with(b"WRONGTYPE"))
}
