//! The place of a new cluster setting or feature switch.

use dynamokv_gossip::AddedSetting;

/// The settings beyond the frozen [`Definition::KNOWN`](dynamokv_gossip::Definition::KNOWN).
///
/// The node announces, checks and shows each of them, and turns a switch on once all members
/// support it. [`InForce`](super::InForce) keeps the values that requests read.
pub(crate) const ADDED: &[AddedSetting] = &[];
