//! What the catalog keeps for backups: the last complete one, and the unfinished restores.
//! These entries need no vote: the entry with the higher rank wins, and their rank is a time.
//!
//! A restore keeps its progress in a *checkpoint*, a text that the restoring tool writes. It holds
//! for one *incarnation* of each keyspace, which a drop or a clear ends.

use dynamokv_storage::Keyspace;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::names::Name;
use super::{COMMAND_WAIT, Metadata};
use crate::base::Base;
use crate::cluster::catalog::{CatalogRecord, Entry, fetch};
use crate::local::admin_error::AdminError;

const LAST: Name<'static> = Name::Backup("last");
const NAME_BYTES_MAX: usize = 256;
const CHECKPOINT_BYTES_MAX: usize = 1 << 20;
const CHECKPOINT_KEPT_S: u64 = 30 * 24 * 3_600;

/// A complete backup of all keyspaces.
#[derive(Default)]
pub(crate) struct Backup {
    pub(crate) name: String,
    /// In milliseconds since the Unix epoch.
    pub(crate) began_ms: u64,
}

/// Returns the backup that began last.
pub(crate) fn last(metadata: &Metadata) -> Option<Backup> {
    let entry = metadata.catalog.entry(&LAST.to_string());
    Some(Backup {
        name: entry.value?,
        began_ms: entry.rank,
    })
}

/// Records a complete backup, which began `age_ms` ago.
pub(crate) async fn finish(
    base: &Base,
    metadata: &Metadata,
    name: String,
    age_ms: u64,
) -> Result<(), AdminError> {
    check_length("name", &name, NAME_BYTES_MAX)?;
    let entry = Entry {
        rank: base.clock.now_ms().saturating_sub(age_ms),
        value: Some(name),
        ..Entry::default()
    };
    publish(base, metadata, &LAST.to_string(), entry).await
}

/// Stores `text` as the checkpoint of a restore, or only reads it if `text` is `None`. Returns the
/// stored text. It holds for the present incarnations of the keyspaces. These are
/// [marked](super::restores) as being restored until an empty text ends the restore.
pub(crate) async fn checkpoint(
    base: &Base,
    metadata: &Metadata,
    restore: u64,
    keyspaces: &[Keyspace],
    text: Option<String>,
) -> Result<String, AdminError> {
    // This is a read, and this node may have missed the latest checkpoint.
    if text.is_none() {
        metadata.require_catalog(base)?;
        fetch::catch_up(base, &metadata.catalog).await;
    }

    let present: Vec<Keyspace> = keyspaces
        .iter()
        .map(|named| base.keyspaces.present(named))
        .collect();
    let name = checkpoint_name(restore, &present);
    let Some(text) = text else {
        return Ok(metadata.catalog.entry(&name).value.unwrap_or_default());
    };
    check_length("text", &text, CHECKPOINT_BYTES_MAX)?;

    let now_ms = base.clock.now_ms();
    // The rank must rise even if this node's clock is behind that of the last writer.
    let successor = |name: &str, value| Entry {
        rank: now_ms.max(metadata.catalog.entry(name).rank + 1),
        value,
        kept_until_s: Some(now_ms / 1_000 + CHECKPOINT_KEPT_S),
        ..Entry::default()
    };

    for keyspace in present {
        let mark = Name::Restore(keyspace.as_str()).to_string();
        let value = (!text.is_empty()).then(|| keyspace.incarnation().to_string());
        if value.is_none() || metadata.catalog.entry(&mark).value != value {
            publish(base, metadata, &mark, successor(&mark, value)).await?;
        }
    }
    publish(base, metadata, &name, successor(&name, Some(text.clone()))).await?;
    Ok(text)
}

/// Returns whether the checkpoint of a restore of this one keyspace begins with `fence`. A restore
/// sends that text with each batch, so that it stops after a drop, a clear, or the start of
/// another.
pub(crate) async fn passes_fence(
    base: &Base,
    metadata: &Metadata,
    restore: u64,
    keyspace: &Keyspace,
    fence: &str,
) -> bool {
    let passes = || {
        let name = checkpoint_name(restore, &[base.keyspaces.present(keyspace)]);
        metadata
            .catalog
            .entry(&name)
            .value
            .unwrap_or_default()
            .starts_with(fence)
    };

    // This node may have missed the checkpoint.
    if !passes() {
        fetch::catch_up(base, &metadata.catalog).await;
    }
    passes()
}

fn checkpoint_name(restore: u64, incarnations: &[Keyspace]) -> String {
    let restore = incarnations.iter().fold(restore, |hash, keyspace| {
        xxh3_64_with_seed(keyspace.stored_name().as_bytes(), hash)
    });
    Name::Backup(&format!("restore-{restore:016x}")).to_string()
}

async fn publish(
    base: &Base,
    metadata: &Metadata,
    name: &str,
    entry: Entry,
) -> Result<(), AdminError> {
    let mut proposer = metadata.proposer(base, COMMAND_WAIT).await?;

    proposer.declare(CatalogRecord::of(name, entry));
    proposer.confirm(name, |_, _| true).await
}

fn check_length(field: &str, text: &str, limit: usize) -> Result<(), AdminError> {
    match text.len() {
        bytes if bytes > limit => Err(AdminError::InvalidArgument(format!(
            "{field}: {bytes} bytes; the limit is {limit}"
        ))),
        _ => Ok(()),
    }
}
