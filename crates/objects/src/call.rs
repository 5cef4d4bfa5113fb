//! Translates between the requests of clients and the objects of a store: keys are checked,
//! contexts opened and sealed, values cut into pages.
//!
//! The node and the adapter of [`KvService`](crate::KvService) share it. It is no public interface.

mod amendment;
mod cursor;
mod listing;
mod parse;
mod run;

use std::time::Duration;

use dynamokv_api::{
    Deleted, Failure, Item, Items, Keys, Method, Outcome, Request, Response, Values,
};
use dynamokv_coordinator::{Error, GetReply, GetRequest, Options, PutReply, PutRequest};
use dynamokv_storage::{ItemRange, Keyspace, ObjectKey, Part, State};
use dynamokv_vclock::CausalContext;

pub use self::amendment::Amendment;
pub use self::cursor::resume_after;
pub use self::listing::Listing;
pub use self::parse::TTL_MS_MAX;
pub use self::run::{Attempt, Ran, Run};
use crate::condition::{Condition, read_version, written_version};
use crate::convert::saturating_u32;
use crate::visible::{seal, shown_values};
use crate::{ItemPage, ItemsRequest, KeyPage};

/// A request that is well-formed.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A box would cost each put an allocation.
pub enum Call {
    /// Reads a key.
    Get(GetRequest),
    /// Writes or deletes a key.
    Put(PutRequest, Condition, Option<Amendment>, Timing),
    /// Reads items.
    Range(ItemsRequest),
    /// Lists keys.
    List(Listing),
    /// Deletes the items that a range finds. The options are those of the deletes.
    DeleteRange(ItemsRequest, Options),
    /// Runs commands of Redis on a key.
    Run(Run),
}

/// What the sender of a write tells of its times.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timing {
    /// In a repeat: the time since the first attempt was sent.
    pub age: Option<Duration>,
    /// See [`Write::deadline_ms`](dynamokv_api::Write::deadline_ms).
    pub deadline_ms: Option<u64>,
}

/// The reply to the [`Call`] of the same name.
#[derive(Debug)]
pub enum Reply {
    /// The state of the key.
    Get(GetReply),
    /// The write was applied.
    Put(PutReply),
    /// The items.
    Range(ItemPage),
    /// The keys.
    List(KeyPage),
    /// How far the delete has come.
    DeleteRange(Deleted),
    /// The replies to the commands.
    Run(Ran),
    /// A write or a range that rests on a degraded read. The reply to a get tells that itself.
    Degraded(Box<Reply>),
}

impl Reply {
    /// Marks the reply if it rests on a degraded read.
    #[must_use]
    pub fn degraded_if(self, is_degraded: bool) -> Self {
        match is_degraded {
            true => Self::Degraded(Box::new(self)),
            false => self,
        }
    }
}

impl Call {
    /// The kind of the request.
    pub fn method(&self) -> Method {
        match self {
            Self::Get(_) => Method::Get,
            Self::Put(put, ..) if put.value.is_some() => Method::Put,
            Self::Put(..) => Method::Delete,
            Self::Range(_) => Method::Range,
            Self::List(_) => Method::ListKeys,
            Self::DeleteRange(..) => Method::DeleteRange,
            Self::Run(run) if run.write.is_some() => Method::Put,
            Self::Run(_) => Method::Get,
        }
    }

    /// The key, or the partition key of a range; `None` for a listing.
    pub fn key(&self) -> Option<&ObjectKey> {
        match self {
            Self::Get(GetRequest { key, .. })
            | Self::Put(PutRequest { key, .. }, ..)
            | Self::Run(Run { key, .. })
            | Self::Range(ItemsRequest { key, .. })
            | Self::DeleteRange(ItemsRequest { key, .. }, _) => Some(key),
            Self::List(_) => None,
        }
    }

    /// The keyspace.
    pub fn keyspace(&self) -> &Keyspace {
        match self {
            Self::Get(GetRequest { key, .. })
            | Self::Put(PutRequest { key, .. }, ..)
            | Self::Run(Run { key, .. })
            | Self::Range(ItemsRequest { key, .. })
            | Self::DeleteRange(ItemsRequest { key, .. }, _) => key.keyspace(),
            Self::List(listing) => &listing.keyspace,
        }
    }

    /// Returns the call for another incarnation of its keyspace.
    #[must_use]
    pub fn moved_to(self, keyspace: Keyspace) -> Self {
        let moved = |key: ObjectKey| key.moved_to(keyspace.clone());
        match self {
            Self::Get(get) => Self::Get(GetRequest {
                key: moved(get.key),
                ..get
            }),
            Self::Put(put, condition, amendment, timing) => Self::Put(
                PutRequest {
                    key: moved(put.key),
                    ..put
                },
                condition,
                amendment,
                timing,
            ),
            Self::Range(range) => Self::Range(ItemsRequest {
                key: moved(range.key),
                ..range
            }),
            Self::DeleteRange(range, options) => {
                let key = moved(range.key);
                Self::DeleteRange(ItemsRequest { key, ..range }, options)
            }
            Self::Run(run) => Self::Run(Run {
                key: moved(run.key),
                ..run
            }),
            Self::List(listing) => Self::List(Listing {
                // The cursor of an older release may be a key of any keyspace.
                after: listing.after.map(|after| match after.keyspace() {
                    of if *of == listing.keyspace => moved(after),
                    _ => after,
                }),
                keyspace,
                ..listing
            }),
        }
    }

