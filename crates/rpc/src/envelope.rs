//! Sender and recipient of a call between nodes, in the metadata of each call; for a stream, once
//! when it opens.
//!
//! An address does not identify a node: after a restart another node may listen there. So a node
//! refuses calls for another one, and copies, answers and liveness count for the node that really
//! answered.

use std::str::FromStr;

use dynamokv_ring::NodeId;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// The sender and the recipient of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope {
    /// The id of the sender's cluster; 0 if it is not a member yet.
    pub cluster: u64,
    /// The sender.
    pub from: NodeId,
    /// The sender's generation, which counts its starts.
    pub generation: u64,
    /// The recipient; `None` for a seed, of which only the address is known.
    pub to: Option<NodeId>,
}

/// The call was meant for another node. It had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {node}, generation {generation}, has this address now, and refused a call for another node"
)]
pub struct WrongNode {
    /// The node that refused the call.
    pub node: NodeId,
    /// Its generation.
    pub generation: u64,
}

impl Envelope {
    pub(crate) fn write(&self, metadata: &mut MetadataMap) {
        let from = format!("{:016x}/{}/{}", self.cluster, self.from, self.generation);
        insert(metadata, FROM, &from);
        if let Some(to) = self.to {
            insert(metadata, TO, &to.to_string());
        }
    }

    /// Returns the envelope of a call; `None` if it has none.
    pub(crate) fn read(metadata: &MetadataMap) -> Result<Option<Self>, Status> {
        let Some(from) = text(metadata, FROM) else {
            return Ok(None);
        };
        let malformed = |name| Status::invalid_argument(format!("{name} is malformed"));
        let mut parts = from.split('/');
        let mut part = || parts.next().ok_or_else(|| malformed(FROM));
        let cluster = u64::from_str_radix(part()?, 16).map_err(|_| malformed(FROM))?;
        let node = parsed(part()?).ok_or_else(|| malformed(FROM))?;
        let generation = parsed(part()?).ok_or_else(|| malformed(FROM))?;
        let to = text(metadata, TO).map(|to| parsed(to).ok_or_else(|| malformed(TO)));
        Ok(Some(Self {
            cluster,
            from: node,
            generation,
            to: to.transpose()?,
        }))
    }
}

impl From<WrongNode> for Status {
    fn from(wrong: WrongNode) -> Self {
        let mut status = Status::new(Code::FailedPrecondition, wrong.to_string());
        let node = format!("{}/{}", wrong.node, wrong.generation);
        insert(status.metadata_mut(), REFUSED_BY, &node);
        status
    }
}

/// Returns whether a node refused the call because it was meant for another one.
pub(crate) fn is_wrong_node(status: &Status) -> bool {
    status.metadata().contains_key(REFUSED_BY)
}

fn insert(metadata: &mut MetadataMap, name: &'static str, value: &str) {
    // Digits and slashes are always allowed.
    if let Ok(value) = MetadataValue::try_from(value) {
        metadata.insert(name, value);
    }
}

fn text<'a>(metadata: &'a MetadataMap, name: &str) -> Option<&'a str> {
    Some(metadata.get(name)?.to_str().unwrap_or_default())
}

fn parsed<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

const FROM: &str = "dynamokv-from";
const TO: &str = "dynamokv-to";
const REFUSED_BY: &str = "dynamokv-refused-by";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_envelope_survives_encoding(cluster: u64, from: u64, generation: u64, to: Option<u64>) {
            let envelope = Envelope { cluster, from: NodeId(from), generation, to: to.map(NodeId) };
            let mut metadata = MetadataMap::new();
            envelope.write(&mut metadata);
            prop_assert_eq!(Envelope::read(&metadata).unwrap(), Some(envelope));
        }
    }

    #[test]
    fn a_missing_envelope_is_allowed_and_a_malformed_one_is_refused() {
        let mut metadata = MetadataMap::new();
        assert_eq!(Envelope::read(&metadata).unwrap(), None);
        for damaged in [
            "",
            "1",
            "1/2",
            "x/0000000000000001/3",
            "1/0000000000000001/x",
        ] {
            metadata.insert(FROM, damaged.parse().unwrap());
            let refused = Envelope::read(&metadata).unwrap_err();
            assert_eq!(refused.code(), Code::InvalidArgument, "{damaged:?}");
        }
    }

    #[test]
    fn a_call_for_another_node_differs_from_other_failures() {
        let wrong = WrongNode {
            node: NodeId(7),
            generation: 3,
        };
        assert!(is_wrong_node(&wrong.into()));
        assert!(!is_wrong_node(&Status::failed_precondition(
            "something else"
        )));
    }
}
