//! Turns a `Reply`, the result of a call inside the node, into the `Response` that the client gets.
//! That encodes the context for its key, and cuts many siblings into pages.

use bytes::Bytes;
use dynamokv_api::crdt::Elements;
use dynamokv_api::versions::context_of_absent;
use dynamokv_api::{DataType, Deleted, Item, Items, Keys, Response, Values};
use dynamokv_coordinator::{GetReply, PutReply};
use dynamokv_storage::{ItemRange, ObjectKey, Part, State};
use dynamokv_vclock::CausalContext;

use crate::objects::{ItemPage, KeyPage, ProgramReply, RegisterReply, seal, shown_values};

/// The reply to a [`Call`](crate::objects::Call).
#[derive(Debug)]
pub enum Reply {
    /// The state of an ordinary key.
    Get(GetReply),
    /// The write of an ordinary key was applied.
    Put(PutReply),
    /// The content of a linearizable key.
    RegisterGet(RegisterReply),
    /// The write of a linearizable key was applied.
    RegisterPut {
        /// What the write has left.
        reply: RegisterReply,
        /// Whether the client gets the value, or only its version.
        shows_value: bool,
    },
    /// The items.
    Range(ItemPage),
    /// The keys.
    List(KeyPage),
    /// The keys, and the types of each.
    TypedList(KeyPage, Vec<Vec<DataType>>),
    /// The reply to the delete of a value, and the types of the data that its key still has.
    Leaving(Box<Reply>, Vec<DataType>),
    /// How far the delete has come.
    DeleteRange(Deleted),
    /// The replies to the commands.
    Program(ProgramReply),
    /// What a counter, set or map has answered.
    Crdt(Elements),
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

/// What a response needs of its request.
#[derive(Debug)]
pub struct Responder {
    pub(crate) key: Option<ObjectKey>,
    /// What earlier pages of the values have covered. Boxed, since nearly all reads have one page.
    pub(crate) after: Option<Box<CausalContext>>,
}

impl Responder {
    /// The key of the request, if it has one.
    pub fn key(&self) -> Option<&ObjectKey> {
        self.key.as_ref()
    }

    /// Returns the response.
    pub fn respond(self, reply: Reply) -> Response {
        match reply {
            Reply::Get(reply) => self.read(reply, None),
            Reply::Put(reply) => self.written(reply, None),
            Reply::RegisterGet(reply) => {
                // A condition names a deleted key by 0, not by the version of its delete.
                let exists = !reply.content.value.is_tombstone();
                let version = if exists { reply.content.version } else { 0 };
                self.unless_absent(exists, self.read(reply.into_get(), Some(version)))
            }
            Reply::RegisterPut { reply, shows_value } => {
                // An applied write never reports 0, which would mean that the key does not exist.
                let version = reply.content.version.max(1);
                let exists = !reply.content.value.is_tombstone();
                let written = self.written(reply.into_put(shows_value), Some(version));
                self.unless_absent(exists, written)
            }
            Reply::Range(page) => {
                let next = |rest: ItemRange| if rest.reverse { rest.to } else { rest.from };
                let items = page.items.into_iter().map(item).collect();
                Items::new(items, page.rest.map(next)).into()
            }
            Reply::DeleteRange(deleted) => deleted.into(),
            Reply::Degraded(reply) => as_degraded(self.respond(*reply)),
            Reply::Program(ran) => ran.into(),
            Reply::Crdt(elements) => elements.into(),
            Reply::List(page) => listed(page, Vec::new()),
            Reply::TypedList(page, types) => listed(page, types),
            Reply::Leaving(reply, remains) => {
                let mut response = self.respond(*reply);
                if let Response::Values(values) = &mut response {
                    values.remains = remains;
                }
                response
            }
        }
    }

    fn read(&self, reply: GetReply, version: Option<u64>) -> Response {
        let degraded = reply.is_degraded();
        let page = |state, seen, more| {
            let mut values = Values::new(self.context(seen), reply.answers, reply.coordinator);
            values.version = version;
            values.more = more;
            values.degraded = degraded;
            with_state(values, Some(state)).into()
        };

        if self.after.is_none() && Part::fits(&reply.state, Part::BYTES_MAX) {
            // The usual read fits into one page, and so needs no `Part`, which would clone the
            // context.
            page(&reply.state, reply.state.context(), false)
        } else {
            let nothing = CausalContext::new();
            let after = self.after.as_deref().unwrap_or(&nothing);
            let part = Part::after(reply.state, after, Part::BYTES_MAX);
            page(&part.state, &part.seen, part.more)
        }
    }

    fn written(&self, reply: PutReply, version: Option<u64>) -> Response {
        let context = self.context(&reply.context);
        let mut values = Values::new(context, reply.answers, reply.coordinator);
        values.version = version;
        with_state(values, reply.state.as_ref()).into()
    }

    /// If a linearizable key has no value, gives the response the context that stands for the
    /// condition "the key does not exist".
    fn unless_absent(&self, exists: bool, mut response: Response) -> Response {
        if let (false, Response::Values(values), Some(key)) = (exists, &mut response, &self.key) {
            values.context = context_of_absent(key.keyspace().as_str(), key.key());
        }
        response
    }

    fn context(&self, seen: &CausalContext) -> Bytes {
        // `seal` encodes a context so that it is valid for this key alone.
        let sealed = self.key.as_ref().map(|key| seal(seen, key));
        sealed.unwrap_or_default()
    }
}

fn listed(page: KeyPage, types: Vec<Vec<DataType>>) -> Response {
    let names = page.keys.iter().map(|key| key.key().clone()).collect();
    let mut keys = Keys::new(names, page.next.map(|next| as_named(next).encode()));
    keys.types = types;
    keys.into()
}

fn as_degraded(mut response: Response) -> Response {
    match &mut response {
        Response::Values(values) => values.degraded = true,
        Response::Items(items) => items.degraded = true,
        _ => {}
    }
    response
}

/// Returns the key without the *incarnation* of its keyspace, the number that a drop or a clear
/// raises. Clients know none, so contexts and cursors must not name one.
fn as_named(key: ObjectKey) -> ObjectKey {
    let named = key.keyspace().in_incarnation(0);
    key.moved_to(named)
}

fn with_state(mut values: Values, state: Option<&State>) -> Values {
    if let Some(state) = state {
        values.values = shown_values(state);
        values.siblings = state.len().try_into().unwrap_or(u32::MAX);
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
