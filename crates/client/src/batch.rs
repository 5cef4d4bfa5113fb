//! Runs several operations at once, with one message to each node.
//!
//! Only first attempts share a message. An operation that fails there continues on its own, with
//! the retries of `call`. A *job* is one operation with its retry state.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_proto::pb;
use dynamokv_ring::NodeId;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::call::Started;
use crate::cluster::CLUSTER;
use crate::conditional::refusal;
use crate::prepare::{Prepared, versions, written};
use crate::probe::SLOW;
use crate::retry::{Kind, Step};
use crate::transport::{AttemptError, Cause};
use crate::wire::{Completed, Received, Reply};
use crate::{Client, Context, NewValue, Result, Transport, Versions, Written};

/// An operation of a batch or pipeline. Unlike [`Client::put`], it does not read the key first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Reads a key.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value.
        value: NewValue,
        /// Causal context: the write replaces the values that it covers.
        context: Context,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
        /// Causal context: the values that it covers are deleted. Must not be empty.
        context: Context,
    },
}

impl Operation {
    /// Reads a key.
    pub fn get(key: impl Into<Bytes>) -> Self {
        let key = key.into();
        Self::Get { key }
    }

    /// Writes a key; replaces the values that the context covers.
    pub fn put(key: impl Into<Bytes>, value: impl Into<NewValue>, context: Context) -> Self {
        let key = key.into();
        let value = value.into();
        Self::Put {
            key,
            value,
            context,
        }
    }

    /// Deletes the values of a key that the context covers.
    pub fn delete(key: impl Into<Bytes>, context: Context) -> Self {
        let key = key.into();
        Self::Delete { key, context }
    }
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Done {
    /// The values of a read.
    Read(Versions),
    /// The result of a write or a delete.
    Written(Written),
}

/// An operation in progress.
pub(crate) struct Job {
    pub(crate) prepared: Prepared,
    pub(crate) started: Started,
}

impl<T: Transport> Client<T> {
    /// Runs operations concurrently, in no defined order; those for the same node share a message.
    /// Each is retried separately if that is needed and safe. Results are in the order of the
    /// operations. Reads return all siblings, whatever the resolver.
    ///
    /// # Errors
    /// Each operation has its own: see [`Error`](crate::Error).
    pub async fn batch(
        &self,
        operations: impl IntoIterator<Item = Operation>,
    ) -> Vec<Result<Done>> {
        let all = Vec::from_iter(operations.into_iter().map(|it| self.prepare(it)));
        for prepared in &all {
            // An earlier write of the key, whose caller has dropped it, must not undo this one.
            self.shared.outlast_cancelled(prepared).await;
        }

        let now = Instant::now();
        let mut jobs = Vec::from_iter(all.into_iter().map(|prepared| self.job(prepared, now)));
        let mut replies = self.first_attempts(&mut jobs).await;

        let finish = jobs.into_iter().enumerate().map(|(index, job)| {
            let reply = replies.remove(&index);
            async move {
                match reply {
                    Some(reply) => self.done(job, reply).await,
                    None => self.finish(job).await,
                }
            }
        });
        join_all(finish).await
    }

    /// Makes the first attempts in shared messages. Returns the replies by the indexes of their jobs.
    pub(crate) async fn first_attempts(&self, jobs: &mut [Job]) -> BTreeMap<usize, Received> {
        // One random number for all reads, so that they need few nodes.
        let random = self.shared.state.lock().random.u64(..);
        let mut replies = BTreeMap::new();
        // A node may refuse a write only because its deadline has passed. That write is due again
        // with a later one, and goes into the messages of the next turn.
        loop {
            let messages = self.messages(jobs, random, Instant::now());
            if messages.is_empty() {
                break;
            }

            let asked = messages.into_iter().map(|message| self.ask(message));
            for (node, results) in join_all(asked).await {
                for (index, result) in results {
                    match (result, jobs.get_mut(index)) {
                        (Ok(reply), _) => {
                            replies.insert(index, reply);
                        }
                        (Err(failed), Some(job)) => {
                            self.shared.resend_or_fail(&mut job.started, node, failed)
                        }
                        (Err(_), None) => {}
                    }
                }
            }
        }
        replies
    }

    pub(crate) fn prepare(&self, operation: Operation) -> Prepared {
        match operation {
            Operation::Get { key } => self.prepare_get(key, &Context::new()),
            Operation::Put {
                key,
                value,
                context,
            } => self.prepare_put(key, value, &context),
            Operation::Delete { key, context } => self.prepare_delete(key, &context),
        }
    }

    pub(crate) fn job(&self, mut prepared: Prepared, now: Instant) -> Job {
        let mut started = self.shared.begin(&mut prepared, &self.options, now);
        // The first attempt shares its message with others, and a hedge would repeat all of it.
        started.operation.disable_hedge();
        Job { prepared, started }
    }

