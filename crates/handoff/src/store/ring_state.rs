//! The protobuf encoding in which a node keeps the ring state on disk. Gossip has an encoding of
//! its own.

use std::num::NonZeroU32;

use bytes::Bytes;
use dynamokv_gossip::{Change, Error, RingMembers, RingState};
use dynamokv_ring::{Member, NodeId};
use prost::Message;

#[derive(Message)]
struct StoredRingState {
    #[prost(fixed64, tag = "1")]
    cluster_id: u64,
    #[prost(string, tag = "2")]
    cluster_name: String,
    #[prost(uint32, tag = "3")]
    partitions: u32,
    #[prost(message, required, tag = "4")]
    current: StoredRing,
    #[prost(message, optional, tag = "5")]
    open: Option<StoredChange>,
}

#[derive(Message)]
struct StoredRing {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint32, tag = "2")]
    replicas: u32,
    #[prost(message, repeated, tag = "3")]
    members: Vec<StoredMember>,
}

#[derive(Message)]
struct StoredMember {
    #[prost(fixed64, tag = "1")]
    id: u64,
    #[prost(uint32, tag = "2")]
    weight: u32,
    #[prost(string, tag = "3")]
    zone: String,
}

#[derive(Message)]
struct StoredChange {
    #[prost(fixed64, tag = "1")]
    proposer: u64,
    #[prost(message, required, tag = "2")]
    target: StoredRing,
    #[prost(fixed64, repeated, tag = "3")]
    removing: Vec<u64>,
}

/// Encodes the ring state for the disk. Later releases can read it.
pub fn encode_ring_state(ring_state: &RingState) -> Bytes {
    let change = |open: &Change| StoredChange {
        proposer: open.proposer.0,
        target: stored(&open.target),
        removing: open.removing.iter().map(|node| node.0).collect(),
    };
    let stored = StoredRingState {
        cluster_id: ring_state.cluster_id,
        cluster_name: ring_state.cluster_name.clone(),
        partitions: ring_state.partitions,
        current: stored(&ring_state.current),
        open: ring_state.open.as_ref().map(change),
    };
    stored.encode_to_vec().into()
}

/// Decodes what [`encode_ring_state`] wrote, and checks that the ring state is consistent.
///
/// # Errors
/// [`Error::BadRingState`] or [`Error::Ring`] if the bytes are anything else.
pub fn decode_ring_state(bytes: &[u8]) -> Result<RingState, Error> {
    let stored = StoredRingState::decode(bytes).map_err(|_| Error::BadRingState {
        reason: "their stored form is malformed",
    })?;

    let change = |open: StoredChange| {
        Ok::<_, Error>(Change {
            proposer: NodeId(open.proposer),
            target: members(open.target)?,
            removing: open.removing.into_iter().map(NodeId).collect(),
        })
    };
    let ring_state = RingState {
        cluster_id: stored.cluster_id,
        cluster_name: stored.cluster_name,
        partitions: stored.partitions,
        current: members(stored.current)?,
        open: stored.open.map(change).transpose()?,
    };

    ring_state.validate()?;
    Ok(ring_state)
}

fn stored(ring: &RingMembers) -> StoredRing {
    let member = |member: &Member| StoredMember {
        id: member.id.0,
        weight: member.weight.get(),
        zone: member.zone.to_string(),
    };
    StoredRing {
        number: ring.number,
        replicas: u32::try_from(ring.replicas).unwrap_or(u32::MAX),
        members: ring.members.iter().map(member).collect(),
    }
}

fn members(ring: StoredRing) -> Result<RingMembers, Error> {
    let member = |StoredMember { id, weight, zone }| {
        let reason = "a member has the weight 0";
        let weight = NonZeroU32::new(weight).ok_or(Error::BadRingState { reason })?;
        Ok(Member::new(NodeId(id)).with_weight(weight).with_zone(zone))
    };
    Ok(RingMembers {
        number: ring.number,
        replicas: ring.replicas as usize,
        members: ring
            .members
            .into_iter()
            .map(member)
            .collect::<Result<_, Error>>()?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::golden::from_hex;

    const FOUNDED: &str = "09 0200000000000000 120163 1808 220f 1003 1a0b 09 0300000000000000 1064";
    const CHANGE: &str = "2a2b 09 0300000000000000 1216 0801 1003 1a10 09 0400000000000000 1064 \
                          1a03657531 1a08 0300000000000000";

    #[test]
    fn the_stored_form_is_stable() {
        let mut ring_state = RingState::bootstrap(2, "c", 8, 3, Member::new(NodeId(3))).unwrap();
        assert_eq!(encode_ring_state(&ring_state), from_hex(FOUNDED));
        assert_eq!(
            decode_ring_state(&from_hex(FOUNDED)),
            Ok(ring_state.clone())
        );

        ring_state.open = Some(Change {
            proposer: NodeId(3),
            target: RingMembers {
                number: 1,
                replicas: 3,
                members: vec![Member::new(NodeId(4)).with_zone("eu1")],
            },
            removing: vec![NodeId(3)],
        });
        assert_eq!(
            encode_ring_state(&ring_state),
            from_hex(&[FOUNDED, CHANGE].concat())
        );
    }

    #[test]
    fn other_bytes_are_refused() {
        for bytes in [&b""[..], b"\xff", &from_hex(FOUNDED)[9..]] {
            assert!(decode_ring_state(bytes).is_err(), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn damaged_ring_state_are_refused_or_consistent(at: prop::sample::Index, byte: u8) {
            let mut bytes = from_hex(&[FOUNDED, CHANGE].concat());
            *at.get_mut(&mut bytes) = byte;
            if let Ok(ring_state) = decode_ring_state(&bytes) {
                prop_assert!(ring_state.validate().is_ok());
                prop_assert_eq!(decode_ring_state(&encode_ring_state(&ring_state)), Ok(ring_state));
            }
        }
    }
}
