//! The same key in the library and in Redis.

use std::collections::VecDeque;
use std::time::SystemTime;

use bytes::Bytes;
use dynamokv_redis_core::{Change, Command, Context, Entry, Expiry, Key, Protocol, Reply};

use crate::grammar::PAYLOAD;
use crate::server::{Server, encode, words};

/// How far the two clocks may be apart. All times to live are much longer.
const TOLERANCE_MS: i64 = 100_000;

pub(crate) struct Pair {
    server: Server,
    protocol: Protocol,
    /// Later releases print the shortest digits of a score, and have changed some errors.
    is_redis_7_0: bool,
    stored: Option<Entry>,
    context: Context,
    key: Key,
    /// `LTRIM` touches a watched key in Redis even if it removes nothing.
    has_trimmed: bool,
    payloads: [Bytes; 2],
    history: VecDeque<Vec<Bytes>>,
}

impl Pair {
    pub(crate) fn start(protocol: Protocol) -> Self {
        let mut server = Server::start();
        let hello = server.ask(if protocol == Protocol::Resp3 {
            "hello 3"
        } else {
            "hello 2"
        });
        let context = Context::at(0);
        let mut pair = Self {
            server,
            protocol,
            is_redis_7_0: leaves(&hello)[3].starts_with(b"7.0."),
            stored: None,
            context,
            key: Key::none(context),
            has_trimmed: false,
            payloads: Default::default(),
            history: VecDeque::new(),
        };
        pair.store(0);
        pair
    }

