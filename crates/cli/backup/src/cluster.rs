//! The trait through which backups and restores reach a cluster and report to the operator.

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

    /// Returns what the cluster has now, without the records of its tokens.
    fn describe(&self) -> impl Future<Output = Result<Description, Self::Error>>;

    /// Returns the records of the tokens.
    fn tokens(&self) -> impl Future<Output = Result<Vec<String>, Self::Error>>;

    /// Returns a page of records, which begins near this token.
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

    /// Adds the records of tokens.
    fn add_tokens(&self, tokens: &[String]) -> impl Future<Output = Result<(), Self::Error>>;

    /// Makes the versions of new linearizable keys greater than `floor`.
    fn raise_versions(&self, floor: u64) -> impl Future<Output = Result<(), Self::Error>>;

    /// Returns the text that a restore has left with the present incarnation of a keyspace.
    fn claim(&self, keyspace: &str) -> impl Future<Output = Result<String, Self::Error>>;

    /// Replaces that text, and records the event. The empty text ends the restore.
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

    /// Lets time pass.
    fn pause(&self, time: Duration) -> impl Future<Output = ()>;

    /// Shows a line to the operator.
    fn tell(&self, line: &str);

    /// Names a key that a damaged file has cost.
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

/// How the records of a backup meet those of a keyspace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Mode {
    /// The keyspace has none.
    #[default]
    Fill,
    /// The keyspace has a part of the backup, and what clients have done since. That stays.
    ContinuedFill,
    /// Later writes and deletes stay.
    Merge,
    /// The values of the backup are new writes.
    Overwrite,
    /// Likewise, but a linearizable key keeps a value that has an expiry.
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

/// What has become of records. Each is in one count, apart from `replaced` and `outdated`.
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
