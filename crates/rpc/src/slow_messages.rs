//! Notices the gRPC messages that arrive slowly, as large ones do on a thin link.
//!
//! A caller sees for itself that a response moves. It cannot see its request move, since buffers
//! on the way take megabytes at once. So a server that receives a slow message sends *progress
//! reports*: empty responses on the replication streams of that connection. Earlier releases ignore
//! them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http_body::Frame;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use crate::framing::Framing;

/// A message is slow once it has been arriving for so long. It is then reported at this interval.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// Returns the body unchanged, and calls `report` while a slow message arrives in it.
pub(crate) fn observed(body: Body, report: impl Fn() + Send + Unpin + 'static) -> Body {
    Body::new(Observed {
        body,
        arrival: Arrival::default(),
        report,
    })
}

struct Observed<F> {
    body: Body,
    arrival: Arrival,
    report: F,
}

/// The arrival of the current message of a body.
#[derive(Default)]
struct Arrival {
    framing: Framing,
    /// When the message began, or was last reported; `None` between messages.
    since: Option<Instant>,
}

impl Arrival {
    /// Notes further data. Returns whether a report is due.
    fn add(&mut self, mut data: &[u8], now: impl Fn() -> Instant) -> bool {
        let is_due = self.since.is_some_and(|since| now() - since >= SLOW_AFTER);
        if is_due {
            self.since = None;
        }

        while !data.is_empty() {
            data.advance(self.framing.take(data).1);
            if !self.framing.is_in_content() {
                self.since = None;
            }
        }
        if self.framing.is_in_content() {
            self.since.get_or_insert_with(now);
        }
        is_due
    }
}

impl<F: Fn() + Unpin> http_body::Body for Observed<F> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
            && self.arrival.add(data, Instant::now)
        {
            (self.report)();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the reports for messages of these sizes, of which 7 bytes arrive every 100 ms.
    fn reports(sizes: &[u8]) -> usize {
        let framed = |size: &u8| [&[0, 0, 0, 0, *size], &vec![1; (*size).into()][..]].concat();
        let all: Vec<u8> = sizes.iter().flat_map(framed).collect();

        let began = Instant::now();
        let mut arrival = Arrival::default();
        let at = |tick: u32| began + Duration::from_millis(100) * tick;
        let ticks = all.chunks(7).zip(0..);
        ticks
            .filter(|(data, tick)| arrival.add(data, || at(*tick)))
            .count()
    }

    #[test]
    fn only_a_message_that_takes_long_by_itself_is_reported() {
        assert_eq!(reports(&[0, 9, 3, 0, 14].repeat(20)), 0);
        assert_eq!(reports(&[2, 65, 2]), 3);
    }
}
