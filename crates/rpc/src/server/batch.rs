//! Runs a batch: several operations of a client in one gRPC message. Pipelines and watches start
//! their operations here too.
//!
//! `carried` is the timeout that the gRPC call carries, which limits that of each operation.
//! `arrival` refuses the writes that may have waited while the process was paused.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use dynamokv_api::{Caller, ErrorKind, Failure, Method, Outcomes, Reason, Request, Store};
use dynamokv_serve::Freshness;
use futures_util::stream::{self, BoxStream, SelectAll, Stream};
use futures_util::{FutureExt, StreamExt};
use prost::Message;
use tokio::time::Instant;

use super::call::within;
use super::panics;
use crate::pb;

/// Runs the operations, 64 at a time: one that ends makes room for the next. The results are in the
/// order of the operations.
pub(super) async fn run_all(
    store: &dyn Store,
    caller: &dyn Caller,
    operations: Vec<impl Into<pb::Call>>,
    carried: Option<Duration>,
    arrival: &Freshness,
) -> Result<Vec<pb::Reply>, Failure> {
    check_count(operations.len())?;
    let is_single = operations.len() == 1;
    let mut results = vec![pb::Reply::default(); operations.len()];
    let mut operations = operations.into_iter().enumerate();
    let received = Instant::now();
    let mut bytes = 0_usize;
    let mut running = SelectAll::new();
    let mut room = AT_ONCE_MAX;
    let mut waited = Duration::ZERO;
    loop {
        if operations.len() > 0 {
            let some = operations.by_ref().take(std::mem::take(&mut room));
            running.push(start(store, caller, some, (carried, waited), arrival));
        }
        let Some(first) = running.next().await else {
            return Ok(results);
        };
        // Those that have ended together make room for one batch.
        let further = std::iter::from_fn(|| running.next().now_or_never().flatten());
        for Ended { at, reply, is_read } in std::iter::once(first).chain(further) {
            bytes = bytes.saturating_add(reply.encoded_len());
            // A single read is always answered, or a large value could never be read.
            results[at] = if bytes > ANSWER_BYTES_MAX && is_read && !is_single {
                omitted(reply.id)
            } else {
                reply
            };
            room += 1;
        }
        waited = received.elapsed();
    }
}

/// An operation that has ended.
pub(super) struct Ended {
    /// Its position in the batch.
    at: usize,
    pub(super) reply: pb::Reply,
    /// Whether it is a read that has succeeded. Only such a reply may be omitted.
    is_read: bool,
}

impl Ended {
    fn failed(at: usize, id: u64, failure: Failure) -> Self {
        Self {
            at,
            reply: pb::Reply::failed(id, failure),
            is_read: false,
        }
    }
}

/// Passes operations to the store as one batch, and returns them as they end. `carried` is the
/// timeout of the whole call, of which `waited` has passed.
pub(super) fn start<'a>(
    store: &'a dyn Store,
    caller: &'a dyn Caller,
    operations: impl ExactSizeIterator<Item = (usize, impl Into<pb::Call>)>,
    (carried, waited): (Option<Duration>, Duration),
    arrival: &Freshness,
) -> BoxStream<'a, Ended> {
    let mut refused = Vec::new();
    let mut requests = Vec::with_capacity(operations.len());
    let mut started = Vec::with_capacity(operations.len());
    for (at, operation) in operations {
        let call: pb::Call = operation.into();
        let id = call.id;
        let request = Request::try_from(call).and_then(|mut request| {
            // This limits the request's own timeout to that of the call.
            within(&mut request, carried);
            // This takes the wait off the timeout, and fails if none is left.
            request.charge(waited)?;
            arrival.admit(&request)?;
            Ok(request)
        });
        match request {
            Ok(request) => {
                let method = request.method();
                started.push(Some(Started { at, id, method }));
                requests.push(request);
            }
            Err(failure) => refused.push(Ended::failed(at, id, failure)),
        }
    }

    let outcomes = catch_unwind(AssertUnwindSafe(|| store.call(caller, requests))).ok();
    stream::iter(refused)
        .chain(Replies { outcomes, started })
        .boxed()
}

/// The replies of a store. If it panics, the operations that it has not answered fail.
struct Replies<'a> {
    /// `None` after a panic.
    outcomes: Option<Outcomes<'a>>,
    /// By the index of the request; `None` once that is answered.
    started: Vec<Option<Started>>,
}

/// An operation that was passed to the store.
struct Started {
    at: usize,
    id: u64,
    method: Method,
}

