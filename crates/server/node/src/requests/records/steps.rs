//! Writes the records of a restore or an import to keys that are not linearizable.
//!
//! A [`Step`] is the work for one record. The keys of all steps are read as one batch, each step
//! plans its writes from what was found, and the writes then go out in batches.
//!
//! A record is either written anew (`overwrite`), or its stored state is *joined*: merged into the
//! key (`join`). A *lifetime* says when a whole counter, set or map expires (`lifetimes`). An
//! *element* is a counter, a member of a set or a field of a map. A record may carry a *span*: all
//! elements that its key is to have in a range. The others in that range are removed (`span`).

use dynamokv_api::Failure;
use dynamokv_coordinator::{
    Error, ErrorKind, GetReply, GetRequest, Membership, PutRequest, WriteOptions,
};
use dynamokv_storage::crdt::{self, Lifetime};
use dynamokv_storage::{ObjectKey, State};
use dynamokv_vclock::CausalContext;
use futures_util::stream::{self, StreamExt};

use super::RANGES_AT_ONCE;
use super::write::{Checked, Done, Mode, Outcomes, options};
use crate::base::lost;
use crate::requests::Gate;

/// What is done for one record. Nothing more is written once its outcome is a failure.
pub(super) struct Step {
    pub(super) record: Checked,
    /// The lifetime that its key will have, if the record is an element.
    pub(super) lifetime: Lifetime,
    pub(super) writes: Vec<(PutRequest, WriteOptions)>,
    pub(super) outcome: Result<Done, Failure>,
}

/// What a read has found. A key whose copies are all damaged has an empty state.
pub(super) struct Present {
    pub(super) state: State,
    /// The context for a write that replaces what was found.
    pub(super) context: CausalContext,
}

impl Step {
    fn of(record: Checked) -> Self {
        Self {
            record,
            lifetime: Lifetime::default(),
            writes: Vec::new(),
            outcome: Ok(Done::Written),
        }
    }

    /// Returns the read of a key in the keyspace of the record.
    pub(super) fn read_of(&self, key: &ObjectKey) -> GetRequest {
        let settings = &self.record.settings;
        GetRequest {
            key: key.clone(),
            options: options(settings, settings.read_copies()),
        }
    }
}

impl Gate {
    /// Writes a batch of records, and returns the outcome of each.
    pub(super) async fn write_objects(&self, records: Vec<Checked>, mode: Mode) -> Outcomes {
        let mut steps = Vec::from_iter(records.into_iter().map(Step::of));
        let changes = self.plan_lifetimes(&mut steps, mode).await;
        self.plan(&mut steps, mode).await;

        // A key gets its expiry before its elements, so that none is stored without it. The change
        // comes last only if it would let the Redis string that they replace live on, or return.
        let (last, first) = changes.into_iter().partition(|change| change.comes_last);
        self.write_lifetimes(&mut steps, first).await;
        self.write_planned(&mut steps).await;
        self.join(&mut steps).await;
        self.write_lifetimes(&mut steps, last).await;

        // The elements that a span does not keep are removed last, so that a key is never empty in
        // between.
        let outcomes = stream::iter(steps).map(|step| async move {
            let outcome = match step.outcome {
                Ok(done) => self.clear_span(&step.record, done).await,
                failed => failed,
            };
            (step.record.index, outcome)
        });
        outcomes.buffer_unordered(RANGES_AT_ONCE).collect().await
    }

    /// Reads the key of each step, and decides what to write.
    async fn plan(&self, steps: &mut [Step], mode: Mode) {
        // There is nothing to compare with, so the records are only loaded for the joins.
        if mode.expects_no_keys() {
            let keys = Vec::from_iter(steps.iter().map(|step| &step.record.key));
            return self.core.prefetch(keys).await;
        }

        let reads = steps.iter().map(|step| step.read_of(&step.record.key));
        let found = self.read_present(reads.collect()).await;

        for (step, present) in steps.iter_mut().zip(found) {
            let key = &step.record.key;
            step.outcome = match present {
                _ if step.outcome.is_err() => continue,
                // A join can go ahead without the read, except that of an element: only the read
                // shows whether it would count the additions to a counter twice.
                Err(_) if mode.joins() && !crdt::is_element(key) => continue,
                Err(error) => Err(error.into()),
                Ok(present) if mode.joins() => self.plan_join(step, present.state),
                Ok(present) => self.plan_writes(step, present, mode.ttl()).await,
            };
        }
    }

    async fn write_planned(&self, steps: &mut [Step]) {
        let mut writes = Vec::new();
        let mut step_indices = Vec::new();
        for (at, step) in steps.iter_mut().enumerate() {
            if step.outcome.is_ok() {
                writes.append(&mut step.writes);
                step_indices.resize(writes.len(), at);
            }
        }

        for (at, written) in step_indices.into_iter().zip(self.write_all(writes).await) {
            if let Err(error) = written {
                steps[at].outcome = Err(error.into());
            }
        }
    }

    /// Reads one batch, and returns the results in its order.
    pub(super) async fn read_present(&self, reads: Vec<GetRequest>) -> Vec<Result<Present, Error>> {
        let core = self.core.as_ref();
        core.prefetch(reads.iter().map(|read| &read.key)).await;
        let mut replies: Vec<_> = core.coordinator.get_all(reads.into_iter()).collect().await;
        replies.sort_by_key(|(at, _)| *at);

        let view = core.cluster.view();
        let present = |reply: Result<GetReply, Error>| match reply
            .map_err(|error| lost::explain(&view, error))
        {
            Err(error) if error.kind() == ErrorKind::Damaged => Ok(Present {
                state: State::new(),
                context: lost::context(core.me),
            }),
            reply => reply.map(|reply| Present {
                context: reply.state.context().clone(),
                state: reply.state,
            }),
        };
        replies
            .into_iter()
            .map(|(_, reply)| present(reply))
            .collect()
    }

    /// Writes one batch, and returns the results in its order.
    pub(super) async fn write_all(
        &self,
        writes: Vec<(PutRequest, WriteOptions)>,
    ) -> Vec<Result<(), Error>> {
        // Wait while the disk takes no writes. Each part of a bulk write has a timeout of its own,
        // so this wait gets the default one.
        if let Err(late) = self.core.admit_write(&mut Default::default()).await {
            return vec![Err(late); writes.len()];
        }

        let mut results = vec![Ok(()); writes.len()];
        let mut replies = self.core.coordinator.write_all(writes.into_iter());
        while let Some((at, reply)) = replies.next().await {
            results[at] = reply.map(drop);
        }
        results
    }
}
