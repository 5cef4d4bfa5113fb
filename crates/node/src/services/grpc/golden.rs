//! Golden bytes of the messages of a count of keys.

use dynamokv_testkit::golden::check_fields;

use super::keyspace_count::{Count, Cursor, Part, Types};

#[test]
fn the_fields_in_keyspace_count_are_stable() {
    check_fields::<Cursor>(
        r#"09 0100000000000000 = token: 1
           10 01               = is_linearizable: true
           1a 01ff             = after: Some(b"\xff")"#,
    );
    check_fields::<Part>(
        r#"0a 00   = keyspaces: [{
           12 01ff = next: b"\xff""#,
    );
    check_fields::<Count>(
        r#"0a 0161 = name: "a"
           10 01   = keys: 1
           18 01   = bytes: 1
           22 00   = types: Some({"#,
    );
    check_fields::<Types>(
        "08 01 = items: 1
         10 01 = elements: 1
         18 01 = numbers: 1
         20 01 = with_siblings: 1",
    );
}
