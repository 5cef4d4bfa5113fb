//! What runs where the last writer wins, and what needs no read.

use dynamokv_redis_core::{Change, Command, Context, Key, Reply, Spec};

use crate::{NOW_MS, assert_error, command, key, run};

fn without_agreement() -> Key {
    let mut context = Context::at(NOW_MS);
    context.has_agreement = false;
    Key::new("k".into(), None, context)
}

#[test]
fn only_reads_and_whole_writes_of_strings_run_without_agreement() {
    let names: Vec<_> = Spec::all()
        .filter(|spec| !spec.needs_agreement)
        .map(|spec| spec.name)
        .collect();
    assert_eq!(
        names.join(" "),
        "del unlink exists touch type expire pexpire expireat pexpireat ttl pttl expiretime \
         pexpiretime persist dump restore set setex psetex mset getex get mget strlen getrange \
         substr"
    );
    let mut key = without_agreement();
    assert_eq!(
        run(&mut key, "set k v ex 5; set k w keepttl; expire k 7; ttl k"),
        Reply::Integer(7)
    );
}

#[test]
fn a_refusal_names_the_reason_and_the_remedy() {
    for (line, subject) in [
        ("INCR k", "'incr'"),
        ("hget k f", "'hget'"),
        ("eval return 1 k", "'eval'"),
        ("SET k v nx", "'set' with NX, XX or GET"),
        ("set k v get", "'set' with NX, XX or GET"),
        ("expire k 1 gt", "'expire' with NX, XX, GT or LT"),
        ("restore k 0 x", "'restore' without REPLACE"),
    ] {
        let mut key = without_agreement();
        let text = format!(
            "ERR {subject} needs agreement between the replicas, but in this keyspace the last \
             writer wins; use a linearizable keyspace"
        );
        assert_eq!(run(&mut key, line), Reply::error(text));
        assert_eq!(key.finish(), Change::None);
    }
}

#[test]
fn only_a_string_is_restored_without_agreement() {
    let restore = |lines| {
        let Reply::Bulk(payload) = run(&mut key(None), lines) else {
            panic!("no payload")
        };
        let mut words = command("restore k 0 payload replace").words().to_vec();
        words[3] = payload;
        without_agreement().run(&Command::parse(words).unwrap())
    };
    assert_eq!(restore("set k v; dump k"), Reply::OK);
    assert_error(
        restore("sadd k v; dump k"),
        "'restore' of a collection needs agreement",
    );
}

#[test]
fn a_blind_command_replaces_value_and_expiry() {
    for line in [
        "set k v",
        "SET k v PX 5",
        "set k v exat 1",
        "setex k 1 v",
        "psetex k 1 v",
        "mset k v",
    ] {
        assert!(command(line).is_blind(), "{line}");
    }
    for line in [
        "set k v keepttl",
        "set k v xx",
        "set k v ex 1 get",
        "setnx k v",
        "del k",
        "get k",
    ] {
        assert!(!command(line).is_blind(), "{line}");
    }
}