impl Stream for Replies<'_> {
    type Item = Ended;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(outcomes) = &mut self.outcomes {
            match catch_unwind(AssertUnwindSafe(|| outcomes.poll_next_unpin(context))) {
                Ok(Poll::Ready(Some((index, outcome)))) => {
                    let started = self.started.get_mut(index).and_then(Option::take);
                    if let Some(Started { at, id, method }) = started {
                        let is_read = outcome.is_ok() && !method.is_write();
                        let reply = pb::Reply::new(id, method, outcome);
                        return Poll::Ready(Some(Ended { at, reply, is_read }));
                    }
                }
                Ok(Poll::Ready(None)) => return Poll::Ready(None),
                Ok(Poll::Pending) => return Poll::Pending,
                Err(_) => self.outcomes = None,
            }
        }

        let unanswered = self.started.iter_mut().find_map(Option::take);
        let failed = |Started { at, id, .. }| Ended::failed(at, id, panics::failure());
        Poll::Ready(unanswered.map(failed))
    }
}

/// Limits the operations of a message.
pub(super) fn check_count(operations: usize) -> Result<(), Failure> {
    if operations > OPERATIONS_MAX {
        let message =
            format!("operations: {operations} in one message; the limit is {OPERATIONS_MAX}");
        return Err(Failure::beyond(
            Reason::Count,
            OPERATIONS_MAX as u64,
            message,
        ));
    }
    Ok(())
}

/// Returns the reply to a read whose result would make the response too large.
fn omitted(id: u64) -> pb::Reply {
    let message = format!("the response exceeds {ANSWER_BYTES_MAX} bytes; read this key again");
    let failure = Failure::new(ErrorKind::Overloaded, Reason::Other, message);
    pb::Reply::failed(id, failure)
}

pub(super) const OPERATIONS_MAX: usize = 1_024;
const AT_ONCE_MAX: usize = 64;
/// Size of a response from which further reads are omitted.
const ANSWER_BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use dynamokv_api::crdt::{Element, Elements};
    use dynamokv_api::{NodeId, Response, Trusted, Values, concurrently};

    use super::*;
    use crate::pb::crdt_request::Action;
    use crate::pb::reply::Outcome;

    /// Answers each request with a field of 1 MiB.
    struct LargeFields;

    impl Store for LargeFields {
        fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
            concurrently(requests, |_| async move {
                let mut field = Element::default();
                field.bytes = Some(vec![0; 1 << 20].into());
                let mut found = Elements::default();
                found.elements.push(field);
                Ok(Response::Elements(found))
            })
        }
    }

    #[tokio::test]
    async fn a_full_response_omits_the_reads_of_maps_but_not_their_writes() {
        let mut names = pb::CrdtNames::default();
        names.names.push("field".into());

        for (action, expected) in [
            (Action::Get(names.clone()), 15),
            (Action::Remove(names), 20),
        ] {
            let mut request = pb::CrdtRequest::default();
            request.key = "cart".into();
            request.kind = "map".into();
            request.action = Some(action);
            let mut call = pb::Call::default();
            call.operation = Some(pb::call::Operation::Crdt(request));

            let arrival = Freshness::default();
            let replies = run_all(&LargeFields, &Trusted, vec![call; 20], None, &arrival).await;
            let is_answered = |reply: &&pb::Reply| matches!(reply.outcome, Some(Outcome::Crdt(_)));
            assert_eq!(
                replies.unwrap().iter().filter(is_answered).count(),
                expected
            );
        }
    }

    /// Takes as many milliseconds as the key has bytes.
    struct Slow;

    impl Store for Slow {
        fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
            concurrently(requests, |request| async move {
                tokio::time::sleep(Duration::from_millis(request.key.len() as u64)).await;
                Ok(Values::new(request.key, Vec::new(), NodeId(1)).into())
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_operations_hold_back_no_others_while_there_is_room() {
        let times = [[5_000; AT_ONCE_MAX - 1].as_slice(), &[1; 200]].concat();
        let get = |ms: &usize| pb::Operation {
            operation: Some(pb::operation::Operation::Get(pb::GetRequest {
                key: vec![0; *ms].into(),
                timeout_ms: Some(1_000),
                ..Default::default()
            })),
        };
        let gets = times.iter().map(get).collect();
        let results = run_all(&Slow, &Trusted, gets, None, &Freshness::default()).await;
        let time = |result: pb::Reply| match result.outcome {
            Some(Outcome::Get(read)) => read.context.len(),
            other => panic!("{other:?}"),
        };
        assert_eq!(
            Vec::from_iter(results.unwrap().into_iter().map(time)),
            times
        );
    }
}
