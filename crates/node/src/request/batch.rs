//! Serves the requests that arrive together: the gets as one batch of the coordinator, the puts as
//! another, and each request that needs further steps in a future of its own.

use dynamokv_api::{Caller, Outcome, Outcomes, Request};
use dynamokv_coordinator::replication::batch::{Progress, complete};
use dynamokv_coordinator::{Error, Membership};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_rpc::objects::{Reply, Responder, parse};
use futures_util::future::Either;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::time::Instant;

use super::gate::{Way, visible_after_read, visible_after_write};
use super::{Arrival, Gate};
use crate::lost;
use crate::transport::Transport;

pub(super) fn serve<'a, T: Transport>(
    gate: &'a Gate<T>,
    caller: &dyn Caller,
    requests: Vec<Request>,
) -> Outcomes<'a> {
    let (core, now, count) = (gate.core.as_ref(), Instant::now(), requests.len());
    // In this order, since the end of the quarantine may bring the first view with this node.
    let (is_starting, view) = (core.cluster.is_quarantined(), core.cluster.view());
    let (mut gets, mut puts, mut others) = (Group::default(), Group::default(), Vec::new());
    for (index, request) in requests.into_iter().enumerate() {
        let arrival = Arrival::of(&request, now);
        let authorized = caller.authorize(&request);
        let parsed = authorized.and_then(|()| parse(request, core.config.value_bytes_max));
        let (call, responder) = match parsed {
            Ok(parsed) => parsed,
            Err(failure) => {
                others.push(Progress::Done((
                    index,
                    gate.conclude(arrival, Err(failure)),
                )));
                continue;
            }
        };
        let open = Open {
            index,
            arrival,
            responder,
        };
        if is_starting {
            others.push(open.alone(gate, gate.run(call)));
            continue;
        }
        let left = count - index;
        match gate.admit(&view, call).map(|admitted| admitted.way()) {
            Ok(Way::Get(request, keyspace)) => gets.push(request, open, keyspace, left),
            Ok(Way::Put(request, terms, keyspace)) => {
                puts.push((request, terms), open, keyspace, left);
            }
            Ok(Way::Alone(admitted)) => others.push(open.alone(gate, admitted.run())),
            Err(error) => others.push(Progress::Done(open.close(gate, Err(error)))),
        }
    }
    let puts = puts.run(
        gate,
        |writes| core.coordinator.write_all(writes.into_iter()),
        |keyspace, reply| Ok(Reply::Put(visible_after_write(core, keyspace, reply?))),
    );
    let gets = gets.run(
        gate,
        |reads| core.coordinator.get_all(reads.into_iter()),
        |keyspace, reply| {
            let reply = reply.map_err(|error| lost::explain(&core.cluster.view(), error))?;
            visible_after_read(core, keyspace, reply).map(Reply::Get)
        },
    );
    complete(others, stream::select(puts, gets).map(Progress::Done)).boxed()
}

/// A request that waits for its reply.
struct Open {
    index: usize,
    arrival: Arrival,
    responder: Responder,
}

impl Open {
    fn close<T: Transport>(self, gate: &Gate<T>, reply: Result<Reply, Error>) -> (usize, Outcome) {
        let outcome = reply.map(|reply| self.responder.respond(reply));
        (
            self.index,
            gate.conclude(self.arrival, outcome.map_err(Into::into)),
        )
    }

    fn alone<'a, T: Transport>(
        self,
        gate: &'a Gate<T>,
        reply: impl Future<Output = Result<Reply, Error>> + Send + 'a,
    ) -> Progress<'a, (usize, Outcome)> {
        Progress::Alone(reply.map(|reply| self.close(gate, reply)).boxed())
    }
}

/// The requests for one batch of the coordinator.
struct Group<Q> {
    requests: Vec<Q>,
    open: Vec<Option<(Open, KeyspaceSettings)>>,
}

impl<Q> Default for Group<Q> {
    fn default() -> Self {
        let (requests, open) = (Vec::new(), Vec::new());
        Self { requests, open }
    }
}

impl<Q> Group<Q> {
    /// `left` requests may follow, with this one.
    fn push(&mut self, request: Q, open: Open, keyspace: KeyspaceSettings, left: usize) {
        self.requests.reserve_exact(left);
        self.open.reserve_exact(left);
        self.requests.push(request);
        self.open.push(Some((open, keyspace)));
    }

    /// Starts the batch unless it is empty. `finish` makes the reply of each result.
    fn run<T: Transport, R, B: Stream<Item = (usize, R)>>(
        self,
        gate: &Gate<T>,
        start: impl FnOnce(Vec<Q>) -> B,
        finish: impl Fn(&KeyspaceSettings, R) -> Result<Reply, Error>,
    ) -> impl Stream<Item = (usize, Outcome)> {
        let Self { requests, mut open } = self;
        if requests.is_empty() {
            return Either::Left(stream::empty());
        }
        Either::Right(
            start(requests).map(move |(at, result)| match open[at].take() {
                Some((open, keyspace)) => open.close(gate, finish(&keyspace, result)),
                None => unreachable!("a batch has one result for each request"),
            }),
        )
    }
}
