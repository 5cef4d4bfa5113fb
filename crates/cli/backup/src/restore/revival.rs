//! Refuses a merge that could bring deleted keys back.
//!
//! A merge takes a key without a record for one that was lost. But a cluster forgets the delete of a
//! linearizable key within minutes, and any other after the grace time of tombstones.

use std::time::Duration;

use super::claim::Claims;
use super::targets::{Targets, has_records};
use crate::{Cluster, Description, Error, Manifest};

/// Fails if a merge into one of the keyspaces could bring deleted keys back. Keyspaces in `claims`
/// belong to an unfinished restore, which has passed this check before.
pub(super) async fn refuse<C: Cluster>(
    cluster: &C,
    targets: &Targets,
    claims: &Claims,
    backup: &Manifest,
    present: &Description,
) -> Result<(), C::Error> {
    let age = Duration::from_millis(cluster.now_ms().saturating_sub(backup.began_ms));

    for (old, target) in targets {
        let name = &target.name;
        let cause = if claims.contains_key(name) {
            continue;
        } else if target.is_linearizable {
            "it is linearizable, and so keeps no record of deletes"
        } else if age > present.tombstone_grace {
            "the backup is older than `tombstone-grace-s`, for which deletes are kept"
        } else {
            continue;
        };

        // To merge into what was emptied on purpose is to ask for all keys.
        let was_emptied = if backup.cluster_id == present.id && old == name {
            present.catalog.incarnation(name) > backup.catalog.incarnation(old)
        } else {
            target.creation.is_some() || !has_records(cluster, name).await?
        };
        if !was_emptied {
            let reason =
                format!("a merge could bring deleted keys of keyspace {name:?} back: {cause}");
            let advice = "leave it out by --keyspaces, clear it first, or accept that with \
                          --revive-deleted";
            return Err(Error::refused(reason, advice).into());
        }
    }
    Ok(())
}
