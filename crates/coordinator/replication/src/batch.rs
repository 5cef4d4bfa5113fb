//! The results of a batch of requests: a stream in which each has the index of its request.
//!
//! Most requests of a batch finish together. The rare ones that need more steps go on alone.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};

pub use futures_util::stream::{BoxStream, Stream};

/// How far a request of a batch has come.
#[allow(clippy::exhaustive_enums)]
pub enum Progress<'a, R> {
    /// It has this result.
    Done(R),
    /// It goes on in a future of its own, as a retry does.
    Alone(BoxFuture<'a, R>),
}

impl<'a, R> Progress<'a, (usize, R)> {
    /// Lets the request with this index go on in `future`.
    pub fn alone(index: usize, future: impl Future<Output = R> + Send + 'a) -> Self {
        Self::Alone(future.map(move |result| (index, result)).boxed())
    }
}

impl<R: fmt::Debug> fmt::Debug for Progress<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done(result) => f.debug_tuple("Done").field(result).finish(),
            Self::Alone(_) => f.write_str("Alone"),
        }
    }
}

/// Returns the results of a batch in the order in which they finish: of the requests that have
/// left it `early`, and of the others. Those that go on alone run beside the batch and each other.
pub fn complete<'a, R: Send>(
    early: Vec<Progress<'a, R>>,
    batch: impl Stream<Item = Progress<'a, R>> + Send + Unpin,
) -> impl Stream<Item = R> + Send + Unpin {
    Completion {
        batch: Some(stream::iter(early).chain(batch)),
        first: None,
        further: None,
    }
}

/// As [`complete`], for a batch in which each request has a future of its own.
pub fn each<'a, R: Send + 'a>(
    futures: impl Iterator<Item = impl Future<Output = R> + Send + 'a>,
) -> impl Stream<Item = (usize, R)> + Send + Unpin {
    let alone = |(index, future)| Progress::alone(index, future);
    complete(futures.enumerate().map(alone).collect(), stream::empty())
}

/// Returns the result of a batch of one request.
///
/// # Panics
/// If the batch has no result.
pub async fn only<R>(mut results: impl Stream<Item = (usize, R)> + Unpin) -> R {
    match results.next().await {
        Some((_, result)) => result,
        None => unreachable!("a batch has a result for each request"),
    }
}

struct Completion<'a, B, R> {
    /// `None` after its end.
    batch: Option<B>,
    /// A request that goes on alone. It is kept outside of `further`, whose three allocations a
    /// batch of one request need not pay.
    first: Option<BoxFuture<'a, R>>,
    further: Option<FuturesUnordered<BoxFuture<'a, R>>>,
}

impl<'a, B: Stream<Item = Progress<'a, R>> + Unpin, R> Stream for Completion<'a, B, R> {
    type Item = R;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<R>> {
        // Take the results of the batch, and set aside the requests that leave it.
        while let Some(batch) = &mut self.batch {
            match batch.poll_next_unpin(context) {
                Poll::Ready(Some(Progress::Done(result))) => return Poll::Ready(Some(result)),
                Poll::Ready(Some(Progress::Alone(future))) => match self.first {
                    None => self.first = Some(future),
                    Some(_) => self.further.get_or_insert_default().push(future),
                },
                Poll::Ready(None) => self.batch = None,
                Poll::Pending => break,
            }
        }

        // Poll those that go on alone. The stream ends only when they and the batch have ended.
        if let Some(first) = &mut self.first
            && let Poll::Ready(result) = first.poll_unpin(context)
        {
            self.first = None;
            return Poll::Ready(Some(result));
        }
        let further = self.further.as_mut();
        match further.map_or(Poll::Ready(None), |set| set.poll_next_unpin(context)) {
            Poll::Ready(None) if self.batch.is_some() || self.first.is_some() => Poll::Pending,
            polled => polled,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_result_comes_once_and_waits_for_no_other() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let began = Instant::now();
            let mut expected = Vec::new();
            let mut request = |in_batch_ms: u64| {
                let index = expected.len();
                let alone_ms = random.u64(0..4) * 7;
                expected.push((index, in_batch_ms + alone_ms));
                match alone_ms {
                    0 => Progress::Done((index, ())),
                    _ => Progress::alone(index, async move {
                        sleep(Duration::from_millis(alone_ms)).await;
                    }),
                }
            };
            let early = (0..seed % 4).map(|_| request(0)).collect();
            let batch: Vec<_> = (1..=seed % 5).map(|nth| request(nth * 10)).collect();
            let batch = stream::iter(batch).then(async |progress| {
                sleep(Duration::from_millis(10)).await;
                progress
            });
            let timed = |(index, ())| (index, began.elapsed().as_millis() as u64);
            let mut results: Vec<_> = complete(early, Box::pin(batch)).map(timed).collect().await;
            results.sort_unstable();
            assert_eq!(results, expected, "seed {seed}");
        }
    }
}
