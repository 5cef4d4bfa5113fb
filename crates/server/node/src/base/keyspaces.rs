//! The table in which requests look up the settings and the incarnation of a keyspace.
//!
//! An *incarnation* is one numbered life of a keyspace: a drop or a clear begins the next one, and
//! the data of the earlier one is deleted in the background. *Late keys* are keys that only absent
//! members had when the keyspace was created. They are kept in the previous incarnation.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dynamokv_api::KeyspaceSettings;
use dynamokv_api::databases::database_number;
use dynamokv_coordinator::quorum::zones::ZoneQuorum;
use dynamokv_coordinator::zone_quorums::ZoneQuorums;
use dynamokv_coordinator::{Error, PutRequest, WriteOptions};
use dynamokv_storage::{DEFAULT_KEYSPACE, Error as StorageError, Keyspace, State, keep_last_write};
use dynamokv_vclock::CausalContext;
use foldhash::fast::FixedState;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A map whose keys operators choose, so its hash needs no random seed.
pub(crate) type Map<K, V> = HashMap<K, V, FixedState>;

/// The keyspaces that were created, dropped or cleared. A look-up takes no lock.
#[derive(Debug, Default)]
pub(crate) struct Keyspaces {
    table: ArcSwap<Table>,
    /// The names that have data on this node, but were not created.
    pub(crate) unknown: Mutex<BTreeSet<Keyspace>>,
    /// Wakes the worker that creates them.
    pub(crate) adopt_now: Notify,
    /// Wakes the worker that builds the key index.
    pub(crate) index_now: Notify,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Table {
    pub(crate) by_name: Map<Arc<str>, Arc<Defined>>,
    /// Whether this node has learned the keyspaces of its cluster.
    pub(crate) is_known: bool,
    /// Whether keyspaces that were not created are refused.
    pub(crate) requires_creation: bool,
    /// Whether the cluster has created the keyspaces that earlier releases used without creating
    /// them, or has never had any. See `cluster::migration::keyspaces`.
    pub(crate) is_adopted: bool,
    /// This and the flags below summarize `by_name`, so that requests need not search it.
    has_linearizable: bool,
    serves_linearizable: bool,
    has_pending: bool,
    has_zone_quorums: bool,
}

/// What the cluster has decided about a name.
#[derive(Debug, Clone)]
pub(crate) struct Defined {
    /// The present incarnation.
    pub(crate) keyspace: Keyspace,
    /// `None` if it was dropped, or never created.
    pub(crate) settings: Option<KeyspaceSettings>,
    /// Whether the write quorum is `local`, or once was. A site that is cut off goes on with it.
    pub(crate) has_local_writes: bool,
    /// The version of its entry in the catalog.
    pub(crate) version: u64,
    /// Whether the keyspace has opened without some members, and keeps the incarnation before for
    /// the keys that only they had. Those are replicated like any others, but hidden from clients.
    pub(crate) keeps_late_keys: bool,
}

impl Defined {
    /// Returns the number of the first incarnation that has not ended.
    pub(crate) fn first_kept(&self) -> u64 {
        let present = self.keyspace.incarnation();
        present.saturating_sub(self.keeps_late_keys.into())
    }

    /// Returns the incarnation that has the late keys.
    pub(crate) fn late(&self) -> Option<Keyspace> {
        self.keeps_late_keys
            .then(|| self.keyspace.in_incarnation(self.first_kept()))
    }
}

impl Table {
    /// The present incarnations of the keyspaces that were created, in no order.
    pub(crate) fn created(&self) -> impl Iterator<Item = (&Keyspace, &KeyspaceSettings)> {
        let defined = self.by_name.values();
        defined.filter_map(|defined| Some((&defined.keyspace, defined.settings.as_ref()?)))
    }

    /// The incarnations that are kept for late keys, in no order.
    pub(crate) fn late(&self) -> impl Iterator<Item = Keyspace> {
        self.by_name.values().filter_map(|defined| defined.late())
    }

    /// Returns the settings of a name; the defaults if it is not created.
    fn settings(&self, name: &str) -> KeyspaceSettings {
        let defined = self.by_name.get(name);
        defined.and_then(|it| it.settings).unwrap_or_default()
    }

