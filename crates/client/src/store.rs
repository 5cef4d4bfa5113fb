//! The client as a [`Store`], for proxies that speak a protocol themselves.
//!
//! A gateway decodes the requests of its callers, and passes them on to the nodes through this
//! implementation. A *program* is a list of Redis commands for one key.

use std::collections::BTreeMap;

use dynamokv_api::{
    Caller, Failure, Items, Operation, Outcome, Outcomes, Store, Values, concurrently,
};
use dynamokv_proto::KvRequest;
use dynamokv_ring::Token;
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use tokio::time::{Instant, timeout};

use crate::batch::Job;
use crate::call::may_be_partitioned;
use crate::prepare::Prepared;
use crate::probe::SLOW;
use crate::retry::Kind;
use crate::security::on_behalf_of;
use crate::transport::Transport;
use crate::wire::{Completed, Reply, Request};
use crate::{Client, Options, crdt, whole_key};

/// Least number of reads that `try_together` batches. Fewer are sent as single calls, each of which
/// can turn to another node as soon as its own falls silent.
const TOGETHER_MIN: usize = 9;

/// Each request goes to a replica of its key, in the name of its caller, and is retried elsewhere
/// if that is safe. The keyspace and options of this handle do not apply: the requests have their
/// own. A write without an idempotency key gets one, so that it can be retried. The age of a retry
/// grows by the time that it spends here. No attempt has a later
/// [deadline](dynamokv_api::Attempt::deadline_ms) than the request.
///
/// An addition to a counter gets no key, and is never sent again once it may have arrived.
impl<T: Transport> Store for Client<T> {
    fn call<'a>(
        &'a self,
        caller: &'a dyn Caller,
        requests: Vec<dynamokv_api::Request>,
    ) -> Outcomes<'a> {
        concurrently(requests, |mut request| async move {
            caller.authorize(&request)?;
            // The timeout is checked here and not only by a node, since it also bounds the wait of
            // this client.
            request.timeout = request.method().timeout(request.timeout)?;

            // Boxed, so that a waiting watch does not keep the memory that other requests need.
            let outcome = match request.is_watch() {
                true => self.forward_watch(request).boxed(),
                false => self.forward(request).boxed(),
            };
            on_behalf_of(caller, outcome).await
        })
    }

    fn cluster_id(&self) -> Option<u64> {
        Some(self.shared.cluster_id()).filter(|id| *id != 0)
    }

    fn predecessor(&self) -> Option<u64> {
        self.shared.topology().predecessor()
    }

    fn confirm<'a>(&'a self, caller: &'a dyn Caller) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(on_behalf_of(caller, async { Ok(self.ping().await?) }))
    }
}

impl<T: Transport> Client<T> {
    /// Tries many programs that read in one message for each node, and returns the responses by
    /// their indexes. The caller sends all other requests alone: those that were refused, all if a
    /// node was slow, and all if one is no such read.
    #[doc(hidden)]
    pub async fn try_together(
        &self,
        caller: &dyn Caller,
        requests: &[dynamokv_api::Request],
    ) -> BTreeMap<usize, Outcome> {
        let mut outcomes = BTreeMap::new();
        let Some(mut jobs) = self.read_jobs(caller, requests) else {
            return outcomes;
        };

        let asked = on_behalf_of(caller, self.first_attempts(&mut jobs).map(Ok));
        let Ok(Ok(replies)) = timeout(SLOW, asked).await else {
            return outcomes;
        };

        for (index, received) in replies {
            let Job { prepared, started } = &jobs[index];
            self.shared.sharing.received(&received.reply);
            let completed = self.shared.complete(started, prepared, received).await;
            outcomes.insert(index, response(completed));
        }
        outcomes
    }

    /// Returns `None` unless all requests can be read together. They cannot while replies are
    /// large, or after a recent degraded read, which suggests a network partition.
    fn read_jobs(
        &self,
        caller: &dyn Caller,
        requests: &[dynamokv_api::Request],
    ) -> Option<Vec<Job>> {
        let now = Instant::now();
        let is_program_read = |request: &dynamokv_api::Request| {
            matches!(&request.operation, Operation::Get(get) if !get.program.is_empty())
                && !request.key.is_empty()
        };
        if requests.len() < TOGETHER_MIN
            || !requests.iter().all(is_program_read)
            || self.shared.sharing.reads_are_large()
            || may_be_partitioned(self.shared.state.lock().degraded_at, now)
        {
            return None;
        }

        let job = |request: &dynamokv_api::Request| {
            caller.authorize(request).ok()?;
            let mut request = request.clone();
            request.timeout = request.method().timeout(request.timeout).ok()?;

            let mut options = options_of(&request);
            options.hedge = false;
            let mut prepared = Prepared {
                token: Token::of(request.keyspace().as_bytes(), &request.key),
                kind: Kind::Read,
                request: encode(request).ok()?,
            };
            let started = self.shared.begin(&mut prepared, &options, now);
            Some(Job { prepared, started })
        };
        requests.iter().map(job).collect()
    }

