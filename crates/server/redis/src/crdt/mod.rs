//! Runs Redis commands in a keyspace with siblings, where keys are CRDTs: strings, counters, sets
//! and maps. Such a keyspace has no *agreement*: nothing makes a command atomic.
//!
//! Elsewhere commands travel to a node as a *program*. Here each becomes requests for
//! [elements](Elements), which follow each other. So each has its own outcome, and every layer can
//! tell a write that it must not retry, such as that of `INCR`, from those that it may. Only a
//! pipeline sends programs, and only to [read strings](reads_string).

mod cursors;
mod expiry;
mod keys;
mod read;
mod strings;
mod write;

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::command;
use dynamokv_api::crdt::{Action, Crdt, Elements, Kind};
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_redis_core::{Command, Group, Reply, integer};
use tokio::time::Instant;

pub(crate) use self::cursors::Cursors;
use self::read::Shown;
use crate::fault::Fault;
use crate::keyspace::Keyspace;
use crate::keyspace_query::{NEEDS_AGREEMENT, SIBLING_WRITE, explain};

/// The commands on keys that such a keyspace serves.
#[rustfmt::skip]
pub(crate) const COMMANDS: &[&str] = &[
    "decr", "decrby", "del", "exists", "expire", "expireat", "expiretime", "get", "getex",
    "getrange", "hdel", "hexists", "hget", "hgetall", "hincrby", "hkeys", "hlen", "hmget", "hmset",
    "hscan", "hset", "hstrlen", "hvals", "incr", "incrby", "mget", "mset", "persist", "pexpire",
    "pexpireat", "pexpiretime", "psetex", "pttl", "sadd", "scard", "set", "setex", "setnx",
    "sismember", "smembers", "smismember", "srem", "sscan", "strlen", "substr", "touch", "ttl",
    "type", "unlink",
];

/// Limits of the arguments in one request, which must end within one timeout.
const BATCH_ELEMENTS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// After this time a command sends no further request.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(60);

pub(crate) fn is_served(name: &str) -> bool {
    COMMANDS.contains(&name)
}

/// Returns whether a command only reads a string. A node runs the programs of such commands for a
/// pipeline, in any keyspace.
#[must_use]
pub fn reads_string(command: &Command) -> bool {
    matches!(
        command.spec().name,
        "get" | "strlen" | "getrange" | "substr"
    )
}

/// One command on one key.
struct CrdtCommand<'a> {
    keyspace: Keyspace<'a>,
    key: &'a Bytes,
    /// The type that the command expects.
    kind: Kind,
    began: Instant,
    /// Whether a request has taken effect, so that a later failure leaves the command partly done.
    has_written: bool,
}

