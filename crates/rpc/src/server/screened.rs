//! Refuses the messages that would take too much memory to decode: those that are too long, or have
//! too many elements in their lists (see `walk`). This is for the calls to which the memory budget
//! does not apply, and checks their messages while they pass to tonic.
//!
//! Nothing is copied or kept. tonic decodes a message only when it has all of it, and never gets
//! the end of one that is refused.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use dynamokv_api::{Failure, Reason};
use dynamokv_serve::Budget;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::shape::{self, Shape};
use super::walk::{HARMLESS, Walk};
use crate::framing::{Framing, Piece};
use crate::status_of;

/// The body of a request.
struct Screened {
    body: Body,
    shape: &'static Shape,
    bytes_max: usize,
    framing: Framing,
    /// `None` for a message that needs no check.
    walk: Option<Walk>,
    /// The error for the next poll. The messages before the refused one are passed on first.
    refusal: Option<Status>,
}

/// Returns the request with a body that fails at a message that is too large to decode.
pub(super) fn screened(request: Request<Body>, budget: &Budget) -> Request<Body> {
    // The shape says where the request has lists. It is empty if there are none.
    let shape = shape::of_request(request.uri().path());
    // tonic allocates what a header announces, and a node needs further copies to store it.
    let bytes_max = match budget.memory_limit() {
        Some(limit) => budget.message_bytes_max().max(limit / 3),
        None if shape.is_empty() => return request,
        None => usize::MAX,
    };

    request.map(|body| {
        Body::new(Screened {
            body,
            shape,
            bytes_max,
            framing: Framing::default(),
            walk: None,
            refusal: None,
        })
    })
}

impl Screened {
    /// Returns the data up to what is refused.
    fn screen(&mut self, mut data: Bytes) -> Bytes {
        let mut passed = 0;
        while passed < data.len() {
            match self.take(&data[passed..]) {
                Ok(taken) => passed += taken,
                Err(refusal) => {
                    self.refusal = Some(refusal);
                    data.truncate(passed);
                }
            }
        }
        data
    }

    /// Checks what belongs to the current header or message, and returns its length.
    fn take(&mut self, data: &[u8]) -> Result<usize, Status> {
        let (piece, taken) = self.framing.take(data);
        match (piece, &mut self.walk) {
            (
                Piece::EndOfHeader {
                    is_compressed,
                    length,
                },
                _,
            ) => self.begin_message(is_compressed, length)?,
            (Piece::Content, Some(walk)) => _ = walk.read(&data[..taken])?,
            _ => {}
        }
        Ok(taken)
    }

    fn begin_message(&mut self, is_compressed: bool, length: usize) -> Result<(), Status> {
        if length > self.bytes_max {
            let max = self.bytes_max;
            let message = format!(
                "out of memory: the message has {length} bytes, but the memory limit allows {max} \
                 for one; raise the memory limit"
            );
            let failure = Failure::beyond(Reason::MemoryFull, max as u64, message);
            return Err(status_of(failure.into()));
        }

        // A short message cannot hold enough elements to do harm, and tonic refuses a compressed
        // one.
        let needs_check = length > HARMLESS && !self.shape.is_empty() && !is_compressed;
        self.walk = needs_check.then(|| Walk::new(self.shape, length));
        Ok(())
    }
}

impl http_body::Body for Screened {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(refusal) = &self.refusal {
            return Poll::Ready(Some(Err(refusal.clone())));
        }

        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let screen = |frame: Frame<Bytes>| frame.map_data(|data| self.screen(data));
        Poll::Ready(frame.map(|frame| frame.map(screen)))
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_serve::ReplyBounds;
    use futures_util::{StreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;
    use crate::framing::HEADER_BYTES;
    use crate::server::paths::STORE_PIPELINE;
    use crate::server::walk::tests::gets;

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat()
    }

    /// Sends bytes in frames of one size. Returns how many pass, and the refusal.
    async fn send(path: &str, budget: &Budget, all: &[u8], size: usize) -> (usize, Status) {
        let frames = Vec::from_iter(all.chunks(size).map(Bytes::copy_from_slice));
        let frames = stream::iter(frames).map(|data| Ok::<_, Status>(Frame::data(data)));
        let request = Request::post(path).body(Body::new(StreamBody::new(frames)));
        let mut body = screened(request.unwrap(), budget).into_body();

        let mut passed = 0;
        loop {
            match body.frame().await.unwrap() {
                Ok(frame) => passed += frame.into_data().unwrap().len(),
                Err(refusal) => return (passed, refusal),
            }
        }
    }

    #[tokio::test]
    async fn all_before_a_refused_message_passes_in_frames_of_any_size() {
        let good = [gets(1, 1), Vec::new(), gets(9, 1_000)].map(|message| framed(&message));
        let good = good.concat();
        let all = [good.clone(), framed(&gets(1, HARMLESS + 1))].concat();

        for size in [1, 3, 16 << 10, all.len()] {
            let (passed, refusal) = send(STORE_PIPELINE, &Budget::default(), &all, size).await;
            assert!((good.len()..all.len()).contains(&passed), "{size}");
            assert!(refusal.message().starts_with("CrdtNames.names"), "{size}");
        }
    }

    #[tokio::test]
    async fn tonic_gets_no_header_that_announces_most_of_the_memory() {
        let budget = Budget::default();
        budget.fit(256 << 20, 200 << 20, ReplyBounds::new(4 << 20, |_| None));

        let path = "/dynamokv.v1.DynamoRPC/InternalPut";
        let (passed, refusal) = send(path, &budget, &[0, 15, 0, 0, 0], HEADER_BYTES).await;
        assert_eq!(passed, 0);
        assert!(refusal.message().contains("251658240 bytes"), "{refusal:?}");
    }
}
