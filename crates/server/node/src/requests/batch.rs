//! Serves the requests that arrive together: the gets as one batch of the coordinator, the puts as
//! another, the reads of Redis strings with siblings as a third, and each request that needs
//! further steps in a future of its own.
//!
//! A *program* is a list of Redis commands for one key. The `Gate` applies the rules that each
//! request must pass.

use std::sync::Arc;

use dynamokv_api::announcement::Announcement;
use dynamokv_api::{
    Caller, Creation, KeyspaceSettings, Outcome, Outcomes, Probe, Request, concurrently,
};
use dynamokv_coordinator::replication::batch::{Progress, complete};
use dynamokv_coordinator::{Error, GetRequest, Membership, PutRequest, View, WriteOptions};
use dynamokv_redis::keyspace_query::KeyspaceQuery;
use dynamokv_storage::ObjectKey;
use futures_util::{FutureExt, StreamExt, TryFutureExt, stream};
use tokio::time::Instant;

use super::crdt::string_reads;
use super::gate::Admitted;
use super::group::RequestGroup;
use super::ordinary::write_options;
use super::{Arrival, Gate, programs};
use crate::objects::{Call, ProgramCall, Reply, Responder, parse};

/// Returns the outcomes as they complete, each with the index of its request.
pub(super) fn serve<'a>(
    gate: &'a Gate,
    caller: &'a dyn Caller,
    requests: Vec<Request>,
) -> Outcomes<'a> {
    // A watch would keep the memory of a whole batch during its wait.
    if requests.iter().all(Request::is_watch) {
        return concurrently(requests, |request| gate.watch(caller, request));
    }

    let core = gate.core.as_ref();
    let mut dispatcher = Dispatcher {
        gate,
        caller,
        now: Instant::now(),
        // In *quarantine*, a node that has just started serves no requests. This is read before the
        // view, since the end of the quarantine may bring the first view that has this node.
        is_starting: core.cluster.is_quarantined(),
        view: core.cluster.view(),
        gets: RequestGroup::new(),
        puts: RequestGroup::new(),
        string_reads: Vec::new(),
        others: Vec::new(),
    };
    let count = requests.len();
    for (index, request) in requests.into_iter().enumerate() {
        dispatcher.dispatch(index, request, count - index - 1);
    }

    let mut batched = match (dispatcher.gets.start(gate), dispatcher.puts.start(gate)) {
        (Some(gets), Some(puts)) => stream::select(puts, gets).boxed(),
        (gets, puts) => gets.or(puts).unwrap_or_else(|| stream::empty().boxed()),
    };
    if !dispatcher.string_reads.is_empty() {
        let strings = read_strings(gate, dispatcher.string_reads).flatten_stream();
        batched = stream::select(batched, strings).boxed();
    }
    if dispatcher.others.is_empty() {
        return batched;
    }
    complete(dispatcher.others, batched.map(Progress::Done)).boxed()
}

/// A program with the settings of its keyspace.
type StringRead = ((KeyspaceSettings, ProgramCall), PendingReply);

async fn read_strings(gate: &Gate, reads: Vec<StringRead>) -> Outcomes<'_> {
    let (calls, pending): (Vec<_>, Vec<_>) = reads.into_iter().unzip();
    let replies = string_reads::run(&gate.core, &calls).await;

    let answered = pending.into_iter().zip(replies);
    let outcomes = answered.map(|(pending, reply)| pending.close(gate, reply.map(Reply::Program)));
    stream::iter(outcomes).boxed()
}

/// Admits requests, and sorts them by the way in which they are served.
struct Dispatcher<'a> {
    gate: &'a Gate,
    caller: &'a dyn Caller,
    now: Instant,
    is_starting: bool,
    view: Arc<View>,
    gets: RequestGroup<GetRequest>,
    puts: RequestGroup<(PutRequest, WriteOptions)>,
    string_reads: Vec<StringRead>,
    others: Vec<Progress<'a, (usize, Outcome)>>,
}

