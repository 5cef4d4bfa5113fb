//! Applies the settings of keyspaces to the requests of clients.

use std::collections::BTreeMap;
use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use dynamokv_coordinator::{Error, GetRequest, Options, PutRequest, QuorumMode};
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

/// Completes a write by the settings of its keyspace.
///
/// # Errors
/// As for [`check`] and [`check_ttl`], or [`StorageError::ValueLength`] if the value is too large for
/// the keyspace.
pub(crate) fn complete_write(
    settings: &KeyspaceSettings,
    request: &mut PutRequest,
) -> Result<(), Error> {
    check(settings, request.key.keyspace())?;
    let bytes = request.value.as_ref().map_or(0, Bytes::len);
    let limit = settings.value_bytes_max.map(|limit| limit as usize);
    if let Some(limit) = limit.filter(|limit| bytes > *limit) {
        return Err(StorageError::ValueLength { bytes, limit }.into());
    }
    complete(&mut request.options, settings.write_quorum, settings.strict);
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

/// Completes a read by the settings of its keyspace.
///
/// # Errors
/// [`StorageError::KeyspaceDropped`]
pub(crate) fn complete_read(
    settings: &KeyspaceSettings,
    request: &mut GetRequest,
) -> Result<(), Error> {
    check(settings, request.key.keyspace())?;
    request.options = read_options(settings, request.options);
    Ok(())
}

/// Completes the options of a read by the settings of its keyspace.
pub(crate) fn read_options(settings: &KeyspaceSettings, mut options: Options) -> Options {
    complete(&mut options, settings.read_quorum, settings.strict);
    options
}

/// Returns the state as readers of the keyspace get it.
pub(crate) fn resolve(settings: &KeyspaceSettings, state: State) -> State {
    if settings.last_writer {
        keep_last_write(state)
    } else {
        state
    }
}

fn complete(options: &mut Options, quorum: Option<NonZeroU32>, strict: bool) {
    let quorum = quorum.map(|quorum| quorum.get() as usize);
    options.quorum = options.quorum.or(quorum);
    if strict {
        options.mode = QuorumMode::Strict;
    }
}
