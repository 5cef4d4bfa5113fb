//! Golden bytes of the scans of a backup, and of its cursor.

use dynamokv_testkit::golden::check_fields;

use super::read::Cursor;
use super::scan::{Filter, OwnCopy, Scan, Scanned};

#[test]
fn the_fields_in_read_are_stable() {
    check_fields::<Cursor>(
        r#"08 01               = is_linearizable: true
           11 0100000000000000 = token: 1
           1a 01ff             = after: Some(b"\xff")
           20 ac02             = further: 300
           2a 030a0161         = lifetime: Some({ keyspace: "a""#,
    );
}

#[test]
fn the_fields_in_scan_are_stable() {
    check_fields::<Filter>(
        r#"0a 0161 = keyspaces: ["a"]
           12 01ff = prefix: b"\xff""#,
    );

    check_fields::<Scan>(
        r#"0a 030a0161         = filter: { keyspaces: ["a"]
           10 01               = is_linearizable: true
           1a 02ac02           = partitions: [300]
           21 0100000000000000 = first_token: 1
           29 0100000000000000 = last_token: 1
           32 01ff             = after: Some(b"\xff")
           3a 01ff             = until: Some(b"\xff")
           42 01ff             = known: b"\xff"
           48 8080808010       = bytes_max: 4294967296
           50 8080808010       = readers_epoch: Some(4294967296)
           5a 0161             = incarnations: ["a"]"#,
    );

    check_fields::<Scanned>(
        r#"0a 030a01ff   = copies: [{ key: b"\xff"
           12 01ff       = end: Some(b"\xff")
           1a 02ac02     = whole: [300]
           22 01ff       = lost: [b"\xff"]
           28 8080808010 = bytes: 4294967296
           30 8080808010 = version_floor: 4294967296
           3a 02ac02     = shared: [300]"#,
    );

    check_fields::<OwnCopy>(
        r#"0a 01ff             = key: b"\xff"
           11 0100000000000000 = hash_high: 1
           19 0100000000000000 = hash_low: 1
           22 01ff             = state: b"\xff""#,
    );
}
