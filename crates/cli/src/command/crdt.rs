//! The commands `dynamokv counter`, `set` and `map`, and advice for the user who gives such a key
//! to a command for plain values.
//!
//! A *string* is a counter that a Redis client has set to bytes. A field of a map has two *halves*,
//! a number and a value, of which it normally uses one.

use std::time::Duration;

use bytes::Bytes;
use dynamokv::api::crdt::{Action, Crdt, ELEMENTS_MAX, Elements};
use dynamokv::api::{Failure, QuorumMode, Request, Store, Trusted};
use dynamokv_api::command;
use dynamokv_client::{Client, CrdtKind, Element, ElementPage};
use futures_util::future::{BoxFuture, FutureExt};

use super::client::{client, with_ttl};
use super::data::write_raw;
use super::failure::{failed, hint_for_refusal, in_keyspace};
use super::printed;
use crate::args::crdt::{
    Command, CounterCommand, ExpiryCommand, ListArgs, MapCommand, SetCommand, Target,
};
use crate::args::{KeyBytes, Quorum};
use crate::content::{Content, read_value};
use crate::error::{Error, Result};
use crate::output::{Format, Screen, note};
use crate::view::crdt::{Answer, Answered, ShownElement};

pub(super) const DEGRADED: &str = "warning: the read is degraded: too few replicas have answered, \
    so the command may have missed some writes";
const BOTH_HALVES: &str = "warning: concurrent writes have given the field a number and a value; \
    `dynamokv map set` or `dynamokv map remove` replaces both";
const UNKNOWN_ADDITION: &str = "the addition may have been applied or may appear later, so a \
    retry could count it twice; for safe retries, use `dynamokv increment` in a linearizable \
    keyspace";

pub(super) async fn run(command: &Command, screen: &Screen) -> Result<()> {
    let target = command.target();
    let client = client(&target.connect, &target.quorum).await?;
    let client = with_ttl(client, command.ttl());

    let run = Run {
        client,
        target,
        screen,
        is_addition: command.is_addition(),
    };
    match command {
        Command::Counter(command) => run.counter(command).await,
        Command::Set(command) => run.set(command).await,
        Command::Map(command) => run.map(command).await,
    }
}

/// The name of the type of a counter that a Redis client has set.
pub(super) const STRING: &str = "string";

/// Returns the type of a key that is known to be a counter, string, set or map, and the commands
/// for it.
pub(super) async fn advice(client: &Client, key: &KeyBytes) -> Option<(&'static str, String)> {
    let kind = *client.types(key.clone()).await.ok()?.first()?;
    Some(match kind {
        CrdtKind::Counter if has_string(client, key).await => {
            (STRING, commands_for(client, kind, "dynamokv get KEY"))
        }
        CrdtKind::Set => (
            kind.name(),
            commands_for(client, kind, "dynamokv set members KEY"),
        ),
        CrdtKind::Map => (
            kind.name(),
            commands_for(client, kind, "dynamokv map fields KEY"),
        ),
        _ => (
            kind.name(),
            commands_for(client, kind, "dynamokv counter get KEY"),
        ),
    })
}

async fn has_string(client: &Client, key: &KeyBytes) -> bool {
    matches!(string(client, key, None).await, Ok(Some(_)))
}

/// The bytes of a counter, which a Redis client has set.
pub(super) struct RedisString {
    pub(super) bytes: Bytes,
    pub(super) expires_ms: Option<u64>,
    pub(super) is_degraded: bool,
}

/// Reads the string of a key, by the given quorum or else by that of the keyspace.
pub(super) async fn string(
    client: &Client,
    key: &KeyBytes,
    quorum: Option<&Quorum>,
) -> std::result::Result<Option<RedisString>, Failure> {
    // A counter is one element with the empty name.
    let mut get = Crdt::new(CrdtKind::Counter, Action::Get(vec![Bytes::new()]));
    get.accepts_string = true;

    let mut request = Request::new(client.keyspace(), Bytes::from(key.clone()), get);
    if let Some(quorum) = quorum {
        request.quorum = quorum.quorum;
        request.mode = if quorum.strict {
            QuorumMode::Strict
        } else {
            QuorumMode::Sloppy
        };
    }

    let mut found: Elements = client.send(&Trusted, request).await?;
    let bytes = found.elements.pop().and_then(|counter| counter.bytes);
    Ok(bytes.map(|bytes| RedisString {
        bytes,
        is_degraded: found.degraded,
        expires_ms: found.expires_ms,
    }))
}

fn commands_for(client: &Client, kind: CrdtKind, read: &str) -> String {
    let commands = format!(
        "`{read}` shows it, `{}` sets its TTL, `{}` deletes it",
        command!("dynamokv {} expire KEY --ttl TIME", kind),
        command!("dynamokv {} delete KEY", kind)
    );
    in_keyspace(client, &commands)
}

