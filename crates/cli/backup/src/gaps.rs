//! Records the *gaps* of a backup or an export: the partitions of which too few replicas have
//! answered, so that keys may be missing or outdated.

use std::collections::BTreeSet;
use std::fmt;

use dynamokv_proto::gaps::Gap;
use dynamokv_proto::pb::Record;
use serde::{Deserialize, Serialize};

/// The numbers of the partitions of which too few replicas have answered, by their [`Gap`].
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps {
    /// Any key of these partitions may be missing.
    missing: BTreeSet<u32>,
    /// The latest writes of ordinary keys may be missing.
    outdated: BTreeSet<u32>,
    /// The values of linearizable keys are not confirmed.
    unconfirmed: BTreeSet<u32>,
}

impl Gaps {
    /// Moves the gaps into `self` from the `lost` list of a page, which has both gaps and damaged
    /// keys. The damaged keys stay in the list.
    pub fn take_from(&mut self, lost: &mut Vec<Record>) {
        for (gap, partition) in lost.iter().filter_map(Gap::noted_in) {
            let partitions = match gap {
                Gap::Missing => &mut self.missing,
                Gap::Outdated => &mut self.outdated,
                Gap::Unconfirmed => &mut self.unconfirmed,
            };
            partitions.insert(partition);
        }
        lost.retain(|record| Gap::noted_in(record).is_none());
    }

    /// Returns whether enough replicas of every partition have answered.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether a keyspace of this kind may lack something.
    pub(crate) fn affect(&self, is_linearizable: bool) -> bool {
        let of_kind = if is_linearizable {
            &self.unconfirmed
        } else {
            &self.outdated
        };
        !self.missing.is_empty() || !of_kind.is_empty()
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.missing.extend(&other.missing);
        self.outdated.extend(&other.outdated);
        self.unconfirmed.extend(&other.unconfirmed);
    }
}

/// Continues a sentence whose subject is the backup or the export.
impl fmt::Display for Gaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clause = |lack: &str, partitions: &BTreeSet<u32>| match partitions.len() {
            0 => None,
            1 => Some(format!("{lack} in 1 partition")),
            count => Some(format!("{lack} in {count} partitions")),
        };
        let clauses = [
            clause("may lack any key", &self.missing),
            clause("may lack the latest writes", &self.outdated),
            clause("has unconfirmed linearizable keys", &self.unconfirmed),
        ];
        f.write_str(&Vec::from_iter(clauses.into_iter().flatten()).join("; "))
    }
}
