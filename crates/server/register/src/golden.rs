//! Golden bytes of registers, on disk and between nodes.

use dynamokv_testkit::golden::check_fields;

use super::Verdict;
use super::acceptor::SavedVoterState;
use super::command::{Command, Outcome};
use super::content::Packed;
use super::functions::{Call, IfVersion, Increment, Put, Recover, Restore, Touch};
use super::functions::{Function, Read, Settle};
use super::lease::Lease;
use super::message::{Forget, Listed, Proposal, Request, Response, Scan};
use super::receipts::{Receipt, Receipts};
use super::slot::{RecentWrite, Register, Slot};
use super::voter_state::VoterState;

#[test]
fn the_fields_in_acceptor_are_stable() {
    check_fields::<SavedVoterState>(
        "09 0100000000000000 = era: 1
         12 0308ac02         = voter_state: { partition: 300",
    );
}

#[test]
fn the_fields_in_command_are_stable() {
    check_fields::<Command>(
        r#"0a 030a01ff         = call: { name: b"\xff"
           11 0100000000000000 = slot: Some(1)
           18 8080808010       = number: 4294967296
           21 0100000000000000 = id: 1
           28 8080808010       = first_ms: 4294967296
           30 01               = is_retry: true
           38 01               = is_retryable: true
           40 8080808010       = deadline_ms: 4294967296"#,
    );

    check_fields::<Outcome>(
        r#"08 01         = verdict: Applied
           10 8080808010 = version: 4294967296
           1a 01ff       = answer: b"\xff"
           20 8080808010 = expires_ms: Some(4294967296)"#,
    );
}

#[test]
fn the_fields_in_content_are_stable() {
    check_fields::<Packed>(
        r#"0a 01ff                 = value: Some(b"\xff")
           12 09090100000000000000 = lease: Some({ process: 1
           1a 01ff                 = receipts: b"\xff""#,
    );
}

#[test]
fn the_fields_in_functions_are_stable() {
    check_fields::<IfVersion>(
        r#"08 8080808010 = version: 4294967296
           12 030a01ff   = then: { name: b"\xff""#,
    );

    check_fields::<Increment>(
        "08 ffffffff1f = by: -4294967296
         10 ffffffff1f = min: -4294967296
         18 ffffffff1f = max: -4294967296
         20 8080808010 = ttl_ms: 4294967296",
    );

    check_fields::<Call>(
        r#"0a 01ff = name: b"\xff"
           12 01ff = argument: b"\xff""#,
    );

    check_fields::<Put>(
        r#"0a 01ff       = body: Some(b"\xff")
           12 0161       = content_type: Some("a")
           18 8080808010 = ttl_ms: 4294967296
           20 01         = keeps_ttl: true
           28 01         = needs_value: true"#,
    );

    check_fields::<Restore>(
        "0a 020801 = old: { version: 1
         10 01     = keeps_present: true",
    );

    check_fields::<Recover>(
        "0a 040a020801 = restore: { old: { version: 1
         10 01         = keeps_deletes: true
         18 01         = keeps_leases: true
         20 01         = is_copy: true
         28 01         = is_continued: true
         30 01         = tells_outdated: true",
    );

    check_fields::<Touch>("08 8080808010 = ttl_ms: 4294967296");
}

#[test]
fn the_fields_in_lease_are_stable() {
    check_fields::<Lease>(
        "09 0100000000000000 = process: 1
         10 8080808010       = began_us: 4294967296
         18 8080808010       = ttl_ms: 4294967296",
    );
}

#[test]
fn the_fields_in_message_are_stable() {
    check_fields::<Request>(
        r#"08 8080808010   = epoch: 4294967296
           12 050a01ff1a00 = action: Some(Read({ key: b"\xff"
           1a 050a01ff1a00 = action: Some(Prepare({ key: b"\xff"
           22 050a01ff1a00 = action: Some(Accept({ key: b"\xff"
           2a 050a0308ac02 = action: Some(Scan({ voter_states: [{ partition: 300
           32 050a030a01ff = action: Some(Forget({ registers: [{ key: b"\xff"
           8201 050a01ff1a00 = action: Some(Splice({ key: b"\xff""#,
    );

    check_fields::<Proposal>(
        r#"0a 01ff       = key: b"\xff"
           10 8080808010 = ballot: 4294967296
           1a 020801     = register: { version: 1
           20 8080808010 = base: 4294967296"#,
    );

    check_fields::<Scan>(
        r#"0a 0308ac02 = voter_states: [{ partition: 300
           12 01ff     = after: Some(b"\xff")"#,
    );

    check_fields::<Forget>(r#"0a 030a01ff = registers: [{ key: b"\xff""#);

    check_fields::<Listed>(
        r#"0a 01ff       = key: b"\xff"
           10 8080808010 = promised: 4294967296
           18 8080808010 = accepted: 4294967296
           20 8080808010 = deleted_ms: Some(4294967296)
           28 8080808010 = expires_ms: Some(4294967296)"#,
    );

    check_fields::<Response>(
        r#"08 01         = is_outbid: true
           12 0408011a00 = slot: { promised: 1
           1a 0308ac02   = voter_states: [{ partition: 300
           22 030a01ff   = listed: [{ key: b"\xff"
           28 01         = more: true
           30 01         = lacks_base: true"#,
    );
}

#[test]
fn the_fields_in_receipts_are_stable() {
    check_fields::<Receipts>(
        "0a 0b0901000000000000003200 = kept: [{ slot: 1
         10 8080808010               = forgotten_ms: 4294967296
         18 8080808010               = forgotten_retry_ms: 4294967296",
    );

    check_fields::<Receipt>(
        "09 0100000000000000 = slot: 1
         10 8080808010       = number: 4294967296
         19 0100000000000000 = id: 1
         20 8080808010       = time_ms: 4294967296
         28 01               = is_repeated: true
         32 020801           = outcome: { verdict: Applied",
    );
}

#[test]
fn the_fields_in_slot_are_stable() {
    check_fields::<Register>(
        r#"08 8080808010           = version: 4294967296
           12 01ff                 = body: Some(b"\xff")
           1a 0161                 = content_type: Some("a")
           20 8080808010           = time_ms: 4294967296
           28 8080808010           = expires_ms: Some(4294967296)
           32 09090100000000000000 = recent: [{ id: 1
           38 8080808010           = horizon: 4294967296"#,
    );

    check_fields::<RecentWrite>(
        "09 0100000000000000 = id: 1
         11 0100000000000000 = version: 1",
    );

    check_fields::<Slot>(
        "08 8080808010 = promised: 4294967296
         10 8080808010 = accepted: 4294967296
         1a 020801     = register: { version: 1",
    );
}

#[test]
fn the_fields_in_voter_state_are_stable() {
    check_fields::<VoterState>(
        "08 ac02                     = partition: 300
         10 01                       = is_voter: true
         18 8080808010               = floor: 4294967296
         22 0b0901000000000000001001 = generations: {1: 1}
         28 8080808010               = unproven_floor: Some(4294967296)",
    );
}

#[test]
fn numbers_of_verdicts() {
    let verdicts = [
        Verdict::Unknown,
        Verdict::Applied,
        Verdict::VersionDiffers,
        Verdict::NoValue,
        Verdict::NotANumber,
        Verdict::OutOfBounds,
        Verdict::Settled,
        Verdict::Reused,
        Verdict::Unsupported,
        Verdict::NoTime,
        Verdict::ExpiryInDoubt,
        Verdict::Refused,
        Verdict::TooLate,
    ];
    assert!(verdicts.map(i32::from).into_iter().eq(0..=12));
}

#[test]
fn names_of_functions() {
    assert_eq!(IfVersion::NAME, "if-version");
    assert_eq!(Increment::NAME, "increment");
    assert_eq!(Put::NAME, "put");
    assert_eq!(Read::NAME, "read");
    assert_eq!(Recover::NAME, "recover");
    assert_eq!(Restore::NAME, "restore");
    assert_eq!(Settle::NAME, "settle");
    assert_eq!(Touch::NAME, "touch");
}

#[test]
fn the_greatest_horizon_marks_a_packed_body() {
    let register = Register {
        body: Some("\x0a\x01v".into()),
        horizon: u64::MAX,
        ..Register::default()
    };
    assert_eq!(register.value().unwrap(), "v");
}