    /// Returns whether the data of this incarnation is to be deleted.
    pub(crate) fn has_ended(&self, keyspace: &Keyspace) -> bool {
        let defined = self.by_name.get(keyspace.as_str());
        defined.is_some_and(|defined| keyspace.incarnation() < defined.first_kept())
    }
}

impl Keyspaces {
    /// Changes a copy of the table, and publishes it. O(keyspaces); calls must not overlap.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Table)) {
        let mut table = Table::clone(&self.table.load());
        change(&mut table);

        let any = |has: fn(&KeyspaceSettings) -> bool| table.created().any(|(_, it)| has(it));
        [
            table.has_linearizable,
            table.serves_linearizable,
            table.has_pending,
            table.has_zone_quorums,
        ] = [
            any(|it| it.linearizable),
            any(|it| it.linearizable && !it.pending),
            any(|it| it.pending),
            any(|it| it.read_zones().or(it.write_zones()).is_some()),
        ];
        self.table.store(Arc::new(table));
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        self.table.load_full()
    }

    pub(crate) fn is_known(&self) -> bool {
        self.table.load().is_known
    }

    pub(crate) fn is_created(&self, name: &str) -> bool {
        let table = self.table.load();
        let defined = table.by_name.get(name);
        defined.is_some_and(|defined| defined.settings.is_some())
    }

    /// Returns whether a keyspace has to be created, and is not.
    pub(crate) fn is_unknown(&self, name: &str) -> bool {
        name != DEFAULT_KEYSPACE && !self.is_created(name)
    }

    /// Returns whether clients can write to a name without creating it.
    pub(crate) fn is_usable_uncreated(&self, name: &str) -> bool {
        name == DEFAULT_KEYSPACE || !self.table.load().is_adopted
    }

    /// Notes that this node has data of a keyspace, so that it is created if it is unknown.
    pub(crate) fn note_data(&self, keyspace: &Keyspace) {
        if self.is_unknown(keyspace.as_str()) && self.unknown.lock().insert(keyspace.clone()) {
            self.adopt_now.notify_one();
        }
    }

    pub(crate) fn has_linearizable(&self) -> bool {
        self.table.load().has_linearizable
    }

    /// As [`has_linearizable`](Self::has_linearizable), without those that are being created.
    pub(crate) fn serves_linearizable(&self) -> bool {
        self.table.load().serves_linearizable
    }

    /// Returns whether a keyspace is *pending*: it refuses requests until the members have checked
    /// that it is empty.
    pub(crate) fn has_pending(&self) -> bool {
        self.table.load().has_pending
    }

    /// Returns the settings for a request of a client, and the present incarnation if it is not the
    /// first. The keyspace of a Redis database counts as empty until a Redis client creates it.
    /// Until then, only a *plain* write is refused here: one of a value, not by a Redis command.
    ///
    /// # Errors
    /// Why clients may not use the keyspace now.
    pub(crate) fn admit(
        &self,
        named: &Keyspace,
        is_plain_write: bool,
    ) -> Result<(KeyspaceSettings, Option<Keyspace>), Error> {
        let table = self.table.load();
        let defined = table.by_name.get(named.as_str());
        let later = defined
            .map(|defined| &defined.keyspace)
            .filter(|now| now.incarnation() > 0);
        let Some(settings) = defined
            .and_then(|defined| defined.settings)
            .filter(|_| table.is_known)
        else {
            // The name was not created, or this node does not know the keyspaces yet.
            let name = named.as_str();
            let exists =
                name == DEFAULT_KEYSPACE || !is_plain_write && database_number(name).is_some();
            return match (table.is_known, table.requires_creation) {
                (false, _) => Err(Error::NoCatalog),
                (_, true) if !exists => Err(Error::KeyspaceUnknown),
                _ => Ok((KeyspaceSettings::default(), later.cloned())),
            };
        };
        match (settings.pending, settings.dropped) {
            (true, _) => Err(Error::KeyspacePending),
            (_, Some(number)) => {
                let keyspace = named.clone();
                Err(StorageError::KeyspaceDropped { keyspace, number }.into())
            }
            _ => Ok((settings, later.cloned())),
        }
    }

