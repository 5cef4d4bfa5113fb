//! The keyspace of Redis clients that choose none. Their first write creates it.

use std::time::Duration;

use dynamokv_coordinator::{Error, ErrorKind, Membership};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_redis::DEFAULT_KEYSPACE;
use dynamokv_rpc::AdminError;
use dynamokv_storage::Keyspace;
use tokio::time::Instant;

use super::{Features, orders};
use crate::base::Base;
use crate::keyspaces::Keyspaces;
use crate::transport::Transport;

const CHANGE: &str = "create linearizable";
/// Less than the time after which a gateway gives up an attempt.
const WAIT: Duration = Duration::from_millis(800);
/// Each attempt searches all data, and stops the requests of the keyspace meanwhile.
const PAUSE: Duration = Duration::from_secs(60);

/// Held during an attempt. It has the last one that found keys: its time, and their incarnation.
pub(super) type Attempts = tokio::sync::Mutex<Option<(Instant, u64)>>;

/// The error for a keyspace of that name which was used without being created.
pub(crate) const HAS_KEYS: Error = Error::Malformed {
    field: "keyspace",
    rule: "`redis` has keys with siblings, so it cannot become linearizable; drop it, or name another one in `redis-databases`",
};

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
    let incarnation = || {
        let table = base.keyspaces.table();
        let defined = table.by_name.get(DEFAULT_KEYSPACE);
        defined.map_or(0, |defined| defined.keyspace.incarnation())
    };
    if refused.is_some_and(|(at, of)| at.elapsed() < PAUSE && of == incarnation()) {
        return HAS_KEYS;
    }
    let failed = |cause| Error::Relayed {
        node: base.me,
        kind: ErrorKind::NotApplied,
        message: format!("the keyspace {DEFAULT_KEYSPACE} cannot be created now: {cause}"),
    };
    // While it waited for a member, the keyspace would refuse reads too.
    let view = base.cluster.view();
    let mut members = view.current.members().iter().map(|member| member.id);
    if let Some(down) = members.find(|id| *id != base.me && !view.live.contains(id)) {
        return failed(format!("that needs all members, and {down} is down"));
    }
    let name = KeyspaceSettings::name_of(DEFAULT_KEYSPACE);
    // Before the order, which may outlast this request.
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
    match orders::change(base, features, &[(&name, Some(CHANGE))], WAIT).await {
        Ok(_) => Error::KeyspacePending,
        Err(_) if is_created(&base.keyspaces) => Error::KeyspacePending,
        Err(AdminError::Precondition(reason)) if reason.contains(orders::HAS_KEYS) => {
            *refused = Some((Instant::now(), incarnation()));
            HAS_KEYS
        }
        Err(error) => failed(error.to_string()),
    }
}