impl Keyspace<'_> {
    /// Runs a command, and returns its encoded reply; `None` if the keyspace keeps no siblings.
    pub(crate) async fn run_on_crdt(
        &self,
        key: &Bytes,
        command: &Command,
    ) -> Result<Option<Bytes>, Fault> {
        let spec = command.spec();
        if !is_served(spec.name) {
            return self.require_agreement(spec.name).await.map(|()| None);
        }
        if !self.keeps_siblings().await? {
            return Ok(None);
        }
        if spec.is_write {
            self.check_writable().await?;
        }

        let mut run = CrdtCommand {
            keyspace: *self,
            key,
            kind: match spec.group {
                Group::Sets => Kind::Set,
                Group::Hashes => Kind::Map,
                // `INCR` and `SET` work on the same key, so a counter can also hold a string.
                _ => Kind::Counter,
            },
            began: Instant::now(),
            has_written: false,
        };
        let fault = match run.command(command).await {
            Ok(reply) => return Ok(Some(reply)),
            Err(fault) => fault,
        };

        if run.has_written || fault.is_unknown() {
            return Err(fault.after("some members or fields are changed"));
        }
        Err(match fault.reason() {
            // The keyspace was created as another kind since the connection has asked.
            Some(Reason::KeyspaceKind) if !self.keeps_siblings().await? => return Ok(None),
            Some(Reason::WrongType) if matches!(spec.name, "del" | "unlink") => {
                Fault::new(format!(
                    "WRONGTYPE the key has items, which no Redis command deletes; use `{}`",
                    command!("dynamokv delete -k {} KEY --all", self.name)
                ))
            }
            Some(Reason::WrongType) => {
                Fault::new("WRONGTYPE Operation against a key holding the wrong kind of value")
            }
            Some(Reason::NotANumber) if run.kind == Kind::Counter => {
                Fault::new("ERR value is not an integer or out of range")
            }
            Some(Reason::NotANumber) => Fault::new("ERR hash value is not an integer"),
            Some(Reason::OutOfBounds) => Fault::new("ERR increment or decrement would overflow"),
            _ => fault,
        })
    }

    /// Refuses a write unless an operator has accepted what commands mean with siblings.
    async fn check_writable(&self) -> Result<(), Fault> {
        // A refusal rests on fresh keyspace info, since the setting may just have been made.
        // `admit(0)` fetches it, and counts no command against the quota.
        if !self.recent_keyspace_info().await?.refuses_writes
            || !self.admit(0).await?.refuses_writes
        {
            return Ok(());
        }

        self.report(SIBLING_WRITE).await;
        Err(refusal(explain(SIBLING_WRITE, self.name, false)))
    }

    /// Refuses a command if the keyspace keeps siblings.
    pub(crate) async fn require_agreement(&self, command: &str) -> Result<(), Fault> {
        if !self.keeps_siblings_now().await? {
            return Ok(());
        }

        self.report(NEEDS_AGREEMENT).await;
        Err(self.lacks_agreement(command))
    }

    fn lacks_agreement(&self, command: &str) -> Fault {
        refusal(format!(
            "'{command}' is not served in the keyspace {}, which keeps siblings: without agreement \
             between the replicas, strings, counters, sets and hashes can only be read, set, added \
             to, removed from and expired; use a keyspace of \
             `dynamokv keyspace create NAME --kind linearizable`",
            self.name
        ))
    }

    /// Returns whether a transaction goes step by step, because the keyspace keeps siblings. Fails
    /// if such a keyspace does not accept that.
    pub(crate) async fn has_only_steps(&self) -> Result<bool, Fault> {
        if !self.keeps_siblings().await? {
            return Ok(false);
        }

        // Fetch fresh keyspace info, since `non-atomic` may just have been set.
        let keyspace_info = self.admit(0).await?;
        if !keyspace_info.keeps_siblings || keyspace_info.is_non_atomic {
            return Ok(keyspace_info.keeps_siblings);
        }

        self.report(NEEDS_AGREEMENT).await;
        let name = self.name;
        Err(refusal(format!(
            "MULTI needs agreement between the replicas, but the keyspace {name} keeps siblings; \
             send a pipeline without MULTI, such as `pipeline(transaction=False)` of redis-py, or \
             let it go step by step by `{}`",
            command!("dynamokv keyspace update {} --non-atomic", name)
        )))
    }
}

fn refusal(message: String) -> Fault {
    Failure::new(ErrorKind::Invalid, Reason::KeyspaceKind, message).into()
}

