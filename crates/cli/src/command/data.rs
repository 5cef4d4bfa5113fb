//! The commands `dynamokv get`, `put`, `touch`, `delete` and `range`.
//!
//! A *plain value* is the value of a key itself, as opposed to its items or its counter, set or
//! map. A *string* is what a Redis client has set in a keyspace that keeps siblings, where it is
//! stored as a counter. To *settle* a write is to find out for good whether it was applied.

use dynamokv_client::{
    Client, Context, DataType, ItemRange, NewValue, Reason, Seen, Versions, Written,
};

use super::attempt::Attempt;
use super::client::{client, names, object, options, with_ttl};
use super::crdt::RedisString;
use super::failure::{failed, in_keyspace};
use super::{crdt, delete_items, printed, whole_key};
use crate::args::{
    DeleteArgs, GetArgs, Key, KeyBytes, PutArgs, Quorum, RangeArgs, Retry, TouchArgs,
};
use crate::content::{from_base64, read_value};
use crate::error::{Error, Result};
use crate::node::Connect;
use crate::output::{Destination, Format, Screen, View, note};
use crate::view::{Item, Items, Read, Wrote};

pub(super) async fn get(args: &GetArgs, screen: &Screen) -> Result<()> {
    let after = match &args.after {
        Some(text) => context_from("--after", text)?,
        None => Context::new(),
    };
    let (client, key) = object(&args.connect, &args.quorum, &args.key).await?;
    let versions = client.get_after(key.to_owned(), &after).await;

    // A key without a plain value may have a string. If it has none, the errors below say why
    // nothing was found.
    let lacks_value = versions.as_ref().map_or_else(is_wrong_type, |found| {
        found.is_empty() && found.version.is_none()
    });
    if lacks_value
        && args.key.sort.is_none()
        && args.after.is_none()
        && let Ok(Some(string)) = crdt::string(&client, key, Some(&args.quorum)).await
    {
        return show_string(args, screen, &string);
    }

    let versions = match versions {
        Err(error) if is_wrong_type(&error) => {
            let refusal = failed(&client, &args.quorum, key, &error);
            return Err(with_commands(&client, key, refusal).await);
        }
        read => read.map_err(|error| failed(&client, &args.quorum, key, &error))?,
    };
    let is_missing = versions.is_empty();

    if is_missing && versions.degraded {
        if screen.format == Format::Table && args.key.sort.is_none() {
            crdt::mention(&client, key).await;
        }
        return Err(Error::NotSeen(format!(
            "{key}: no value was found, but the read is degraded: too few replicas have answered"
        )));
    }
    if versions.is_empty() && args.after.is_some() {
        let message = format!("key {key:?} has no value beyond those that --after skips");
        return Err(Error::NotFound(message).with_hint("leave out --after to read all values"));
    }
    if is_missing {
        return Err(not_found(&client, &args.key).await);
    }

    let is_raw = args.raw || args.sibling.is_some();
    if versions.degraded && (is_raw || screen.format == Format::Table) {
        note(DEGRADED_READ);
    }
    if is_raw {
        return write_raw(screen, &selected(args, &versions)?);
    }

    let keyspace = &args.quorum.keyspace.name;
    show_read(
        screen,
        &Read::new(keyspace, &args.key, versions, names(&client)),
    )
}

fn show_string(args: &GetArgs, screen: &Screen, string: &RedisString) -> Result<()> {
    if string.is_degraded && (args.raw || screen.format == Format::Table) {
        note(DEGRADED_READ);
    }

    match args.sibling {
        Some(2..) => Err(Error::NotFound(
            "--sibling: a string has only one value".to_owned(),
        )),
        None if !args.raw => {
            let keyspace = &args.quorum.keyspace.name;
            let mut read = Read::of_string(keyspace, &args.key, &string.bytes, string.expires_ms);
            read.degraded = string.is_degraded;
            show_read(screen, &read)
        }
        _ => write_raw(screen, &string.bytes),
    }
}

fn show_read(screen: &Screen, read: &Read) -> Result<()> {
    let destination = Destination::of_output();
    if screen.format == Format::Table && destination != Destination::Terminal {
        // Scripts get the value with its control characters.
        printed(screen.write(read.human(screen.ink).as_bytes()))?;
    } else {
        printed(screen.show(read))?;
    }
    // Standard output has only the value, for scripts.
    if let Format::Table = screen.format {
        for remark in read.notes(destination) {
            screen.remark(&remark);
        }
    }
    Ok(())
}

/// Prints the exact bytes of a value.
pub(super) fn write_raw(screen: &Screen, bytes: &[u8]) -> Result<()> {
    if screen.format == Format::Json {
        note("warning: --output json has no effect on the exact bytes of a value");
    }
    printed(screen.write(bytes))
}

