//! Serves the requests that arrive together: the gets as one batch of the coordinator, the puts as
//! another, and each request that needs further steps in a future of its own.

use std::iter::{self, Enumerate};
use std::sync::Arc;
use std::vec;

use dynamokv_api::{Caller, Outcome, Outcomes, Probe, Request, Response};
use dynamokv_coordinator::replication::batch::{Progress, complete};
use dynamokv_coordinator::{Degrade, Error, GetRequest, Membership, PutRequest, Terms, View};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_objects::{Call, Reply, Responder, parse};
use dynamokv_redis::inquiry::Inquiry;
use futures_util::future::Either;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::time::Instant;

use super::gate::{Admitted, Way, visible_after_read, visible_after_write};
use super::{Arrival, Gate};
use crate::base::lost;

pub(super) fn serve<'a>(
    gate: &'a Gate,
    caller: &'a dyn Caller,
    requests: Vec<Request>,
) -> Outcomes<'a> {
    let core = gate.core.as_ref();
    let mut sorter = Sorter {
        gate,
        caller,
        now: Instant::now(),
        // Before the view, since the end of the quarantine may bring the first one with this node.
        is_starting: core.cluster.is_quarantined(),
        view: core.cluster.view(),
        requests: requests.into_iter().enumerate(),
        open_gets: Vec::new(),
        open_puts: Vec::new(),
        puts: Vec::new(),
        others: Vec::new(),
    };
    // Each get is read before the next request is sorted. So after a read that has waited for the
    // disk, those that miss the cache go alone, and are prefetched.
    let gets = sorter.next().map(|first| {
        let gets = iter::once(first).chain(&mut sorter);
        core.coordinator.read_all(gets, Degrade::IfInformed)
    });
    let gets = outcomes(gate, gets, sorter.open_gets, |keyspace, reply| {
        let reply = reply.map_err(|error| lost::explain(&core.cluster.view(), error))?;
        visible_after_read(core, keyspace, reply).map(Reply::Get)
    });
    let puts = Some(sorter.puts).filter(|puts| !puts.is_empty());
    let puts = puts.map(|puts| core.coordinator.write_all(puts.into_iter()));
    let puts = outcomes(gate, puts, sorter.open_puts, |keyspace, reply| {
        Ok(Reply::Put(visible_after_write(core, keyspace, reply?)))
    });
    complete(
        sorter.others,
        stream::select(puts, gets).map(Progress::Done),
    )
    .boxed()
}

/// Admits requests. It yields the gets of the batch, and keeps all other requests.
struct Sorter<'a> {
    gate: &'a Gate,
    caller: &'a dyn Caller,
    now: Instant,
    is_starting: bool,
    view: Arc<View>,
    requests: Enumerate<vec::IntoIter<Request>>,
    open_gets: Batched,
    open_puts: Batched,
    puts: Vec<(PutRequest, Terms)>,
    others: Vec<Progress<'a, (usize, Outcome)>>,
}

/// The requests of a batch of the coordinator, each until its reply.
type Batched = Vec<Option<(Open, KeyspaceSettings)>>;

