//! The value of a key: a cart, and how two concurrent versions of it become one.

use std::collections::BTreeSet;

use dynamokv_handoff::store::Merge;
use serde::{Deserialize, Serialize};

/// A shopping cart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
// When a field is added, new code reads old carts, and old code does not drop it from new ones.
#[serde(default, deny_unknown_fields)]
pub struct Cart {
    /// What the customer has added.
    pub items: BTreeSet<String>,
}

impl Cart {
    /// Adds an item. Doing so twice does no harm, so a write whose outcome is unknown can be retried.
    pub fn add(&mut self, item: &str) {
        self.items.insert(item.to_owned());
    }
}

/// The union, as in Amazon's Dynamo: no addition is lost.
impl Merge for Cart {
    fn merge(&mut self, other: &Self) {
        self.items.extend(other.items.iter().cloned());
    }
}
