//! Parses and formats the names of catalog entries, such as `token/ID`. Operators use the same
//! names in commands. A *mark* is an entry that only flags the keyspace in its name.

use dynamokv_api::{ClusterSettings, KeyspaceSettings};
use dynamokv_redis::database_number;

use crate::cluster::catalog::CHANGE;

/// Name of the entry with which each catalog begins.
pub(super) const ORIGIN: &str = "origin";
/// The setting by which a node gossips that its cluster has a catalog. It has no entry.
pub(crate) const CATALOG: &str = "catalog";
pub(crate) const ON: &str = "on";
pub(crate) const OFF: &str = "off";
pub(crate) const TOKEN: &str = "token/";
const CERTIFICATE: &str = "certificate/";
const BACKUP: &str = "backup/";
// These three lie below `backup/` in stored catalogs, although they say nothing about backups.
const DATABASE: &str = "backup/database/";
const RESTORE: &str = "backup/restoring/";
const LOSS_REPORT: &str = "backup/linearizable-loss";
/// Begins the name under which operators see and export the *late keys* of a keyspace: those that
/// were set aside when it was created or restored.
pub(crate) const LATE_KEYS: &str = "late-keys/";
/// The value of a certificate.
pub(crate) const DENIED: &str = "denied";
/// The value that revokes a token.
pub(super) const REVOKED: &str = "revoked";
/// The setting for the number of copies.
pub(crate) const REPLICAS: &str = ClusterSettings::REPLICAS;
/// The entry of [`Name::Decisions`]. It has the prefix [`CHANGE`], since it is no setting.
const DECISIONS: &str = "change/verdicts";
const LOSS: &str = "linearizable-loss";
/// The value that accepts a loss.
pub(crate) const ACCEPTED: &str = "accepted";

/// What an entry is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name<'a> {
    /// The record with which the catalog has begun.
    Origin,
    Setting(&'a str),
    Keyspace(&'a str),
    /// A denied certificate, by its serial number.
    Certificate(&'a str),
    Token(u64),
    /// The operator's consent to a [loss](super::majority_loss) of most replicas of some
    /// linearizable keys. Only commands use this name.
    Loss,
    /// The nodes of that loss, until it is accepted.
    LossReport,
    /// One of the last membership changes, by the number of its ring modulo 64.
    Change(u64),
    /// The decisions on the last membership changes, and the withdrawn requests.
    Decisions,
    /// A fact about [backups](super::backups).
    Backup(&'a str),
    /// The mark of a keyspace that was created as a database of Redis.
    Database(&'a str),
    /// The mark of a keyspace with an unfinished [restore](super::restores).
    Restore(&'a str),
}

impl<'a> Name<'a> {
    /// Returns the mark of a keyspace, if that has the name of a Redis database from 1 to 15.
    pub(super) fn database(keyspace: &'a str) -> Option<Self> {
        (database_number(keyspace)? > 0).then_some(Self::Database(keyspace))
    }

    /// Parses a name. One that has no known form is taken for a setting.
    pub(crate) fn of(name: &'a str) -> Self {
        let token = || u64::from_str_radix(name.strip_prefix(TOKEN)?, 16).ok();
        (name == ORIGIN)
            .then_some(Self::Origin)
            .or_else(|| (name == LOSS).then_some(Self::Loss))
            .or_else(|| (name == LOSS_REPORT).then_some(Self::LossReport))
            .or_else(|| (name == DECISIONS).then_some(Self::Decisions))
            .or_else(|| KeyspaceSettings::keyspace_of(name).map(Self::Keyspace))
            .or_else(|| name.strip_prefix(CERTIFICATE).map(Self::Certificate))
            // These two begin with `BACKUP` too, and so must be tried before it.
            .or_else(|| name.strip_prefix(DATABASE).map(Self::Database))
            .or_else(|| name.strip_prefix(RESTORE).map(Self::Restore))
            .or_else(|| name.strip_prefix(BACKUP).map(Self::Backup))
            .or_else(|| name.strip_prefix(CHANGE)?.parse().ok().map(Self::Change))
            .or_else(|| token().map(Self::Token))
            .unwrap_or(Self::Setting(name))
    }
}

impl std::fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Origin => f.write_str(ORIGIN),
            Self::Decisions => f.write_str(DECISIONS),
            Self::Loss => f.write_str(LOSS),
            Self::LossReport => f.write_str(LOSS_REPORT),
            Self::Setting(name) => f.write_str(name),
            Self::Keyspace(name) => f.write_str(&KeyspaceSettings::name_of(name)),
            Self::Certificate(serial) => write!(f, "{CERTIFICATE}{serial}"),
            Self::Change(slot) => write!(f, "{CHANGE}{slot}"),
            Self::Backup(fact) => write!(f, "{BACKUP}{fact}"),
            Self::Database(keyspace) => write!(f, "{DATABASE}{keyspace}"),
            Self::Restore(keyspace) => write!(f, "{RESTORE}{keyspace}"),
            Self::Token(id) => write!(f, "{TOKEN}{id:016x}"),
        }
    }
}
