//! What a store is told after commands.

use dynamokv_redis_core::Expiry::{After, At, Keep, Never, Unstated};
use dynamokv_redis_core::{Change, Context, Entry, Key, Reply};

use crate::{NOW_MS, change, entry, key, run};

fn text(expires_ms: Option<u64>) -> Option<Entry> {
    Some(Entry::new(
        "1".into(),
        Some("text/plain".into()),
        expires_ms,
    ))
}

#[test]
fn a_write_says_what_becomes_of_media_type_and_expiry() {
    for (lines, body, keeps_media_type, expiry) in [
        ("incr k", "2", true, Keep),
        (
            "append k 0; setrange k 0 3; incrbyfloat k .5",
            "30.5",
            true,
            Keep,
        ),
        ("persist k; incr k", "2", true, Never),
        ("set k v", "v", false, Unstated),
        ("set k v keepttl", "v", false, Keep),
        ("set k v; persist k", "v", false, Never),
        ("setex k 2 v; set k w keepttl", "w", false, After(2000)),
        ("set k v exat 2000", "v", false, At(2_000_000)),
        ("del k; incr k", "1", false, Unstated),
        ("expire k 0; set k v keepttl", "v", false, Unstated),
    ] {
        let body = body.into();
        let media_type = keeps_media_type.then(|| "text/plain".into());
        assert_eq!(
            change(text(Some(NOW_MS + 5)), lines),
            Change::Write {
                body,
                media_type,
                expiry
            },
            "{lines}"
        );
    }
}

#[test]
fn other_changes_carry_no_value() {
    let ending = text(Some(NOW_MS + 5));
    let list = Some(entry("list", "\x01a"));
    for (found, lines, expected) in [
        (&ending, "pexpire k 7", Change::Expire(After(7))),
        (&ending, "getex k exat 2000", Change::Expire(At(2_000_000))),
        (&ending, "getex k persist", Change::Expire(Never)),
        (&ending, "expire k -1", Change::Delete),
        (&ending, "pexpireat k 1000000", Change::Delete),
        (
            &list,
            "persist k; ltrim k 0 -1; lrem k 0 b; lpop k 0",
            Change::None,
        ),
        (&list, "rpop k", Change::Delete),
        (&None, "sadd k a; srem k a", Change::Delete),
        (&None, "set k v pxat 1", Change::Delete),
        (
            &None,
            "del k; zadd k xx 1 a; hget k f; expire k 1; persist k",
            Change::None,
        ),
    ] {
        assert_eq!(change(found.clone(), lines), expected, "{lines}");
    }
}

#[test]
fn a_collection_that_is_emptied_loses_its_expiry_and_type() {
    let mut list = entry("list", "\x01a");
    list.expires_ms = Some(NOW_MS + 5);
    assert_eq!(
        change(Some(list), "lpop k; sadd k b"),
        change(None, "sadd k b")
    );
}

#[test]
fn the_store_ends_a_key_whose_end_may_not_have_come() {
    assert_eq!(run(&mut key(text(Some(1))), "pttl k"), Reply::Integer(0));

    let mut context = Context::at(NOW_MS);
    context.past_ms = 10;
    let mut key = Key::new("k".into(), text(None), context);
    assert_eq!(run(&mut key, "pexpireat k 11; ttl k"), Reply::Integer(0));
    assert_eq!(key.finish(), Change::Expire(At(11)));
}
