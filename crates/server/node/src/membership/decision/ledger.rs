//! The *ledger*: the catalog entry with the last decisions to commit or abort a membership change,
//! and with the requests that operators have withdrawn.
//!
//! Both share one entry, so that a commit sees every earlier withdrawal, and a withdrawal every
//! earlier commit.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dynamokv_ring::NodeId;
use prost::Message;

use crate::cluster::catalog::{Catalog, Entry, Next};
use crate::cluster::settings::names::Name;

/// Number of decisions that are kept. A majority refuses a proposer that is further behind.
const DECISIONS_MAX: usize = 16;
const WITHDRAWALS_MAX: usize = 1_024;

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Ledger {
    /// Grows with each update. It is also the rank of the entry, by which a later version wins.
    #[prost(uint64, tag = "1")]
    pub(crate) serial: u64,
    /// The oldest first.
    #[prost(message, repeated, tag = "2")]
    pub(crate) decisions: Vec<Decision>,
    /// The last withdrawal of each node, the oldest first.
    #[prost(message, repeated, tag = "3")]
    pub(crate) withdrawals: Vec<Withdrawal>,
    /// The last withdrawal of a change of the number of replicas.
    #[prost(message, optional, tag = "4")]
    pub(crate) replicas: Option<WithdrawnReplicas>,
    /// The removed members whose replacement has failed.
    #[prost(fixed64, repeated, tag = "5")]
    pub(crate) vacant: Vec<u64>,
}

/// The commit or the abort of one membership change.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Decision {
    /// The number of the change.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// Tells the change from one of a cluster that was restored or split off.
    #[prost(fixed64, tag = "2")]
    pub(crate) fingerprint: u64,
    #[prost(bool, tag = "3")]
    pub(crate) is_commit: bool,
    /// The joiners that have caused an abort; none if an operator has.
    #[prost(fixed64, repeated, tag = "4")]
    pub(crate) lost: Vec<u64>,
}

/// Takes back what a node has requested so far.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Withdrawal {
    #[prost(fixed64, tag = "1")]
    pub(crate) node: u64,
    /// The serial of the ledger that has added it.
    #[prost(uint64, tag = "2")]
    pub(crate) serial: u64,
    /// The number of the first ring that has the weight and zone to which the node returns.
    #[prost(uint64, tag = "3")]
    pub(crate) ring: u64,
}

/// Takes back a value of the setting `replicas`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct WithdrawnReplicas {
    /// The version of that setting's entry.
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    /// The serial of the ledger that has added it.
    #[prost(uint64, tag = "2")]
    pub(crate) serial: u64,
}

impl Ledger {
    /// Returns this node's copy.
    pub(crate) fn of(catalog: &Catalog) -> Self {
        Self::in_entry(&catalog.entry(&Name::Decisions.to_string()))
    }

    pub(super) fn in_entry(entry: &Entry) -> Self {
        let bytes = entry
            .value
            .as_ref()
            .and_then(|text| STANDARD.decode(text).ok());
        let ledger = bytes.and_then(|bytes| Self::decode(bytes.as_slice()).ok());
        ledger.unwrap_or_default()
    }

    pub(super) fn to_entry(&self) -> Next {
        Next {
            rank: self.serial,
            value: Some(STANDARD.encode(self.encode_to_vec())),
        }
    }

    pub(super) fn add(&mut self, decision: Decision) {
        push_within(&mut self.decisions, decision, DECISIONS_MAX);
    }

    pub(crate) fn withdraw(&mut self, node: NodeId, ring: u64) {
        let withdrawal = Withdrawal {
            node: node.0,
            serial: self.serial,
            ring,
        };
        self.withdrawals.retain(|earlier| earlier.node != node.0);
        push_within(&mut self.withdrawals, withdrawal, WITHDRAWALS_MAX);
    }

    /// Records that the replacement of a removed member has failed.
    pub(crate) fn vacate(&mut self, member: NodeId) {
        if !self.vacant.contains(&member.0) {
            self.vacant.push(member.0);
        }
    }

    /// Returns how many of the last changes were aborted because of a joiner.
    pub(crate) fn aborts_by(&self, joiner: NodeId) -> usize {
        let decisions = self.decisions.iter();
        decisions
            .filter(|decision| decision.lost.contains(&joiner.0))
            .count()
    }
}

/// Appends an item, and drops the oldest ones beyond `limit`.
fn push_within<T>(list: &mut Vec<T>, item: T, limit: usize) {
    list.push(item);
    list.drain(..list.len().saturating_sub(limit));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays_readable() {
        let entry = Entry {
            value: Some(
                "CAESFwgCEQMAAAAAAAAAGAEiCAQAAAAAAAAAGg0JBQAAAAAAAAAQARgGIgQIBxABKggIAAAAAAAAAA=="
                    .to_owned(),
            ),
            ..Entry::default()
        };
        let mut ledger = Ledger {
            serial: 1,
            replicas: Some(WithdrawnReplicas {
                version: 7,
                serial: 1,
            }),
            ..Ledger::default()
        };
        ledger.add(Decision {
            number: 2,
            fingerprint: 3,
            is_commit: true,
            lost: vec![4],
        });
        ledger.withdraw(NodeId(5), 6);
        ledger.vacate(NodeId(8));

        assert_eq!(Ledger::in_entry(&entry), ledger);
    }
}
