//! The stored format, which no release may change.

use dynamokv_redis_core::{Change, Command, Expiry, Reply};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::{assert_error, change, command, entry, key, run};

/// The kind, a command that writes it, and one that reads it.
const KINDS: [(&str, &str, &str); 4] = [
    ("hash", "hset k b 1 a ", "hgetall k"),
    ("set", "sadd k 10 b 9 a", "smembers k"),
    ("zset", "zadd k 1.5 a -inf b", "zrange k 0 -1 withscores"),
    ("list", "rpush k b  a", "lrange k 0 -1"),
];

#[test]
fn collections_have_these_bytes() {
    let bodies: [&[u8]; 4] = [
        b"\x01b\x011\x01a\x00",
        b"\x01a\x01b\x019\x0210",
        b"\0\0\0\0\0\0\xf0\xff\x01b\0\0\0\0\0\0\xf8\x3f\x01a",
        b"\x01b\x00\x01a",
    ];
    for ((kind, write, read), body) in KINDS.into_iter().zip(bodies) {
        let mut written = key(None);
        let stored = entry(kind, body);
        run(&mut written, write);
        assert_eq!(
            run(&mut written, read),
            run(&mut key(Some(stored.clone())), read)
        );
        let body = stored.body;
        let media_type = stored.media_type;
        let expiry = Expiry::Unstated;
        assert_eq!(
            written.finish(),
            Change::Write {
                body,
                media_type,
                expiry
            }
        );
    }
    let long = entry("list", [&b"\xac\x02"[..], &[b'x'; 300]].concat());
    assert_eq!(
        run(&mut key(Some(long)), "lpop k"),
        Reply::bulk("x".repeat(300))
    );
}

#[test]
fn a_payload_has_these_bytes_and_is_refused_with_any_other() {
    let golden = b"DKV1\x1dapplication/vnd.dynamokv.list\x01a4\x1b$Sj\x13\xa1T";
    assert_eq!(
        run(&mut key(None), "rpush k a; dump k"),
        Reply::bulk(&golden[..])
    );
    for position in 0..golden.len() {
        let mut payload = golden.to_vec();
        payload[position] ^= 1;
        let restore = [
            command("restore k 0 _").words()[..3].to_vec(),
            vec![payload.into()],
        ];
        assert_error(
            key(None).run(&Command::parse(restore.concat()).unwrap()),
            "DUMP of DynamoKV",
        );
    }
}

#[test]
fn an_invalid_body_can_be_replaced_but_not_read() {
    let repeats = "\x01a".repeat(4);
    let nan = [&[0xff; 8][..], b"\0"].concat();
    let cut_off = "\x02a";
    let bodies = [
        repeats.as_bytes(),
        repeats.as_bytes(),
        &nan,
        cut_off.as_bytes(),
    ];
    for ((kind, write, read), body) in KINDS.into_iter().zip(bodies.map(Vec::from)) {
        for found in [entry(kind, body), entry(kind, "")].map(Some) {
            assert_error(run(&mut key(found.clone()), read), "is not encoded as one");
            assert_eq!(run(&mut key(found.clone()), "type k"), Reply::status(kind));
            assert_eq!(change(found.clone(), write), Change::None);
            assert_eq!(change(found.clone(), "expire k 1; del k"), Change::Delete);
            assert_eq!(change(found, "set k v"), change(None, "set k v"));
        }
    }
}

proptest! {
    #[test]
    fn no_body_causes_a_panic(body in vec(prop_oneof![0..3u8, any::<u8>()], 0..24)) {
        for (kind, write, read) in KINDS {
            change(Some(entry(kind, body.clone())), &format!("{read}; {write}"));
        }
    }
}