    /// The deadline of a write, if it has one.
    pub fn deadline_ms(&self) -> Option<u64> {
        match self {
            Self::Put(.., timing) => timing.deadline_ms,
            Self::Run(run) => run.write.as_ref()?.deadline_ms,
            _ => None,
        }
    }

    /// Quorum, mode, timeout and ttl.
    pub fn options(&mut self) -> &mut Options {
        match self {
            Self::Get(GetRequest { options, .. })
            | Self::Put(PutRequest { options, .. }, ..)
            | Self::Range(ItemsRequest { options, .. })
            | Self::DeleteRange(_, options)
            | Self::Run(Run { options, .. })
            | Self::List(Listing { options, .. }) => options,
        }
    }
}

/// Parses a request, has it carried out by `run`, and returns the response.
///
/// # Errors
/// The field that is malformed or beyond its limit, or the error of `run`.
pub async fn translate<F>(
    request: Request,
    value_bytes_max: usize,
    run: impl FnOnce(Call) -> F,
) -> Outcome
where
    F: Future<Output = Result<Reply, Error>>,
{
    let (call, responder) = parse(request, value_bytes_max)?;
    Ok(responder.respond(run(call).await?))
}

/// Returns the call of a request, and what turns its reply into the response.
///
/// # Errors
/// The field that is malformed or beyond its limit.
pub fn parse(request: Request, value_bytes_max: usize) -> Result<(Call, Responder), Failure> {
    let (call, after) = parse::call(request, value_bytes_max)?;
    let key = call.key().cloned();
    Ok((call, Responder { key, after }))
}

/// What a response needs of its request.
#[derive(Debug)]
pub struct Responder {
    key: Option<ObjectKey>,
    /// What earlier pages of the values have covered.
    after: CausalContext,
}

impl Responder {
    /// Returns the response.
    pub fn respond(self, reply: Reply) -> Response {
        let Self { key, after } = &self;
        let context =
            |seen: &CausalContext| key.as_ref().map(|key| seal(seen, key)).unwrap_or_default();
        match reply {
            Reply::Get(reply) => {
                let version = read_version(&reply.state);
                let degraded = reply.is_degraded();
                let page = |state, seen, more| {
                    let mut values = Values::new(context(seen), reply.answers, reply.coordinator);
                    values.version = version;
                    values.more = more;
                    values.degraded = degraded;
                    with_state(values, Some(state)).into()
                };
                if after.is_empty() && Part::fits(&reply.state, Part::BYTES_MAX) {
                    // A part would clone the context.
                    page(&reply.state, reply.state.context(), false)
                } else {
                    let part = Part::after(reply.state, after, Part::BYTES_MAX);
                    page(&part.state, &part.seen, part.more)
                }
            }
            Reply::Put(reply) => {
                let mut values =
                    Values::new(context(&reply.context), reply.answers, reply.coordinator);
                values.version = written_version(&reply.context);
                with_state(values, reply.state.as_ref()).into()
            }
            Reply::Range(page) => {
                let next = |rest: ItemRange| if rest.reverse { rest.to } else { rest.from };
                let items = page.items.into_iter().map(item).collect();
                Items::new(items, page.rest.map(next)).into()
            }
            Reply::DeleteRange(deleted) => deleted.into(),
            Reply::Degraded(reply) => as_degraded(self.respond(*reply)),
            Reply::Run(ran) => ran.into(),
            Reply::List(page) => {
                let keys = page.keys.iter().map(|key| key.key().clone()).collect();
                Keys::new(keys, page.next.map(|next| as_named(next).encode())).into()
            }
        }
    }
}

fn as_degraded(mut response: Response) -> Response {
    match &mut response {
        Response::Values(values) => values.degraded = true,
        Response::Items(items) => items.degraded = true,
        _ => {}
    }
    response
}

/// Contexts and cursors name no incarnation: a client knows none.
fn as_named(key: ObjectKey) -> ObjectKey {
    let named = key.keyspace().in_incarnation(0);
    key.moved_to(named)
}

fn with_state(mut values: Values, state: Option<&State>) -> Values {
    if let Some(state) = state {
        values.values = shown_values(state);
        values.siblings = saturating_u32(state.len());
    }
    values
}

fn item((key, state): (ObjectKey, State)) -> Item {
    let page = Part::after(state, &CausalContext::new(), Part::BYTES_MAX);
    let key = as_named(key);
    let sort = key.sort().cloned().unwrap_or_default();
    Item::new(
        sort,
        shown_values(&page.state),
        seal(&page.seen, &key),
        page.more,
    )
}
