//! Gives ordinary keys exactly the values of their records: one batch of reads, then one of writes.

use std::time::Duration;

use dynamokv_api::{Action, Failure, Put, Request};
use dynamokv_coordinator::{Error, ErrorKind, GetReply, GetRequest, Membership, PutRequest, Terms};
use dynamokv_objects::{Call, TTL_MS_MAX, parse};
use dynamokv_rpc::pb;
use dynamokv_storage::{State, Value, crdt};
use dynamokv_vclock::{CausalContext, HybridTime};
use futures_util::StreamExt;

use super::TIMEOUT;
use super::read::shown;
use super::write::{Checked, Done, Outcomes, options};
use crate::base::{keyspaces, lost};
use crate::registers::programs;
use crate::requests::Gate;

impl Gate {
    /// `ttl` is that of the values that name no expiry.
    pub(super) async fn overwrite(&self, records: Vec<Checked>, ttl: Option<Duration>) -> Outcomes {
        let core = self.core.as_ref();
        core.prefetch(records.iter().map(|record| &record.key))
            .await;
        let found = self.read_present(&records).await;

        let mut outcomes = Outcomes::new();
        let mut writes = Vec::new();
        let mut places = Vec::new();
        for (at, reply) in found {
            let planned = self.plan_writes(&records[at], reply, ttl).await;
            let outcome = planned.map(|(done, planned)| {
                places.extend(planned.iter().map(|_| outcomes.len()));
                writes.extend(planned);
                done
            });
            outcomes.push((records[at].index, outcome));
        }

        let mut written = core.coordinator.write_all(writes.into_iter());
        while let Some((at, reply)) = written.next().await {
            if let Err(error) = reply {
                outcomes[places[at]].1 = Err(error.into());
            }
        }
        outcomes
    }

    /// Reads the keys of records. Each reply comes with the place of its record.
    pub(super) async fn read_present(
        &self,
        records: &[Checked],
    ) -> Vec<(usize, Result<GetReply, Error>)> {
        let reads = records.iter().map(|record| GetRequest {
            key: record.key.clone(),
            options: options(&record.settings, record.settings.read_quorum),
        });
        let reads: Vec<GetRequest> = reads.collect();
        self.core
            .coordinator
            .get_all(reads.into_iter())
            .collect()
            .await
    }

    /// Returns the writes that leave the values of a record. All have the context of the read, so
    /// they replace what is there, and not each other.
    async fn plan_writes(
        &self,
        record: &Checked,
        reply: Result<GetReply, Error>,
        ttl: Option<Duration>,
    ) -> Result<(Done, Vec<(PutRequest, Terms)>), Failure> {
        let core = self.core.as_ref();
        let (state, context) =
            match reply.map_err(|error| lost::explain(&core.cluster.view(), error)) {
                Err(error) if error.kind() == ErrorKind::Damaged => {
                    (State::new(), lost::context(core.me))
                }
                reply => {
                    let state = reply?.state;
                    let context = state.context().clone();
                    (state, context)
                }
            };

        let present = shown(core, &record.key, &record.settings, state.clone())?;
        let lasts =
            keyspaces::ttl_or_default(&record.settings, ttl).is_none_or(|ttl| ttl.is_zero());
        let is_present = |wanted: &pb::RecordValue| {
            let expires_ms = wanted.expires_ms.or(lasts.then_some(0));
            let wanted = (&wanted.value, &wanted.content_type, expires_ms);
            let mut present = present.iter();
            present.any(|value| (&value.value, &value.content_type, value.expires_ms) == wanted)
        };
        if present.len() == record.values.len() && record.values.iter().all(is_present) {
            return Ok((Done::Unchanged, Vec::new()));
        }

        let mut writes = Vec::new();
        for value in &record.values {
            let (mut put, terms) = self
                .admit_value(record, value, ttl, context.clone())
                .await?;
            if crdt::is_element(&record.key) {
                put.content_type =
                    crdt::replacing(put.content_type.as_deref(), crdt::siblings(&state))?;
            }
            writes.push((put, terms));
        }

        let done = if present.is_empty() {
            Done::Written
        } else {
            Done::Replaced
        };
        Ok((done, writes))
    }

    /// Applies the rules for a put to one value of a record.
    pub(super) async fn admit_value(
        &self,
        record: &Checked,
        value: &pb::RecordValue,
        ttl: Option<Duration>,
        context: CausalContext,
    ) -> Result<(PutRequest, Terms), Failure> {
        let core = self.core.as_ref();
        let key = &record.key;
        let mut put = Put::new(value.value.clone());
        put.content_type.clone_from(&value.content_type);
        put.ttl = match value.expires_ms {
            None => ttl,
            Some(0) => Some(Duration::ZERO),
            Some(end_ms) => {
                let left_ms = end_ms.saturating_sub(core.clock.read().time.latest_ms);
                // Redis clients may set a later end than a put can. The terms below keep it.
                let left_ms = match left_ms <= 2 * programs::TTL_MS_MAX {
                    true => left_ms.clamp(1, TTL_MS_MAX),
                    false => left_ms,
                };
                Some(Duration::from_millis(left_ms))
            }
        };

        let mut request =
            Request::new(key.keyspace().as_str(), key.key().clone(), Action::Put(put));
        request.timeout = Some(TIMEOUT);
        let (mut call, _) = parse(request, core.config.value_bytes_max)?;

        // A client's put cannot have the sort key of an element, so it is added here.
        if let (Call::Write(write), Some(sort)) = (&mut call, key.sort()) {
            write.request.key = write.request.key.with_sort(sort.clone())?;
        }
        let admitted = self.admit_with(&core.cluster.view(), call, |settings| {
            // The limits may have been lowered after the values of a backup were written.
            if record.is_of_backup {
                settings.value_bytes_max = None;
                settings.keys_max = None;
                settings.bytes_max = None;
                settings.requests_per_second = None;
            }
        })?;
        let (put, mut terms) = admitted.into_write(context).await?;

        core.store.check_value(&Value {
            content_type: put.content_type.clone(),
            ..Value::tombstone(HybridTime(0))
        })?;
        terms.expires_ms = value.expires_ms.filter(|end_ms| *end_ms > 0);
        Ok((put, terms))
    }
}
