//! Golden bytes of public types that nodes and gateways of different releases exchange or store.

use std::num::NonZeroU64;
use std::time::Duration;

use dynamokv_antientropy::HashTrees;
use dynamokv_api::ListKeys;
use dynamokv_gossip::{
    Ack, Delta, Digest, FactsDigest, FactsPart, FactsState, Header, Heartbeat, HeartbeatBlock,
    HeartbeatBucket, IndirectAck, KeySpan, Message, News, PingRequest, Syn, SynAck, UsageReport,
};
use dynamokv_redis::inquiry::{Description, Facts, Inquiry, Size};
use dynamokv_redis_core::{Answer, Program, Protocol, Stamp};
use dynamokv_ring::NodeId;
use dynamokv_security::{Token, TokenRecord};
use dynamokv_testkit::golden::{check_fields, from_hex};

fn header() -> Header {
    Header {
        format: 2,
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

#[track_caller]
fn check_gossip(message: Message, body: &str) {
    let header = "26 02 0163 010200000000000000 0300000000000000 04 08 03613a31
                  0500000000000000 c0843d 06";
    let golden = [from_hex(header), from_hex(body)].concat();

    assert_eq!(message.encode(), golden);
    assert_eq!(Message::decode(&golden), Ok(message));
}

#[test]
fn gossip_exchanges() {
    let beats = HeartbeatBlock {
        buckets: 2,
        first: 1,
        rosters: vec![HeartbeatBucket { sum: 3, nodes: 1 }],
        beats: vec![Heartbeat { number: 4, age: 5 }],
    };
    let ring = FactsDigest {
        number: 6,
        open: Some(NodeId(7)),
    };
    let facts = FactsState {
        known: Some(ring),
        partial: Some((ring, 8)),
    };
    let beats_and_facts = "02 01 01 03000000 01 01 040005
                           01 06 010700000000000000 01 06 010700000000000000 08";

    let syn = Syn {
        header: header(),
        view: 9,
        buckets: vec![10],
        beats: beats.clone(),
        facts,
    };
    check_gossip(
        Message::Syn(syn),
        &format!("01 0900000000000000 01 0a000000 {beats_and_facts}"),
    );

    let digests = vec![Digest {
        id: NodeId(3),
        generation: 4,
        version: 5,
        left: true,
    }];
    let digest_bytes = "01 0300000000000000 04 05 01";
    let part = Some(FactsPart {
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
        facts,
        part: part.clone(),
        heard_of_receiver: Some(11),
    };
    let spans = "01 0100000000000000 0200000000000000";
    check_gossip(
        Message::SynAck(syn_ack),
        &format!("02 {spans} {digest_bytes} {beats_and_facts} {part_bytes} 010b"),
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
    check_gossip(
        Message::Ack(ack),
        &format!("03 01 0200000000000000 03 04 05 01 06 {digest_bytes} {part_bytes}"),
    );
}

#[test]
fn gossip_probes() {
    check_gossip(Message::Ping(header()), "04");
    check_gossip(Message::Pong(header()), "05");

    let request = PingRequest {
        header: header(),
        target: NodeId(1),
    };
    check_gossip(Message::Probe(request), "06 0100000000000000");

    let ack = IndirectAck {
        header: header(),
        target: NodeId(1),
        generation: 2,
        heartbeat: 3,
    };
    check_gossip(Message::Vouch(ack), "07 0100000000000000 02 03");
}

#[test]
fn usage_reports() {
    let golden = "shop 1 2 3 4";
    let report = UsageReport::find(golden, "shop").unwrap();

    assert_eq!(
        (report.share, report.keys, report.bytes, report.requests),
        (1, 2, 3, 4)
    );
    assert_eq!(
        UsageReport::format_all(&[("shop".to_owned(), report)].into()),
        golden
    );
}

#[test]
fn tokens_and_their_records() {
    let secret = "dkv_AAAAAAAAAAEAAAAAAAAAAgAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAPub-2I";
    let token: Token = secret.parse().unwrap();
    assert_eq!((token.cluster(), token.id()), (1, 2));

    let golden = "0000000000000002 3 rcP2p6ME-XH4BsRIovzx3EO0tgTyneJ0WvhKGpFxBbw shop write/shop";
    let record: TokenRecord = golden.parse().unwrap();
    assert_eq!((record.id, record.expires_s), (2, 3));
    assert_eq!(record.hash, Some(token.hash()));
    assert_eq!(record.to_string(), golden);
}

#[test]
fn cursors_of_listings_by_token() {
    assert_eq!(ListKeys::from_token(1).cursor, "token/\0\0\0\0\0\0\0\x01");
}

#[test]
fn saved_hash_trees() {
    // A part has 16 buckets, each with its depth, its number of keys, and the sums of its leaves.
    let mut golden = from_hex("00 0100000000000000 07000000000000000000000000000000");
    golden.resize(16 * golden.len(), 0);

    let trees = HashTrees::new(true);
    trees.change(dynamokv_ring::Token(0), None, Some(7));
    assert_eq!(trees.save(0).unwrap(), golden);
}

#[test]
fn redis_programs() {
    let released = from_hex("0801 1208 0a03474554 0a016b 1a02 1005");
    let mut program = Program::decode(released.clone().into()).unwrap();
    assert_eq!(program.protocol, Protocol::Resp3);
    assert_eq!(program.commands[0].words(), ["GET", "k"]);
    assert_eq!(program.watched.unwrap().version, 5);
    assert_eq!(program.encode(), released);

    program.is_pipeline = true;
    assert_eq!(program.encode(), [released, from_hex("2001")].concat());
}

#[test]
fn redis_answers() {
    check_fields::<Stamp>(
        "08 8080808010 = incarnation: 4294967296
         10 8080808010 = version: 4294967296
         18 01         = exists: true
         20 8080808010 = at_ms: 4294967296
         28 8080808010 = memory_ms: 4294967296",
    );

    check_fields::<Answer>(
        r#"0a 01ff   = replies: [b"\xff"]
           10 01     = is_aborted: true
           1a 020801 = stamp: Some({ incarnation: 1
           20 01     = is_non_atomic: true"#,
    );
}

#[test]
fn redis_inquiries() {
    check_fields::<Inquiry>(
        r#"48 01   = is_inquiry: true
           50 ac02 = commands: 300
           5a 0161 = refused: "a"
           62 0161 = keyspaces: ["a"]
           68 01   = counts_keys: true
           70 01   = accepts_siblings: true"#,
    );

    check_fields::<Facts>(
        r#"50 01       = is_foreign: true
           58 01       = is_unused: true
           60 ac02     = copies: 300
           6a 030a0161 = keyspaces: [{ name: "a"
           70 01       = keeps_siblings: true
           78 01       = is_non_atomic: true
           8001 01     = is_created: true"#,
    );

    check_fields::<Description>(
        r#"0a 0161   = name: "a"
           10 01     = is_foreign: true
           1a 020801 = size: Some({ keys: 1"#,
    );

    check_fields::<Size>(
        "08 8080808010 = keys: 4294967296
         10 8080808010 = expiring: 4294967296
         18 8080808010 = mean_ttl_ms: 4294967296",
    );
}
