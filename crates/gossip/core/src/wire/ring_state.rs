//! The wire format of the ring state, which is encoded once and sent in parts. The format on disk
//! is another one, in the module `store` of `dynamokv-handoff`.
//!
//! Zones are listed once; a member names its zone by its position in that list. An open change is
//! written as a difference: the members that go, and those that are added or changed.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_ring::{Member, NodeId};

use super::read::Reader;
use super::write::Sink;
use crate::{
    Change, Error, Result, RingMembers, RingState, RingStateDigest, RingStatePart,
    RingStateProgress,
};

pub(crate) fn write_ring_state(ring_state: &RingState) -> Vec<u8> {
    let RingState {
        cluster_id,
        cluster_name,
        partitions,
        current,
        open,
    } = ring_state;

    let targets = [Some(current), open.as_ref().map(|open| &open.target)];
    let members = targets
        .into_iter()
        .flatten()
        .flat_map(|target| &target.members);
    let zones: BTreeSet<&str> = members.map(|member| member.zone.as_str()).collect();
    let zones: Vec<&str> = zones.into_iter().collect();
    let place = |member: &Member| zones.binary_search(&member.zone.as_str()).unwrap_or(0) as u64;
    let write_member = |sink: &mut Vec<u8>, member: &Member| {
        sink.fixed64(member.id.0);
        sink.varint(member.weight.get().into());
        sink.varint(place(member));
    };

    let mut sink = Vec::new();
    sink.fixed64(*cluster_id);
    sink.text(cluster_name);
    sink.varint((*partitions).into());
    sink.list(&zones, |sink, zone| sink.text(zone));
    sink.varint(current.number);
    sink.varint(current.replicas as u64);
    sink.list(&current.members, write_member);

    sink.option(open.as_ref(), |sink, open| {
        let target = &open.target;
        let gone = current.ids().filter(|id| !target.contains(*id));
        let altered = target
            .members
            .iter()
            .filter(|member| current.member(member.id) != Some(*member));
        sink.fixed64(open.proposer.0);
        sink.varint(target.number);
        sink.varint(target.replicas as u64);
        sink.list(&gone.collect::<Vec<_>>(), |sink, id| sink.fixed64(id.0));
        sink.list(&altered.cloned().collect::<Vec<_>>(), write_member);
        sink.list(&open.removing, |sink, id| sink.fixed64(id.0));
    });
    sink
}

/// Reads the output of [`write_ring_state`]. The caller checks whether the ring state is
/// consistent.
pub(crate) fn read_ring_state(bytes: &[u8]) -> Result<RingState> {
    let mut reader = Reader::new(bytes);
    let cluster_id = reader.fixed64("ring_state.cluster_id")?;
    let cluster_name = reader.text("ring_state.cluster_name")?;
    let partitions = reader.small("ring_state.partitions")?;
    let zones = reader.list("ring_state.zones", 1, |r| r.text("ring_state.zones"))?;
    let zones: Vec<dynamokv_ring::Zone> = zones.into_iter().map(Into::into).collect();

    let read_member = |r: &mut Reader<'_>| {
        let id = NodeId(r.fixed64("ring_state.member.id")?);
        let weight = r.weight("ring_state.member.weight")?;
        let zone = zones.get(r.small("ring_state.member.zone")? as usize);
        let zone = zone.ok_or_else(|| Error::malformed("ring_state.member.zone", "not listed"))?;
        Ok(Member::new(id).with_weight(weight).with_zone(zone.clone()))
    };
    let read_id = |r: &mut Reader<'_>| r.fixed64("ring_state.open.id").map(NodeId);

    let current = RingMembers {
        number: reader.varint("ring_state.current.number")?,
        replicas: reader.small("ring_state.current.replicas")? as usize,
        members: reader.list("ring_state.current.members", 10, read_member)?,
    };

    let open = reader.option("ring_state.open", |r| {
        let proposer = read_id(r)?;
        let number = r.varint("ring_state.open.number")?;
        let replicas = r.small("ring_state.open.replicas")? as usize;

        let mut members: BTreeMap<NodeId, Member> = current
            .members
            .iter()
            .map(|member| (member.id, member.clone()))
            .collect();
        for gone in r.list("ring_state.open.gone", 8, read_id)? {
            members.remove(&gone);
        }
        let altered = r.list("ring_state.open.altered", 10, read_member)?;
        members.extend(altered.into_iter().map(|member| (member.id, member)));

        let members = members.into_values().collect();
        let removing = r.list("ring_state.open.removing", 8, read_id)?;
        Ok(Change {
            proposer,
            target: RingMembers {
                number,
                replicas,
                members,
            },
            removing,
        })
    })?;

    Ok(RingState {
        cluster_id,
        cluster_name,
        partitions,
        current,
        open,
    })
}

