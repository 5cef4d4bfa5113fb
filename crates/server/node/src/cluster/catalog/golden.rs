//! Golden bytes of the catalog, on disk and between nodes.

use dynamokv_testkit::golden::check_fields;

use super::message::{Fetch, Response, VoterState};
use super::record::{Ballot, CatalogRecord, Entry};

#[test]
fn the_fields_in_message_are_stable() {
    check_fields::<Fetch>(
        "08 ac02                       = first: 300
         12 0c08ac02110100000000000000 = digests: {300: 1}",
    );

    check_fields::<Response>(
        r#"0a 020801               = voter_state: { counts: true
           12 090a0161120212001a00 = records: [{ name: "a"
           18 ac02                 = next: Some(300)
           21 0100000000000000     = digest: 1"#,
    );

    check_fields::<VoterState>(
        "08 01                       = counts: true
         10 01                       = is_voter: true
         18 01                       = has_copy: true
         22 0b0901000000000000001001 = generations: {1: 1}",
    );
}

#[test]
fn the_fields_in_record_are_stable() {
    check_fields::<Ballot>(
        "08 8080808010       = number: 4294967296
         11 0100000000000000 = nonce: 1",
    );

    check_fields::<Entry>(
        r#"08 8080808010         = rank: 4294967296
           12 020801             = ballot: { number: 1
           18 8080808010         = version: 4294967296
           22 0161               = value: Some("a")
           29 0100000000000000   = writer: 1
           32 080100000000000000 = commands: [1]
           38 8080808010         = kept_until_s: Some(4294967296)"#,
    );

    check_fields::<CatalogRecord>(
        r#"0a 0161       = name: "a"
           12 0408011200 = entry: { rank: 1
           1a 020801     = promised: { number: 1
           22 0408011200 = proposal: Some({ rank: 1"#,
    );
}