pub(super) async fn put(args: &PutArgs, screen: &Screen) -> Result<()> {
    // Version 0 stands for a key that does not exist.
    let condition = args.if_version.or(args.if_absent.then_some(0));
    let write =
        Write::new(&args.connect, &args.quorum, &args.key, &args.retry).if_version(condition);
    let value = value(args)?;
    let (client, key) = write.connect().await?;
    let mut client = with_ttl(client, args.ttl);
    if args.keep_ttl {
        client = client.keeping_ttl();
    }
    let may_lose_ttl = args.ttl.is_none() && !args.keep_ttl && !args.blind && condition != Some(0);
    let mut had_ttl = None;
    let mut is_degraded = false;
    let (context, replaced) = match &args.context {
        Some(text) => (context_from("--context", text)?, None),
        None if args.blind || condition.is_some() => (Context::new(), None),
        None => {
            // The key is read first, so that the write replaces its values instead of becoming
            // their sibling.
            let seen = client.seen_for_put(key.to_owned()).await;
            let seen = write.outcome(&client, seen).await?;
            let replaced = seen.as_ref().map(|seen| seen.values);
            let seen = seen.unwrap_or_default();
            is_degraded = seen.degraded;
            had_ttl = Some(seen.expiring > 0);
            (seen.context.unconditional(), replaced)
        }
    };
    // The reads for the warning may fail: the write does not need them.
    let look = async || client.seen(key.to_owned()).await.unwrap_or_default();
    let had_ttl = may_lose_ttl
        && match had_ttl {
            Some(had_ttl) => had_ttl,
            None => look().await.expiring > 0,
        };
    let writer = write.through(&client);
    let written = match condition {
        Some(version) => writer.replace(key.to_owned(), version, value).await,
        None => writer.put_with(key.to_owned(), value, &context).await,
    };
    let mut written = write.outcome(&client, written).await?;
    written.degraded |= is_degraded;

    // The keyspace may have given the new value a TTL.
    if had_ttl {
        let now = look().await;
        if now.values > 0 && now.expiring == 0 {
            note(TTL_LOST);
        }
    }

    show_write(screen, &client, ("written", &args.key), replaced, &written)
}

pub(super) async fn touch(args: &TouchArgs, screen: &Screen) -> Result<()> {
    let write =
        Write::new(&args.connect, &args.quorum, &args.key, &args.retry).if_version(args.if_version);
    let (client, key) = write.connect().await?;
    let client = with_ttl(client, args.ttl);
    let writer = write.through(&client);
    let written = match args.if_version {
        Some(version) => writer.touch_if(key.to_owned(), version).await.map(Some),
        None => writer.touch(key.to_owned()).await,
    };
    let Some(written) = write.outcome(&client, written).await? else {
        return Err(not_found(&client, &args.key).await);
    };
    show_write(screen, &client, ("renewed", &args.key), None, &written)
}

pub(super) async fn delete(args: &DeleteArgs, screen: &Screen) -> Result<()> {
    if args.all {
        return whole_key::delete(args, screen).await;
    }
    if args.items {
        return delete_items::run(args, screen).await;
    }
    let write =
        Write::new(&args.connect, &args.quorum, &args.key, &args.retry).if_version(args.if_version);
    let (client, key) = write.connect().await?;
    let mut is_degraded = false;
    let (context, replaced) = match &args.context {
        Some(text) => (context_from("--context", text)?, None),
        None if args.if_version.is_some() => (Context::new(), None),
        None => {
            let seen = seen_for_delete(&client, &args.quorum, key, write.attempt.is_retry)
                .await
                .map_err(|error| write.advise(error))?;
            let Some(seen) = seen else {
                let writer = write.through(&client);
                let written = writer.delete(key.to_owned()).await;
                if let Err(error) = &written
                    && is_wrong_type(error)
                {
                    return Err(with_remains(&client, key, write.failed(&client, error)).await);
                }
                let written = written.map_err(|error| write.failed(&client, &error))?;
                let Some(written) = written else {
                    return Err(not_found(&client, &args.key).await);
                };
                return show_write(screen, &client, ("deleted", &args.key), None, &written);
            };
            is_degraded = seen.degraded;
            (seen.context.unconditional(), Some(seen.values))
        }
    };
    let writer = write.through(&client);
    let written = match args.if_version {
        Some(version) => writer.compare_and_set(key.to_owned(), version, None).await,
        None => writer.delete_with(key.to_owned(), &context).await,
    };
    let mut written = written.map_err(|error| write.failed(&client, &error))?;
    written.degraded |= is_degraded;

    // `remains` is the data that the key has beside its value. The node names only what its own
    // replica has, so an empty list is checked by a read.
    if written.version.is_none() && written.remains.is_empty() {
        written.remains = whole_key::remains(&client, key).await;
    }
    show_write(screen, &client, ("deleted", &args.key), replaced, &written)
}