/// Tells of a counter, set or map that a command for values or items has left out.
pub(super) async fn mention(client: &Client, key: &KeyBytes) {
    if let Some((kind, commands)) = advice(client, key).await {
        note(&match kind {
            // `get` shows a plain value in place of the string.
            STRING => in_keyspace(
                client,
                "the key has a string, which Redis clients get in place of a plain value: \
                 `dynamokv counter delete KEY` deletes it",
            ),
            _ => format!("the key has a {kind}: {commands}"),
        });
    }
}

type Call<'a, A> = BoxFuture<'a, dynamokv_client::Result<A>>;

/// The calls that counters, sets and maps have alike. Only the one that is awaited is sent.
struct ExpiryCalls<'a> {
    expire: &'a (dyn Fn(Duration) -> Call<'a, bool> + Sync),
    persist: Call<'a, bool>,
    ttl: Call<'a, Option<Duration>>,
}

/// One command in progress.
struct Run<'a> {
    client: Client,
    target: &'a Target,
    screen: &'a Screen,
    /// Whether the command adds to a number, so that a retry could count twice.
    is_addition: bool,
}

impl Run<'_> {
    async fn counter(&self, command: &CounterCommand) -> Result<()> {
        let counter = self.client.counter(self.target.key.clone());

        let answer = match command {
            CounterCommand::Add { amount, .. } => counter.add(*amount).await.map(Answer::Number),
            CounterCommand::Get(_) => counter.get().await.map(Answer::Number),
            CounterCommand::Expiry(command) => {
                let calls = ExpiryCalls {
                    expire: &|ttl| counter.expire(ttl).boxed(),
                    persist: counter.persist().boxed(),
                    ttl: counter.ttl().boxed(),
                };
                Ok(self.expiry(command, CrdtKind::Counter, calls).await?)
            }
            CounterCommand::Delete(_) => counter.delete().await.map(u64::from).map(Answer::Removed),
        };
        self.show(self.advised(answer)?, counter.degraded())
    }

    async fn set(&self, command: &SetCommand) -> Result<()> {
        let set = self.client.set(self.target.key.clone());

        let answer = match command {
            SetCommand::Add { members, .. } => set.add(members.clone()).await.map(Answer::Added),
            SetCommand::Remove { members, .. } => {
                set.remove(members.clone()).await.map(Answer::Removed)
            }
            SetCommand::Contains { member, .. } => match set.contains(member.clone()).await {
                Ok(false) => {
                    return Err(self.missing(&format!("member {member:?}"), set.degraded()));
                }
                found => found.map(Answer::Contains),
            },
            SetCommand::Size(_) => set.size().await.map(Answer::Size),
            SetCommand::Members(args) => {
                let members = self.list(args, |from, limit| set.page(from, limit)).await?;
                Ok(Answer::Members(members))
            }
            SetCommand::Expiry(command) => {
                let calls = ExpiryCalls {
                    expire: &|ttl| set.expire(ttl).boxed(),
                    persist: set.persist().boxed(),
                    ttl: set.ttl().boxed(),
                };
                Ok(self.expiry(command, CrdtKind::Set, calls).await?)
            }
            SetCommand::Delete(_) => set.delete().await.map(Answer::Removed),
        };
        self.show(self.advised(answer)?, set.degraded())
    }

    async fn map(&self, command: &MapCommand) -> Result<()> {
        let map = self.client.map(self.target.key.clone());

        let answer = match command {
            MapCommand::Set {
                field, value, file, ..
            } => {
                let if_empty = "warning: standard input is empty, so an empty value is written";
                let value = read_value(value.as_deref(), file.as_deref(), if_empty)?;
                let is_new = map.set(field.name.clone(), value).await;
                is_new.map(u64::from).map(Answer::Added)
            }
            MapCommand::Add { field, amount } => map
                .add(field.name.clone(), *amount)
                .await
                .map(Answer::Number),
            MapCommand::Remove { fields, .. } => {
                map.remove(fields.clone()).await.map(Answer::Removed)
            }
            MapCommand::Get { field, raw } => {
                return match self.advised(map.get(field.name.clone()).await)? {
                    Some(found) => self.show_field(found, *raw, map.degraded()),
                    None => Err(self.missing(&format!("field {:?}", field.name), map.degraded())),
                };
            }
            MapCommand::Size(_) => map.size().await.map(Answer::Size),
            MapCommand::Fields(args) => {
                let fields = self.list(args, |from, limit| map.page(from, limit)).await?;
                Ok(Answer::Fields(fields))
            }
            MapCommand::Expiry(command) => {
                let calls = ExpiryCalls {
                    expire: &|ttl| map.expire(ttl).boxed(),
                    persist: map.persist().boxed(),
                    ttl: map.ttl().boxed(),
                };
                Ok(self.expiry(command, CrdtKind::Map, calls).await?)
            }
            MapCommand::Delete(_) => map.delete().await.map(Answer::Removed),
        };
        self.show(self.advised(answer)?, map.degraded())
    }

    async fn expiry(
        &self,
        command: &ExpiryCommand,
        kind: CrdtKind,
        calls: ExpiryCalls<'_>,
    ) -> Result<Answer> {
        let key = &self.target.key;
        let (exists, ttl) = match *command {
            ExpiryCommand::Persist(_)
            | ExpiryCommand::Expire {
                ttl: Duration::ZERO,
                ..
            } => (calls.persist.await, None),
            ExpiryCommand::Expire { ttl, .. } => ((calls.expire)(ttl).await, Some(ttl)),
            ExpiryCommand::Ttl(_) => {
                let ttl = self.advised(calls.ttl.await)?;
                let kinds = self.client.types(key.clone()).await;
                (kinds.map(|kinds| kinds.contains(&kind)), ttl)
            }
        };

        if !self.advised(exists)? {
            let keyspace = self.client.keyspace();
            let message = format!("no {kind} {key:?} was found in keyspace {keyspace:?}");
            return Err(
                Error::NotFound(message).with_hint("`dynamokv keys --types` lists all keys")
            );
        }
        Ok(Answer::TtlMs(ttl.map(|ttl| ttl.as_millis() as u64)))
    }

    /// Returns the elements for JSON. Text is printed as it arrives: it may not fit into memory.
    async fn list<F>(
        &self,
        args: &ListArgs,
        page: impl Fn(Bytes, u32) -> F,
    ) -> Result<Vec<ShownElement>>
    where
        F: Future<Output = dynamokv_client::Result<ElementPage>>,
    {
        let mut next = Some(args.from.clone().unwrap_or_default().into());
        let mut missing = args.limit.unwrap_or(usize::MAX);
        let mut kept = Vec::new();

        while let Some(from) = next.take_if(|_| missing > 0) {
            let page = self.advised(page(from, missing.min(ELEMENTS_MAX) as u32).await)?;
            missing = missing.saturating_sub(page.elements.len());
            next = page.next;

            let elements = page.elements.into_iter().map(ShownElement::from);
            match self.screen.format {
                Format::Table => {
                    let lines: String = elements.map(|element| element.lines()).collect();
                    printed(self.screen.write(lines.as_bytes()))?;
                }
                Format::Json => kept.extend(elements),
            }
        }
        Ok(kept)
    }

    fn show_field(&self, field: Element, is_raw: bool, degraded: bool) -> Result<()> {
        let shown = ShownElement::from(field.clone());
        if shown.has_both_halves() {
            note(BOTH_HALVES);
        }
        if !is_raw {
            return self.show(Answer::Field(shown), degraded);
        }

        if degraded {
            note(DEGRADED);
        }
        let digits = field.number.map(|number| number.to_string().into());
        write_raw(self.screen, &field.bytes.or(digits).unwrap_or_default())
    }

    fn show(&self, answer: Answer, degraded: bool) -> Result<()> {
        if degraded && self.screen.format == Format::Table {
            note(DEGRADED);
        }

        printed(self.screen.show(&Answered {
            keyspace: self.client.keyspace().to_owned(),
            key: Content::of(self.target.key.as_bytes()),
            answer,
            degraded,
        }))
    }

    fn missing(&self, element: &str, degraded: bool) -> Error {
        let key = &self.target.key;
        if degraded {
            return Error::NotSeen(format!(
                "{key}: no {element} was found, but the read is degraded: too few replicas have \
                 answered"
            ));
        }

        let keyspace = self.client.keyspace();
        Error::NotFound(format!(
            "key {key:?} has no {element} in keyspace {keyspace:?}"
        ))
        .with_hint(in_keyspace(
            &self.client,
            "`dynamokv set members KEY` lists a set, `dynamokv map fields KEY` a map",
        ))
    }

    /// Converts an error of the client, and replaces the advice that suits only plain values.
    fn advised<A>(&self, result: dynamokv_client::Result<A>) -> Result<A> {
        use dynamokv_client::Error as Cause;

        result.map_err(|cause| {
            let error = failed(&self.client, &self.target.quorum, &self.target.key, &cause);
            let hint = match cause {
                Cause::Unknown(_) if self.is_addition => UNKNOWN_ADDITION,
                Cause::Unknown(_) => "retry the command to complete it",
                Cause::Precondition(details) => hint_for_refusal(details.reason),
                _ => return error,
            };
            error.with_hint(hint)
        })
    }
}