impl CrdtCommand<'_> {
    /// Runs one of [`COMMANDS`]. If it has several keys, as `MGET` may, they all are `self.key`.
    async fn command(&mut self, command: &Command) -> Result<Bytes, Fault> {
        let name = command.spec().name;
        let arguments = &command.words()[2..];

        let reply = match (name, arguments) {
            ("incr", _) => self.add(Bytes::new(), 1).await?,
            ("decr", _) => self.add(Bytes::new(), -1).await?,
            ("incrby", [amount]) => self.add(Bytes::new(), integer(amount)?).await?,
            ("decrby", [amount]) => {
                let amount = integer(amount)?.checked_neg();
                let amount = amount.ok_or_else(|| Fault::new("ERR decrement would overflow"))?;
                self.add(Bytes::new(), amount).await?
            }
            ("hincrby", [field, amount]) => self.add(field.clone(), integer(amount)?).await?,

            ("hset" | "hmset", _) if arguments.len() % 2 == 1 => Reply::wrong_arity(name),
            ("sadd" | "hset", _) => self.put(arguments).await?,
            ("hmset", _) => self.put(arguments).await.map(|_| Reply::OK)?,
            ("srem" | "hdel", _) => self.remove(arguments).await?,

            ("sismember" | "hexists", [name]) => read::exists(self.element(name).await?.as_ref()),
            ("hget", [field]) => read::value(self.element(field).await?.as_ref()),
            ("hstrlen", [field]) => read::length(self.element(field).await?.as_ref()),
            ("scard" | "hlen", _) => self.size().await?,
            ("smismember", _) => return self.each(arguments, read::exists).await,
            ("hmget", _) => return self.each(arguments, read::value).await,
            ("smembers" | "hkeys", _) => return self.all(Shown::Names).await,
            ("hvals", _) => return self.all(Shown::Values).await,
            ("hgetall", _) => return self.all(Shown::Both).await,
            ("sscan" | "hscan", [cursor, options @ ..]) => return self.scan(cursor, options).await,

            ("set" | "setex" | "psetex" | "setnx" | "mset", _) => self.set(command).await?,
            _ if reads_string(command) => self.read_string(command).await?,
            ("getex", _) => self.read_and_expire(command).await?,
            ("mget", _) => return self.strings(1 + arguments.len()).await,
            ("type", _) => Reply::status(self.type_name().await?.unwrap_or("none")),
            ("exists" | "touch", _) => {
                let found = self.type_name().await?;
                Reply::Integer(found.map_or(0, |_| 1 + arguments.len() as i64))
            }
            ("del" | "unlink", _) => self.delete().await?,
            ("expire" | "pexpire" | "expireat" | "pexpireat" | "persist", _)
            | ("ttl" | "pttl" | "expiretime" | "pexpiretime", _) => {
                self.expiry(command, Bytes::new()).await?
            }
            _ => Reply::wrong_arity(name),
        };
        Ok(reply.encoded(self.keyspace.protocol))
    }

    fn check_time(&self) -> Result<(), Fault> {
        if self.began.elapsed() > COMMAND_TIME_MAX {
            return Err(Fault::new(format!(
                "ERR the command takes more than {} s; go in parts, as by SSCAN or HSCAN",
                COMMAND_TIME_MAX.as_secs()
            )));
        }
        Ok(())
    }

    /// Sends one request for the key, with retries where they are safe.
    async fn send(&mut self, action: Action) -> Result<Elements, Fault> {
        self.check_time()?;

        let is_write = action.method().is_write();
        let mut crdt = Crdt::new(self.kind, action);
        crdt.accepts_string = self.kind == Kind::Counter;
        if is_write && crdt.action.is_retryable() {
            crdt.attempt.idempotency_key = self.idempotency_key();
        }

        let response = self.keyspace.send(self.key.clone(), crdt.into()).await?;
        self.has_written |= is_write;
        // A node that has all replicas itself answers reads without waiting.
        tokio::task::yield_now().await;
        Ok(response)
    }

    /// Returns a new idempotency key: the name of a *slot*, and a rising number. A linearizable key
    /// remembers the last write of each slot, so there a slot stays taken until the outcome is
    /// known. A key with siblings does not, so the slot is free again at once.
    fn idempotency_key(&self) -> Bytes {
        let slots = &self.keyspace.front.slots;
        let ticket = slots.take();
        let key = ticket.key();
        slots.give_back(ticket);
        key
    }
}

/// Splits the arguments into those of single requests. Each element has `width` arguments.
fn batches(mut words: &[Bytes], width: usize) -> impl Iterator<Item = &[Bytes]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let elements = words.chunks(width).take(BATCH_ELEMENTS_MAX);
        let fitting = elements.take_while(|element| {
            bytes += element.iter().map(Bytes::len).sum::<usize>();
            bytes <= BATCH_BYTES_MAX
        });

        let length = fitting.count().max(1) * width;
        words.split_off(..length)
    })
}
