//! Sends the requests of a connection to its keyspace, and retries them while that can help.
//!
//! [`Keyspace`] bundles what a command needs to reach the store, and other modules add methods to
//! it. Commands travel as a [`Program`] for one key. A write is *in doubt* once an attempt may have
//! been applied. It is *late* if this process has [stalled](crate::stall) since it arrived.
//!
//! A write has a *ticket*, which holds its idempotency key in a reusable *slot*.
//! A *gateway* is a process that forwards requests to the nodes.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{self, Crdt};
use dynamokv_api::{
    Action, Caller, DeleteKey, ErrorKind, Failure, Get, Mutation, Operation, Reason, Request,
    Response, Store, Ticket, Values, Write,
};
use dynamokv_outbox::Backoff;
use dynamokv_redis_core::{Answer, Command, Program, Protocol};
use dynamokv_security::Access;
use dynamokv_serve::Account;
use futures_util::StreamExt;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep};

use crate::FrontEnd;
use crate::database::Database;
use crate::fault::Fault;
use crate::older_peers::is_our_refusal;
use crate::stall::Arrival;
use crate::width::Width;

/// The pauses between attempts.
const PAUSES: Backoff = Backoff {
    min: Duration::from_millis(5),
    max: Duration::from_millis(200),
};
/// Longest wait for a keyspace that is being created.
const CREATION_MAX: Duration = Duration::from_secs(7);

const STALLED: &str = "the server was paused before the command began; send it again";

/// The selected keyspace, as one connection uses it.
#[derive(Clone, Copy)]
pub(crate) struct Keyspace<'a> {
    pub(crate) front: &'a FrontEnd,
    pub(crate) store: &'a dyn Store,
    /// The connection's share of the memory budget.
    pub(crate) account: &'a Account,
    pub(crate) access: &'a Access,
    pub(crate) name: &'a str,
    pub(crate) database: &'a Database,
    pub(crate) arrival: &'a Arrival,
    pub(crate) protocol: Protocol,
    /// Whether the last request was retried in vain. The next ones are then refused sooner, or a
    /// pipeline would take minutes to fail.
    pub(crate) is_failing: &'a AtomicBool,
    /// How many keys a read of several keys, a *snapshot*, fetches together.
    pub(crate) snapshot_width: &'a Mutex<Width>,
}

impl<'a> Keyspace<'a> {
    /// Returns the keyspace of another database, for the same connection.
    pub(crate) fn of(self, database: &'a Database) -> Self {
        Self {
            name: &database.keyspace,
            database,
            ..self
        }
    }

    /// Runs a program on a key. Unless it is aborted, the answer has a reply for each command.
    pub(crate) async fn run(&self, key: &Bytes, program: &Program) -> Result<Answer, Fault> {
        if key.is_empty() {
            return Box::pin(self.run_without_value(Some(Bytes::new()), program.clone())).await;
        }

        let words = program.commands.iter().map(|it| it.words().len()).sum();
        // `by_size` keeps the encoding of a large program from holding up other clients.
        let encoded = self.by_size(words, || program.encode()).await?;
        Write::check_program(&encoded, self.front.config.value_bytes_max)?;

        let ticket = program.is_write().then(|| self.front.slots.take());
        let operation = operation(encoded, ticket.as_ref());
        let sent = self.send::<Values>(key.clone(), operation).await;
        self.release(ticket, sent.as_ref().err());

        let answer = answer_in(sent?, program.commands.len())?;
        // Operators are told of a script that has failed where Redis would have run it.
        if program.has_script() && answer.replies.iter().any(|it| is_our_refusal(it)) {
            Box::pin(self.report("eval")).await;
        }
        Ok(answer)
    }

    /// Frees the slot of the idempotency key of a write, unless the write may still arrive.
    pub(crate) fn release(&self, ticket: Option<Ticket>, fault: Option<&Fault>) {
        if let Some(ticket) = ticket.filter(|_| !fault.is_some_and(Fault::is_unknown)) {
            self.front.slots.give_back(ticket);
        }
    }

