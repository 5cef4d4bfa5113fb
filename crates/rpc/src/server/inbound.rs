//! Reads the messages of a call, each when the memory budget has room for it.
//!
//! tonic would allocate what a header announces at once, and keep that for as long as the stream
//! lasts.
//!
//! Each message has a *charge*: its bytes in the budget. A charge *awaits the client* while only
//! the client can release it, and a connection that stalls then may be closed for its memory.

use std::future::poll_fn;
use std::pin::Pin;

use bytes::{Buf, Bytes};
use dynamokv_api::Failure;
use dynamokv_serve::{Account, Charge, Purpose};
use futures_util::{Stream, stream};
use http_body::Body as _;
use tonic::Status;
use tonic::body::Body;

use super::shape::Shape;
use super::walk::{Size, Walk};
use crate::framing::HEADER_BYTES;
use crate::status_of;

/// What a decoded element of a nested list takes, such as a field of a map.
const ELEMENT_BYTES: usize = 64;

/// The body of a request.
pub(super) struct Inbound {
    body: Body,
    /// Where the messages have lists, which take more memory decoded than encoded.
    shape: &'static Shape,
    /// What is left of the last frame.
    rest: Bytes,
    account: Account,
    /// What the client may send while the body is not read.
    window_bytes: usize,
}

/// A message with its header.
pub(super) struct Received {
    pub(super) framed: Bytes,
    pub(super) charge: Charge,
}

impl Inbound {
    pub(super) fn new(
        body: Body,
        shape: &'static Shape,
        account: Account,
        window_bytes: usize,
    ) -> Self {
        Self {
            body,
            shape,
            rest: Bytes::new(),
            account,
            window_bytes,
        }
    }

    /// Reads a body that has at most one message. Each element of its outermost lists takes
    /// `field_bytes` once it is decoded.
    pub(super) async fn only(mut self, field_bytes: usize) -> Result<Option<Received>, Status> {
        let Some(mut message) = self.next(field_bytes).await? else {
            return Ok(None);
        };

        message.charge.set_awaits_client(true);
        if self.has_more().await? {
            return Err(Status::invalid_argument("the call takes only one message"));
        }
        message.charge.set_awaits_client(false);
        Ok(Some(message))
    }

    /// Returns all messages, whose fields are operations.
    pub(super) fn all(self) -> impl Stream<Item = Result<Received, Status>> + Send {
        stream::try_unfold(self, |mut inbound| async {
            let message = inbound.next(Charge::OPERATION_BYTES).await?;
            Ok(message.map(|message| (message, inbound)))
        })
    }

    async fn next(&mut self, field_bytes: usize) -> Result<Option<Received>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut framed = Vec::new();
        self.fill(&mut framed, HEADER_BYTES).await?;
        let length = HEADER_BYTES.saturating_add((&framed[1..]).get_u32() as usize);

        let mut charge = self.account.charge(Purpose::Request);
        self.reserve(&mut charge, length).await?;
        charge.set_awaits_client(length > HEADER_BYTES + self.rest.len());
        self.fill(&mut framed, length).await?;
        charge.set_awaits_client(false);

        // The charge must also cover the decoded message.
        let lists = self.lists_of(&framed)?;
        let outer = length.max(lists.outermost * field_bytes);
        // Nested lists make a message wait for room, but they do not make it too large.
        let nested = (lists.room * ELEMENT_BYTES).min(self.account.budget().message_bytes_max());
        self.reserve(&mut charge, outer.max(nested)).await?;

        let framed = framed.into();
        Ok(Some(Received { framed, charge }))
    }

    fn lists_of(&self, framed: &[u8]) -> Result<Size, Status> {
        let message = &framed[HEADER_BYTES..];
        // A compressed message is refused later.
        if self.shape.is_empty() || framed[0] != 0 {
            return Ok(Size::default());
        }
        Walk::new(self.shape, message.len()).read(message)
    }

    async fn reserve(&mut self, charge: &mut Charge, bytes: usize) -> Result<(), Status> {
        charge.check_size(bytes).map_err(refusal)?;
        if charge.try_set(bytes) {
            return Ok(());
        }

        // While this request waits, its client can fill the receive window. So it may wait only if
        // the budget has room for that.
        let mut backlog = self.account.charge(Purpose::Backlog);
        if backlog.try_set(self.window_bytes) {
            charge.reserve(bytes).await.map_err(refusal)
        } else {
            charge.reserve_now(bytes).map_err(refusal)
        }
    }

    /// Reads until `buffer` has `length` bytes.
    async fn fill(&mut self, buffer: &mut Vec<u8>, length: usize) -> Result<(), Status> {
        buffer.reserve_exact(length - buffer.len());
        while buffer.len() < length {
            if !self.has_more().await? {
                return Err(Status::internal("the request ends within a message"));
            }
            let count = self.rest.len().min(length - buffer.len());
            buffer.extend_from_slice(&self.rest.split_to(count));
        }
        Ok(())
    }

    /// Waits for a further byte. Returns `false` at the end of the body.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.rest.is_empty() {
            let frame = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context));
            let Some(frame) = frame.await else {
                return Ok(false);
            };
            self.rest = frame?.into_data().unwrap_or_default();
        }
        Ok(true)
    }
}

pub(super) fn refusal(error: dynamokv_serve::Error) -> Status {
    status_of(Failure::from(error).into())
}