    fn forward_watch(&self, request: dynamokv_api::Request) -> impl Future<Output = Outcome> {
        self.shared.call_watch(request).ok_into().err_into()
    }

    /// Sends one request other than a watch to the nodes, and converts the response back.
    async fn forward(&self, mut request: dynamokv_api::Request) -> Outcome {
        let mut options = options_of(&request);
        let deadline_ms = match &mut request.operation {
            Operation::Mutation(mutation) => mutation.attempt.deadline_ms,
            Operation::Write(write) => write.deadline_ms,
            other => other.deadline_of_removal().and_then(Option::take),
        };

        let token = Token::of(request.keyspace().as_bytes(), &request.key);
        let is_write = request.method().is_write();
        let prepared = match encode(request)? {
            list @ (Request::ListKeys(_)
            | Request::ListPartitionKeys(_)
            | Request::ListKeysWithTypes(_)) => {
                return Ok(self.shared.list_keys(list, &options).await?.into());
            }
            Request::Crdt(message) => crdt::prepare(token, message, &mut options),
            request => Prepared {
                token,
                kind: match is_write {
                    true => Kind::Write { retryable: true },
                    false => Kind::Read,
                },
                request,
            },
        };
        let mut completed = self.shared.pass_on(prepared, &options, deadline_ms).await?;

        // The node has sent its clock only for the deadlines that this client added. A caller that
        // has sent no deadline needs it only where the last writer wins.
        let is_value = matches!(completed.reply, Reply::Put(_) | Reply::Delete(_));
        if is_value && deadline_ms.is_none() && !completed.marks.last_writer {
            completed.marks.clock_ms = None;
        }
        response(completed)
    }
}

fn options_of(request: &dynamokv_api::Request) -> Options {
    Options {
        timeout: request.timeout,
        mode: request.mode,
        ..Options::default()
    }
}

fn encode(mut request: dynamokv_api::Request) -> Result<Request, Failure> {
    let with_types = match &mut request.operation {
        Operation::Crdt(_) => return Ok(Request::Crdt(request.try_into()?)),
        Operation::DeleteKey(_) => return Ok(Request::DeleteKey(request.try_into()?)),
        Operation::ListKeys(list) if !list.partition_keys => std::mem::take(&mut list.with_types),
        _ => false,
    };

    Ok(match request.try_into()? {
        KvRequest::Get(get) => Request::Get(get),
        KvRequest::Put(put) => Request::Put(put),
        KvRequest::Delete(delete) => Request::Delete(delete),
        KvRequest::Range(range) => Request::Range(range),
        KvRequest::DeleteRange(range) => Request::DeleteRange(range),
        KvRequest::ListKeys(list) if with_types => Request::ListKeysWithTypes(list),
        KvRequest::ListKeys(list) => Request::ListKeys(list),
        KvRequest::ListPartitionKeys(list) => Request::ListPartitionKeys(list),
        _ => return Err(Failure::mismatch()),
    })
}

fn response(completed: Completed) -> Outcome {
    let mut values = match completed.reply {
        Reply::Get(get) => Values::from(get),
        Reply::Put(put) => Values::from(put),
        Reply::Delete(delete) => Values::from(delete),
        Reply::Range(range) => {
            let mut items = Items::from(range);
            items.degraded = completed.marks.degraded;
            return Ok(items.into());
        }
        Reply::DeleteRange(_) => return Ok(whole_key::deleted(completed)?.into()),
        Reply::Crdt(_) => return Ok(crdt::elements(completed)?.into()),
        _ => return Err(Failure::mismatch()),
    };

    let marks = completed.marks;
    values.degraded = marks.degraded;
    values.last_writer = marks.last_writer;
    values.clock_ms = marks.clock_ms;
    values.remains = marks.into_remains();
    Ok(values.into())
}
