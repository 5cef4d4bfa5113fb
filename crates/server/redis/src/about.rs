//! Answers the Redis commands by which clients ask about the server: `CONFIG`, `COMMAND` and
//! `TIME`. The answers are those of Redis, as far as they are true here. `words` has the name of a
//! command, then its arguments.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use dynamokv_redis_core::{Command, Context, Reply, Spec, matches};
use dynamokv_serve::Budget;

use crate::parsed_command::{VERBS, lower, unknown_subcommand};

/// The release of Redis whose meanings the commands have.
pub(crate) const VERSION: &str = "7.0.15";

/// Settings of Redis, with the values that are true here.
const FIXED_SETTINGS: &[(&str, &str)] = &[
    ("appendonly", "yes"),
    ("databases", "16"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("notify-keyspace-events", ""),
    ("save", ""),
    ("timeout", "0"),
];

/// Settings that only choose how Redis keeps a collection in memory. No command shows that here, so
/// they accept any value.
const ENCODINGS: &[(&str, &str)] = &[
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("set-max-intset-entries", "512"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
];

/// The number of settings that `CONFIG` knows.
pub(crate) const SETTINGS: usize = FIXED_SETTINGS.len() + ENCODINGS.len();

fn now() -> Duration {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default()
}

/// Returns the time and a random number, for the commands that have no key.
pub(crate) fn context() -> Context {
    let mut context = Context::at(now().as_millis() as u64);
    context.seed = RandomState::new().hash_one(0);
    context.stopwatch = Some(crate::heavy::cpu_time);
    context
}

/// Returns the time since its first call, for [`Context::stopwatch`].
pub fn stopwatch() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

pub(crate) fn time() -> Reply {
    let now = now();
    let parts = [now.as_secs(), now.subsec_micros().into()];
    Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).into())
}

/// Runs `CONFIG`. `CONFIG SET` changes nothing, and succeeds only where nothing would need to
/// change.
pub(crate) fn config(words: &[Bytes]) -> Reply {
    // Redis 7 has renamed the `ziplist` settings to `listpack`, and accepts both names.
    let current = |name: &Bytes| lower(name).replace("ziplist", "listpack");
    match (lower(&words[1]).as_str(), &words[2..]) {
        ("get", patterns @ [_, ..]) => {
            let found = FIXED_SETTINGS
                .iter()
                .chain(ENCODINGS)
                .filter_map(|&(name, value)| {
                    let is_match = |it: &&Bytes| matches(current(it).as_bytes(), name.as_bytes());
                    let asked = lower(patterns.iter().find(is_match)?);
                    let name = match asked.contains("ziplist") {
                        true => name.replace("listpack", "ziplist"),
                        false => name.to_owned(),
                    };
                    let value = match (name.as_str(), Budget::of_process().memory_limit()) {
                        ("maxmemory", Some(limit)) => limit.to_string(),
                        _ => value.to_owned(),
                    };
                    Some((Reply::bulk(name), Reply::bulk(value)))
                });
            Reply::Map(found.collect())
        }
        ("set", pairs @ [_, ..]) if pairs.len() % 2 == 0 => {
            let holds = |pair: &&[Bytes]| {
                let name = current(&pair[0]);
                ENCODINGS.iter().any(|(known, _)| *known == name)
                    || FIXED_SETTINGS.contains(&(&name, &lower(&pair[1])))
            };
            pairs
                .chunks(2)
                .find(|pair| !holds(pair))
                .map_or(Reply::OK, |pair| {
                    let name = lower(&pair[0]);
                    Reply::error(format!(
                        "ERR DynamoKV cannot set '{name}': it has settings of its own"
                    ))
                })
        }
        ("resetstat", []) => Reply::OK,
        _ => unknown_subcommand(words),
    }
}

/// Runs `COMMAND`, which describes the commands that are served.
pub(crate) fn command(words: &[Bytes]) -> Reply {
    let of_keys = Spec::all().map(|spec| {
        let flag = if spec.is_write { "write" } else { "readonly" };
        let movable = (spec.keys.0 == 0).then_some("movablekeys");
        (spec.name, spec.arity, [Some(flag), movable], spec.keys)
    });
    // The commands that this crate runs itself have no flags and no keys.
    let own = VERBS
        .iter()
        .map(|&(_, name, arity)| (name, arity, [None; 2], (0, 0, 0)));
    let all: Vec<_> = of_keys.chain(own).collect();
    let describe = |&(name, arity, flags, (first, last, step)): &(&'static str, i32, [_; 2], _)| {
        let number = |number: i32| Reply::Integer(number.into());
        let flags = Reply::Set(flags.into_iter().flatten().map(Reply::status).collect());
        let mut parts = vec![Reply::bulk(name), number(arity), flags];
        parts.extend([first, last, step].map(number));
        // Categories, tips, key specifications and subcommands.
        parts.resize(10, Reply::Array(Vec::new()));
        Reply::Array(parts)
    };
    let arguments = words.get(2..).unwrap_or_default();
    match (words.get(1).map(|word| lower(word)).as_deref(), arguments) {
        (None | Some("info"), []) => Reply::Array(all.iter().map(describe).collect()),
        (Some("info"), names) if names.len() <= all.len() => {
            let find = |name: &Bytes| all.iter().find(|row| row.0 == lower(name));
            let rows = names
                .iter()
                .map(|name| find(name).map_or(Reply::Null, describe));
            Reply::Array(rows.collect())
        }
        (Some("count"), []) => Reply::Integer(all.len() as i64),
        (Some("list"), []) => Reply::Array(all.iter().map(|row| Reply::bulk(row.0)).collect()),
        (Some("docs"), _) => Reply::Map(Vec::new()),
        (Some("getkeys"), [_, ..]) => Command::parse(arguments.to_vec()).map_or_else(
            |error| error,
            |command| Reply::Array(command.keys().cloned().map(Reply::Bulk).collect()),
        ),
        _ => unknown_subcommand(words),
    }
}