    /// Passes the value through a store. There must be a change exactly if `WATCH` sees one.
    pub(crate) fn store(&mut self, seed: u64) {
        let old_end = self.stored.as_ref().and_then(|entry| entry.expires_ms);
        let end = |expiry| match expiry {
            Expiry::Keep => old_end,
            Expiry::After(ms) => Some(self.context.now_ms + ms),
            Expiry::At(ms) => Some(ms),
            _ => None,
        };
        let change = std::mem::replace(&mut self.key, Key::none(self.context)).finish();
        self.server.ask("multi");
        let is_touched = self.server.ask("exec") != Reply::Array(Vec::new());
        let is_same = is_touched == (change != Change::None);
        assert!(
            is_same || self.has_trimmed || !self.is_redis_7_0,
            "{change:?} {:#?}",
            self.history
        );
        match change {
            Change::Write {
                body,
                media_type,
                expiry,
            } => {
                self.stored = Some(Entry::new(body, media_type, end(expiry)));
            }
            Change::Expire(expiry) => self.stored.as_mut().unwrap().expires_ms = end(expiry),
            Change::Delete => self.stored = None,
            _ => {}
        }
        self.context = Context::at(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
        self.context.seed = seed;
        self.context.value_bytes_max = 4096;
        self.key = Key::new("k".into(), self.stored.clone(), self.context);
        self.has_trimmed = false;
        self.server.ask("watch k");
    }

    /// Runs a command on both sides, and compares the replies and what is left. Returns whether it
    /// has succeeded, or `None` if it is one that is known to differ.
    pub(crate) fn run(&mut self, command: &[Bytes]) -> Option<bool> {
        if self.is_incomparable(command) {
            return None;
        }
        let reply = self.compare(command)?;
        if Command::find(&command[0]).is_some_and(|spec| spec.is_write) {
            self.compare_key();
        }
        Some(!matches!(reply, Reply::Error(_)))
    }

    fn is_incomparable(&mut self, command: &[Bytes]) -> bool {
        let name = name(command);
        let has = |word: &str| {
            command
                .iter()
                .any(|other| other.eq_ignore_ascii_case(word.as_bytes()))
        };
        let sets_end = name.contains("ex") || name == "set" || name == "restore";
        let starts_scan = command.get(2).is_none_or(|cursor| cursor == "0");
        // Such a key would expire during the test.
        (sets_end && ["1", "2", "3", "5", "7", "10", "20", "300"].into_iter().any(has))
            // These overflow in Redis.
            || ((name.ends_with("mpop") || name == "restore") && has("9223372036854775807"))
            || ((name == "lpos" || !self.is_redis_7_0) && has("-9223372036854775808"))
            // Later releases refuse more cursors.
            || (!self.is_redis_7_0 && name.ends_with("scan") && !starts_scan)
            // A range of members has a meaning only if all scores are equal.
            || ((name.contains("lex") || has("bylex")) && self.has_several_scores())
    }

    fn has_several_scores(&mut self) -> bool {
        let all = leaves(&self.run_here(words("zrange k 0 -1 withscores")));
        all.get(1).is_some_and(|lowest| Some(lowest) != all.last())
    }

    fn run_here(&mut self, command: Vec<Bytes>) -> Reply {
        Command::parse(command).map_or_else(|error| error, |command| self.key.run(&command))
    }

    fn as_sent(&self, reply: &Reply) -> Reply {
        Reply::decode(&mut encode(reply, self.protocol)).unwrap()
    }

    fn compare(&mut self, command: &[Bytes]) -> Option<Reply> {
        let [here, mut there] = self.payloads.clone().map(|payload| {
            let fill = |word: &Bytes| if word == PAYLOAD { &payload } else { word }.clone();
            command.iter().map(fill).collect::<Vec<_>>()
        });
        let ours = self.run_here(here);
        if let Reply::Error(text) = &ours {
            let text = String::from_utf8_lossy(text);
            if text.contains("works on one key") || text.contains("and the limit is") {
                return None;
            }
        }
        // The library has all members in the first page.
        if name(command) == "sscan" && matches!(ours, Reply::Array(_)) {
            there[2] = "0".into();
            there.extend(words("count 1000"));
        }
        self.history.truncate(20);
        self.history.push_front(command.to_vec());
        self.has_trimmed |= name(command) == "ltrim";
        let (theirs, bytes) = self.server.send(&there);
        let our_bytes = encode(&ours, self.protocol);
        if let ("dump", Reply::Bulk(ours), Reply::Bulk(theirs)) = (&*name(command), &ours, &theirs)
        {
            self.payloads = [ours.clone(), theirs.clone()];
        } else if our_bytes != bytes {
            let sent = self.as_sent(&ours);
            let is_same = our_bytes[0] == bytes[0] && self.reconcile(command, &sent, &theirs);
            assert!(
                is_same,
                "ours {our_bytes:?}, Redis {bytes:?}, latest first {:?}",
                self.history
            );
        }
        Some(ours)
    }

    /// Returns whether different replies are both right, and makes the two keys equal again.
    fn reconcile(&mut self, command: &[Bytes], ours: &Reply, theirs: &Reply) -> bool {
        let mut our = leaves(ours);
        let mut their = leaves(theirs);
        match (&*name(command), ours, theirs) {
            (_, Reply::Error(ours), Reply::Error(theirs)) => {
                !self.is_redis_7_0 || (theirs.starts_with(b"ERR DUMP") && ours.starts_with(theirs))
            }
            _ if our.len() != their.len() => false,
            (
                name @ ("ttl" | "pttl" | "pexpiretime"),
                &Reply::Integer(ours),
                &Reply::Integer(theirs),
            ) => {
                let tolerance = TOLERANCE_MS / if name == "ttl" { 1000 } else { 1 };
                ours.min(theirs) > 0 && (ours - theirs).abs() < tolerance
            }
            ("smembers" | "sinter" | "sunion" | "sdiff" | "sscan", ..) => {
                our.sort();
                their.sort();
                our == their
            }
            ("incrbyfloat" | "hincrbyfloat", ..) => {
                self.compare(&words("del k"));
                are_near(&our[0], &their[0], 1e-15)
            }
            ("spop", ..) => {
                let on_key = |name, members| [words(name), vec!["k".into()], members].concat();
                self.server.send(&on_key("sadd", their));
                self.server.send(&on_key("srem", our.clone())).0 == Reply::Integer(our.len() as i64)
            }
            ("hrandfield" | "srandmember" | "zrandmember", ..) => {
                self.is_sample(command, &our) && elements(ours) == elements(theirs)
            }
            _ => {
                !self.is_redis_7_0
                    && our
                        .iter()
                        .zip(&their)
                        .all(|(a, b)| a == b || are_near(a, b, 0.0))
            }
        }
    }

    fn is_sample(&mut self, command: &[Bytes], sample: &[Bytes]) -> bool {
        let with_values = command.get(3..).unwrap_or_default();
        let all = self.run_here([&command[..2], &words("1000"), with_values].concat());
        let all = leaves(&self.as_sent(&all));
        let mut all: Vec<_> = all.chunks(1 + with_values.len()).collect();
        let may_repeat = command.get(2).is_some_and(|count| count.starts_with(b"-"));
        sample.chunks(1 + with_values.len()).all(|picked| {
            let is_known = all.contains(&picked);
            all.retain(|other| may_repeat || *other != picked);
            is_known
        })
    }

    fn compare_key(&mut self) {
        let kind = leaves(&self.run_here(words("type k"))).remove(0);
        self.compare(&words(match &kind[..] {
            b"hash" => "hgetall k",
            b"set" => "smembers k",
            b"zset" => "zrange k 0 -1 withscores",
            b"list" => "lrange k 0 -1",
            _ => "get k",
        }));
        // An odd end is one that has been moved here. It is the same on both sides, and not near
        // one that the next command can compute from its clock.
        if let Some(Reply::Integer(end @ 0..)) = self.compare(&words("pexpiretime k"))
            && (end % 1000 != 777 || self.server.ask("pexpiretime k") != Reply::Integer(end))
        {
            let end = (end - 2 * TOLERANCE_MS) / 1000 * 1000 + 777;
            self.compare(&words(&format!("pexpireat k {end}")));
        }
    }
}

fn name(command: &[Bytes]) -> String {
    String::from_utf8_lossy(&command[0]).to_lowercase()
}

fn elements(reply: &Reply) -> usize {
    match reply {
        Reply::Array(replies) => replies.len(),
        _ => 1,
    }
}

/// Returns the texts of all that is no array in a reply.
fn leaves(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Array(replies) | Reply::Set(replies) => replies.iter().flat_map(leaves).collect(),
        Reply::Map(pairs) | Reply::Pairs(pairs) => pairs
            .iter()
            .flat_map(|(a, b)| [a, b])
            .flat_map(leaves)
            .collect(),
        Reply::Bulk(text) | Reply::Status(text) => vec![text.clone()],
        Reply::Double(score) => vec![score.to_string().into()],
        other => vec![format!("{other:?}").into()],
    }
}

fn are_near(a: &[u8], b: &[u8], tolerance: f64) -> bool {
    let [a, b] = [a, b].map(|text| String::from_utf8_lossy(text).parse().unwrap_or(f64::NAN));
    a == b || (a - b).abs() <= tolerance * a.abs().max(1.0)
}