    /// Runs one command on a key, and returns its encoded reply.
    pub(crate) async fn one(&self, key: &Bytes, command: Command) -> Result<Bytes, Fault> {
        // With siblings, a command becomes requests on a counter, set or map instead of a program.
        if self.database.may_keep_siblings()
            && !key.is_empty()
            && let Some(reply) = Box::pin(self.run_on_crdt(key, &command)).await?
        {
            return Ok(reply);
        }

        let program = Program::new(vec![command], self.protocol);
        Ok(self.run(key, &program).await?.replies.swap_remove(0))
    }

    /// Returns what the store tells of a key and its keyspace.
    pub(crate) async fn look(&self, key: &Bytes) -> Result<Answer, Fault> {
        self.run(key, &Program::default()).await
    }

    /// Checks that the caller may write a key, for a write command that has found nothing to change.
    pub(crate) async fn authorize_write(&self, key: &Bytes) -> Result<(), Fault> {
        // A removal of no members needs the role of a write, and changes nothing.
        let nothing = Crdt::new(crdt::Kind::Set, crdt::Action::Remove(Vec::new()));
        let request = Request::new(self.name, key.clone(), nothing);
        if self.access.identity().is_some() || self.access.credential().is_none() {
            return Ok(self.access.authorize(&request)?);
        }

        // A gateway does not know the roles of a token. A node checks them before all else.
        match self.attempt(request, false).await {
            Err(failure) if failure.kind == ErrorKind::Denied => Err(failure.into()),
            _ => Ok(()),
        }
    }

    /// Sends a request for the selected database.
    pub(crate) async fn send<R>(&self, key: Bytes, operation: Operation) -> Result<R, Fault>
    where
        R: TryFrom<Response, Error = Failure>,
    {
        // The first request of a connection asks whether the keyspace can serve it.
        self.confirm().await?;

        let response = self.retry(Request::new(self.name, key, operation)).await;
        // The keyspace is of another kind than assumed, so the next command must ask again.
        if matches!(&response, Err(fault) if fault.reason() == Some(Reason::KeyspaceKind)) {
            self.database.forget();
        }
        Ok(R::try_from(response?)?)
    }

    /// Sends a request until it has an outcome, or no time is left.
    ///
    /// After a stall no attempt at a write begins or goes on. One that may have been applied is
    /// settled instead: the store returns its answer, or promises that it never will be applied.
    /// Counters, sets and maps cannot settle a write, and no addition or string is retried.
    pub(crate) fn retry(&self, request: Request) -> impl Future<Output = Result<Response, Fault>> {
        self.resume(request, Instant::now(), None)
    }

    /// As [`retry`](Self::retry). `first` is the failure of an attempt that was made at `began`.
    pub(crate) async fn resume(
        &self,
        mut request: Request,
        mut began: Instant,
        mut first: Option<Failure>,
    ) -> Result<Response, Fault> {
        let mut failures = 0;
        let mut is_in_doubt = false;
        // Whether the next attempt can change data. A request without a key is only a query.
        let mut can_write = request.method().is_write() && !request.key.is_empty();
        // The age of the first attempt at `began`.
        let mut age = Duration::ZERO;
        loop {
            let is_late = can_write && first.is_none() && self.arrival.is_late();
            if is_late && !is_in_doubt {
                return Err(Fault::not_applied(STALLED));
            }

            if let Operation::Crdt(Crdt { attempt, .. })
            | Operation::DeleteKey(DeleteKey { attempt, .. }) = &mut request.operation
            {
                if is_late {
                    return Err(interrupted().into());
                }
                attempt.repeated = is_in_doubt;
            }
            if let Operation::Mutation(mutation) = &mut request.operation {
                if is_late {
                    // The clock of `began` stands still while the machine is suspended, so the
                    // length of the stall is added. From here on, the request only settles the
                    // write.
                    let period = Box::pin(self.arrival.period().renewed()).await;
                    age = began.elapsed() + period.last_pause();
                    began = Instant::now();
                    can_write = false;
                    mutation.action = Action::Settle;
                }
                mutation.attempt.age = is_in_doubt.then(|| age + began.elapsed());
            }

            let outcome = match first.take() {
                Some(failure) => Err(failure),
                None => self.attempt(request.clone(), can_write).await,
            };
            let failure = match outcome {
                Ok(response) => {
                    self.record_success();
                    return Ok(response);
                }
                Err(failure) if failure.reason == Reason::Settled => {
                    return Err(Fault::not_applied(STALLED));
                }
                Err(failure) => failure,
            };
            // A later refusal says nothing about this attempt, so the doubt stays.
            is_in_doubt |=
                can_write && matches!(failure.kind, ErrorKind::Unknown | ErrorKind::Internal);
            if is_in_doubt
                && matches!(&request.operation, Operation::Crdt(crdt) if !crdt.action.is_retryable())
            {
                return Err(failure.into_unknown().into());
            }
            // The top of the loop refuses or settles a late write, which needs no pause.
            if can_write && self.arrival.is_late() {
                continue;
            }

            failures += 1;
            let pause = PAUSES.after(failures);
            let retry_timeout = self.retry_timeout(&failure, is_in_doubt);
            if retry_timeout.is_none_or(|retry_timeout| began.elapsed() + pause > retry_timeout) {
                self.is_failing.fetch_or(retry_timeout.is_some(), Relaxed);
                return Err(match (is_in_doubt, can_write) {
                    (false, _) => failure.into(),
                    (true, false) => interrupted().into(),
                    (true, true) => failure.into_unknown().into(),
                });
            }
            sleep(pause).await;
        }
    }