impl Sorter<'_> {
    fn sort(&mut self, index: usize, request: Request) -> Option<GetRequest> {
        let gate = self.gate;
        let authorized = self.caller.authorize(&request);
        if authorized.is_ok()
            && let Some(probe) = Probe::of(&request)
        {
            let answered = gate.answer_probe(request, probe);
            self.others.push(Progress::alone(index, answered));
            return None;
        }
        if authorized.is_ok()
            && let Some(inquiry) = request.keyless_program().and_then(Inquiry::from_program)
        {
            let answered = gate.inquire(self.caller, request, inquiry);
            let answered = answered.map(move |outcome| (index, outcome));
            self.others.push(Progress::Alone(answered.boxed()));
            return None;
        }

        let label = gate.requests.arrived(&request, authorized.is_ok());
        let arrival = Arrival::of(&request, label, self.now);
        let parsed = authorized.and_then(|()| parse(request, gate.core.config.value_bytes_max));
        let (call, responder) = match parsed {
            Ok(parsed) => parsed,
            Err(failure) => {
                let outcome = gate.conclude(arrival, Err(failure));
                self.others.push(Progress::Done((index, outcome)));
                return None;
            }
        };
        let mut open = Open {
            index,
            arrival,
            responder,
            last_writer: false,
        };
        if self.is_starting {
            let served = open.after_start(gate, call);
            self.others.push(Progress::Alone(served.boxed()));
            return None;
        }
        let room = 1 + self.requests.len();
        match open.admit(gate, &self.view, call).map(Admitted::way) {
            Ok(Way::Get(request, keyspace)) => {
                self.open_gets.reserve_exact(room);
                self.open_gets.push(Some((open, keyspace)));
                return Some(request);
            }
            Ok(Way::Put(request, terms, keyspace)) => {
                self.open_puts.reserve_exact(room);
                self.open_puts.push(Some((open, keyspace)));
                self.puts.reserve_exact(room);
                self.puts.push((request, terms));
            }
            Ok(Way::Alone(admitted)) => {
                let reply = admitted.run(Degrade::IfInformed);
                self.others.push(open.alone(gate, reply));
            }
            Err(error) => self
                .others
                .push(Progress::Done(open.close(gate, Err(error)))),
        }
        None
    }
}

impl Iterator for Sorter<'_> {
    type Item = GetRequest;

    fn next(&mut self) -> Option<GetRequest> {
        loop {
            let (index, request) = self.requests.next()?;
            if let Some(get) = self.sort(index, request) {
                return Some(get);
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, Some(self.requests.len()))
    }
}

/// A request that waits for its reply.
struct Open {
    index: usize,
    arrival: Arrival,
    responder: Responder,
    last_writer: bool,
}

impl Open {
    fn admit<'a>(
        &mut self,
        gate: &'a Gate,
        view: &View,
        call: Call,
    ) -> Result<Admitted<'a>, Error> {
        let admitted = gate.admit(view, call);
        self.last_writer = admitted.as_ref().is_ok_and(Admitted::is_last_writer);
        admitted
    }

    /// Serves a request that has arrived during the quarantine.
    async fn after_start(mut self, gate: &Gate, call: Call) -> (usize, Outcome) {
        let served = async {
            gate.await_start().await?;
            self.admit(gate, &gate.core.cluster.view(), call)?
                .run(Degrade::IfInformed)
                .await
        };
        let reply = served.await;
        self.close(gate, reply)
    }

    fn close(self, gate: &Gate, reply: Result<Reply, Error>) -> (usize, Outcome) {
        let mut outcome = reply.map(|reply| self.responder.respond(reply));
        if self.last_writer
            && let Ok(Response::Values(values)) = &mut outcome
        {
            values.last_writer = true;
            values.clock_ms = Some(gate.core.clock.now_ms());
        }

        (
            self.index,
            gate.conclude(self.arrival, outcome.map_err(Into::into)),
        )
    }

    fn alone<'a>(
        self,
        gate: &'a Gate,
        reply: impl Future<Output = Result<Reply, Error>> + Send + 'a,
    ) -> Progress<'a, (usize, Outcome)> {
        Progress::Alone(reply.map(|reply| self.close(gate, reply)).boxed())
    }
}

/// Returns the outcomes of a batch of the coordinator. `finish` makes the reply of each result.
fn outcomes<R>(
    gate: &Gate,
    results: Option<impl Stream<Item = (usize, R)>>,
    mut open: Batched,
    finish: impl Fn(&KeyspaceSettings, R) -> Result<Reply, Error>,
) -> impl Stream<Item = (usize, Outcome)> {
    let Some(results) = results else {
        return Either::Left(stream::empty());
    };
    Either::Right(results.map(move |(at, result)| match open[at].take() {
        Some((open, keyspace)) => open.close(gate, finish(&keyspace, result)),
        None => unreachable!("a batch has one result for each request"),
    }))
}
