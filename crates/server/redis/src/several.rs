//! Runs commands by the number of their keys. A command with several keys, such as `MGET`, becomes
//! a request for each key.
//!
//! Such a command is not atomic, so some need the keyspace setting `non-atomic`. `words` has the
//! name of a command, then its arguments, and a *program* is the commands of one request.
//!
//! `by_size` runs a job whose work grows with its input so that it holds up no other client.
//! `refuse_several` returns the error `CROSSSLOT`, and reports it to the operators.

use std::collections::BTreeMap;
use std::slice::Chunks;

use bytes::Bytes;
use dynamokv_redis_core::{Command, Program, Reply, integer};
use futures_util::future::join_all;

use crate::fault::Fault;
use crate::gathered::Gathered;
use crate::keyspace::Keyspace;
use crate::keyspace_query::NEED_NON_ATOMIC;
use crate::parsed_command::lower;

/// Keys of one command that are written, or read, at the same time.
const WRITES_MAX: usize = 128;
pub(crate) const READS_MAX: usize = 32;
/// Other clients wait behind the values that are read together. So a command begins with few, and
/// their sizes tell how many of the next ones fit into these bytes.
pub(crate) const FIRST_READS: usize = 8;
const READ_BYTES_MAX: usize = 2 << 20;
/// For the estimate of `by_size`: copying so many bytes takes as long as encoding one key.
const BYTES_PER_ELEMENT: usize = 200;

/// The keys that commands name.
#[derive(Clone, Copy)]
pub(crate) enum Named<'a> {
    None,
    One(&'a Bytes),
    Several,
}

impl<'a> Named<'a> {
    pub(crate) fn of(mut keys: impl Iterator<Item = &'a Bytes>) -> Self {
        match keys.next() {
            None => Self::None,
            Some(first) if keys.all(|key| key == first) => Self::One(first),
            Some(_) => Self::Several,
        }
    }
}

