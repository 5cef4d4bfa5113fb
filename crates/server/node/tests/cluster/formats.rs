//! Golden bytes of public types that nodes and gateways of different releases exchange or store.

use dynamokv::UsageReport;
use dynamokv_antientropy::HashTrees;
use dynamokv_api::ListKeys;
use dynamokv_redis::keyspace_query::{Count, Description, KeyspaceInfo, KeyspaceQuery, Size};
use dynamokv_redis_core::{Answer, Program, Protocol, Stamp};
use dynamokv_security::{Token, TokenRecord};
use dynamokv_testkit::golden::{check_fields, from_hex};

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
           20 01     = is_non_atomic: true
           28 01     = is_new_key: true"#,
    );
}

#[test]
fn redis_keyspace_queries() {
    check_fields::<KeyspaceQuery>(
        r#"48 01   = is_keyspace_query: true
           50 ac02 = commands: 300
           5a 0161 = refused: "a"
           62 0161 = keyspaces: ["a"]
           68 01   = counts_keys: true
           70 01   = accepts_siblings: true
           7a 01ff = count_after: Some(b"\xff")"#,
    );

    check_fields::<KeyspaceInfo>(
        r#"50 01       = is_foreign: true
           58 01       = is_unused: true
           60 ac02     = copies: 300
           6a 030a0161 = keyspaces: [{ name: "a"
           70 01       = keeps_siblings: true
           78 01       = is_non_atomic: true
           8001 01     = is_created: true
           8801 01     = is_for_strings: true
           9001 01     = is_linearizable: true
           9801 01     = refuses_writes: true
           a201 020801 = count: Some({ keys: 1"#,
    );

    check_fields::<Count>(
        r#"08 8080808010 = keys: 4294967296
           12 01ff       = next: Some(b"\xff")"#,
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
