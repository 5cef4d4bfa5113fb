//! Reads the elements of a counter, set or map, by their names or in pages, both for a client and
//! before a write.
//!
//! The *lifetime* is the item with the expiry of the whole key, and hides the elements that have
//! expired. The first read takes it along, and may also take a *type sample*: a known element that
//! proves the type of the key. A *stamp* is the expiry that a write of a counter carries itself.

use bytes::Bytes;
use dynamokv_api::crdt::{ELEMENTS_MAX, Element, Kind};
use dynamokv_api::{Failure, NodeId, Reason};
use dynamokv_coordinator::{
    AnswerKind, Degrade, Error, ErrorKind, GetReply, GetRequest, Membership, QuorumMode,
};
use dynamokv_storage::crdt::{Content, Lifetime, parse_number, siblings};
use dynamokv_storage::{ItemRange, ObjectKey, State, Value};
use futures_util::StreamExt;
use futures_util::future::join;

use super::{AT_ONCE, CrdtRequest};
use crate::base::lost;
use crate::base::relayed::reported;
use crate::objects::ItemsRequest;
use crate::objects::crdt::{element_of, range_of};
use crate::repair::expiry;
use crate::requests::items::{self, Filling, OnLoss, PageRead, Scope};

/// Limit of the bytes of several fields that one request reads by their names.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// What a read is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Answer,
    /// A put or an addition, which goes on with whatever the read has seen.
    Write,
    Remove,
}

/// An element as a read has found it.
pub(super) struct Seen {
    pub(super) key: ObjectKey,
    /// As readers get it.
    pub(super) state: State,
    /// The stored state, if the lifetime of the key hides some of it.
    pub(super) expired: Option<Box<State>>,
    pub(super) content: Content,
    /// Whether no replica has a readable copy.
    pub(super) is_lost: bool,
    /// An owner that has answered, and if possible has free space.
    pub(super) owner: Option<NodeId>,
}

/// The beginning of a range of elements.
pub(super) struct Page {
    pub(super) seen: Vec<Seen>,
    pub(super) rest: Option<ItemRange>,
}

impl Seen {
    fn of(key: ObjectKey, stored: State, lifetime: Lifetime) -> Result<Self, Error> {
        let has_expired = siblings(&stored).any(|sibling| lifetime.hides(sibling));
        let expired = has_expired.then(|| Box::new(stored.clone()));
        let state = lifetime.hide(stored)?;

        Ok(Self {
            key,
            content: Content::of(&state)?,
            state,
            expired,
            is_lost: false,
            owner: None,
        })
    }
}

pub(super) fn count_present(seen: &[Seen]) -> u64 {
    seen.iter().filter(|seen| seen.content.is_present()).count() as u64
}