impl Keyspace<'_> {
    /// Runs a command with any number of keys, and returns its encoded reply.
    pub(crate) async fn command(&self, command: Command) -> Result<Bytes, Fault> {
        let name = command.spec().name;
        let words = command.words();
        let reply = match (Named::of(command.keys()), name) {
            (Named::One(key), _) => return self.one(&key.clone(), command).await,
            (Named::None, _) => {
                let program = Program::new(vec![command], self.protocol);
                let mut answer = Box::pin(self.run_without_value(None, program)).await?;
                return Ok(answer.replies.swap_remove(0));
            }
            (_, "mget") if self.needs_snapshots().await? => {
                let values = self.snapshot(&[&command]).await?;
                return values.and_then(|mut it| it.pop()).ok_or_else(|| {
                    Fault::not_applied(
                        "the keys kept changing while they were read; send MGET again, or GET each",
                    )
                });
            }
            (_, "mget") => {
                let values = self.each(name, words[1..].chunks(1)).await?;
                return self.encode_values(concatenate(values)).await;
            }
            (_, "mset") if words.len().is_multiple_of(2) => Reply::wrong_arity(name),
            (_, "mset") => {
                self.check_values(words.iter().skip(2).step_by(2))?;
                self.require_non_atomic(name).await?;
                let calls = self.last_of_each(words[1..].chunks(2)).await?;
                self.each(name, calls).await?;
                Reply::OK
            }
            (_, "exists" | "touch") => sum(self.each(name, words[1..].chunks(1)).await?),
            (_, "del" | "unlink") => {
                let calls = self.last_of_each(words[1..].chunks(1)).await?;
                sum(self.each(name, calls).await?)
            }
            (_, "rename" | "renamenx" | "copy") => self.transfer(name, words).await?,
            _ => return Err(self.refuse_several(name).await),
        };
        Ok(reply.encoded(self.protocol))
    }

    /// Refuses a command that Redis runs atomically, unless the keyspace lets it go key by key.
    async fn require_non_atomic(&self, name: &str) -> Result<(), Fault> {
        // The setting may just have been turned on, so a refusal rests on fresh keyspace info.
        // `admit(0)` fetches it, and counts no command against the quota.
        if self.recent_keyspace_info().await?.is_non_atomic || self.admit(0).await?.is_non_atomic {
            return Ok(());
        }
        Err(self.refuse_several(name).await)
    }

    /// Returns whether a read of several keys must show them as they were at one moment.
    async fn needs_snapshots(&self) -> Result<bool, Fault> {
        let keyspace_info = self.recent_keyspace_info().await?;
        Ok(keyspace_info.is_linearizable && !keyspace_info.is_non_atomic)
    }

    /// Checks all values of a command, so that none is written if one is too long.
    pub(crate) fn check_values<'a>(
        &self,
        values: impl Iterator<Item = &'a Bytes>,
    ) -> Result<(), Fault> {
        let limit = self.front.config.value_bytes_max;
        match values.map(Bytes::len).find(|bytes| *bytes > limit) {
            Some(bytes) => Err(Fault::new(format!(
                "ERR a value has {bytes} bytes, but the limit is {limit}"
            ))),
            None => Ok(()),
        }
    }

    /// Runs a command once for each list of arguments, whose first is the key.
    pub(crate) async fn each<'a>(
        &self,
        name: &'static str,
        calls: impl IntoIterator<Item = &'a [Bytes]>,
    ) -> Result<Vec<Reply>, Fault> {
        let is_write = Command::find(name.as_bytes()).is_some_and(|spec| spec.is_write);
        let calls: Vec<_> = calls.into_iter().collect();
        let mut replies = Vec::new();
        // Counts the replies so far against the memory budget.
        let mut gathered = Gathered::new(self.account);
        // With siblings, the delete of a set or map first reads its elements, and then writes many
        // at once. So there even writes begin with as few keys as reads do.
        let only_writes = is_write && !self.keeps_siblings().await?;
        let mut at_once = if only_writes { WRITES_MAX } else { FIRST_READS };
        while replies.len() < calls.len() {
            let rest = &calls[replies.len()..];
            let part = &rest[..rest.len().min(at_once)];
            let mut longest = 1;
            let mut faults = Vec::new();
            for result in join_all(part.iter().map(|arguments| self.call(name, arguments))).await {
                match result {
                    Ok((reply, length)) => {
                        replies.push(reply);
                        gathered.add_answer(length);
                        longest = length.max(longest);
                    }
                    Err(fault) => faults.push(fault),
                }
            }
            // Report the error that admits the most effect. Otherwise "not applied" for one key
            // could hide that another was, or may have been, written.
            let effect = |fault: &Fault| (fault.is_unknown(), fault.is_partial());
            match faults.into_iter().max_by_key(effect) {
                Some(fault) if is_write && !replies.is_empty() => {
                    let done = replies.len();
                    let all = calls.len();
                    return Err(fault.after(&format!("applied to {done} of {all} keys")));
                }
                Some(fault) => return Err(fault),
                // Writes have taken effect, so they must not fail for lack of memory. Their replies
                // are short anyway.
                None if is_write => {}
                None => {
                    gathered.reserve().await?;
                    at_once = (READ_BYTES_MAX / longest).clamp(1, READS_MAX);
                }
            }
            // A node that has all replicas itself answers reads without waiting, so other tasks
            // would not run before the last key.
            if part.len() < calls.len() {
                tokio::task::yield_now().await;
            }
        }
        Ok(replies)
    }

    /// Returns the reply to a command on one key with its length, unless that is an error.
    async fn call(&self, name: &'static str, arguments: &[Bytes]) -> Result<(Reply, usize), Fault> {
        let command = Command::parse([&[name.into()], arguments].concat())?;
        let encoded = self.one(&arguments[0], command).await?;
        let length = encoded.len();
        Ok((decode(encoded)?, length))
    }

    /// Encodes an array of values into a buffer that never grows, and so is not copied.
    pub(crate) async fn encode_values(&self, values: Reply) -> Result<Bytes, Fault> {
        let length = length_bound(&values);
        let encode = move || {
            let mut out = Vec::with_capacity(length);
            values.encode(self.protocol, &mut out);
            out.into()
        };
        self.by_size(length / BYTES_PER_ELEMENT, encode).await
    }

    /// Returns the last call for each key: two writes of one key would have no order.
    async fn last_of_each<'a>(&self, calls: Chunks<'a, Bytes>) -> Result<Vec<&'a [Bytes]>, Fault> {
        self.by_size(calls.len(), || {
            let mut last = BTreeMap::new();
            last.extend(calls.map(|arguments| (&arguments[0], arguments)));
            last.into_values().collect()
        })
        .await
    }

    /// Copies a key to another one, and for a rename then deletes it.
    async fn transfer(&self, name: &str, words: &[Bytes]) -> Result<Reply, Fault> {
        // A keyspace that keeps siblings does not serve these commands.
        self.require_agreement(name).await?;

        let from = &words[1];
        let to = &words[2];
        let mut replaces = name == "rename";
        let mut options = words[3..].iter();
        while let Some(option) = options.next() {
            match lower(option).as_str() {
                "replace" => replaces = true,
                "db" => {
                    integer(options.next().ok_or_else(Fault::syntax)?)?;
                    return Err(Fault::new(
                        "ERR COPY stays within the selected keyspace; leave out DB",
                    ));
                }
                _ => return Err(Fault::syntax()),
            }
        }
        self.require_non_atomic(name).await?;

        // One program reads the value and its expiry, so that they belong together.
        let read = ["dump", "pexpiretime"].map(|it| Command::parse(vec![it.into(), from.clone()]));
        let read = Program::new(read.into_iter().collect::<Result<_, _>>()?, self.protocol);
        let found = self.run(from, &read).await?.replies.into_iter().map(decode);
        let (payload, end_ms) = match &found.collect::<Result<Vec<_>, _>>()?[..] {
            // `PEXPIRETIME` says -1 for no expiry, and `RESTORE` takes 0 for that.
            [Reply::Bulk(payload), Reply::Integer(end_ms)] => (payload.clone(), *end_ms.max(&0)),
            _ => {
                // The source is missing, so no write will check the caller's role.
                self.authorize_write(to).await?;
                return match name {
                    "copy" => Ok(Reply::Integer(0)),
                    _ => Err(Fault::new("ERR no such key")),
                };
            }
        };
        let mut arguments = vec![
            to.clone(),
            end_ms.to_string().into(),
            payload,
            "ABSTTL".into(),
        ];
        arguments.extend(replaces.then(|| "REPLACE".into()));
        match self.call("restore", &arguments).await {
            Err(Fault::Reply(Reply::Error(text))) if text.starts_with(b"BUSYKEY") => {
                return Ok(Reply::Integer(0));
            }
            restored => restored?,
        };
        if name != "copy" {
            let deleted = self.call("del", &words[1..2]).await;
            deleted.map_err(|fault| fault.after("the new key is written, the old one stays"))?;
        }
        Ok(match name {
            "rename" => Reply::OK,
            _ => Reply::Integer(1),
        })
    }
}

