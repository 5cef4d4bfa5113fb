//! Reports the recent [`activity`](crate::services::activity) of this node, and its use of
//! resources, to operators.

use std::collections::BTreeMap;

use dynamokv_rpc::pb;
use dynamokv_serve::system::System;
use tokio::time::Instant;

use super::Services;
use super::admin_fields::object_key;
use super::admin_format::{problem, transfers};
use super::visible::values;
use crate::cluster::settings::backups;
use crate::local::admin_error::AdminError;
use crate::services::activity::admin_commands;
use crate::services::health;

/// Bytes that are shown of a value: enough to tell values apart at a glance.
const VALUE_START_BYTES: usize = 256;

/// The `.proto` files describe each call.
#[allow(missing_docs)]
impl Services {
    pub fn read_activity(&self, request: pb::ReadActivityRequest) -> pb::ReadActivityResponse {
        let core = &self.core;
        let activity = &self.activity;
        let mut transfers = transfers(
            self.streaming.borrow().as_ref(),
            &core.config.repair().transfer,
        );
        // This report has only the totals of a transfer.
        transfers.streams.clear();
        let backup = backups::last(&core.metadata).unwrap_or_default();
        let hints = activity.hints.lock().clone().into_iter();
        let samples = activity
            .history
            .lock()
            .samples_after(request.samples_after_ms);
        pb::ReadActivityResponse {
            node: core.me.to_string(),
            cluster_name: core.config.cluster.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: self.gate.started.elapsed().as_millis() as u64,
            now_ms: core.clock.now_ms(),
            problems: health::report(&self.health).iter().map(problem).collect(),
            hints: hints
                .map(|(target, count)| (target.to_string(), count))
                .collect(),
            samples,
            events: activity.journal.after(request.events_after),
            transfers: Some(transfers).filter(|transfers| transfers.running),
            backup: backup.name,
            backup_began_ms: backup.began_ms,
        }
    }

    pub fn read_usage(&self) -> pb::ReadUsageResponse {
        // Returns the last count of this node's data, and asks for a new one in the background.
        let counted = self.activity.scan.look();
        let rates = self
            .activity
            .history
            .lock()
            .rates(&self.gate.requests, Instant::now());
        let of_rate = |(name, traffic): (String, _)| {
            let usage = pb::KeyspaceUsage {
                traffic: Some(traffic),
                ..pb::KeyspaceUsage::default()
            };
            (name, usage)
        };
        let mut keyspaces: BTreeMap<_, _> = rates.into_iter().map(of_rate).collect();

        for (keyspace, usage) in counted.keyspaces {
            // Records from before a keyspace was cleared or dropped may still be on disk.
            if usage.keys > 0 && !self.core.keyspaces.is_superseded(&keyspace) {
                let shown = keyspaces.entry(keyspace.as_str().to_owned()).or_default();
                shown.keys = usage.keys.unsigned_abs();
                shown.bytes = usage.bytes.unsigned_abs();
            }
        }

        let named = |(name, usage)| pb::KeyspaceUsage { name, ..usage };
        pb::ReadUsageResponse {
            keyspaces: keyspaces.into_iter().map(named).collect(),
            counted_share: counted.share,
            counted_ms_ago: counted
                .began
                .map_or(0, |at| at.elapsed().as_millis() as u64),
            hottest: self.hottest(),
            largest: self.largest(),
        }
    }

    pub fn read_resources(&self) -> pb::ReadResourcesResponse {
        let mut resources = pb::ReadResourcesResponse::default();

        let reading = self.health.memory.get().and_then(|memory| memory.reading());
        let counted = reading.map(|reading| reading.used);
        resources.memory_bytes = counted.or_else(|| System::new(None).resident_bytes());
        resources.memory_limit_bytes = reading.map(|reading| reading.limit);
        resources.background_bytes_per_second = self.core.coordinator.pace().limit();

        if let Ok(Some(engine)) = self.core.store.engine().statistics() {
            resources.disk_bytes = Some(engine.table_bytes);
            resources.disk_free_bytes = self.core.config.disk_free_bytes();
            let space = self.core.store.engine().disk_space();
            resources.disk_capacity_bytes = space.map(|space| space.capacity());
        }
        resources
    }

    pub async fn read_copy(
        &self,
        request: pb::ReadCopyRequest,
    ) -> Result<pb::ReadCopyResponse, AdminError> {
        let mut key = object_key(&request.keyspace, request.key)?;
        if !request.sort.is_empty() {
            let item = key.with_sort(request.sort);
            key = item.map_err(|error| AdminError::InvalidArgument(error.to_string()))?;
        }
        let copy = self.core.blocking.run(async { self.own_copy(key) }).await?;
        let mut seen = Vec::new();
        copy.state.context().encode(&mut seen);
        let start = |value: pb::Value| pb::ValueStart {
            start: value
                .value
                .slice(..value.value.len().min(VALUE_START_BYTES)),
            bytes: value.value.len() as u64,
            time_ms: value.time_ms,
        };
        Ok(pb::ReadCopyResponse {
            values: values(&copy.state).into_iter().map(start).collect(),
            seen: seen.into(),
        })
    }

    /// Records an admin command as an event of this node, and gossips it to the others.
    pub fn command_ended(&self, by: &str, text: String) {
        let cluster = &self.core.cluster;
        let text = cluster.with_names(&text.replace("this node", &self.core.me.to_string()));
        let event = admin_commands::event(self.core.clock.now_ms(), by, &text);
        cluster
            .gossip()
            .with(|gossip| admin_commands::publish(gossip, &event));
        self.activity.journal.add(event);
    }
}

impl Services {
    /// Returns the keys with the most requests, the hottest first.
    pub(crate) fn hottest(&self) -> Vec<pb::RankedKey> {
        let seconds = self.activity.history.lock().recent_seconds(Instant::now());
        self.gate.requests.hottest.per(seconds)
    }

    /// Returns the largest keys, the largest first.
    pub(crate) fn largest(&self) -> Vec<pb::RankedKey> {
        let all = self.core.metadata.quotas.largest.all().into_iter();
        let present = all.filter(|(key, _)| !self.core.keyspaces.is_superseded(key.keyspace()));
        let ranked = present.map(|(key, bytes)| pb::RankedKey {
            keyspace: key.keyspace().as_str().to_owned(),
            key: key.key().clone(),
            sort: key.sort().cloned().unwrap_or_default(),
            amount: bytes as f64,
        });
        ranked.collect()
    }
}
