//! Foresees which stored data a change of keyspace settings would *strand*: the data stays, but
//! clients cannot use it as before.
//!
//! Each [`Obstacle`] mirrors a rule that requests follow. A command strands the data for which
//! one holds after its [dry run](super::dry_run), and did not hold before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamokv_api::KeyspaceSettings;

use super::Metadata;
use super::dry_run::DryRun;
use super::first_use::may_keep_siblings;
use super::keyspace_entry::settings_in;
use super::names::Name;
use super::rules::Change;
use crate::base::Base;
use crate::base::keyspaces::Table;
use crate::local::admin_error::AdminError;

/// A setting that keeps clients from some data of a keyspace.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Obstacle {
    /// The keyspace has a TTL, which refuses additions to counters and to the numbers in maps.
    Ttl,
    /// The keyspace has no TTL for CRDTs, so writes no longer extend an expiry that it gave them.
    NoCrdtTtl,
    /// Redis clients cannot use the counters, sets and maps in the keyspace of their database.
    NoRedis,
}

impl Obstacle {
    const ALL: [Self; 3] = [Self::Ttl, Self::NoCrdtTtl, Self::NoRedis];

    fn holds(self, name: &str, settings: KeyspaceSettings) -> bool {
        match self {
            Self::Ttl => settings.ttl_s.is_some(),
            Self::NoCrdtTtl => settings.crdt_ttl_s.is_none(),
            Self::NoRedis => !may_keep_siblings(name, &settings),
        }
    }

    /// Tells an operator what happens to the data of a keyspace, and what to do.
    pub(crate) fn effect(self) -> &'static str {
        match self {
            Self::Ttl => {
                "has counters or maps with numbers, and --ttl refuses every addition to them; use \
                 --crdt-ttl to let whole counters, sets and maps expire"
            }
            Self::NoCrdtTtl => {
                "has counters, sets or maps, which keep their expiry without --crdt-ttl, while writes \
                 no longer extend it; set a long --crdt-ttl instead, or persist each key afterwards"
            }
            Self::NoRedis => {
                "has data that Redis clients can use only with --redis-siblings, \
                 --non-exclusive-nx or a quorum by name; keep one of these"
            }
        }
    }
}

/// The settings before and after a command.
pub(crate) struct Forecast {
    table: Arc<Table>,
    /// The new settings of the keyspaces that the command names.
    changed: BTreeMap<String, Option<KeyspaceSettings>>,
    /// The keyspaces that it empties, or that open only if they are empty.
    emptied: BTreeSet<String>,
}

impl Forecast {
    /// Returns `None` if the command can strand nothing, whatever is stored.
    pub(crate) fn of(
        base: &Base,
        metadata: &Metadata,
        changes: &[Change<'_>],
    ) -> Result<Option<Self>, AdminError> {
        metadata.require_catalog(base)?;

        let mut forecast = Self {
            table: base.keyspaces.table(),
            changed: BTreeMap::new(),
            emptied: BTreeSet::new(),
        };

        for (name, entry) in DryRun::of(base, metadata, changes)?.entries {
            let Name::Keyspace(keyspace) = Name::of(&name) else {
                continue;
            };

            let settings = settings_in(&entry).filter(|of| of.dropped.is_none());
            // A *pending* keyspace is being created, and opens only if it is empty. The rank of an
            // entry grows when its keyspace is dropped, cleared or replaced.
            let is_pending = settings.is_some_and(|settings| settings.pending);
            if is_pending || entry.rank != metadata.catalog.entry(&name).rank {
                forecast.emptied.insert(keyspace.to_owned());
            }
            forecast.changed.insert(keyspace.to_owned(), settings);
        }

        let is_at_risk = |name: &String| !forecast.obstacles(name).is_empty();
        let can_strand = forecast.changed.keys().any(is_at_risk);
        Ok(can_strand.then_some(forecast))
    }

    /// Returns the obstacles that the command brings to a keyspace.
    pub(crate) fn obstacles(&self, name: &str) -> Vec<Obstacle> {
        if self.emptied.contains(name) {
            return Vec::new();
        }

        let before = self.table.by_name.get(name).and_then(|of| of.settings);
        let after = self.changed.get(name).copied().unwrap_or(before);
        let is_new = |obstacle: &Obstacle| {
            obstacle.holds(name, after.unwrap_or_default())
                && !obstacle.holds(name, before.unwrap_or_default())
        };
        Obstacle::ALL.into_iter().filter(is_new).collect()
    }
}
