//! Gives keys that are not linearizable exactly the values of their records, by new writes. An
//! import and an overwriting restore go this way. `steps` reads the keys, and sends the writes that
//! are planned here.
//!
//! An *element* is an item that holds a counter, a member of a set or a field of a map. The
//! *lifetime* of its key hides what was written before that last expired. A counter is the sum of
//! its *additions*.

use std::time::Duration;

use dynamokv_api::{Action, Failure, KeyspaceSettings, Put, Request};
use dynamokv_coordinator::{Error, Membership, PutRequest, WriteOptions};
use dynamokv_rpc::pb;
use dynamokv_storage::crdt::records::has_additions;
use dynamokv_storage::{ObjectKey, State, Value, crdt};
use dynamokv_vclock::{CausalContext, HybridTime};

use super::TIMEOUT;
use super::read::shown;
use super::steps::{Present, Step};
use super::write::{Checked, Done, options};
use crate::base::{keyspaces, lost};
use crate::objects::{Call, TTL_MS_MAX, parse};
use crate::registers::programs;
use crate::requests::Gate;

impl Gate {
    /// Plans the writes that leave the values of a record. All have the context of the read, so
    /// they replace what is there, and not each other. `ttl` is for values that name no expiry.
    pub(super) async fn plan_writes(
        &self,
        step: &mut Step,
        Present { state, context }: Present,
        ttl: Option<Duration>,
    ) -> Result<Done, Failure> {
        let core = self.core.as_ref();
        let saved = step.record.state.take();
        let record = &step.record;
        let is_element = crdt::is_element(&record.key);
        let state = step.lifetime.hide(state)?;

        let present = shown(core, &record.key, &record.settings, state.clone())?;
        // A value that names no expiry can equal a present one only if no ttl would apply to it.
        let lasts =
            keyspaces::ttl_or_default(&record.settings, ttl).is_none_or(|ttl| ttl.is_zero());
        let is_present = |wanted: &pb::RecordValue| {
            let expires_ms = wanted.expires_ms.or(lasts.then_some(0));
            let wanted = (&wanted.value, &wanted.content_type, expires_ms);
            let mut present = present.iter();
            present.any(|value| (&value.value, &value.content_type, value.expires_ms) == wanted)
        };
        let is_equal = present.len() == record.values.len() && record.values.iter().all(is_present);

        // A counter with an equal number is still rewritten, unless its state is that of the
        // backup. It may consist of other additions, to which a later merge would add the record's.
        let is_saved = saved.is_some_and(|saved| saved.is_same(&state));
        if is_equal && (is_saved || !is_element || !has_additions(&state)) {
            return Ok(Done::Unchanged);
        }

        for value in &record.values {
            let (mut put, mut write_options) = self
                .admit_value(record, value, ttl, context.clone())
                .await?;
            if is_element {
                // The content type marks the additions that the write replaces as removed, and the
                // time places the write within the lifetime.
                put.content_type =
                    crdt::replacing(put.content_type.as_deref(), crdt::siblings(&state))?;
                write_options.time = step.lifetime.time_of_write(core.clock.now_ms());
            }
            step.writes.push((put, write_options));
        }

        Ok(if present.is_empty() || is_equal {
            Done::Written
        } else {
            Done::Replaced
        })
    }

    /// Returns the write that removes what a read has found of an element.
    pub(super) fn removal(
        &self,
        key: ObjectKey,
        settings: &KeyspaceSettings,
        found: &State,
    ) -> Result<(PutRequest, WriteOptions), Error> {
        let write = PutRequest {
            key,
            value: None,
            content_type: crdt::replacing(None, crdt::siblings(found))?,
            context: match found.is_unknown() {
                // The element was listed without a state, since all its copies are damaged.
                true => lost::context(self.core.me),
                false => found.context().clone(),
            },
            return_values: false,
            idempotency_key: None,
            options: options(settings, settings.write_copies()),
        };
        Ok((write, WriteOptions::default()))
    }

    /// Applies the rules for a put to one value of a record.
    pub(super) async fn admit_value(
        &self,
        record: &Checked,
        value: &pb::RecordValue,
        ttl: Option<Duration>,
        context: CausalContext,
    ) -> Result<(PutRequest, WriteOptions), Failure> {
        let core = self.core.as_ref();
        let key = &record.key;
        let mut put = Put::new(value.value.clone());
        put.content_type.clone_from(&value.content_type);
        put.ttl = match value.expires_ms {
            None => ttl,
            Some(0) => Some(Duration::ZERO),
            Some(end_ms) => {
                let left_ms = end_ms.saturating_sub(core.clock.read().time.latest_ms);
                // Redis clients may set a later end than a put can. The write options below keep
                // it.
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
            if record.is_expiring_string() {
                settings.ttl_max_s = None;
            }

            // The limits may have been lowered after the values of a backup were written.
            if record.is_of_backup {
                settings.value_bytes_max = None;
                settings.keys_max = None;
                settings.bytes_max = None;
                settings.requests_per_second = None;
            }
        })?;
        let (put, mut write_options) = admitted.into_write(context).await?;

        // The value has no body, so this checks only the content type.
        core.store.check_value(&Value {
            content_type: put.content_type.clone(),
            ..Value::tombstone(HybridTime(0))
        })?;
        write_options.expires_ms = value.expires_ms.filter(|end_ms| *end_ms > 0);
        Ok((put, write_options))
    }
}
