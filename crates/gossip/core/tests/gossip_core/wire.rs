//! The wire format: messages round-trip, invalid bytes do no harm, and the format does not change.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip_core::{
    Ack, Delta, Digest, Error, FORMAT_OLDEST, FORMAT_VERSION, Header, Heartbeat, HeartbeatBlock,
    HeartbeatBucket, IndirectAck, KeySpan, Message, News, PingRequest, Profile, Refusal,
    RingStateDigest, RingStatePart, RingStateProgress, Status, Syn, SynAck, Versioned,
};
use dynamokv_ring::{Member, NodeId};
use proptest::prelude::*;

proptest! {
    #[test]
    fn messages_round_trip_and_have_their_encoded_length(message in crate::strategies::message()) {
        let bytes = message.encode();
        prop_assert_eq!(bytes.len(), message.encoded_len());
        prop_assert_eq!(Message::decode(&bytes), Ok(message));
    }

    #[test]
    fn appended_fields_are_skipped(message in crate::strategies::message(), more in proptest::collection::vec(any::<u8>(), 0..20)) {
        let mut bytes = message.encode();
        bytes.extend(more);
        prop_assert_eq!(Message::decode(&bytes), Ok(message));
    }

    #[test]
    fn damaged_messages_are_refused_or_valid(
        message in crate::strategies::message(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = message.encode();
        *at.get_mut(&mut bytes) = byte;
        bytes.truncate(cut.index(bytes.len() + 1));
        if let Ok(read) = Message::decode(&bytes) {
            // An accepted message round-trips.
            prop_assert_eq!(Message::decode(&read.encode()), Ok(read));
        }
    }

    #[test]
    fn random_bytes_do_no_harm(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = Message::decode(&bytes);
    }

    #[test]
    fn a_truncated_message_is_refused_with_the_field(message in crate::strategies::message(), cut in any::<prop::sample::Index>()) {
        let bytes = message.encode();
        let cut = cut.index(bytes.len());
        match Message::decode(&bytes[..cut]) {
            Err(Error::Malformed { .. }) => {}
            // Without its last field it is a message of an earlier version.
            read => {
                let mut message = message;
                if let Message::SynAck(syn_ack) = &mut message {
                    syn_ack.heard_of_receiver = None;
                }
                prop_assert_eq!(read, Ok(message));
            }
        }
    }
}

#[test]
fn a_list_with_a_huge_length_uses_no_memory() {
    let mut bytes = Message::Ack(Ack {
        header: header(),
        deltas: vec![],
        wanted: vec![],
        part: None,
    })
    .encode();
    // The three empty lists at the end are replaced by a list of 2^62 deltas.
    bytes.truncate(bytes.len() - 3);
    bytes.extend([0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0x3F]);
    assert!(matches!(
        Message::decode(&bytes),
        Err(Error::Malformed { what: "deltas", .. })
    ));
}

#[test]
fn other_formats_are_recognized() {
    for (format, refusal) in [
        (FORMAT_VERSION + 1, Refusal::FormatTooNew),
        (FORMAT_OLDEST - 1, Refusal::FormatTooOld),
    ] {
        let message = Message::Ping(Header { format, ..header() });
        let error = Message::decode(&message.encode()).unwrap_err();
        assert_eq!(error.refusal(), refusal);
        // The format is recognized even if nothing else can be read.
        let unreadable = [2, u8::try_from(format).unwrap(), 0xFF];
        assert_eq!(Message::decode(&unreadable).unwrap_err(), error);
    }
}

#[test]
fn the_encoding_of_an_ack_does_not_change() {
    let profile = Profile {
        name: "n".to_owned(),
        address: "a:1".to_owned(),
        zone: "z".into(),
        weight: Member::ORDINARY_WEIGHT,
        status: Status::Up,
    };
    let news = News::Writes {
        since: 1,
        upto: 7,
        profile: Some((Arc::new(profile), 6)),
        kv: vec![(
            "k".to_owned(),
            Versioned {
                value: "v".to_owned(),
                version: 7,
            },
        )],
    };
    let delta = Delta {
        id: NodeId(3),
        generation: 4,
        heartbeat: 300,
        age: 9,
        news,
    };
    let ack = Message::Ack(Ack {
        header: header(),
        deltas: vec![delta],
        wanted: vec![],
        part: None,
    });
    assert_eq!(
        hex(&ack.encode()),
        concat!(
            "26",
            "02",
            "0163",
            "010200000000000000",
            "0300000000000000",
            "04",
            "08",
            "03613a31",
            "0500000000000000",
            "c0843d",
            "06",
            "03",
            "01",
            "0300000000000000",
            "04",
            "ac02",
            "09",
            "00",
            "01",
            "07",
            "01",
            "016e",
            "03613a31",
            "017a",
            "64",
            "02",
            "06",
            "01",
            "016b",
            "0176",
            "07",
            "00",
            "00",
        )
    );
}

#[test]
fn a_header_without_the_wall_clock_is_accepted() {
    let mut bytes = Message::Ping(header()).encode();
    // The length of the header, the header with the clock at its end, and the type.
    let clock = bytes.len() - 2;
    assert_eq!(bytes.remove(clock), 6);
    bytes[0] -= 1;
    let earlier = Header {
        wall_clock_ms: None,
        ..header()
    };
    assert_eq!(Message::decode(&bytes), Ok(Message::Ping(earlier)));
}

fn header() -> Header {
    Header {
        format: FORMAT_VERSION,
        cluster_name: "c".to_owned(),
        cluster_id: Some(2),
        from: NodeId(3),
        generation: 4,
        heartbeat: 8,
        address: "a:1".to_owned(),
        process: 5,
        interval: Duration::from_secs(1),
        wall_clock_ms: NonZeroU64::new(6),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[track_caller]
fn check_bytes(message: Message, body: &str) {
    let header = "26 02 0163 010200000000000000 0300000000000000 04 08 03613a31
                  0500000000000000 c0843d 06";
    let golden = format!("{header}{body}").replace(char::is_whitespace, "");

    let bytes = message.encode();
    assert_eq!(hex(&bytes), golden);
    assert_eq!(Message::decode(&bytes), Ok(message));
}

#[test]
fn exchanges_keep_their_bytes() {
    let beats = HeartbeatBlock {
        buckets: 2,
        first: 1,
        rosters: vec![HeartbeatBucket { sum: 3, nodes: 1 }],
        beats: vec![Heartbeat { number: 4, age: 5 }],
    };
    let ring = RingStateDigest {
        number: 6,
        open: Some(NodeId(7)),
    };
    let ring_state = RingStateProgress {
        known: Some(ring),
        partial: Some((ring, 8)),
    };
    let beats_and_ring_state = "02 01 01 03000000 01 01 040005
                           01 06 010700000000000000 01 06 010700000000000000 08";

    let syn = Syn {
        header: header(),
        view: 9,
        buckets: vec![10],
        beats: beats.clone(),
        ring_state,
    };
    check_bytes(
        Message::Syn(syn),
        &format!("01 0900000000000000 01 0a000000 {beats_and_ring_state}"),
    );

    let digests = vec![Digest {
        id: NodeId(3),
        generation: 4,
        version: 5,
        left: true,
    }];
    let digest_bytes = "01 0300000000000000 04 05 01";
    let part = Some(RingStatePart {
        digest: ring,
        total: 9,
        offset: 2,
        bytes: vec![0xff],
    });
    let part_bytes = "01 06 010700000000000000 09 02 01ff";

    let syn_ack = SynAck {
        header: header(),
        spans: vec![KeySpan { first: 1, last: 2 }],
        digests: digests.clone(),
        beats,
        ring_state,
        part: part.clone(),
        heard_of_receiver: Some(11),
    };
    let spans = "01 0100000000000000 0200000000000000";
    check_bytes(
        Message::SynAck(syn_ack),
        &format!("02 {spans} {digest_bytes} {beats_and_ring_state} {part_bytes} 010b"),
    );

    let left = Delta {
        id: NodeId(2),
        generation: 3,
        heartbeat: 4,
        age: 5,
        news: News::Left {
            remember: Duration::from_millis(6),
        },
    };
    let ack = Ack {
        header: header(),
        deltas: vec![left],
        wanted: digests,
        part,
    };
    check_bytes(
        Message::Ack(ack),
        &format!("03 01 0200000000000000 03 04 05 01 06 {digest_bytes} {part_bytes}"),
    );
}

#[test]
fn probes_keep_their_bytes() {
    check_bytes(Message::Ping(header()), "04");
    check_bytes(Message::Pong(header()), "05");

    let request = PingRequest {
        header: header(),
        target: NodeId(1),
    };
    check_bytes(Message::Probe(request), "06 0100000000000000");

    let ack = IndirectAck {
        header: header(),
        target: NodeId(1),
        generation: 2,
        heartbeat: 3,
    };
    check_bytes(Message::Vouch(ack), "07 0100000000000000 02 03");
}
