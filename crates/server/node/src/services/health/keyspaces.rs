//! A health check: reports the creations of keyspaces that wait for a member that is down, the
//! keyspaces with late keys, and unfinished restores.

use dynamokv_coordinator::View;

use super::HealthChecks;
use crate::local::problems::Kind;

pub(super) fn check(health: &HealthChecks, view: &View) {
    let metadata = &health.metadata;
    let table = health.keyspaces.table();

    let pending = table.created().filter(|(_, settings)| settings.pending);
    let blocked = pending.filter_map(|(keyspace, _)| {
        let mut down = metadata.creation_waits_for(health, keyspace.as_str());
        down.retain(|node| !view.live.contains(node));
        (!down.is_empty()).then(|| {
            (
                keyspace,
                format!("waits for {}", health.cluster.names(down)),
            )
        })
    });
    health.problems.replace(Kind::Creation, blocked);

    let late = table.late().filter_map(|late| {
        let keys = metadata.quotas.usage(&late)?.keys;
        (keys > 0).then(|| (late, format!("about {keys}")))
    });
    health.problems.replace(Kind::LateKeys, late);

    let restoring = metadata.restores.unfinished(&health.keyspaces);
    health.problems.replace(
        Kind::Restore,
        restoring.iter().map(|keyspace| (keyspace, "")),
    );
}
