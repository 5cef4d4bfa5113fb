//! A restored value goes on above its old version, and keeps its times.

use bytes::Bytes;
use dynamokv_register::functions::{Function, Restore};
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
    let mut now = Now::default();
    let mut function = Restore::default();
    now.ms = 1_000;
    now.bounds_ms = Some((990, 1_010));
    function.old = old;
    function.keeps_present = keeps_present;
    let mut command = Command::new(function.call());
    command.slot = Some(found.version);
    let mut round = Round::new(found, BALLOT, true, now, &mut Watch::default()).unwrap();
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
