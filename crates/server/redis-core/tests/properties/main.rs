//! What no Redis can tell: the stored format, the limits, and what a store gets to know.
#![allow(clippy::unwrap_used)]

mod agreement;
mod allowances;
mod changes;
mod format;
mod limits;
mod partial_reads;
mod tier;
mod words;

use bytes::Bytes;
use dynamokv_redis_core::{Change, Command, Context, Entry, Key, Reply};

const NOW_MS: u64 = 1_000_000;

fn command(line: &str) -> Command {
    Command::parse(line.split(' ').map(|word| word.to_owned().into()).collect()).unwrap()
}

fn key(found: Option<Entry>) -> Key {
    Key::new("k".into(), found, Context::at(NOW_MS))
}

fn entry(kind: &str, body: impl Into<Bytes>) -> Entry {
    Entry::new(
        body.into(),
        Some(format!("application/vnd.dynamokv.{kind}")),
        None,
    )
}

/// Runs commands with `; ` between them, and returns the last reply.
fn run(key: &mut Key, lines: &str) -> Reply {
    lines
        .split("; ")
        .fold(Reply::Null, |_, line| key.run(&command(line)))
}

fn change(found: Option<Entry>, lines: &str) -> Change {
    let mut key = key(found);
    run(&mut key, lines);
    key.finish()
}

#[track_caller]
fn assert_error(reply: Reply, part: &str) {
    let has_part =
        matches!(&reply, Reply::Error(text) if String::from_utf8_lossy(text).contains(part));
    assert!(has_part, "no error with `{part}`: {reply:?}");
}
