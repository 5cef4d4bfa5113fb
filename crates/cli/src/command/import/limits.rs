//! Checks rows against the limits of their keyspace for `dynamokv import --dry-run`, as far as that
//! is possible without a write.

use std::time::Duration;

use dynamokv::api::KeyspaceSettings;
use dynamokv::objects::crdt::element_of;
use dynamokv::storage::{self, ObjectKey};
use dynamokv_api::command;
use dynamokv_rpc::pb::{Record, RecordValue};

use crate::args::ImportArgs;
use crate::command::keyspace_state::{is_refused, settings_of};
use crate::error::Result;

/// The limits of one keyspace. The default has only those that hold in every cluster.
#[derive(Default)]
pub(super) struct Limits {
    settings: KeyspaceSettings,
    /// Whether the keyspace must be created first.
    is_missing: bool,
    /// The value of `--ttl`.
    ttl: Option<Duration>,
}

impl Limits {
    pub(super) async fn fetch(args: &ImportArgs, keyspace: &str) -> Result<Self> {
        let known = args.connect.admin().await?.settings(true).await?;
        Ok(Self {
            settings: settings_of(&known, keyspace).unwrap_or_default(),
            is_missing: is_refused(&known, keyspace),
            ttl: args.ttl,
        })
    }

    /// Returns the cause for which a node would refuse a record whose values are all live.
    pub(super) fn check(&self, record: &Record, now_ms: u64) -> Result<(), String> {
        let keyspace = &record.keyspace;
        if self.is_missing {
            let create = command!("dynamokv keyspace create {}", keyspace);
            return Err(format!("the keyspace does not exist; run `{create}`"));
        }
        check_key(record).map_err(|error| error.to_string())?;

        let keeps_siblings = !self.settings.linearizable && !self.settings.last_writer;
        let is_element = element_of(&record.sort).is_some();
        if !keeps_siblings && (is_element || record.values.len() > 1) {
            return Err("the keyspace has no siblings, counters, sets or maps".to_owned());
        }

        for value in &record.values {
            self.check_size(value).map_err(|error| error.to_string())?;
            // An element may expire with its key.
            if !is_element {
                self.check_ttl(value, now_ms)?;
            }
        }
        Ok(())
    }

    fn check_size(&self, value: &RecordValue) -> Result<(), storage::Error> {
        let bytes = value.value.len();
        match self.settings.value_bytes_max.map(|limit| limit as usize) {
            Some(limit) if bytes > limit => Err(storage::Error::ValueLength { bytes, limit }),
            _ => Ok(()),
        }
    }

    fn check_ttl(&self, value: &RecordValue, now_ms: u64) -> Result<(), String> {
        // Zero means never, for an end as for a TTL.
        let left = |end_ms: u64| Duration::from_millis(end_ms.saturating_sub(now_ms));
        let ttl = value.expires_ms.map(left).or(self.ttl);

        match ttl.zip(self.settings.ttl_max_s) {
            Some((ttl, limit_s)) if ttl.is_zero() || ttl > Duration::from_secs(limit_s.get()) => {
                Err(format!(
                    "the value must expire within {limit_s} s, the keyspace's `ttl-max`"
                ))
            }
            _ => Ok(()),
        }
    }
}

fn check_key(record: &Record) -> Result<(), storage::Error> {
    let key = ObjectKey::new(&record.keyspace, record.key.clone())?;
    if !record.sort.is_empty() && element_of(&record.sort).is_none() {
        key.with_sort(record.sort.clone())?;
    }
    Ok(())
}
