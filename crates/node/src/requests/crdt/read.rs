//! Reads elements, by their names or in pages.

use bytes::Bytes;
use dynamokv_api::crdt::{ELEMENTS_MAX, Element, Kind};
use dynamokv_api::{Failure, NodeId, Reason};
use dynamokv_coordinator::{
    AnswerKind, Degrade, Error, ErrorKind, GetReply, GetRequest, Membership, QuorumMode,
};
use dynamokv_objects::ItemsRequest;
use dynamokv_objects::crdt::{element_of, range_of};
use dynamokv_rpc::ItemPage;
use dynamokv_storage::crdt::Content;
use dynamokv_storage::{ObjectKey, State};
use futures_util::StreamExt;

use super::{AT_ONCE, Run};
use crate::base::lost;
use crate::base::relayed::reported;
use crate::repair::expiry;
use crate::requests::items::{self, OnLoss, Scope};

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
    pub(super) state: State,
    pub(super) content: Content,
    /// Whether no replica has a readable copy.
    pub(super) is_lost: bool,
    /// An owner that has answered.
    pub(super) owner: Option<NodeId>,
}

impl Seen {
    fn of(key: ObjectKey, state: State) -> Result<Self, Error> {
        Ok(Self {
            key,
            content: Content::of(&state)?,
            state,
            is_lost: false,
            owner: None,
        })
    }

    /// Returns the element as a client gets it; `None` if it does not exist.
    pub(super) fn element(&self) -> Option<Element> {
        let (kind, name) = element_of(self.key.sort()?)?;

        let mut element = Element::default();
        element.name = name;
        element.bytes = self.content.bytes.clone().filter(|_| kind == Kind::Map);
        element.number = self.content.clamped_number();
        element.expires_ms = self.content.expires_ms;
        self.content.is_present().then_some(element)
    }
}

pub(super) fn count_present(seen: &[Seen]) -> u64 {
    seen.iter().filter(|seen| seen.content.is_present()).count() as u64
}

impl Run<'_> {
    pub(super) async fn get(&mut self, kind: Kind, mut names: Vec<Bytes>) -> Result<(), Error> {
        names.sort();
        names.dedup();

        let mut bytes = 0;
        for some in names.chunks(AT_ONCE) {
            for seen in self.read(kind, some, Purpose::Answer).await? {
                bytes += seen.content.bytes.as_ref().map_or(0, Bytes::len);
                self.response.elements.extend(seen.element());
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
        let seen = self.page(kind, &from, limit, Purpose::Answer).await?;

        self.response.elements = seen.iter().filter_map(Seen::element).collect();
        Ok(())
    }

    pub(super) async fn size(&mut self, kind: Kind, from: Bytes) -> Result<(), Error> {
        let mut next = Some(from);
        while let Some(from) = next {
            let seen = self
                .page(kind, &from, ELEMENTS_MAX, Purpose::Answer)
                .await?;
            self.response.count += count_present(&seen);
            next = self.next_in_time();
        }
        Ok(())
    }

    /// Returns where the next page begins, unless the client must ask for it.
    pub(super) fn next_in_time(&self) -> Option<Bytes> {
        self.response
            .next
            .clone()
            .filter(|_| !self.time.is_half_over())
    }

    /// Reads a page, and notes in the response where the next one begins.
    pub(super) async fn page(
        &mut self,
        kind: Kind,
        from: &Bytes,
        limit: usize,
        purpose: Purpose,
    ) -> Result<Vec<Seen>, Error> {
        let request = ItemsRequest {
            key: self.key.clone(),
            range: range_of(kind, from),
            limit,
            options: self.read_options(purpose.shares())?,
        };
        let on_loss = match purpose {
            Purpose::Answer => OnLoss::Fail,
            Purpose::Write | Purpose::Remove => OnLoss::List,
        };
        let page = self.read_page(request, on_loss).await?;

        let next = page.rest.and_then(|rest| element_of(&rest.from));
        self.response.next = next.map(|(_, name)| name);
        if from.is_empty() {
            self.check_kind(kind, purpose, !page.items.is_empty())
                .await?;
        }

        let seen = |(key, state): (ObjectKey, State)| {
            Ok(Seen {
                is_lost: state.is_unknown(),
                ..Seen::of(key, state)?
            })
        };
        page.items.into_iter().map(seen).collect()
    }

    pub(super) async fn read_page(
        &mut self,
        request: ItemsRequest,
        on_loss: OnLoss,
    ) -> Result<ItemPage, Error> {
        let scope = Scope::Elements(on_loss);
        let read = items::page(
            self.core,
            request,
            self.keyspace,
            Degrade::IfInformed,
            scope,
        );
        let read = Box::pin(read).await?;

        self.response.degraded |= read.is_degraded;
        Ok(read.page)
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
        core.prefetch(&keys).await;

        let options = self.read_options(purpose.shares())?;
        let degrade = match self.goes_on_unread(purpose) {
            true => Degrade::Always,
            false => Degrade::IfInformed,
        };
        let witness = self
            .witness(kind, purpose)
            .filter(|key| !keys.contains(key));
        let wanted = keys.iter().chain(&witness).cloned();
        let reads = Vec::from_iter(wanted.map(|key| GetRequest { key, options }));
        let mut replies: Vec<_> = core
            .coordinator
            .read_all(reads.into_iter(), degrade)
            .collect()
            .await;
        replies.sort_by_key(|(index, _)| *index);

        if let Some(witness) = witness
            && let Some((_, Ok(reply))) = replies.pop()
        {
            self.hear_witness(&witness, reply.state);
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
        Ok(seen)
    }

    fn interpret(
        &mut self,
        key: ObjectKey,
        reply: Result<GetReply, Error>,
        purpose: Purpose,
    ) -> Result<Seen, Error> {
        let core = self.core;
        let reply = match reply.map_err(|error| lost::explain(&core.cluster.view(), error)) {
            Ok(reply) => reply,
            Err(error) if error.kind() == ErrorKind::Damaged && purpose != Purpose::Answer => {
                return Ok(Seen {
                    is_lost: true,
                    ..Seen::of(key, State::new())?
                });
            }
            Err(Error::Unreadable { .. }) if self.goes_on_unread(purpose) => {
                self.response.degraded = true;
                return Seen::of(key, State::new());
            }
            Err(error) => return Err(error),
        };
        self.response.degraded |= reply.is_degraded();

        // A write replaces expired values too, so it does not depend on the clock.
        let state = match purpose {
            Purpose::Answer => expiry::visible(&core.clock, reply.state)?,
            Purpose::Write | Purpose::Remove => {
                expiry::visible_after_write(&core.clock, reply.state)
            }
        };
        let mut owners = reply
            .answers
            .iter()
            .filter(|answer| answer.kind == AnswerKind::Replica);
        Ok(Seen {
            owner: owners.next().map(|answer| answer.node),
            ..Seen::of(key, state)?
        })
    }

    fn goes_on_unread(&self, purpose: Purpose) -> bool {
        purpose == Purpose::Write && self.options.mode == QuorumMode::Sloppy
    }
}

impl Purpose {
    /// A read before a write leaves half of the time to that.
    fn shares(self) -> u32 {
        if self == Self::Answer { 1 } else { 2 }
    }
}