/// Returns whether a command has at most one key, or can go key by key.
pub(crate) fn can_run(command: &Command) -> bool {
    let name = command.spec().name;
    !matches!(Named::of(command.keys()), Named::Several)
        || matches!(name, "mget" | "exists" | "touch" | "del" | "unlink")
        || NEED_NON_ATOMIC.contains(&name)
}

/// Decodes a reply, and turns an error reply into an `Err`.
pub(crate) fn decode(mut encoded: Bytes) -> Result<Reply, Fault> {
    match Reply::decode(&mut encoded).ok_or_else(dynamokv_api::Failure::mismatch)? {
        error @ Reply::Error(_) => Err(error.into()),
        reply => Ok(reply),
    }
}

/// Returns the reply to `MGET`, from those for its single keys.
pub(crate) fn concatenate(replies: Vec<Reply>) -> Reply {
    let values = replies.into_iter().flat_map(|reply| match reply {
        Reply::Array(value) => value,
        other => vec![other],
    });
    Reply::Array(values.collect())
}

fn length_bound(reply: &Reply) -> usize {
    const FRAMING_BYTES: usize = 16;
    match reply {
        Reply::Array(parts) => FRAMING_BYTES + parts.iter().map(length_bound).sum::<usize>(),
        Reply::Bulk(value) => FRAMING_BYTES + value.len(),
        _ => FRAMING_BYTES,
    }
}

/// Returns the reply to `DEL` or `EXISTS`, from those for its single keys.
pub(crate) fn sum(replies: Vec<Reply>) -> Reply {
    let ones = replies.iter().filter(|reply| **reply == Reply::Integer(1));
    Reply::Integer(ones.count() as i64)
}
