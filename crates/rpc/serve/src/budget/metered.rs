//! Wraps a store so that each request starts only when the memory budget has room for its reply.
//!
//! A request first reserves the size that `forecast` predicts, as a *charge* on the *account* of
//! its connection. When the reply is there, the charge is *settled*: set to the real size. A read
//! whose reply is larger and finds no room drops that reply, waits for room, and runs again.
//!
//! The *purpose* of a charge is `Read` while the size of the reply is unknown, and else `Reply`.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{
    Caller, Failure, Operation, Outcome, Outcomes, Request, Response, Store, Value,
};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use tokio::time::Instant;

use super::forecast::{Estimate, Forecast, KIB};
use super::ledger::{SMALL_BYTES, WAIT_MAX};
use super::{Account, Charge, Purpose};

/// Longest wait of a write for memory. It is below the 750 ms from which the process counts as
/// paused, since a write from before a pause must not begin (see `freshness`).
const WRITE_WAIT_MAX: Duration = Duration::from_millis(740);
/// What a value or key of a reply takes beside its bytes.
const BESIDE_BYTES: usize = 128;

/// A store whose replies are charged to the account of one connection.
pub(super) struct Metered {
    pub(super) store: Arc<dyn Store>,
    pub(super) account: Account,
}

impl Store for Metered {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        let Some(forecast) = self.account.budget().forecast() else {
            return self.store.call(caller, requests);
        };
        let mut call = MeteredCall {
            metered: self,
            forecast,
            caller,
            admitted: Vec::with_capacity(requests.len()),
            waiting: None,
            running: Vec::new(),
        };

        let now = Instant::now();
        for (index, request) in requests.into_iter().enumerate() {
            let estimate = forecast.estimate(&request);
            call.admit(index, request, estimate, now);
        }
        call.start_admitted();
        call.boxed()
    }

    fn confirm<'a>(&'a self, caller: &'a dyn Caller) -> BoxFuture<'a, Result<(), Failure>> {
        self.store.confirm(caller)
    }
}

/// The requests of one call. Those that have room at the same time start as one batch.
struct MeteredCall<'a> {
    metered: &'a Metered,
    forecast: &'a Forecast,
    caller: &'a dyn Caller,
    admitted: Vec<(Request, Reserved)>,
    waiting: Option<FuturesUnordered<BoxFuture<'a, Admission>>>,
    running: Vec<Batch<'a>>,
}

/// A request that may start, or the index of one that is refused.
type Admission = Result<(Request, Reserved), (usize, Failure)>;

/// The room for the reply to a request.
struct Reserved {
    index: usize,
    charge: Charge,
    /// The hash under which the forecast records the real size.
    subject: Option<u64>,
    /// A copy of a read, which is retried if its reply needs more room than there is.
    read: Option<Request>,
    /// Since when the timeout of that copy runs.
    since: Instant,
}

struct Batch<'a> {
    outcomes: Outcomes<'a>,
    reserved: Vec<Option<Reserved>>,
}

impl MeteredCall<'_> {
    /// Puts a request into `admitted` if its reply has room now, and otherwise into `waiting`.
    fn admit(&mut self, index: usize, mut request: Request, estimate: Estimate, since: Instant) {
        // The budget counts replies by keyspace, so that one cannot take all room from the others.
        self.metered.account.set_keyspace(request.keyspace());
        let mut reserved = Reserved {
            index,
            charge: self.metered.account.charge(estimate.purpose),
            subject: estimate.subject,
            read: (!request.method().is_write()).then(|| request.clone()),
            since,
        };
        let is_large = estimate.purpose == Purpose::Reply && estimate.bytes > SMALL_BYTES;
        // A large reply goes through `wait` even if it has room, for the yield there.
        if reserved.charge.try_set(estimate.bytes) && !is_large {
            return self.admitted.push((request, reserved));
        }

        let admission = async move {
            match wait(&mut reserved.charge, estimate.bytes, &mut request, since).await {
                Ok(()) => Ok((request, reserved)),
                // For a retry that asks for the outcome of all its attempts, `unsent` makes the
                // failure an unknown outcome.
                Err(failure) => Err((index, request.unsent(failure))),
            }
        };
        self.waiting
            .get_or_insert_default()
            .push(Box::pin(admission));
    }

    /// Admits a request after its wait. If its size was unknown, it is estimated again: another
    /// read may have found the size of the key meanwhile.
    fn readmit(&mut self, request: Request, reserved: Reserved) {
        let was_unknown = reserved.charge.purpose() == Purpose::Read;
        let estimate = was_unknown.then(|| self.forecast.estimate(&request));
        match estimate.filter(|estimate| estimate.purpose != Purpose::Read) {
            Some(known) => self.admit(reserved.index, request, known, Instant::now()),
            None => self.admitted.push((request, reserved)),
        }
    }

    fn start_admitted(&mut self) {
        if self.admitted.is_empty() {
            return;
        }
        let admitted = std::mem::take(&mut self.admitted).into_iter();
        let (requests, reserved) = admitted
            .map(|(request, room)| (request, Some(room)))
            .unzip();
        let outcomes = self.metered.store.call(self.caller, requests);
        self.running.push(Batch { outcomes, reserved });
    }

    /// Starts the requests that have got their room. Returns the first that is refused.
    fn poll_waiting(&mut self, context: &mut Context<'_>) -> Option<(usize, Failure)> {
        let mut refused = None;
        while refused.is_none()
            && let Some(waiting) = &mut self.waiting
            && let Poll::Ready(admission) = waiting.poll_next_unpin(context)
        {
            match admission {
                Some(Ok((request, reserved))) => self.readmit(request, reserved),
                Some(Err(refusal)) => refused = Some(refusal),
                None => self.waiting = None,
            }
        }
        self.start_admitted();
        refused
    }

    /// Returns the next outcome of the store, if one is ready.
    fn poll_running(&mut self, context: &mut Context<'_>) -> Option<(Reserved, Outcome)> {
        let mut at = 0;
        while let Some(batch) = self.running.get_mut(at) {
            match batch.outcomes.poll_next_unpin(context) {
                Poll::Ready(Some((index, outcome))) => {
                    if let Some(reserved) = batch.reserved.get_mut(index).and_then(Option::take) {
                        return Some((reserved, outcome));
                    }
                }
                Poll::Ready(None) => drop(self.running.remove(at)),
                Poll::Pending => at += 1,
            }
        }
        None
    }

    /// Charges a response at its real size. Returns `None` if it has no room, and is read again.
    fn settle(&mut self, reserved: Reserved, mut response: Response) -> Option<Response> {
        let bytes = size(&response);
        if let Some(subject) = reserved.subject {
            self.forecast.record(subject, bytes);
        }
        if bytes < KIB {
            return Some(response);
        }

        if let Some(read) = &reserved.read {
            self.metered.account.set_keyspace(read.keyspace());
        }
        let mut charge = reserved.charge;
        if charge.purpose() != Purpose::Reply {
            charge = self.metered.account.charge(Purpose::Reply);
        }
        // A write cannot run again, so its reply is charged below even without room.
        let has_room = bytes <= charge.bytes() + KIB || charge.try_set(bytes);
        if let Some(mut read) = reserved.read.filter(|_| !has_room) {
            let mut since = reserved.since;
            if let Operation::Watch(watch) = &mut read.operation {
                // The watch has its change, and its wait was no part of its timeout.
                watch.wait = Duration::ZERO;
                since = Instant::now();
            }

            let estimate = Estimate {
                purpose: Purpose::Reply,
                bytes,
                subject: reserved.subject,
            };
            drop(charge);
            self.admit(reserved.index, read, estimate, since);
            return None;
        }

        charge.set(bytes);
        // The charge travels with the response, and ends when the encoder drops these bytes.
        if let Some(last) = last_bytes(&mut response) {
            *last = charge.attach(std::mem::take(last));
        }
        Some(response)
    }
}

