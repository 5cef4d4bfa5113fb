//! Runs the gets, or the puts, of one call of a client as one batch of the coordinator.
//!
//! A batch waits briefly for the records that the cache lacks. If the disk is slower than that, the
//! requests with cached records go ahead, and the others follow as a second batch.
//!
//! A *blind* put has an empty context: its writer has seen no value of the key.

use std::time::Duration;

use dynamokv_api::{KeyspaceSettings, Outcomes};
use dynamokv_coordinator::replication::batch::{Progress, complete};
use dynamokv_coordinator::{
    Degrade, Error, GetReply, GetRequest, Membership, PutReply, PutRequest, WriteOptions,
};
use dynamokv_storage::{ObjectKey, RecordKind};
use futures_util::{FutureExt, Stream, StreamExt, stream};

use super::batch::PendingReply;
use super::ordinary::{visible_after_read, visible_after_write};
use super::time_left::TimeLeft;
use super::write::write_plain;
use super::{Gate, other_data};
use crate::base::lost;
use crate::local::prefetch::BATCH_WAIT_MAX;
use crate::objects::Reply;
use crate::requests::data_path::DataPath;

/// A kind of request that the coordinator takes in batches.
pub(super) trait Batched: Send + Sized + 'static {
    fn key(&self) -> &ObjectKey;

    /// Takes a wait for the disk off the time of the request.
    fn charge(&mut self, core: &DataPath, waited: &TimeLeft<'_>) -> Result<(), Error>;

    /// Passes the requests to the coordinator, and returns their outcomes as they end.
    fn run(gate: &Gate, group: RequestGroup<Self>) -> Outcomes<'_>;
}

/// The requests of one batch. Both vectors have the same order.
pub(super) struct RequestGroup<R> {
    requests: Vec<R>,
    pending: Unanswered,
}

/// For each request, what its reply needs. An entry is taken when its request is answered.
type Unanswered = Vec<Option<Pending>>;
type Pending = (PendingReply, KeyspaceSettings);

impl<R: Batched> RequestGroup<R> {
    pub(super) fn new() -> Self {
        Self {
            requests: Vec::new(),
            pending: Vec::new(),
        }
    }

    /// Adds a request, and reserves room for `further` ones.
    pub(super) fn push(&mut self, request: R, pending: Pending, further: usize) {
        self.requests.reserve(1 + further);
        self.requests.push(request);
        self.pending.reserve(1 + further);
        self.pending.push(Some(pending));
    }

    /// Starts the requests. Returns `None` if there are none.
    pub(super) fn start(self, gate: &Gate) -> Option<Outcomes<'_>> {
        if self.requests.is_empty() {
            return None;
        }
        let core = gate.core.as_ref();
        let keys = self.requests.iter().map(R::key);
        // The prefetch loads the records that the cache lacks. `None` means that no wait is needed.
        let Some(mut prefetch) = core.begin_prefetch(RecordKind::Object, keys) else {
            return Some(R::run(gate, self));
        };

        let time = TimeLeft::of(core, &Default::default());
        let started = async move {
            let waited = tokio::time::timeout(BATCH_WAIT_MAX, &mut prefetch).await;
            if waited.is_ok() {
                return self.run_after(gate, &time);
            }

            let (ready, missing) = self.split(core);
            let ready = ready.run_after(gate, &time);
            let missing = prefetch.map(move |()| missing.run_after(gate, &time));
            stream::select(ready, missing.flatten_stream()).boxed()
        };
        Some(started.flatten_stream().boxed())
    }

    /// Returns the requests that need no disk of this node, and the others.
    fn split(self, core: &DataPath) -> (Self, Self) {
        let mut ready = Self::new();
        let mut missing = Self::new();
        for (request, pending) in self.into_requests() {
            let key = request.key();
            if !core.prefetcher.misses(key) || !core.stores(key) {
                ready.push(request, pending, 0);
            } else {
                missing.push(request, pending, 0);
            }
        }
        (ready, missing)
    }

    /// Runs the requests that are still in time after a wait.
    fn run_after<'a>(self, gate: &'a Gate, waited: &TimeLeft<'_>) -> Outcomes<'a> {
        let mut further = self.requests.len();
        let mut in_time = Self::new();
        let mut late = Vec::new();
        for (mut request, (pending, keyspace)) in self.into_requests() {
            further -= 1;
            match request.charge(&gate.core, waited) {
                Ok(()) => in_time.push(request, (pending, keyspace), further),
                Err(error) => late.push(pending.close(gate, Err(error))),
            }
        }
        stream::iter(late).chain(R::run(gate, in_time)).boxed()
    }

    fn into_requests(self) -> impl Iterator<Item = (R, Pending)> {
        std::iter::zip(self.requests, self.pending.into_iter().flatten())
    }
}

impl RequestGroup<(PutRequest, WriteOptions)> {
    fn longest_timeout(&self, core: &DataPath) -> Option<Duration> {
        let puts = self.requests.iter();
        puts.map(|(put, _)| core.timeout(&put.options)).max()
    }