    pub(crate) fn record_success(&self) {
        self.is_failing.store(false, Relaxed);
    }

    /// Sends a request once. With `ends_at_stall`, a stall ends the wait with an unknown outcome.
    async fn attempt(&self, request: Request, ends_at_stall: bool) -> Result<Response, Failure> {
        let mut outcomes = self.store.call(self.access, vec![request]);
        let first = match ends_at_stall {
            true => self.arrival.unless_stalled(outcomes.next()).await,
            false => Some(outcomes.next().await),
        };
        let (_, outcome) = first
            .ok_or_else(interrupted)?
            .ok_or_else(Failure::mismatch)?;
        outcome
    }

    /// Returns for how long a request is retried after such a failure; `None` if that cannot help.
    fn retry_timeout(&self, failure: &Failure, is_in_doubt: bool) -> Option<Duration> {
        use ErrorKind::{Internal, NotApplied, Overloaded, Unknown};
        use Reason::{DiskFull, FeatureOff, Forgotten, MemoryFull, RateQuota};
        let timeout = self.front.config.timeout;
        match (failure.kind, failure.reason) {
            (_, Forgotten | FeatureOff) => None,
            (Unknown | Internal | NotApplied | Overloaded, _) if is_in_doubt => Some(timeout * 2),
            (_, RateQuota | DiskFull | MemoryFull) => None,
            (NotApplied | Overloaded, _) if self.is_failing.load(Relaxed) => Some(Duration::ZERO),
            (NotApplied, Reason::KeyspacePending) => Some(CREATION_MAX),
            (NotApplied | Overloaded, _) => Some(timeout * 2),
            _ => None,
        }
    }
}

/// Returns the operation for an encoded program. One that writes has a ticket.
pub(crate) fn operation(program: Bytes, ticket: Option<&Ticket>) -> Operation {
    match ticket {
        Some(ticket) => {
            let mut mutation = Mutation::new(Action::Program(program));
            mutation.attempt.idempotency_key = ticket.key();
            mutation.into()
        }
        None => {
            let mut get = Get::default();
            get.program = program;
            get.into()
        }
    }
}

/// Returns the answer to a program of so many commands.
pub(crate) fn answer_in(response: Values, commands: usize) -> Result<Answer, Fault> {
    let answer: Answer = decode(response)?;
    if !answer.is_aborted && answer.replies.len() != commands {
        return Err(Fault::new(
            "APPLIED the command took effect, but its reply was lost, and too long to be kept",
        ));
    }
    Ok(answer)
}

/// Returns the failure of a write that a stall has interrupted. Its outcome is unknown.
pub(crate) fn interrupted() -> Failure {
    let message = "the server was paused while the command was in progress";
    Failure::new(ErrorKind::Unknown, Reason::Unacknowledged, message)
}

/// Returns the message in the response to a program. That to a settled write has no value if the
/// answer was too long to be kept.
pub(crate) fn decode<M: Message + Default>(mut response: Values) -> Result<M, Failure> {
    let encoded = response.values.pop().map(|value| value.bytes);
    M::decode(encoded.unwrap_or_default()).map_err(|_| Failure::mismatch())
}