impl Stream for MeteredCall<'_> {
    type Item = (usize, Outcome);

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            // Outcomes come first, so that the room of several starts one batch.
            let mut finished = self.poll_running(context);
            if finished.is_none() {
                let batches = self.running.len();
                if let Some((index, failure)) = self.poll_waiting(context) {
                    return Poll::Ready(Some((index, Err(failure))));
                }
                if self.running.len() > batches {
                    finished = self.poll_running(context);
                }
            }

            let Some((reserved, outcome)) = finished else {
                let has_ended = self.waiting.is_none() && self.running.is_empty();
                return if has_ended {
                    Poll::Ready(None)
                } else {
                    Poll::Pending
                };
            };
            let index = reserved.index;
            let settled = outcome.map(|response| self.settle(reserved, response));
            if let Some(outcome) = settled.transpose() {
                return Poll::Ready(Some((index, outcome)));
            }
        }
    }
}

/// Waits for room, for at most half of the request's timeout, and takes the wait off that.
async fn wait(
    charge: &mut Charge,
    bytes: usize,
    request: &mut Request,
    began: Instant,
) -> Result<(), Failure> {
    let is_write = request.method().is_write();
    let longest = if is_write { WRITE_WAIT_MAX } else { WAIT_MAX };
    let max_wait = request
        .timeout
        .map_or(longest, |timeout| longest.min(timeout / 2));
    charge.wait(bytes, began + max_wait).await?;
    // A large value takes milliseconds. Without this, one read would start the next, and timers and
    // sockets would wait for all of them.
    tokio::task::yield_now().await;

    let waited = began.elapsed();
    // The process may have been paused during the wait; see `WRITE_WAIT_MAX`.
    if is_write && waited > longest {
        return Err(charge.refuse(bytes).into());
    }
    // This charges time, not memory: it shortens the timeout, and fails if none is left.
    request.charge(waited)
}

fn size(response: &Response) -> usize {
    let of = |bytes: &Bytes| bytes.len() + BESIDE_BYTES;
    let of_values = |values: &[Value]| values.iter().map(|value| of(&value.bytes)).sum::<usize>();
    match response {
        Response::Values(reply) => of_values(&reply.values),
        Response::Items(page) => {
            let items = page.items.iter();
            items
                .map(|item| of(&item.sort) + of_values(&item.values))
                .sum()
        }
        Response::Keys(page) => page.keys.iter().map(of).sum(),
        Response::Elements(page) => {
            let elements = page.elements.iter();
            elements
                .map(|element| of(&element.name) + element.bytes.as_ref().map_or(0, of))
                .sum()
        }
        Response::Watched(watched) => watched.changed.as_ref().map_or(0, size),
        _ => 0,
    }
}

/// Returns the bytes of a response that an encoder drops last.
fn last_bytes(response: &mut Response) -> Option<&mut Bytes> {
    let values = match response {
        Response::Values(reply) => &mut reply.values,
        Response::Items(page) => &mut page.items.last_mut()?.values,
        Response::Keys(page) => return page.keys.last_mut(),
        Response::Elements(page) => return Some(&mut page.elements.last_mut()?.name),
        Response::Watched(watched) => return last_bytes(watched.changed.as_mut()?),
        _ => return None,
    };
    values.last_mut().map(|value| &mut value.bytes)
}
