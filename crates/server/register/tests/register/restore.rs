//! A restored value goes on above its old version, and keeps its times.

use bytes::Bytes;
use dynamokv_register::functions::{Call, Effect, Function, Put, Recover, Restore};
use dynamokv_register::{Command, Now, Register, Round, Watch};

const BALLOT: u64 = 100;

fn value(body: &'static str, version: u64) -> Register {
    Register {
        version,
        body: Some(body.into()),
        time_ms: 7,
        expires_ms: Some(9_000),
        ..Register::default()
    }
}

fn restore(found: Register, old: Register, keeps_present: bool) -> (Bytes, Register) {
    let mut function = Restore::default();
    function.old = old;
    function.keeps_present = keeps_present;
    run(found, function.call(), 1_000)
}

fn run(found: Register, call: Call, now_ms: u64) -> (Bytes, Register) {
    let mut now = Now::default();
    now.ms = now_ms;
    now.bounds_ms = Some((now_ms - 10, now_ms + 10));
    now.confirmed_ms = Some(now_ms - 10);

    let mut command = Command::new(call);
    command.first_ms = now_ms;
    command.slot = Some(found.version);
    let mut round = Round::new(found, BALLOT, now, &mut Watch::default()).unwrap();
    (round.apply(&command, None).answer, round.finish())
}

#[test]
fn versions_go_on_above_the_old_one_and_the_ballot() {
    for (old, new) in [(5, BALLOT), (BALLOT, BALLOT + 1), (5_000, 5_001)] {
        let (answer, register) = restore(Register::default(), value("ada", old), false);
        assert_eq!((answer.len(), register.version), (0, new));
        assert_eq!((register.time_ms, register.expires_ms), (7, Some(9_000)));
        assert!(register.next_ballot(BALLOT) > new);
        let (answer, again) = restore(register, value("ada", old), false);
        assert_eq!((answer, again.version), (Restore::UNCHANGED, new));
    }
}

#[test]
fn a_present_value_is_replaced_unless_it_is_to_stay() {
    let (answer, register) = restore(value("bob", 8), value("ada", 5), true);
    assert_eq!(
        (answer, register.value()),
        (Restore::UNCHANGED, Some("bob".into()))
    );
    let (answer, register) = restore(value("bob", 8), value("ada", 5), false);
    assert_eq!(
        (answer, register.value()),
        (Restore::REPLACED, Some("ada".into()))
    );
}

#[test]
fn a_recovery_never_shortens_an_expiry_and_can_leave_leases_alone() {
    let ends = [Some(5_000), Some(9_000), None];
    for (old_at, old_end) in ends.into_iter().enumerate() {
        for (found_at, expires_ms) in ends.into_iter().enumerate() {
            let found = Register {
                expires_ms,
                ..value("bob", 8)
            };
            let mut function = Recover::default();
            function.restore.old = Register {
                expires_ms: old_end,
                ..value("ada", 5)
            };

            let Effect::Restore(written, _) = function.apply(&found) else {
                panic!("{found:?} is not replaced");
            };
            assert_eq!(written.expires_ms, ends[old_at.max(found_at)]);
            assert_eq!(function.apply(&written), Effect::Answer(Restore::UNCHANGED));

            function.keeps_leases = true;
            let is_kept = function.apply(&found) == Effect::Answer(Recover::KEPT);
            assert_eq!(is_kept, expires_ms.is_some());
        }
    }
}

#[test]
fn a_recovery_keeps_only_later_deletes_and_only_if_asked() {
    for (version, keeps_deletes, is_kept) in [
        (8, true, true),
        (4, true, false),
        (0, true, false),
        (8, false, false),
    ] {
        let mut function = Recover::default();
        function.restore.old = value("ada", 5);
        function.keeps_deletes = keeps_deletes;

        let effect = function.apply(&Register {
            version,
            ..Register::default()
        });
        assert_eq!(
            effect == Effect::Answer(Recover::KEPT),
            is_kept,
            "{version}"
        );
    }
}

/// A time at which the receipts of the first rounds are forgotten.
const LATER_MS: u64 = 1 << 40;

fn copy(body: &'static str, version: u64, is_continued: bool) -> Call {
    let mut function = Recover::default();
    function.restore.old = value(body, version);
    function.restore.old.expires_ms = None;
    function.restore.keeps_present = true;
    function.is_copy = true;
    function.is_continued = is_continued;
    function.call()
}

#[test]
fn a_copy_replaces_only_the_unchanged_copy_of_an_earlier_version() {
    let (_, copied) = run(Register::default(), copy("ada", 5, false), 1_000);
    let (_, written) = restore(copied.clone(), value("eve", 0), false);

    for (found, version, now_ms, expected) in [
        (&copied, 6, LATER_MS, "bob"),
        (&copied, 4, LATER_MS, "ada"),
        (&written, 5_000, 1_000, "eve"),
    ] {
        let (_, after) = run(found.clone(), copy("bob", version, false), now_ms);
        assert_eq!(after.value(), Some(expected.into()), "{version}");
    }
}

#[test]
fn a_continued_copy_keeps_only_the_deletes_of_what_it_has_copied() {
    let (_, copied) = run(Register::default(), copy("ada", 5, false), 1_000);

    for (before, is_continued, is_back) in [
        (copied.clone(), true, false),
        (copied, false, true),
        (value("ada", 5), true, true),
    ] {
        let (_, deleted) = run(before, Put::default().call(), 5_000);
        assert_eq!(deleted.value(), None);

        let (_, after) = run(deleted, copy("ada", 5, is_continued), 5_000);
        assert_eq!(after.value().is_some(), is_back);
    }
}
