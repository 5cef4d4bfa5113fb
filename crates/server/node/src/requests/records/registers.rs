//! Reads, one by one, the *registers* (linearizable keys) of a backup for which the bulk scan has
//! not found equal copies on a majority of the owners (replicas).
//!
//! A majority decides each value. Where there is none and the caller accepts fewer owners, the
//! value is the latest that those have accepted, and its partition is reported as a *gap*.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dynamokv_coordinator::{AnswerKind, Config, Error, ErrorKind, GetRequest, Options, View};
use dynamokv_proto::gaps::Gap;
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::ObjectKey;

use super::TIMEOUT;
use crate::objects::Versioned;
use crate::registers::{requests, restore};
use crate::requests::data_path::DataPath;

/// What a backup gets of a register.
pub(super) enum Found {
    Decided(Versioned),
    /// The latest value of the owners that have answered. No majority has confirmed it.
    Unconfirmed(Versioned),
    /// No owner has answered.
    Missing,
    /// Its only copy is damaged.
    Damaged,
}

/// Reads the registers of one round of scans.
pub(super) struct RegisterReader<'a> {
    pub(super) core: &'a DataPath,
    pub(super) view: &'a View,
    pub(super) absent: &'a BTreeMap<NodeId, AnswerKind>,
    /// The partitions in which the scans have found no majority.
    pub(super) gaps: &'a BTreeMap<PartitionId, Gap>,
    /// Whether the caller has asked for fewer owners than a majority.
    pub(super) accepts_minority: bool,
    /// Whether a read has failed although the scans found a majority, as when the next ring of a
    /// membership change lacks one. The remaining keys then do not each wait for their timeout.
    pub(super) has_failed: AtomicBool,
}

impl RegisterReader<'_> {
    pub(super) fn partition_of(&self, key: &ObjectKey) -> PartitionId {
        self.view.current.partition_of(key.token())
    }

    pub(super) async fn read(&self, key: &ObjectKey) -> Result<Found, Error> {
        let registers = &self.core.registers;

        if !self.gaps.contains_key(&self.partition_of(key)) && !self.has_failed.load(Relaxed) {
            let get = |timeout: Duration| {
                let timeout_max = Config::default().timeout_max;
                let request = GetRequest {
                    key: key.clone(),
                    options: Options {
                        timeout: Some(timeout.min(timeout_max)),
                        ..Options::default()
                    },
                };
                requests::get(registers, request)
            };
            match registers.run_until_stalled(TIMEOUT, get).await {
                Ok(reply) => return Ok(Found::Decided(reply.content)),
                Err(error) if error.kind() == ErrorKind::Damaged => return Ok(Found::Damaged),
                Err(error) if self.goes_on_after(&error) => self.has_failed.store(true, Relaxed),
                Err(error) => return Err(error),
            }
        }

        let is_present = |node: &NodeId| !self.absent.contains_key(node);
        let latest = restore::latest_copy(registers, key, is_present, TIMEOUT).await;
        Ok(latest.map_or(Found::Missing, Found::Unconfirmed))
    }

    /// Returns whether the backup goes on without a majority after this error: the caller accepts
    /// that, and absent members may be the cause. After other errors, a retry gets more.
    fn goes_on_after(&self, error: &Error) -> bool {
        self.accepts_minority && !self.absent.is_empty() && error.kind() != ErrorKind::Overloaded
    }
}