/// An attempt to write a key. Its errors tell how to retry or settle it.
struct Write<'a> {
    connect: &'a Connect,
    quorum: &'a Quorum,
    key: &'a Key,
    attempt: Attempt,
    has_condition: bool,
}

impl<'a> Write<'a> {
    fn new(connect: &'a Connect, quorum: &'a Quorum, key: &'a Key, retry: &Retry) -> Self {
        Self {
            connect,
            quorum,
            key,
            attempt: Attempt::new(retry),
            has_condition: false,
        }
    }

    fn if_version(mut self, version: Option<u64>) -> Self {
        self.has_condition = version.is_some();
        self
    }

    async fn connect(&self) -> Result<(Client, &'a KeyBytes)> {
        let connected = object(self.connect, self.quorum, self.key).await;
        connected.map_err(|error| self.advise(error))
    }

    fn through(&self, client: &Client) -> Client {
        self.attempt.through(client, options(self.quorum))
    }

    fn failed(&self, client: &Client, error: &dynamokv_client::Error) -> Error {
        let key = self.key.sort.as_ref().unwrap_or(&self.key.key);
        self.advise(failed(client, self.quorum, key, error))
    }

    /// Returns the result of a call. If the key is of another type, the error names its commands.
    async fn outcome<T>(&self, client: &Client, result: dynamokv_client::Result<T>) -> Result<T> {
        let error = match result {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };

        let refusal = self.failed(client, &error);
        if is_wrong_type(&error) || has_reason(&error, Reason::KeyspaceKind) {
            return Err(with_commands(client, &self.key.key, refusal).await);
        }
        Err(refusal)
    }

    fn advise(&self, error: Error) -> Error {
        let target = (self.connect, &*self.quorum.keyspace.name, &self.key.key);
        self.attempt.advise(error, target, self.has_condition)
    }
}