    fn write(self, gate: &Gate) -> Outcomes<'_> {
        let core = gate.core.as_ref();
        let results = core.coordinator.write_all(self.requests.into_iter());
        let finish = move |(pending, keyspace): Pending, reply: Result<PutReply, Error>| {
            let reply = reply.map(|reply| visible_after_write(core, &keyspace, reply));
            pending.close(gate, reply.map(Reply::Put))
        };
        outcomes(results, self.pending, finish).boxed()
    }

    /// Writes the batch, without the puts whose key may be a counter, set or map. Each of those is
    /// checked and written by itself.
    async fn check_and_write(self, gate: &Gate) -> Outcomes<'_> {
        let core = gate.core.as_ref();
        let time = TimeLeft::of(core, &Default::default());
        let is_suspect = |(put, write_options): &(PutRequest, WriteOptions)| {
            other_data::is_blind_put(put, *write_options)
                && other_data::has_own_element(core, &put.key)
        };
        let search = async { Vec::from_iter(self.requests.iter().map(is_suspect)) };
        let suspects = core.blocking.run(search).await;

        let mut batch = Self::new();
        let mut others = Vec::new();
        for ((mut write, (pending, keyspace)), is_suspect) in self.into_requests().zip(suspects) {
            match write.charge(core, &time) {
                Err(error) => others.push(Progress::Done(pending.close(gate, Err(error)))),
                Ok(()) if is_suspect => {
                    let (put, write_options) = write;
                    let checked =
                        async move { write_plain(core, &keyspace, put, write_options).await };
                    others.push(pending.alone(gate, checked));
                }
                Ok(()) => batch.push(write, (pending, keyspace), 0),
            }
        }
        complete(others, batch.write(gate).map(Progress::Done)).boxed()
    }
}

impl Batched for GetRequest {
    fn key(&self) -> &ObjectKey {
        &self.key
    }

    /// Takes nothing off, since a late read does no harm.
    fn charge(&mut self, _: &DataPath, _: &TimeLeft<'_>) -> Result<(), Error> {
        Ok(())
    }

    fn run(gate: &Gate, group: RequestGroup<Self>) -> Outcomes<'_> {
        let core = gate.core.as_ref();
        let gets = group.requests.into_iter();
        let results = core.coordinator.read_all(gets, Degrade::IfInformed);
        let finish = move |(pending, keyspace): Pending, reply: Result<GetReply, Error>| {
            // If all replicas are damaged, the error says that the key is lost.
            let reply = reply.map_err(|error| lost::explain(&core.cluster.view(), error));
            let reply = reply.and_then(|reply| visible_after_read(core, &keyspace, reply));

            match (reply, pending.key()) {
                // "Not found" would mislead if the key is a counter, set or map.
                (Ok(found), Some(key)) if other_data::may_hide(&keyspace, key, &found) => {
                    // The key names its keyspace as it has been since it was last cleared.
                    let key = key.clone().moved_to(core.keyspaces.present(key.keyspace()));
                    let checked = async move {
                        other_data::check_get(core, &keyspace, &key).await?;
                        Ok(Reply::Get(found))
                    };
                    pending.alone(gate, checked)
                }
                (reply, _) => Progress::Done(pending.close(gate, reply.map(Reply::Get))),
            }
        };
        complete(Vec::new(), outcomes(results, group.pending, finish)).boxed()
    }
}

impl Batched for (PutRequest, WriteOptions) {
    fn key(&self) -> &ObjectKey {
        &self.0.key
    }

    fn charge(&mut self, core: &DataPath, waited: &TimeLeft<'_>) -> Result<(), Error> {
        let options = &mut self.0.options;
        *options = waited.with_timeout(core.timeout(options)).limit(*options)?;
        Ok(())
    }

    fn run(gate: &Gate, group: RequestGroup<Self>) -> Outcomes<'_> {
        let core = gate.core.as_ref();
        // While writes must wait, the whole batch does, and that counts against each timeout.
        if core.blocking.holds_writes()
            && let Some(longest) = group.longest_timeout(core)
        {
            let time = TimeLeft::of(core, &Default::default());
            let admitted = core.blocking.admit_write(longest);
            let started = admitted.map(move |_| group.run_after(gate, &time));
            return started.flatten_stream().boxed();
        }

        let is_blind = |(put, write_options): &Self| other_data::is_blind_put(put, *write_options);
        match group.requests.iter().any(is_blind) {
            true => group.check_and_write(gate).flatten_stream().boxed(),
            false => group.write(gate),
        }
    }
}

/// Returns what `finish` makes of each result of a batch of the coordinator.
fn outcomes<R, O>(
    results: impl Stream<Item = (usize, R)>,
    mut pending: Unanswered,
    finish: impl Fn(Pending, R) -> O,
) -> impl Stream<Item = O> {
    results.map(move |(at, result)| match pending[at].take() {
        Some(pending) => finish(pending, result),
        None => unreachable!("a batch has one result for each request"),
    })
}
