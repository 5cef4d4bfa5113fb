//! The keyspace of Redis clients that choose none. Their first write creates it.

use std::time::Duration;

use dynamokv_coordinator::{Error, ErrorKind};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_redis::DEFAULT_KEYSPACE;
use dynamokv_rpc::AdminError;
use dynamokv_storage::Keyspace;
use tokio::time::Instant;

use super::{Features, orders};
use crate::base::Base;
use crate::keyspaces::Keyspaces;
use crate::transport::Transport;

/// Less than the time after which a gateway gives up an attempt.
const WAIT: Duration = Duration::from_millis(800);
/// Each attempt searches all data, and stops the requests of the keyspace meanwhile.
const PAUSE: Duration = Duration::from_secs(60);

/// Held during an attempt. It has the time of the last one that found keys.
pub(super) type Attempts = tokio::sync::Mutex<Option<Instant>>;

/// Returns whether this is that keyspace, and it is not created yet.
pub(crate) fn is_due(keyspaces: &Keyspaces, keyspace: &Keyspace) -> bool {
    keyspace.as_str() == DEFAULT_KEYSPACE && !is_created(keyspaces)
}

fn is_created(keyspaces: &Keyspaces) -> bool {
    let table = keyspaces.table();
    let defined = table.by_name.get(DEFAULT_KEYSPACE);
    defined.is_some_and(|defined| defined.settings.is_some())
}

/// Orders the keyspace, and returns the error for the write that needs it: usually that it must be
/// sent again.
pub(crate) async fn create<T: Transport>(base: &Base<T>, features: &Features) -> Error {
    let Ok(mut refused) = features.first_use.try_lock() else {
        return Error::KeyspacePending;
    };
    if refused.is_none_or(|at| at.elapsed() >= PAUSE) {
        let name = KeyspaceSettings::name_of(DEFAULT_KEYSPACE);
        let change = [(name.as_str(), Some("create linearizable"))];
        match orders::change(base, features, &change, WAIT).await {
            Ok(_) => return Error::KeyspacePending,
            Err(_) if is_created(&base.keyspaces) => return Error::KeyspacePending,
            Err(AdminError::Precondition(reason)) if reason.contains(orders::HAS_KEYS) => {
                *refused = Some(Instant::now());
            }
            Err(error) => {
                return Error::Relayed {
                    node: base.me,
                    kind: ErrorKind::NotApplied,
                    message: format!("creating the keyspace {DEFAULT_KEYSPACE} failed: {error}"),
                };
            }
        }
    }
    Error::Malformed {
        field: "keyspace",
        rule: "`redis` has keys with siblings, so it cannot become linearizable; drop it, or name another one in `redis-databases`",
    }
}