impl CrdtRequest<'_> {
    /// Returns an element as a client gets it; `None` if it does not exist.
    ///
    /// # Errors
    /// Concurrent additions have taken its number beyond 64 bits.
    pub(super) fn element(&self, seen: &Seen) -> Result<Option<Element>, Error> {
        let content = &seen.content;
        let named = seen.key.sort().and_then(element_of);
        let Some((kind, name)) = named.filter(|_| content.is_present()) else {
            return Ok(None);
        };

        let fit = |number| i64::try_from(number).map_err(|_| self.too_large(kind, &name, number));
        let mut element = Element::default();
        element.bytes = content.bytes.clone().filter(|_| kind != Kind::Set);
        element.number = content.number.map(fit).transpose()?;
        if kind == Kind::Counter && element.number.is_none() {
            element.number = element.bytes.as_deref().and_then(parse_number);
        }
        element.expires_ms = content.expires_ms;
        element.name = name;
        Ok(Some(element))
    }

    fn too_large(&self, kind: Kind, name: &[u8], number: i128) -> Error {
        let what = match kind {
            Kind::Counter => "the counter".to_owned(),
            _ => format!("the field \"{}\"", name.escape_ascii()),
        };
        let message = format!(
            "concurrent additions have taken {what} to {number}, which is beyond 64 bits; add an \
             amount that brings it back, or remove it"
        );
        self.refusal(ErrorKind::Precondition, Reason::OutOfBounds, message)
    }

    pub(super) async fn get(&mut self, kind: Kind, mut names: Vec<Bytes>) -> Result<(), Error> {
        names.sort();
        names.dedup();

        let mut bytes = 0;
        for some in names.chunks(AT_ONCE) {
            for seen in self.read(kind, some, Purpose::Answer).await? {
                bytes += seen.content.bytes.as_ref().map_or(0, Bytes::len);
                let element = self.element(&seen)?;
                let lacks_number = element.as_ref().is_some_and(|it| it.number.is_none());
                if kind == Kind::Counter && lacks_number && !self.accepts_string {
                    return Err(self.wrong_type("string", kind));
                }

                self.response.elements.extend(element);
                self.only_state = (names.len() == 1).then_some(seen.state);
            }

            if bytes > RESPONSE_BYTES_MAX && names.len() > 1 {
                let limit = RESPONSE_BYTES_MAX as u64;
                let message = format!("fields: they have more than {limit} bytes; ask for fewer");
                return Err(reported(
                    self.core.me,
                    Failure::beyond(Reason::Length, limit, message),
                ));
            }
        }
        Ok(())
    }

    pub(super) async fn list(
        &mut self,
        kind: Kind,
        from: Bytes,
        limit: Option<u32>,
    ) -> Result<(), Error> {
        let limit = limit.map_or(ELEMENTS_MAX, |limit| limit as usize);
        let page = self
            .page(range_of(kind, &from), limit, Purpose::Answer)
            .await?;

        for seen in &page.seen {
            self.response.elements.extend(self.element(seen)?);
        }
        self.leave(page.rest);
        Ok(())
    }

    /// Tells the client where its next request begins.
    pub(super) fn leave(&mut self, rest: Option<ItemRange>) {
        let next = rest.and_then(|rest| element_of(&rest.from));
        self.response.next = next.map(|(_, name)| name);
    }

    /// Reads a page, and the lifetime beside the first one.
    pub(super) async fn page(
        &mut self,
        range: ItemRange,
        limit: usize,
        purpose: Purpose,
    ) -> Result<Page, Error> {
        let (reply, read) = join(
            self.ask_lifetime(purpose),
            self.read_page(&range, limit, purpose),
        )
        .await;
        let mut read = read?;

        if let Some(reply) = reply {
            self.hear_lifetime(reply, purpose).await?;

            // The page was read without knowing the lifetime. If expired elements have taken up
            // room in it, it is read again without them.
            let hides = |sibling: &Value| self.lifetime.current.hides(sibling);
            let is_short = read
                .page
                .items
                .iter()
                .any(|(_, state)| siblings(state).any(hides));
            if is_short && read.page.rest.is_some() && purpose == Purpose::Answer {
                read = self.read_page(&range, limit, purpose).await?;
            }
        }
        self.response.degraded |= read.is_degraded;
        // Only the counter has stamps, and it sorts before all other elements.
        if let Some((first, state)) = read.page.items.first() {
            self.hear_stamps(first, state, purpose)?;
        }

        let seen = |(key, state): (ObjectKey, State)| {
            Ok(Seen {
                is_lost: state.is_unknown(),
                ..Seen::of(key, state, self.lifetime.current)?
            })
        };
        let seen = read.page.items.into_iter().map(seen);
        let seen: Vec<Seen> = seen.collect::<Result<_, Error>>()?;

        if let Some(kind) = self.kind.filter(|kind| range == range_of(*kind, b"")) {
            let is_found = seen.iter().any(|it| it.is_lost || it.content.is_present());
            self.check_kind(kind, purpose, is_found).await?;
        }
        self.check_deadline()?;

        let rest = read.page.rest;
        Ok(Page { seen, rest })
    }

    async fn read_page(
        &self,
        range: &ItemRange,
        limit: usize,
        purpose: Purpose,
    ) -> Result<PageRead, Error> {
        let request = ItemsRequest {
            key: self.key.clone(),
            range: range.clone(),
            limit,
            options: self.read_options(purpose.shares())?,
        };

        // A delete reads without the lifetime, and so removes the expired elements too: a later
        // expiry that this node has not seen would bring them back. It also lists the elements
        // whose copies are all damaged, which fail the read of a client.
        let (on_loss, lifetime) = match purpose {
            Purpose::Answer => (OnLoss::Fail, self.lifetime.current),
            Purpose::Write | Purpose::Remove => (OnLoss::List, Lifetime::default()),
        };
        let scope = Scope::Elements(on_loss);
        let filling = Filling {
            lifetime,
            ..self.filling
        };

        let read = items::fill_page(
            self.core,
            request,
            self.keyspace,
            Degrade::IfInformed,
            scope,
            filling,
        );
        Box::pin(read).await
    }

    /// Reads elements as one batch, and returns them in the order of `names`.
    pub(super) async fn read(
        &mut self,
        kind: Kind,
        names: &[Bytes],
        purpose: Purpose,
    ) -> Result<Vec<Seen>, Error> {
        let core = self.core;
        let keys = names.iter().map(|name| self.key_of(kind, name));
        let keys: Vec<ObjectKey> = keys.collect::<Result<_, _>>()?;
        let lifetime = self.unread_lifetime();
        core.prefetch(keys.iter().chain(&lifetime)).await;

        let options = self.read_options(purpose.shares())?;
        let degrade = match self.goes_on_unread(purpose) {
            true => Degrade::Always,
            false => Degrade::IfInformed,
        };

        // This may find the type sample, so it comes first.
        let may_be_new = purpose == Purpose::Write && self.may_be_new(kind).await;
        let type_sample = self
            .type_sample(kind, purpose)
            .filter(|key| !keys.contains(key));
        let wanted = keys.iter().chain(&type_sample).chain(&lifetime).cloned();
        let reads = Vec::from_iter(wanted.map(|key| GetRequest { key, options }));
        let replies = core.coordinator.read_all(reads.into_iter(), degrade);
        let mut replies: Vec<_> = match may_be_new {
            true => Box::pin(self.scan_during(kind, replies.collect())).await,
            false => replies.collect().await,
        };
        replies.sort_by_key(|(index, _)| *index);

        // The replies have the order of `wanted`: the elements, the type sample, the lifetime.
        if lifetime.is_some()
            && let Some((_, reply)) = replies.pop()
        {
            self.hear_lifetime(reply, purpose).await?;
        }
        if let Some(type_sample) = type_sample
            && let Some((_, Ok(reply))) = replies.pop()
        {
            self.has_checked_kind |= self.hear_type_sample(&type_sample, reply.state);
        }

        let mut seen = Vec::with_capacity(keys.len());
        for (key, (_, reply)) in keys.into_iter().zip(replies) {
            seen.push(self.interpret(key, reply, purpose)?);
        }

        // Without an owner, the search for another type would only use up the time of the write.
        if seen.iter().any(|seen| seen.owner.is_some()) {
            self.check_kind(kind, purpose, count_present(&seen) > 0)
                .await?;
        }

        self.check_deadline()?;
        Ok(seen)
    }

    /// Turns the reply for one element into what the request has seen, without the expired
    /// siblings.
    pub(super) fn interpret(
        &mut self,
        key: ObjectKey,
        reply: Result<GetReply, Error>,
        purpose: Purpose,
    ) -> Result<Seen, Error> {
        let core = self.core;
        let lifetime = self.lifetime.current;
        let reply = match reply.map_err(|error| lost::explain(&core.cluster.view(), error)) {
            Ok(reply) => reply,
            Err(error) if error.kind() == ErrorKind::Damaged && purpose != Purpose::Answer => {
                return Ok(Seen {
                    is_lost: true,
                    ..Seen::of(key, State::new(), lifetime)?
                });
            }
            Err(Error::Unreadable { .. }) if self.goes_on_unread(purpose) => {
                self.response.degraded = true;
                return Seen::of(key, State::new(), lifetime);
            }
            Err(error) => return Err(error),
        };
        self.response.degraded |= reply.is_degraded();
        self.hear_stamps(&key, &reply.state, purpose)?;

        // A write replaces expired values too, so it does not depend on the clock.
        let state = match purpose {
            Purpose::Answer => expiry::visible(&core.clock, reply.state)?,
            Purpose::Write | Purpose::Remove => {
                expiry::visible_after_write(&core.clock, reply.state)
            }
        };
        let owners = reply
            .answers
            .iter()
            .filter(|answer| answer.kind == AnswerKind::Replica);
        let owners = owners.map(|answer| answer.node);
        Ok(Seen {
            owner: owners.min_by_key(|owner| core.cluster.is_full(*owner)),
            ..Seen::of(key, state, self.lifetime.current)?
        })
    }

    /// Returns whether the request goes on even if too few replicas have answered its read.
    fn goes_on_unread(&self, purpose: Purpose) -> bool {
        purpose == Purpose::Write && self.options.mode == QuorumMode::Sloppy
    }
}

impl Purpose {
    /// Returns by what to divide the time that is left for a read. One before a write leaves half
    /// to that.
    pub(super) fn shares(self) -> u32 {
        if self == Self::Answer { 1 } else { 2 }
    }
}
