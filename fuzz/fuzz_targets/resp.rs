//! The bytes of a Redis client: they read the same in any pieces, and their commands never panic,
//! keep the limit of a value, and have replies that can be read.
#![no_main]

use bytes::{Bytes, BytesMut};
use dynamokv_redis_core::{
    Change, Command, Context, Entry, Key, Parser, Program, Protocol, Received, Reply,
};
use libfuzzer_sys::fuzz_target;

const BYTES_MAX: usize = 1 << 10;

fuzz_target!(|input: &[u8]| {
    let requests = received(input, input.len().max(1));
    assert_eq!(requests, received(input, 1 + input.len() % 7));
    let _ = Program::decode(Bytes::copy_from_slice(input));
    let mut entry = None;
    let mut context = Context::at(1 << 40);
    context.value_bytes_max = BYTES_MAX;
    for request in requests {
        let Received::Words(words) = request else {
            continue;
        };
        let Ok(command) = Command::parse(words) else {
            continue;
        };
        let name = command.keys().next().cloned().unwrap_or_default();
        let mut key = Key::new(name, entry.clone(), context);
        let mut reply = key.run(&command).encoded(Protocol::Resp3);
        assert!(Reply::decode(&mut reply).is_some() && reply.is_empty());
        match key.finish() {
            Change::Write {
                body, media_type, ..
            } => {
                assert!(body.len() <= BYTES_MAX);
                entry = Some(Entry::new(body, media_type, None));
            }
            Change::Delete => entry = None,
            _ => {}
        }
    }
});

fn received(input: &[u8], piece: usize) -> Vec<Received> {
    let mut parser = Parser::default();
    let mut buffer = BytesMut::new();
    let mut all = Vec::new();
    for piece in input.chunks(piece) {
        buffer.extend_from_slice(piece);
        while let Some(next) = parser.next(&mut buffer, BYTES_MAX) {
            all.push(next);
            if let [.., Received::Malformed(_)] = all[..] {
                return all;
            }
        }
    }
    all
}
