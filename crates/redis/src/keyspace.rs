//! The keyspace of a connection: sends its requests, and repeats them while that can help.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Failure, Get, Operation, Reason, Request, Response, Values, Write};
use dynamokv_redis_core::{Answer, Command, Program, Protocol, Reply};
use dynamokv_security::Access;
use futures_util::StreamExt;
use prost::Message;
use tokio::time::{Instant, sleep};

use crate::FrontEnd;
use crate::fault::Fault;

/// The pause before another attempt doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Longest wait for a keyspace that is being created.
const CREATION_MAX: Duration = Duration::from_secs(7);

#[derive(Clone, Copy)]
pub(crate) struct Keyspace<'a> {
    pub(crate) front: &'a FrontEnd,
    pub(crate) access: &'a Access,
    pub(crate) name: &'a str,
    /// The error of a `SELECT` that Redis would have accepted.
    pub(crate) refusal: Option<&'a Reply>,
    pub(crate) protocol: Protocol,
    /// Whether the last request was repeated in vain. The next ones are then refused sooner, or a
    /// pipeline would take minutes to fail.
    pub(crate) is_failing: &'a AtomicBool,
}

impl Keyspace<'_> {
    /// Runs a program on a key. Unless it is aborted, the answer has a reply for each command.
    pub(crate) async fn run(&self, key: &Bytes, program: &Program) -> Result<Answer, Fault> {
        let encoded = program.encode();
        Write::check_program(&encoded, self.front.config.value_bytes_max)?;
        let ticket = program.is_write().then(|| self.front.slots.take());
        let operation = match &ticket {
            Some(ticket) => {
                let mut write = Write::program(encoded);
                write.idempotency_key = ticket.key();
                Operation::Write(write)
            }
            None => {
                let mut get = Get::default();
                get.program = encoded;
                get.into()
            }
        };
        let sent = self.send::<Values>(key.clone(), operation).await;
        // Otherwise the slot stays with this write, which may still arrive.
        if let Some(ticket) = ticket.filter(|_| !sent.as_ref().is_err_and(Fault::is_unknown)) {
            self.front.slots.give_back(ticket);
        }
        let answer = sent?.values.pop().map(|value| Answer::decode(value.bytes));
        let answer = answer.and_then(Result::ok).ok_or_else(Failure::mismatch)?;
        if !answer.is_aborted && answer.replies.len() != program.commands.len() {
            return Err(Fault::new(
                "APPLIED the command took effect, but its reply was lost, and too long to be kept",
            ));
        }
        Ok(answer)
    }

    /// Runs one command on a key, and returns its encoded reply.
    pub(crate) async fn one(&self, key: &Bytes, command: Command) -> Result<Bytes, Fault> {
        let program = Program::new(vec![command], self.protocol);
        Ok(self.run(key, &program).await?.replies.swap_remove(0))
    }

    /// Returns what the store tells of a key and its keyspace.
    pub(crate) async fn look(&self, key: &Bytes) -> Result<Answer, Fault> {
        self.run(key, &Program::default()).await
    }

    /// Sends a request until it has an outcome, or no time is left.
    pub(crate) async fn send<R>(&self, key: Bytes, operation: Operation) -> Result<R, Fault>
    where
        R: TryFrom<Response, Error = Failure>,
    {
        self.refusal.map_or(Ok(()), |error| Err(error.clone()))?;
        let mut request = Request::new(self.name, key, operation);
        let (began, mut pause, mut is_in_doubt) = (Instant::now(), PAUSE_MIN, false);
        loop {
            let mut outcomes = self.front.store.call(self.access, vec![request.clone()]);
            let mut failure = match outcomes.next().await.ok_or_else(Failure::mismatch)? {
                (_, Ok(response)) => {
                    self.is_failing.store(false, Relaxed);
                    return Ok(R::try_from(response)?);
                }
                (_, Err(failure)) => failure,
            };
            is_in_doubt |= request.method().is_write()
                && matches!(failure.kind, ErrorKind::Unknown | ErrorKind::Internal);
            let patience = self.patience(&failure, is_in_doubt);
            if patience.is_none_or(|patience| began.elapsed() + pause > patience) {
                self.is_failing.fetch_or(patience.is_some(), Relaxed);
                if is_in_doubt {
                    failure.kind = ErrorKind::Unknown;
                }
                return Err(failure.into());
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
            if let (Operation::Write(write), true) = (&mut request.operation, is_in_doubt) {
                write.age = Some(began.elapsed());
            }
        }
    }

    /// Returns for how long a request is repeated after such a failure; `None` if that cannot help.
    fn patience(&self, failure: &Failure, is_in_doubt: bool) -> Option<Duration> {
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
