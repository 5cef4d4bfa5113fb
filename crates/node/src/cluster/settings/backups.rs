//! What the catalog keeps for backups: the last complete one, and how far each restore has come.
//! These entries need no vote: their rank is a time, and the later one holds.

use dynamokv_rpc::AdminError;

use super::names::Name;
use super::{Metadata, ORDER_WAIT};
use crate::base::Base;
use crate::cluster::catalog::{CatalogRecord, Entry, fetch};

const LAST: Name<'static> = Name::Backup("last");
const NAME_BYTES_MAX: usize = 256;
const CHECKPOINT_BYTES_MAX: usize = 1 << 20;
const CHECKPOINT_KEPT_S: u64 = 30 * 24 * 3_600;

/// Returns the name of the last complete backup of all keyspaces, and when it began, in milliseconds
/// since the Unix epoch.
pub(crate) fn last(metadata: &Metadata) -> Option<(String, u64)> {
    let entry = metadata.catalog.entry(&LAST.to_string());
    entry.value.map(|name| (name, entry.rank))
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

/// Stores the text of a restore if there is one, and returns the stored text.
pub(crate) async fn checkpoint(
    base: &Base,
    metadata: &Metadata,
    restore: u64,
    text: Option<String>,
) -> Result<String, AdminError> {
    let name = Name::Backup(&format!("restore-{restore:016x}")).to_string();
    let Some(text) = text else {
        require_catalog(metadata)?;
        fetch::catch_up(base, &metadata.catalog).await;
        return Ok(metadata.catalog.entry(&name).value.unwrap_or_default());
    };
    check_length("text", &text, CHECKPOINT_BYTES_MAX)?;
    let now_ms = base.clock.now_ms();
    let entry = Entry {
        rank: now_ms.max(metadata.catalog.entry(&name).rank + 1),
        value: Some(text.clone()),
        kept_until_s: Some(now_ms / 1_000 + CHECKPOINT_KEPT_S),
        ..Entry::default()
    };
    publish(base, metadata, &name, entry).await.map(|()| text)
}

async fn publish(
    base: &Base,
    metadata: &Metadata,
    name: &str,
    entry: Entry,
) -> Result<(), AdminError> {
    let mut order = metadata.order(base, ORDER_WAIT).await?;
    require_catalog(metadata)?;
    order.declare(CatalogRecord::of(name, entry));
    order.confirm(name, |_, _| true).await
}

pub(super) fn require_catalog(metadata: &Metadata) -> Result<(), AdminError> {
    let reason = "the cluster has no catalog yet; run `dynamokv settings catalog=on`";
    match metadata.catalog.is_on() {
        true => Ok(()),
        false => Err(AdminError::Precondition(reason.to_owned())),
    }
}

fn check_length(field: &str, text: &str, limit: usize) -> Result<(), AdminError> {
    match text.len() {
        bytes if bytes > limit => Err(AdminError::InvalidArgument(format!(
            "{field}: {bytes} bytes; the limit is {limit}"
        ))),
        _ => Ok(()),
    }
}
