//! Golden bytes of the cursor of a count of keys.

use dynamokv_testkit::golden::check_fields;

use super::keyspace_count::Cursor;

#[test]
fn the_fields_in_keyspace_count_are_stable() {
    check_fields::<Cursor>(
        r#"09 0100000000000000 = token: 1
           10 01               = is_linearizable: true
           1a 01ff             = after: Some(b"\xff")"#,
    );
}