    /// Returns the present incarnation of a keyspace.
    pub(crate) fn present(&self, keyspace: &Keyspace) -> Keyspace {
        let table = self.table.load();
        let defined = table.by_name.get(keyspace.as_str());
        defined.map_or_else(
            || keyspace.in_incarnation(0),
            |defined| defined.keyspace.clone(),
        )
    }

    /// Compares an incarnation with the present one, and returns its settings. Any other one has
    /// the defaults.
    pub(crate) fn find(&self, keyspace: &Keyspace) -> (Ordering, KeyspaceSettings) {
        let table = self.table.load();
        let defined = table.by_name.get(keyspace.as_str());
        let present = defined.map_or(0, |defined| defined.keyspace.incarnation());
        let age = keyspace.incarnation().cmp(&present);
        let settings = defined
            .and_then(|defined| defined.settings)
            .filter(|_| age.is_eq());
        (age, settings.unwrap_or_default())
    }

    pub(crate) fn get(&self, keyspace: &Keyspace) -> KeyspaceSettings {
        self.find(keyspace).1
    }

    /// Returns the settings of a name, in any incarnation; the defaults if it is not created.
    pub(crate) fn by_name(&self, name: &str) -> KeyspaceSettings {
        self.table.load().settings(name)
    }

    /// Returns whether R of a keyspace is `local`: a majority of the replicas in this node's zone.
    pub(crate) fn reads_locally(&self, keyspace: &Keyspace) -> bool {
        self.of_reads(keyspace.as_str()) == Some(ZoneQuorum::Local)
    }

    /// Returns whether R or W of any keyspace is `local`. O(keyspaces).
    pub(crate) fn has_local(&self) -> bool {
        let table = self.table.load();
        table.created().any(|(_, it)| it.has_local_quorum())
    }

    /// See [`Table::has_ended`].
    pub(crate) fn has_ended(&self, keyspace: &Keyspace) -> bool {
        self.table.load().has_ended(keyspace)
    }

    /// Returns whether clients use a later incarnation: this one has ended, or has late keys.
    pub(crate) fn is_superseded(&self, keyspace: &Keyspace) -> bool {
        self.find(keyspace).0.is_lt()
    }
}

// Every request asks, and most clusters have no such quorum, so those are spared the look-up.
impl ZoneQuorums for Keyspaces {
    fn of_reads(&self, keyspace: &str) -> Option<ZoneQuorum> {
        let table = self.table.load();
        table
            .has_zone_quorums
            .then(|| table.settings(keyspace).read_zones())?
    }

    fn of_writes(&self, keyspace: &str) -> Option<ZoneQuorum> {
        let table = self.table.load();
        table
            .has_zone_quorums
            .then(|| table.settings(keyspace).write_zones())?
    }
}

/// Why a replica refuses a key of another incarnation.
pub(crate) const OTHER_INCARNATION: &str =
    "the keyspace was created, dropped or cleared, and not all members know it yet";

/// Gives a value the ttl of its keyspace, unless it has its own.
///
/// # Errors
/// As for [`check_ttl`].
pub(crate) fn complete_ttl(
    settings: &KeyspaceSettings,
    request: &mut PutRequest,
) -> Result<(), Error> {
    if request.value.is_some() {
        request.options.ttl = ttl_or_default(settings, request.options.ttl);
    }
    check_ttl(settings, request)
}

/// Returns the ttl of a write, or else that of its keyspace.
pub(crate) fn ttl_or_default(
    settings: &KeyspaceSettings,
    ttl: Option<Duration>,
) -> Option<Duration> {
    let ttl_s = settings.ttl_s.or(settings.ttl_max_s.map(NonZeroU64::get));
    ttl.or(ttl_s.map(Duration::from_secs))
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

/// Returns the write options of a delete of just the values that `context` covers. Where the last
/// writer wins, the delete gets the time of the latest of them, and not the present time. So its
/// tombstone hides no value that these did not hide.
pub(crate) fn in_place(state: &State, context: &CausalContext) -> WriteOptions {
    let mut write_options = WriteOptions::default();
    // Only writes under last-writer-wins have a cut: the time before which they remove all values.
    if state.context().cut().is_some() {
        let gone = state.values().filter(|(dot, _)| context.covers(dot));
        write_options.time = gone.map(|(_, value)| value.time).max();
    }
    write_options
}
