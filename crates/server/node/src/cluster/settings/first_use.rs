//! Creates the keyspace of a numbered Redis database at the first write to it.
//!
//! That write proposes the keyspace as a linearizable one, and is itself refused as not applied:
//! its sender retries it. A node makes one such attempt at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv_api::{Failure, KeyspaceSettings, NodeId, Reason};
use dynamokv_coordinator::{Error, ErrorKind};
use dynamokv_redis::database_number;
use dynamokv_storage::Keyspace;
use tokio::time::Instant;

use super::Metadata;
use super::commands;
use super::error::CommandError;
use super::names::Name;
use super::participants::Participants;
use super::rules::Change;
use crate::base::Base;
use crate::base::keyspaces::Keyspaces;
use crate::base::relayed::reported;
use crate::cluster::catalog::reachable;

const CHANGE: &str = "create linearizable";
/// Longest wait for a creation: less than the time after which a gateway gives up an attempt.
const WAIT: Duration = Duration::from_millis(800);
/// Pause after an attempt that found keys. Each one searches all data, and stops the requests of
/// the keyspace meanwhile.
const PAUSE: Duration = Duration::from_secs(60);

/// The last failed creation of each keyspace that has keys. The lock is held during an attempt.
pub(super) type Attempts = tokio::sync::Mutex<BTreeMap<String, KeysFound>>;

/// An attempt that failed because the keyspace has keys.
pub(super) struct KeysFound {
    at: Instant,
    /// The incarnation of the keyspace that has those keys. A drop or a clear begins the next one,
    /// in which another attempt can succeed.
    incarnation: u64,
}

/// Returns the error for the keyspace of a Redis database that was used without being created, and
/// so has keys already.
pub(crate) fn has_keys(node: NodeId, keyspace: &str) -> Error {
    let message = format!(
        "keyspace: `{keyspace}` has keys with siblings, so it cannot become linearizable; drop it, or name another one in `redis-databases`"
    );
    let failure = Failure::new(ErrorKind::Invalid, Reason::KeyspaceKind, message);
    reported(node, failure)
}

/// Returns whether this is the keyspace of a database, and it is not created yet.
pub(crate) fn is_due(keyspaces: &Keyspaces, keyspace: &Keyspace) -> bool {
    database_number(keyspace.as_str()).is_some() && !keyspaces.is_created(keyspace.as_str())
}

/// Returns whether Redis clients may use a keyspace if it keeps siblings. The keyspace of a
/// database needs an explicit setting for that, so that a forgotten `--kind` does not cost
/// linearizability.
pub(crate) fn may_keep_siblings(keyspace: &str, settings: &KeyspaceSettings) -> bool {
    database_number(keyspace).is_none() || settings.allows_redis_siblings()
}

/// Returns whether a keyspace has the name of a database from 1 to 15, and was created by a release
/// in which that name meant nothing.
pub(crate) fn is_foreign(keyspaces: &Keyspaces, metadata: &Metadata, keyspace: &str) -> bool {
    // This release marks the keyspace of such a database by a further entry when it creates it.
    let is_missing = |mark: Name<'_>| metadata.catalog.entry(&mark.to_string()).value.is_none();
    keyspaces.is_created(keyspace) && Name::database(keyspace).is_some_and(is_missing)
}

/// Returns the members that are down, if no keyspace can be created without them.
pub(crate) fn blocked_by(base: &Base) -> Vec<NodeId> {
    let live = reachable(base);
    let missing = Participants::now(base).missing(|node| live.contains(&node));
    missing.awaited
}

/// Creates the keyspace, and returns the error for the write that needs it: usually that it must be
/// sent again.
pub(crate) async fn create(base: &Base, metadata: &Metadata, present: &Keyspace) -> Error {
    let keyspace = present.as_str();
    let Ok(mut refused) = metadata.first_use.try_lock() else {
        return Error::KeyspacePending;
    };

    let incarnation = || {
        let table = base.keyspaces.table();
        let defined = table.by_name.get(keyspace);
        defined.map_or(0, |defined| defined.keyspace.incarnation())
    };
    if refused
        .get(keyspace)
        .is_some_and(|found| found.at.elapsed() < PAUSE && found.incarnation == incarnation())
    {
        return has_keys(base.me, keyspace);
    }

    let failed = |cause| {
        let message = format!("the keyspace {keyspace} cannot be created now: {cause}");
        Error::unnamed(base.me, ErrorKind::NotApplied, message)
    };
    // A creation would stay pending until they return, and refuse even reads meanwhile.
    let down = blocked_by(base);
    if !down.is_empty() {
        let names = base.cluster.names(down);
        return failed(format!("too many members are down; start {names}"));
    }

    let name = KeyspaceSettings::name_of(keyspace);
    // The audit line comes first: the creation goes on even if this request is cancelled.
    tracing::info!(
        target: "dynamokv::audit",
        identity = "-",
        address = "-",
        request = "-",
        method = "first write of a Redis client",
        subject = name,
        change = CHANGE,
        outcome = "proposed",
        "request",
    );

    let change = Change {
        name: &name,
        value: Some(CHANGE),
    };
    match commands::change(base, metadata, &[change], WAIT).await {
        // Also after a success, this error makes the sender retry its write.
        Ok(_) => Error::KeyspacePending,
        Err(_) if base.keyspaces.is_created(keyspace) => Error::KeyspacePending,
        Err(CommandError::CreationWithdrawn { .. }) => {
            let found = KeysFound {
                at: Instant::now(),
                incarnation: incarnation(),
            };
            refused.insert(keyspace.to_owned(), found);
            has_keys(base.me, keyspace)
        }
        Err(CommandError::Other(error)) => failed(error.to_string()),
    }
}
