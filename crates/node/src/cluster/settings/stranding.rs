//! Foresees which stored data a command would strand: it stays, but clients cannot use it.
//!
//! Each [`Obstacle`] mirrors a rule that requests follow. A command strands the data for which
//! one holds after its [dry run](super::dry_run), and did not hold before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamokv_api::KeyspaceSettings;
use dynamokv_gossip::ClusterSettings;
use dynamokv_rpc::AdminError;
use dynamokv_storage::DEFAULT_KEYSPACE;

use super::Metadata;
use super::dry_run::DryRun;
use super::first_use::may_keep_siblings;
use super::keyspace_entry::settings_in;
use super::names::{Name, ON};
use super::rules::Change;
use crate::base::Base;
use crate::base::keyspaces::Table;

/// A setting that keeps clients from some data of a keyspace.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Obstacle {
    /// Concerns all keys.
    NotCreated,
    /// Concerns counters, sets and maps.
    LastWriter,
    /// Concerns siblings, where the last writer wins.
    OneValue,
    /// Concerns counters, and the numbers in maps.
    Ttl,
    /// Concerns counters, sets and maps that have their expiry from the keyspace.
    NoCrdtTtl,
    /// Concerns counters, sets and maps in the keyspace of a Redis database.
    NoRedis,
}

impl Obstacle {
    const ALL: [Self; 6] = [
        Self::NotCreated,
        Self::LastWriter,
        Self::OneValue,
        Self::Ttl,
        Self::NoCrdtTtl,
        Self::NoRedis,
    ];

    /// `created` has the settings of the keyspace, if it is created.
    fn holds(self, requires_creation: bool, name: &str, created: Option<KeyspaceSettings>) -> bool {
        let settings = created.unwrap_or_default();
        match self {
            Self::NotCreated => requires_creation && created.is_none() && name != DEFAULT_KEYSPACE,
            Self::LastWriter | Self::OneValue => settings.last_writer,
            Self::Ttl => settings.ttl_s.is_some(),
            Self::NoCrdtTtl => settings.crdt_ttl_s.is_none(),
            Self::NoRedis => !may_keep_siblings(name, &settings),
        }
    }

    /// Tells an operator what happens to the data of a keyspace, and what to do.
    pub(crate) fn effect(self) -> &'static str {
        match self {
            Self::NotCreated => {
                "has keys, which `require-keyspaces` makes unreadable unless the keyspace is \
                 created; run `dynamokv keyspace create` for it"
            }
            Self::LastWriter => {
                "has counters, sets or maps, which cannot be read or written with \
                 --kind last-writer; use a separate keyspace for last-writer values"
            }
            Self::OneValue => {
                "has keys with siblings; with --kind last-writer, reads return only the latest, \
                 and the next write deletes the others; merge them first"
            }
            Self::Ttl => {
                "has counters or maps with numbers, and --ttl refuses every addition to them; use \
                 --crdt-ttl to let whole counters, sets and maps expire"
            }
            Self::NoCrdtTtl => {
                "has counters, sets or maps, which keep their expiry without --crdt-ttl, while writes \
                 no longer extend it; set a long --crdt-ttl instead, or persist each key afterwards"
            }
            Self::NoRedis => {
                "has data that Redis clients can use only with a quorum by name or \
                 --non-exclusive-nx; keep one of these"
            }
        }
    }
}

/// The settings before and after a command.
pub(crate) struct Forecast {
    table: Arc<Table>,
    /// Whether keyspaces that were not created are refused after it.
    requires_creation: bool,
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

        let table = base.keyspaces.table();
        let mut forecast = Self {
            requires_creation: table.requires_creation,
            table,
            changed: BTreeMap::new(),
            emptied: BTreeSet::new(),
        };

        for (name, entry) in DryRun::of(base, metadata, changes)?.entries {
            match Name::of(&name) {
                Name::Keyspace(keyspace) => {
                    let settings = settings_in(&entry).filter(|of| of.dropped.is_none());
                    let is_pending = settings.is_some_and(|settings| settings.pending);
                    if is_pending || entry.rank != metadata.catalog.entry(&name).rank {
                        forecast.emptied.insert(keyspace.to_owned());
                    }

                    forecast.changed.insert(keyspace.to_owned(), settings);
                }
                Name::Setting(ClusterSettings::REQUIRE_KEYSPACES) => {
                    forecast.requires_creation = entry.value.as_deref() == Some(ON);
                }
                _ => {}
            }
        }

        // The empty name stands for all keyspaces that were not created.
        let is_at_risk = |name: &str| !forecast.obstacles(name).is_empty();
        let can_strand = is_at_risk("") || forecast.changed.keys().any(|name| is_at_risk(name));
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
            obstacle.holds(self.requires_creation, name, after)
                && !obstacle.holds(self.table.requires_creation, name, before)
        };
        Obstacle::ALL.into_iter().filter(is_new).collect()
    }
}
