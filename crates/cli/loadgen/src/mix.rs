//! The operations of a workload, called *actions*, and how often each is chosen.

use serde::{Deserialize, Serialize};

use crate::rng::SeededRng;
use crate::{Error, Result};

/// An action on one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Reads it.
    Read,
    /// Replaces its value.
    Update,
    /// Writes a new record.
    Insert,
    /// Reads it and writes a new value, counted as one action.
    ReadModifyWrite,
    /// Deletes it.
    Delete,
}

impl Action {
    /// All actions, in the order of reports.
    pub const ALL: [Self; 5] = [
        Self::Read,
        Self::Update,
        Self::Insert,
        Self::ReadModifyWrite,
        Self::Delete,
    ];

    /// The name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Update => "update",
            Self::Insert => "insert",
            Self::ReadModifyWrite => "read-modify-write",
            Self::Delete => "delete",
        }
    }
}

/// The relative frequency of each action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mix {
    /// Each action with its weight.
    pub weights: Vec<(Action, u32)>,
}

impl Mix {
    /// Creates a mix with these weights.
    ///
    /// # Errors
    /// [`Error::Plan`] if the sum of the weights is 0 or more than a million.
    pub fn new(weights: impl Into<Vec<(Action, u32)>>) -> Result<Self> {
        let mix = Self {
            weights: weights.into(),
        };
        match mix.sum() {
            1..=1_000_000 => Ok(mix),
            sum => Err(Error::plan(
                "mix",
                format!("the sum of the weights is {sum}, but must be 1 to 1000000"),
            )),
        }
    }

    /// Selects an action. O(number of actions).
    pub fn draw(&self, rng: &mut SeededRng) -> Action {
        let mut at = rng.below(self.sum());
        for (action, weight) in &self.weights {
            let weight = u64::from(*weight);
            if at < weight {
                return *action;
            }
            at -= weight;
        }
        // Not reached: the number is below the sum of the weights.
        Action::Read
    }

    fn sum(&self) -> u64 {
        self.weights
            .iter()
            .map(|(_, weight)| u64::from(*weight))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn actions_follow_their_weights() {
        let mix = Mix::new([(Action::Read, 95), (Action::Insert, 5), (Action::Delete, 0)]).unwrap();
        let mut rng = SeededRng::new(1, 0);
        let mut counts = BTreeMap::new();
        for _ in 0..100_000 {
            *counts.entry(mix.draw(&mut rng)).or_insert(0_i64) += 1;
        }
        // Four standard deviations of 100,000 draws at 5 %: 276.
        assert!((counts[&Action::Insert] - 5_000).abs() < 276, "{counts:?}");
        assert_eq!(counts.len(), 2, "{counts:?}");
    }

    #[test]
    fn a_mix_needs_a_valid_weight() {
        assert!(Mix::new([]).is_err());
        assert!(Mix::new([(Action::Read, 0)]).is_err());
        assert!(Mix::new([(Action::Read, u32::MAX)]).is_err());
    }
}
