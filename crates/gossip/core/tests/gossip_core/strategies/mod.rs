//! Strategies for random messages.
#![allow(unreachable_pub)]

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip_core::{
    Ack, Delta, Digest, FORMAT_VERSION, Header, Heartbeat, HeartbeatBlock, HeartbeatBucket,
    IndirectAck, KeySpan, Message, News, PingRequest, Profile, RingStateDigest, RingStatePart,
    RingStateProgress, Status, Syn, SynAck, Versioned,
};
use dynamokv_ring::NodeId;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

pub fn message() -> impl Strategy<Value = Message> {
    prop_oneof![
        (
            header(),
            any::<u64>(),
            vec(any::<u32>(), 0..5),
            beats(),
            ring_state_progress()
        )
            .prop_map(
                |(header, view, buckets, beats, ring_state)| Message::Syn(Syn {
                    header,
                    view,
                    buckets,
                    beats,
                    ring_state
                })
            ),
        (
            header(),
            vec(span(), 0..3),
            vec(digest(), 0..4),
            beats(),
            ring_state_progress(),
            option::of(part()),
            option::of(any::<u64>())
        )
            .prop_map(
                |(header, spans, digests, beats, ring_state, part, heard_of_receiver)| {
                    Message::SynAck(SynAck {
                        header,
                        spans,
                        digests,
                        beats,
                        ring_state,
                        part,
                        heard_of_receiver,
                    })
                }
            ),
        (
            header(),
            vec(delta(), 0..4),
            vec(digest(), 0..4),
            option::of(part())
        )
            .prop_map(|(header, deltas, wanted, part)| Message::Ack(Ack {
                header,
                deltas,
                wanted,
                part
            })),
        header().prop_map(Message::Ping),
        header().prop_map(Message::Pong),
        (header(), node())
            .prop_map(|(header, target)| Message::Probe(PingRequest { header, target })),
        (header(), node(), any::<u64>(), any::<u64>()).prop_map(
            |(header, target, generation, heartbeat)| {
                Message::Vouch(IndirectAck {
                    header,
                    target,
                    generation,
                    heartbeat,
                })
            }
        ),
    ]
}

fn node() -> impl Strategy<Value = NodeId> {
    any::<u64>().prop_map(NodeId)
}

fn text() -> impl Strategy<Value = String> {
    "[a-zé]{0,9}"
}

fn header() -> impl Strategy<Value = Header> {
    (
        text(),
        option::of(any::<u64>()),
        node(),
        any::<[u64; 3]>(),
        text(),
        any::<u32>(),
        option::of(any::<NonZeroU64>()),
    )
        .prop_map(
            |(
                cluster_name,
                cluster_id,
                from,
                [generation, heartbeat, process],
                address,
                micros,
                wall_clock_ms,
            )| Header {
                format: FORMAT_VERSION,
                cluster_name,
                cluster_id,
                from,
                generation,
                heartbeat,
                address,
                process,
                interval: Duration::from_micros(micros.into()),
                wall_clock_ms,
            },
        )
}

fn span() -> impl Strategy<Value = KeySpan> {
    (any::<u64>(), any::<u64>()).prop_map(|(first, last)| KeySpan { first, last })
}

fn digest() -> impl Strategy<Value = Digest> {
    (node(), any::<u64>(), any::<u64>(), any::<bool>()).prop_map(
        |(id, generation, version, left)| Digest {
            id,
            generation,
            version,
            left,
        },
    )
}

fn beats() -> impl Strategy<Value = HeartbeatBlock> {
    let roster =
        (any::<u32>(), any::<u32>()).prop_map(|(sum, nodes)| HeartbeatBucket { sum, nodes });
    let beat = (any::<u16>(), any::<u8>()).prop_map(|(number, age)| Heartbeat { number, age });
    (
        any::<u32>(),
        any::<u32>(),
        vec(roster, 0..4),
        vec(beat, 0..9),
    )
        .prop_map(|(buckets, first, rosters, beats)| HeartbeatBlock {
            buckets,
            first,
            rosters,
            beats,
        })
}

fn ring_state_digest() -> impl Strategy<Value = RingStateDigest> {
    (any::<u64>(), option::of(node())).prop_map(|(number, open)| RingStateDigest { number, open })
}

fn ring_state_progress() -> impl Strategy<Value = RingStateProgress> {
    (
        option::of(ring_state_digest()),
        option::of((ring_state_digest(), any::<u32>())),
    )
        .prop_map(|(known, partial)| RingStateProgress { known, partial })
}

fn part() -> impl Strategy<Value = RingStatePart> {
    (
        ring_state_digest(),
        any::<u32>(),
        any::<u32>(),
        vec(any::<u8>(), 0..9),
    )
        .prop_map(|(digest, total, offset, bytes)| RingStatePart {
            digest,
            total,
            offset,
            bytes,
        })
}

fn delta() -> impl Strategy<Value = Delta> {
    let status = prop::sample::select(Status::ALL.to_vec());
    let profile = (text(), text(), text(), 1..=u32::MAX, status).prop_map(
        |(name, address, zone, weight, status)| {
            Arc::new(Profile {
                name,
                address,
                zone: zone.into(),
                weight: weight.try_into().unwrap(),
                status,
            })
        },
    );
    let item = (text(), text(), any::<u64>())
        .prop_map(|(key, value, version)| (key, Versioned { value, version }));
    let news = prop_oneof![
        any::<u64>().prop_map(|millis| News::Left {
            remember: Duration::from_millis(millis)
        }),
        (
            any::<u64>(),
            any::<u64>(),
            option::of((profile, any::<u64>())),
            vec(item, 0..4)
        )
            .prop_map(|(since, upto, profile, kv)| News::Writes {
                since,
                upto,
                profile,
                kv
            }),
    ];
    (node(), any::<u64>(), any::<u64>(), any::<u8>(), news).prop_map(
        |(id, generation, heartbeat, age, news)| Delta {
            id,
            generation,
            heartbeat,
            age,
            news,
        },
    )
}