/// Prints what was done to a key, and how many values that has replaced.
fn show_write(
    screen: &Screen,
    client: &Client,
    (what, key): (&'static str, &Key),
    replaced: Option<usize>,
    written: &Written,
) -> Result<()> {
    if written.degraded && screen.format == Format::Table {
        note(DEGRADED_WRITE);
    }
    if let Some(advice) = whole_key::advice(client, &written.remains) {
        note(&advice);
    }

    let wrote = Wrote::new(
        what,
        client.keyspace(),
        key,
        replaced,
        written,
        names(client),
    );
    printed(screen.show(&wrote))
}

fn has_reason(error: &dynamokv_client::Error, reason: Reason) -> bool {
    error.details().is_some_and(|it| it.reason == reason)
}

fn is_wrong_type(error: &dynamokv_client::Error) -> bool {
    has_reason(error, Reason::WrongType)
}

/// Adds to the refusal of a plain call the commands for the counter, set or map of a key.
async fn with_commands(client: &Client, key: &KeyBytes, refusal: Error) -> Error {
    match crdt::advice(client, key).await {
        Some((_, commands)) => refusal.with_hint(commands),
        None => refusal,
    }
}

/// Adds to a refusal how the data of a key is deleted.
async fn with_remains(client: &Client, key: &KeyBytes, refusal: Error) -> Error {
    match whole_key::advice(client, &whole_key::remains(client, key).await) {
        Some(advice) => refusal.with_hint(advice),
        None => refusal,
    }
}

pub(super) async fn range(args: &RangeArgs, screen: &Screen) -> Result<()> {
    let whole = ItemRange {
        from: args.from.clone().into(),
        to: args.to.clone().into(),
        reverse: args.reverse,
    };
    if !whole.to.is_empty() && whole.from > whole.to {
        let error = Error::Usage("--from is greater than --to".to_owned());
        return Err(error.with_hint("swap them: --from is the lower bound, also with --reverse"));
    }

    let client = client(&args.connect, &args.quorum).await?;
    let partition = client.items_of(args.key.clone());

    let mut rest = Some(whole);
    let mut missing = args.limit.unwrap_or(usize::MAX);
    let mut items = Vec::new();
    let mut is_empty = true;
    let mut is_degraded = false;

    while let Some(range) = rest.take_if(|_| missing > 0) {
        let limit = u32::try_from(missing).unwrap_or(u32::MAX).min(PAGE_ITEMS);
        let page = partition.range_page(&range, limit).await;
        let page = page.map_err(|error| failed(&client, &args.quorum, &args.key, &error))?;
        missing -= page.items.len();
        rest = page.rest;
        is_empty &= page.items.is_empty();
        is_degraded |= page.degraded;

        let page = page.items.into_iter().map(Item::from);
        match screen.format {
            // Printed as they arrive: they may not fit into memory.
            Format::Table => {
                let lines: String = page.map(|item| item.lines()).collect();
                printed(screen.write(lines.as_bytes()))?;
            }
            Format::Json => items.extend(page),
        }
    }

    if is_empty {
        crdt::mention(&client, &args.key).await;
    }
    match screen.format {
        Format::Table => {
            if is_degraded {
                note(DEGRADED_READ);
            }
            Ok(())
        }
        Format::Json => {
            let keyspace = &args.quorum.keyspace.name;
            let items = Items::new(keyspace, args.key.as_bytes(), items, is_degraded);
            printed(screen.show(&items))
        }
    }
}

/// Returns `None` if the read finds no value to delete. [`Client::delete`] has the rules for that.
async fn seen_for_delete(
    client: &Client,
    quorum: &Quorum,
    key: &KeyBytes,
    is_retry: bool,
) -> Result<Option<Seen>> {
    // The first attempt may have deleted the value.
    let suffices = |seen: &Seen| seen.values > 0 || is_retry && !seen.degraded;
    match client.seen(key.to_owned()).await {
        Ok(seen) => Ok(Some(seen).filter(suffices)),
        Err(error) if is_wrong_type(&error) => Ok(None),
        Err(dynamokv_client::Error::Damaged(_)) => Ok(None),
        Err(dynamokv_client::Error::NotApplied(_)) if !quorum.strict => Ok(None),
        Err(error) => Err(failed(client, quorum, key, &error)),
    }
}

async fn not_found(client: &Client, Key { key, sort }: &Key) -> Error {
    if sort.is_none() && whole_key::remains(client, key).await == [DataType::Items] {
        let message = format!("key {key:?} has items, and no plain value");
        return Error::NotFound(message).with_hint(in_keyspace(
            client,
            "`dynamokv range KEY` shows them, and --sort names one",
        ));
    }

    let keyspace = client.keyspace();
    let error = Error::NotFound(match sort {
        Some(sort) => format!("key {key:?} has no item {sort:?} in keyspace {keyspace:?}"),
        None => format!("key {key:?} does not exist in keyspace {keyspace:?}"),
    });
    error.with_hint(if sort.iter().chain([key]).any(KeyBytes::looks_encoded) {
        "add --encoded if the key is one that `dynamokv keys` or `dynamokv range` has printed"
    } else {
        "`dynamokv keys` lists the keys of a keyspace, `dynamokv keyspace list` the keyspaces"
    })
}

fn context_from(option: &str, context: &str) -> Result<Context> {
    Ok(Context::from_bytes(from_base64(option, context)?))
}

/// Returns the bytes of the only value, or of the selected one.
fn selected(args: &GetArgs, versions: &Versions) -> Result<bytes::Bytes> {
    let count = versions.values.len();
    let value = match args.sibling {
        Some(number) => {
            let invalid = || Error::Usage(format!("--sibling: {number}, but must be 1 to {count}"));
            let index = number.checked_sub(1).ok_or_else(invalid)?;
            versions.values.get(index).ok_or_else(invalid)?
        }
        None => versions.value().ok().flatten().ok_or_else(|| {
            Error::Refused(format!(
                "key {:?} has {count} concurrent values: select one with --sibling",
                args.key.key
            ))
            .with_hint("`dynamokv get` shows all of them, and a `put` replaces them")
        })?,
    };
    Ok(value.bytes.clone())
}

fn value(args: &PutArgs) -> Result<NewValue> {
    let bytes = read_value(args.value.as_deref(), args.file.as_deref(), NO_INPUT)?;
    let value = NewValue::new(bytes);
    Ok(match &args.content_type {
        Some(name) => value.with_content_type(name),
        None => value,
    })
}

/// Most items that a node returns at once.
pub(super) const PAGE_ITEMS: u32 = 1_000;
pub(super) const DEGRADED_READ: &str = "warning: the read is degraded: too few replicas have answered, \
    so values may be missing or out of date";
const DEGRADED_WRITE: &str = "warning: the read before the write was degraded: too few replicas \
    have answered, so other values may remain as siblings";
const TTL_LOST: &str = "warning: the key had a TTL, and now never expires; `put --ttl TIME` sets \
    one again, and `put --keep-ttl` keeps it";
const NO_INPUT: &str = "warning: standard input is empty, so an empty value is written; \
    `dynamokv touch KEY --ttl TIME` changes only the TTL, and `put --keep-ttl` only the value";
