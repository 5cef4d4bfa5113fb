//! Compares what a node would receive in a membership change with the free space on its disk.

use std::fmt;

use dynamokv_storage::LogOptions;

/// The bytes that a change moves are estimated from samples, and may be too high by this share.
const SAMPLING_ERROR: f64 = 0.2;

/// A node whose disk has less free space than a membership change needs.
#[derive(Debug)]
pub struct Shortage {
    name: String,
    need_bytes: u64,
    /// The free space, less the reserve.
    free_space_bytes: u64,
    /// The part of that which the engine does not keep for compaction.
    capacity_bytes: u64,
}

impl Shortage {
    /// Returns `None` if `need_bytes` fit into `free_bytes`, less the reserve of the engine, and
    /// into the capacity if the node reports one.
    pub fn of(
        name: &str,
        need_bytes: u64,
        free_bytes: u64,
        capacity_bytes: Option<u64>,
    ) -> Option<Self> {
        let free_space_bytes = free_bytes.saturating_sub(reserve_bytes());
        let capacity_bytes = capacity_bytes
            .unwrap_or(free_space_bytes)
            .min(free_space_bytes);
        (need_bytes > capacity_bytes).then(|| Self {
            name: name.to_owned(),
            need_bytes,
            free_space_bytes,
            capacity_bytes,
        })
    }

    /// Returns whether the shortage is certain: the bytes would not fit even if the estimate is too
    /// high. The space that is kept for compaction counts as free here, since compression may make
    /// up for it.
    pub fn is_clear(&self) -> bool {
        self.need_bytes as f64 * (1.0 - SAMPLING_ERROR) > self.free_space_bytes as f64
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes| bytes as f64 / f64::from(1 << 20);
        write!(
            f,
            "{} would receive about {:.1} MiB, but has only {:.1} MiB free",
            self.name,
            mib(self.need_bytes),
            mib(self.capacity_bytes),
        )
    }
}

/// Both engines keep this reserve, and a node has no setting for it.
fn reserve_bytes() -> u64 {
    LogOptions::default().free_space_bytes_min
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_no_room_and_a_narrow_shortage_is_not_clear() {
        for (need_mib, free_mib, is_clear) in [
            (0, 0, None),
            (100, 164, None),
            (110, 164, Some(false)),
            (130, 164, Some(true)),
            (1, 60, Some(true)),
        ] {
            let shortage = Shortage::of("n1", need_mib << 20, free_mib << 20, None);
            assert_eq!(shortage.map(|of| of.is_clear()), is_clear, "{need_mib}");
        }
    }

    #[test]
    fn the_room_for_compaction_makes_no_shortage_clear() {
        let shortage = Shortage::of("n1", 90 << 20, 164 << 20, Some(40 << 20)).unwrap();
        assert!(!shortage.is_clear());
        assert!(shortage.to_string().ends_with("has only 40.0 MiB free"));
    }
}
