//! Detects a power loss after which acknowledged writes may be missing. With `durability =
//! interval` or `os` they are in the memory of the operating system: they survive a crash of the
//! process, but not of the machine.

use dynamokv_storage::{Batch, ObjectStore, Opened};

use crate::base::saved_state;
use crate::{DurabilityMode, Error};

/// Key in the store's metadata for the boot id of the machine at the last start.
const BOOT: &str = "cluster/boot";

/// Marks all partitions for a refill if the machine has rebooted since an unclean stop. Saves the
/// id of the current boot.
pub(crate) fn check(store: &ObjectStore, durability: DurabilityMode) -> Result<(), Error> {
    let boot = boot_id().unwrap_or_default();
    let before = store.meta_get(BOOT)?.unwrap_or_default();

    // A node that was killed in its first start has no boot id, but has acknowledged nothing either.
    let has_served = !matches!(
        saved_state::ring_state_in(store.engine().as_ref()),
        Ok(None)
    );
    if has_served && may_have_lost_writes(store.opened(), durability, &before, boot.as_bytes()) {
        tracing::warn!(
            "the machine may have lost power, and `durability` does not wait for the disk: \
             all partitions are refilled"
        );
        saved_state::save_refill_of_latest(store)?;
    }

    if before != boot.as_bytes() {
        // No sync is needed: if this write is lost, the next start assumes a reboot, which is safe.
        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, BOOT, boot);
        store.write(batch)?;
    }
    Ok(())
}

/// If the boot id is unknown, any unclean stop counts as a power loss.
fn may_have_lost_writes(
    opened: Opened,
    durability: DurabilityMode,
    boot_before: &[u8],
    boot: &[u8],
) -> bool {
    let same_boot = boot_before == boot && !boot.is_empty();
    opened == Opened::Unclean && durability != DurabilityMode::Sync && !same_boot
}

/// The random id that Linux draws at each boot.
fn boot_id() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dynamokv_storage::{Family, FaultEngine, StoreOptions};

    use super::*;

    #[test]
    fn a_kill_in_the_first_start_is_no_power_loss() {
        let open = |disk| ObjectStore::open(Arc::new(disk), StoreOptions::new(1, 1)).unwrap();
        let disk = FaultEngine::new(Family::CLUSTER);
        let _killed = open(disk.clone());
        let store = open(disk.kill());
        assert_eq!(store.opened(), Opened::Unclean);

        check(&store, DurabilityMode::Os).unwrap();
        assert!(!saved_state::lacks_only_latest(&store).unwrap());
    }

    #[test]
    fn writes_are_in_doubt_after_a_power_loss_without_fsync() {
        let lost = |opened, durability, before: &str, now: &str| {
            may_have_lost_writes(opened, durability, before.as_bytes(), now.as_bytes())
        };
        use DurabilityMode::{Interval, Os, Sync};
        for durability in [Interval, Os] {
            assert!(lost(Opened::Unclean, durability, "a", "b"));
            assert!(lost(Opened::Unclean, durability, "", ""), "not known");
            assert!(!lost(Opened::Unclean, durability, "a", "a"), "killed");
            assert!(!lost(Opened::Clean, durability, "a", "b"));
            assert!(!lost(Opened::Fresh, durability, "", "b"));
        }
        assert!(!lost(Opened::Unclean, Sync, "a", "b"));
    }
}