pub(super) fn write_part(sink: &mut impl Sink, part: &RingStatePart) {
    write_ring_state_digest(sink, &part.digest);
    sink.varint(part.total.into());
    sink.varint(part.offset.into());
    sink.block(&part.bytes);
}

pub(super) fn read_part(reader: &mut Reader<'_>) -> Result<RingStatePart> {
    Ok(RingStatePart {
        digest: read_ring_state_digest(reader)?,
        total: reader.small("part.total")?,
        offset: reader.small("part.offset")?,
        bytes: reader.block("part.bytes")?.to_vec(),
    })
}

/// Writes how much of the ring state the sender has, and not the ring state itself.
pub(super) fn write_state(sink: &mut impl Sink, state: &RingStateProgress) {
    sink.option(state.known.as_ref(), write_ring_state_digest);
    sink.option(state.partial.as_ref(), |sink, (digest, bytes)| {
        write_ring_state_digest(sink, digest);
        sink.varint((*bytes).into());
    });
}

pub(super) fn read_state(reader: &mut Reader<'_>) -> Result<RingStateProgress> {
    Ok(RingStateProgress {
        known: reader.option("ring_state.known", read_ring_state_digest)?,
        partial: reader.option("ring_state.partial", |r| {
            let digest = read_ring_state_digest(r)?;
            Ok((digest, r.small("ring_state.partial.bytes")?))
        })?,
    })
}

fn write_ring_state_digest(sink: &mut impl Sink, digest: &RingStateDigest) {
    sink.varint(digest.number);
    sink.option(digest.open.as_ref(), |sink, proposer| {
        sink.fixed64(proposer.0)
    });
}

fn read_ring_state_digest(reader: &mut Reader<'_>) -> Result<RingStateDigest> {
    Ok(RingStateDigest {
        number: reader.varint("ring_state.digest.number")?,
        open: reader.option("ring_state.digest.open", |r| {
            r.fixed64("ring_state.digest.open").map(NodeId)
        })?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let golden = [
            &b"\x09\0\0\0\0\0\0\0\x01c\x08\x02\x01a\x01b"[..], // cluster, partitions, zones
            b"\x04\x03\x01\x01\0\0\0\0\0\0\0\x64\0",           // current ring
            b"\x01\x06\0\0\0\0\0\0\0\x05\x02",                 // open change
            b"\x01\x01\0\0\0\0\0\0\0",                         // members that go
            b"\x01\x02\0\0\0\0\0\0\0\x64\x01",                 // members that come
            b"\x01\x07\0\0\0\0\0\0\0",                         // removals
        ]
        .concat();

        let ring = |number, replicas, id, zone: &str| RingMembers {
            number,
            replicas,
            members: vec![Member::new(NodeId(id)).with_zone(zone)],
        };
        let ring_state = RingState {
            cluster_id: 9,
            cluster_name: "c".to_owned(),
            partitions: 8,
            current: ring(4, 3, 1, "a"),
            open: Some(Change {
                proposer: NodeId(6),
                target: ring(5, 2, 2, "b"),
                removing: vec![NodeId(7)],
            }),
        };

        assert_eq!(write_ring_state(&ring_state), golden);
        assert_eq!(read_ring_state(&golden), Ok(ring_state));
    }
}