impl<'a> Dispatcher<'a> {
    /// Admits a request that so many `further` ones follow.
    fn dispatch(&mut self, index: usize, request: Request, further: usize) {
        let gate = self.gate;
        if request.is_watch() {
            let watched = gate.watch(self.caller, request);
            self.others.push(Progress::alone(index, watched));
            return;
        }

        // Some requests are for the node or a keyspace, and not for a key: a health probe, the
        // creation of a keyspace, the announcement of a gateway's Redis databases, and a Redis
        // command without a key. They do not go through `parse`.
        let authorized = self.caller.authorize(&request);
        if authorized.is_ok()
            && let Some(probe) = Probe::of(&request)
        {
            let answered = gate.answer_probe(request, probe);
            self.others.push(Progress::alone(index, answered));
            return;
        }
        if authorized.is_ok()
            && let Some(creation) = Creation::of(&request)
        {
            let created = gate.create_keyspace(request, creation);
            self.others.push(Progress::alone(index, created));
            return;
        }
        if authorized.is_ok()
            && let Some(announcement) = Announcement::of(&request)
        {
            let outcome = gate.greet(announcement);
            self.others.push(Progress::Done((index, outcome)));
            return;
        }
        if authorized.is_ok()
            && let Some(keyspace_query) = request
                .keyless_program()
                .and_then(KeyspaceQuery::from_program)
        {
            let answered = gate.query_keyspace(self.caller, request, keyspace_query);
            let answered = answered.map(move |outcome| (index, outcome));
            self.others.push(Progress::Alone(answered.boxed()));
            return;
        }

        let label = gate.requests.arrived(&request, authorized.is_ok());
        let arrival = Arrival::of(&request, label, self.now);
        let parsed = authorized.and_then(|()| parse(request, gate.core.config.value_bytes_max));
        let (call, responder) = match parsed {
            Ok(parsed) => parsed,
            Err(failure) => {
                let outcome = gate.conclude(arrival, Err(failure));
                self.others.push(Progress::Done((index, outcome)));
                return;
            }
        };
        let mut pending = PendingReply {
            index,
            arrival,
            responder,
            last_writer: false,
            has_deadline: call.deadline_ms().is_some(),
        };
        if self.is_starting {
            let served = pending.after_start(gate, call);
            self.others.push(Progress::Alone(served.boxed()));
            return;
        }

        match pending.admit(gate, &self.view, call) {
            Ok(admitted) => self.start(admitted, pending, further),
            Err(error) => {
                let refused = pending.close(gate, Err(error));
                self.others.push(Progress::Done(refused));
            }
        }
    }

    /// Adds a request to a batch of the coordinator, or gives it a future of its own.
    #[inline]
    fn start(&mut self, admitted: Admitted<'a>, pending: PendingReply, further: usize) {
        let gate = self.gate;
        let core = &gate.core;
        // A *plain* request needs nothing but the coordinator, and so can join a batch.
        let is_plain = admitted.is_plain();
        let keyspace = admitted.keyspace;

        let alone = match admitted.call {
            Call::Get(get) if is_plain => return self.gets.push(get, (pending, keyspace), further),
            Call::Write(write) if is_plain => {
                let write_options = write_options(&keyspace, write.repeated, write.deadline_ms);
                let put = (write.request, write_options);
                return self.puts.push(put, (pending, keyspace), further);
            }
            Call::Program(program) if programs::is_string_read(core, &keyspace, &program) => {
                return self.string_reads.push(((keyspace, program), pending));
            }

            // The future of a program is far smaller than that for any request.
            Call::Program(program) if keyspace.linearizable && program.write.is_some() => {
                let written = programs::write_register(core, program);
                pending.alone(gate, written.map_ok(Reply::Program))
            }
            Call::Program(program) if keyspace.linearizable => {
                let read = async move { programs::read_register(core, &keyspace, &program).await };
                pending.alone(gate, read.map_ok(Reply::Program))
            }
            _ => pending.alone(gate, admitted.run()),
        };
        self.others.reserve_exact(1 + further);
        self.others.push(alone);
    }
}

/// A request that waits for its reply.
pub(super) struct PendingReply {
    index: usize,
    arrival: Arrival,
    responder: Responder,
    last_writer: bool,
    has_deadline: bool,
}

impl PendingReply {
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
                .run()
                .await
        };
        let reply = served.await;
        self.close(gate, reply)
    }

    /// The key of the request, as its client has named it.
    pub(super) fn key(&self) -> Option<&ObjectKey> {
        self.responder.key()
    }

    /// Turns the reply into the client's outcome, and counts the request.
    pub(super) fn close(self, gate: &Gate, reply: Result<Reply, Error>) -> (usize, Outcome) {
        let mut outcome = reply.map(|reply| self.responder.respond(reply));
        // Such a client needs this node's clock, for the deadlines of its later writes.
        if (self.last_writer || self.has_deadline)
            && let Ok(response) = &mut outcome
        {
            gate.tell_clock(response, self.last_writer);
        }

        (
            self.index,
            gate.conclude(self.arrival, outcome.map_err(Into::into)),
        )
    }

    /// Serves the request by a future of its own, outside of any batch.
    pub(super) fn alone<'a>(
        self,
        gate: &'a Gate,
        reply: impl Future<Output = Result<Reply, Error>> + Send + 'a,
    ) -> Progress<'a, (usize, Outcome)> {
        let close = |reply| {
            // The coordinator notes the delays of its batches itself.
            let pace = gate.core.coordinator.pace();
            pace.note_request(self.arrival.at.elapsed());
            self.close(gate, reply)
        };
        Progress::Alone(reply.map(close).boxed())
    }
}
