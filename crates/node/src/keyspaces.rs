//! The settings of keyspaces.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dynamokv_coordinator::{Error, PutRequest};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_storage::{Error as StorageError, Keyspace, State, keep_last_write};

/// The keyspaces that have settings of their own.
#[derive(Debug, Default)]
pub(crate) struct Keyspaces(ArcSwap<BTreeMap<String, KeyspaceSettings>>);

impl Keyspaces {
    pub(crate) fn apply(&self, keyspaces: BTreeMap<String, KeyspaceSettings>) {
        self.0.store(Arc::new(keyspaces));
    }

    pub(crate) fn has_linearizable(&self) -> bool {
        self.0.load().values().any(|settings| settings.linearizable)
    }

    /// As [`has_linearizable`](Self::has_linearizable), without those that are being created.
    pub(crate) fn serves_linearizable(&self) -> bool {
        let known = self.0.load();
        known
            .values()
            .any(|settings| settings.linearizable && !settings.pending)
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.0.load().values().any(|settings| settings.pending)
    }

    pub(crate) fn get(&self, keyspace: &Keyspace) -> KeyspaceSettings {
        let known = self.0.load();
        known.get(keyspace.as_str()).copied().unwrap_or_default()
    }
}

/// Checks that clients may use a keyspace with these settings.
///
/// # Errors
/// [`StorageError::KeyspaceDropped`] or [`Error::KeyspacePending`].
pub(crate) fn check(settings: &KeyspaceSettings, keyspace: &Keyspace) -> Result<(), Error> {
    if settings.pending {
        return Err(Error::KeyspacePending);
    }
    let dropped = settings
        .dropped
        .map(|number| StorageError::KeyspaceDropped {
            keyspace: keyspace.clone(),
            number,
        });
    dropped.map_or(Ok(()), |dropped| Err(dropped.into()))
}

/// Gives a value the ttl of its keyspace, unless it has its own.
///
/// # Errors
/// As for [`check_ttl`].
pub(crate) fn complete_ttl(
    settings: &KeyspaceSettings,
    request: &mut PutRequest,
) -> Result<(), Error> {
    if request.value.is_some() {
        let ttl_s = settings.ttl_s.or(settings.ttl_max_s.map(NonZeroU64::get));
        request.options.ttl = request.options.ttl.or(ttl_s.map(Duration::from_secs));
    }
    check_ttl(settings, request)
}

/// Checks that a value expires as soon as its keyspace requires.
///
/// # Errors
/// [`Error::TtlTooLong`]
pub(crate) fn check_ttl(settings: &KeyspaceSettings, request: &PutRequest) -> Result<(), Error> {
    let Some(limit_s) = settings.ttl_max_s.map(NonZeroU64::get) else {
        return Ok(());
    };
    let is_allowed = |ttl: Duration| !ttl.is_zero() && ttl <= Duration::from_secs(limit_s);
    if request.value.is_none() || request.options.ttl.is_some_and(is_allowed) {
        return Ok(());
    }
    Err(Error::TtlTooLong { limit_s })
}

/// Returns the state as readers of the keyspace get it.
pub(crate) fn resolve(settings: &KeyspaceSettings, state: State) -> State {
    if settings.last_writer {
        keep_last_write(state)
    } else {
        state
    }
}