    /// Continues an operation on its own.
    pub(crate) async fn finish(&self, job: Job) -> Result<Done> {
        let key = job.prepared.request.key();
        let completed = self
            .shared
            .run(job.started, job.prepared)
            .await
            .map_err(refusal)?;
        self.outcome(key, completed).await
    }

    /// Returns the result of an operation that its first attempt has answered. Its automatic
    /// idempotency key (the *ticket*) is given back, for a later write to reuse.
    pub(crate) async fn done(&self, mut job: Job, received: Received) -> Result<Done> {
        let completed = self
            .shared
            .complete(&job.started, &job.prepared, received)
            .await;
        job.started.end();
        self.shared.give_back(job.started.ticket);
        let key = job.prepared.request.key();
        self.outcome(key, completed).await
    }

    /// Converts a reply to its result. For a read of a large key, it fetches the further pages.
    async fn outcome(&self, key: Bytes, completed: Completed) -> Result<Done> {
        match completed.reply {
            Reply::Get(_) => {
                let read = versions(completed)?;
                self.read_remaining(key, read).await.map(Done::Read)
            }
            _ => written(completed).map(Done::Written),
        }
    }

    /// Groups the first attempts by node.
    fn messages(&self, jobs: &mut [Job], random: u64, now: Instant) -> Vec<Message> {
        let topology = self.topology();
        let mut open: BTreeMap<NodeId, Message> = BTreeMap::new();
        let mut full = Vec::new();
        for (index, job) in jobs.iter_mut().enumerate() {
            if !job.started.operation.is_first_due() || job.started.cluster != topology.cluster_id()
            {
                continue;
            }

            // `random` selects the replica. A write keeps the usual replica of its key, to which
            // other nodes might pass it on.
            if job.prepared.kind == Kind::Read || topology.ring().is_none() {
                job.started.random = random;
            }
            let Step::Send(attempt) = self.shared.step(&mut job.started, now) else {
                continue;
            };
            let token = job.prepared.token;
            let chosen = self.shared.choose(&topology, token, &job.started, attempt);
            let Some((node, address)) = chosen else {
                continue;
            };
            self.shared.sent(&mut job.started, node);
            let bytes = job.prepared.request.bytes();
            let message = open.entry(node).or_insert_with(|| Message {
                node,
                address,
                cluster: job.started.cluster,
                timeout: attempt.timeout,
                indexes: Vec::new(),
                operations: Vec::new(),
                bytes: 0,
            });
            message.indexes.push(index);
            let stamped = self
                .shared
                .stamp(&mut job.started, &job.prepared, now, attempt.timeout);
            message.operations.push(stamped.into_call());
            message.bytes += bytes;
            message.timeout = message.timeout.max(attempt.timeout);
            if message.indexes.len() >= OPERATIONS_MAX || message.bytes >= MESSAGE_BYTES {
                full.extend(open.remove(&node));
            }
        }
        full.into_iter().chain(open.into_values()).collect()
    }

    /// Sends one message. Returns the result of each operation, with its index in the batch.
    async fn ask(
        &self,
        message: Message,
    ) -> (NodeId, Vec<(usize, Result<Received, AttemptError>)>) {
        let Message {
            node,
            address,
            cluster,
            timeout,
            indexes,
            operations,
            ..
        } = message;

        let sent = Instant::now();
        let exchange = self.shared.exchange(node, &address, operations, timeout);
        // If the caller drops the batch during the wait, this guard has the node's health checked.
        let mut awaited = self.shared.awaiting(Some((node, sent)));
        // The message names this cluster, so that a node of another one refuses it.
        let answered = CLUSTER.scope(cluster, exchange).await;
        awaited.attempt = None;
        // A probe, a health check in the background, then decides whether the slow node is avoided.
        if sent.elapsed() >= SLOW {
            self.shared.suspect(node);
        }

        let results = match answered {
            Ok(batch) if batch.replies.len() == indexes.len() => {
                let results = batch.replies.into_iter().map(Received::of);
                indexes.into_iter().zip(results).collect()
            }
            Ok(_) => all_failed(
                indexes,
                &AttemptError::new(Cause::Lost, "the response does not match the request"),
            ),
            Err(failed) => all_failed(indexes, &failed),
        };
        (node, results)
    }
}

/// The operations for one node.
struct Message {
    node: NodeId,
    address: String,
    cluster: u64,
    timeout: std::time::Duration,
    /// Their indexes in the batch.
    indexes: Vec<usize>,
    operations: Vec<pb::Call>,
    bytes: usize,
}

fn all_failed(
    indexes: Vec<usize>,
    failed: &AttemptError,
) -> Vec<(usize, Result<Received, AttemptError>)> {
    let indexes = indexes.into_iter();
    indexes.map(|index| (index, Err(failed.clone()))).collect()
}

/// Operations in one message; nodes accept more.
const OPERATIONS_MAX: usize = 256;
/// Size in bytes at which a message is sent. Nodes accept 8 MiB, and more if values may be larger.
const MESSAGE_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests;
