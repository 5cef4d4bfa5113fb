//! The trait through which backups and restores reach a cluster and report to the operator.
//!
//! A *claim* is a text that the cluster stores for a keyspace while it is being restored (see
//! `restore::claim`). The *incarnation* of a keyspace counts how often it was dropped or cleared.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use dynamokv_proto::pb::{ReadRecordsRequest, ReadRecordsResponse, Record};
use serde::{Deserialize, Serialize};

use crate::{Catalog, Error};

/// A connection to a cluster. Each method retries what may succeed later, before it fails.
pub trait Cluster {
    /// Why a call, or the backup or restore itself, has failed.
    type Error: From<Error> + Display;

    /// Describes the cluster as it is now, without the records of its access tokens.
    fn describe(&self) -> impl Future<Output = Result<Description, Self::Error>>;

    /// Returns the records of the access tokens.
    fn tokens(&self) -> impl Future<Output = Result<Vec<String>, Self::Error>>;

    /// Returns a page of records. `near` is a position on the ring near the start of the page, by
    /// which a replica can be chosen.
    fn read(
        &self,
        request: &ReadRecordsRequest,
        near: u64,
    ) -> impl Future<Output = Result<ReadRecordsResponse, Self::Error>>;

    /// Creates a keyspace, and waits until it is open. With `replaces`, the keys that its name has
    /// become late keys.
    fn create_keyspace(
        &self,
        name: &str,
        settings: &str,
        replaces: bool,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Changes a setting of the cluster.
    fn set(&self, name: &str, value: &str) -> impl Future<Output = Result<(), Self::Error>>;

    /// Adds the records of access tokens.
    fn add_tokens(&self, tokens: &[String]) -> impl Future<Output = Result<(), Self::Error>>;

    /// Makes the versions of new linearizable keys greater than `floor`.
    fn raise_versions(&self, floor: u64) -> impl Future<Output = Result<(), Self::Error>>;

    /// Returns the claim on the present incarnation of a keyspace. It is empty if there is none.
    fn claim(&self, keyspace: &str) -> impl Future<Output = Result<String, Self::Error>>;

    /// Replaces the claim on a keyspace, and records the event. The empty text ends the restore.
    fn set_claim(
        &self,
        keyspace: &str,
        text: &str,
        event: &str,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Begins to write a record. The cluster must refuse it once the claim that this connection has set
    /// for its keyspace is gone.
    fn write(
        &mut self,
        mode: Mode,
        record: Record,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Waits for all writes. Returns what has become of all records so far.
    fn flush(&mut self) -> impl Future<Output = Result<Account, Self::Error>>;

    /// Returns the time of the cluster, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Sleeps for this time.
    fn pause(&self, time: Duration) -> impl Future<Output = ()>;

    /// Shows a line to the operator.
    fn tell(&self, line: &str);

    /// Shows the operator a key that cannot be restored, because its file is damaged.
    fn tell_lost(&self, record: &Record);

    /// Shows that further records are done, and which share of the work that makes.
    fn advance(&self, doing: &'static str, records: usize, share: f64);
}

/// A cluster at one moment.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Description {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// The number of copies of each key.
    pub replicas: u32,
    /// For how long it remembers a delete, unless the key is linearizable.
    pub tombstone_grace: Duration,
    /// Its open keyspaces, and the settings that are set.
    pub catalog: Catalog,
    /// The keyspaces with an unfinished restore.
    pub restoring: BTreeSet<String>,
}

/// What a restore does with the records that a keyspace already has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Mode {
    /// The keyspace has no records yet.
    #[default]
    Fill,
    /// The keyspace has a part of the backup, and what clients have done since. That stays.
    ContinuedFill,
    /// Writes and deletes from after the backup stay.
    Merge,
    /// The values of the backup are new writes.
    Overwrite,
    /// As `Overwrite`, but a linearizable key keeps a value that has an expiry.
    OverwriteKeepingLeases,
}

impl Mode {
    pub(crate) fn overwrites(self) -> bool {
        matches!(self, Self::Overwrite | Self::OverwriteKeepingLeases)
    }

    /// Returns `fill`, `merge` or `overwrite`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Fill | Self::ContinuedFill => "fill",
            Self::Merge => "merge",
            Self::Overwrite | Self::OverwriteKeepingLeases => "overwrite",
        }
    }
}

/// The number of restored records with each outcome. Each record is in exactly one count, apart
/// from `replaced` and `outdated`, which are parts of other counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Account {
    /// The key has the values now.
    pub written: u64,
    /// Those of the written ones that have replaced other values.
    pub replaced: u64,
    /// The key had the values already.
    pub present: u64,
    /// The key keeps a later write or delete, as the mode demands.
    pub kept: u64,
    /// Those of the kept ones whose key has the value of an earlier backup, and keeps it only
    /// because it has a TTL.
    #[doc(hidden)]
    pub outdated: u64,
    /// The record is a delete, or has expired.
    pub expired: u64,
    /// The cluster has refused the record.
    pub rejected: u64,
}

impl Account {
    /// Returns the number of records.
    pub fn total(&self) -> u64 {
        self.written + self.present + self.kept + self.expired + self.rejected
    }
}
