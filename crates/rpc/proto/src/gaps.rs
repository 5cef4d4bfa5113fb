//! Marks the *gaps* in a page of the bulk service `Records`: the partitions of which too few
//! replicas have answered.
//!
//! A page names them among its `lost` records, which otherwise are keys whose only copies are
//! damaged. So a program that knows nothing of gaps still takes the page for incomplete.

use crate::pb::{Record, RecordValue};

/// Begins the key of a record that stands for a partition.
const PARTITION: &str = "partition ";

/// What a read lacks of a partition of which too few replicas have answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums)]
pub enum Gap {
    /// No replica with a whole copy has answered, so any key may be missing.
    Missing,
    /// The replicas that have not answered may have acknowledged writes on their own.
    Outdated,
    /// Linearizable keys have the latest value that was found, which no majority has confirmed.
    Unconfirmed,
}

impl Gap {
    /// Returns the lost record that notes this gap.
    pub fn note(self, partition: u32) -> Record {
        let kind = RecordValue {
            value: self.name().into(),
            ..RecordValue::default()
        };
        Record {
            key: format!("{PARTITION}{partition}").into(),
            values: vec![kind],
            ..Record::default()
        }
    }

    /// Returns the gap that a lost record notes, and its partition; `None` for a damaged key.
    pub fn noted_in(lost: &Record) -> Option<(Self, u32)> {
        let kind = lost.values.first()?;
        let mut gaps = [Self::Missing, Self::Outdated, Self::Unconfirmed].into_iter();
        let gap = gaps.find(|gap| kind.value == gap.name())?;

        let partition = str::from_utf8(&lost.key).ok()?.strip_prefix(PARTITION)?;
        Some((gap, partition.parse().ok()?))
    }

    fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Outdated => "outdated",
            Self::Unconfirmed => "unconfirmed",
        }
    }
}
