//! Classifies a Redis request by its name: a command on keys, a *verb*, which this crate (the
//! *front end*) runs itself, or a command that is refused. It also renders the table of all
//! commands.

use std::fmt::Write;

use bytes::Bytes;
use dynamokv_redis_core::{Command, Group, Reply, Spec};

/// A request with a known name and a valid number of arguments.
pub(crate) enum ParsedCommand {
    /// A command on keys, which `dynamokv_redis_core` runs.
    Keys(Command),
    /// A command of the front end, with its name and arguments.
    Own(Verb, Vec<Bytes>),
    /// A command for data that is not served. Operators are told, since libraries may hide the error.
    Unsupported(&'static str, Reply),
}

macro_rules! verbs {
    ($($verb:ident $name:literal $arity:literal)*) => {
        /// The commands of the front end.
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Verb {
            $($verb,)*
        }

        /// Each with its name and [arity](Spec::arity).
        pub(crate) const VERBS: &[(Verb, &str, i32)] = &[$((Verb::$verb, $name, $arity),)*];
    };
}

verbs! {
    Auth "auth" -2
    Client "client" -2
    Command "command" -1
    Config "config" -2
    DbSize "dbsize" 1
    Discard "discard" 1
    Echo "echo" 2
    EvalSha "evalsha" -3
    EvalShaRo "evalsha_ro" -3
    Exec "exec" 1
    FlushAll "flushall" -1
    FlushDb "flushdb" -1
    Function "function" -2
    Hello "hello" -1
    Info "info" -1
    Keys "keys" 2
    Multi "multi" 1
    Ping "ping" -1
    Quit "quit" -1
    RandomKey "randomkey" 1
    Reset "reset" 1
    Scan "scan" -2
    Script "script" -2
    Select "select" 2
    Time "time" 1
    Unwatch "unwatch" 1
    Wait "wait" 3
    Watch "watch" -2
}

/// The commands of applications that are refused. Each row has a reason, and the names to which it
/// applies.
const REFUSED: &[(&str, &str)] = &[
    (
        "there are no blocking commands",
        "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin",
    ),
    (
        "there are no streams",
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup \
         xrevrange xsetid xtrim",
    ),
    (
        "there is no pub/sub",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe \
         unsubscribe",
    ),
    ("there are no functions", "fcall fcall_ro"),
    (
        "there are no bitmaps, HyperLogLogs or geo indexes",
        "bitcount bitfield bitfield_ro bitop bitpos geoadd geodist geohash geopos georadius \
         georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore getbit pfadd \
         pfcount pfmerge setbit",
    ),
    (
        "it can combine several keys",
        "lcs migrate move sdiffstore sinterstore sort sort_ro sunionstore swapdb zdiff zdiffstore \
         zinter zintercard zinterstore zrangestore zunion zunionstore",
    ),
];

/// Likewise, those by which tools and libraries inspect a server. They expect a refusal.
const REFUSED_TO_TOOLS: &[(&str, &str)] = &[
    (
        "there is no Cluster or Sentinel; connect to any node as to a single server",
        "asking cluster failover psync readonly readwrite replconf replicaof role sentinel slaveof \
         sync",
    ),
    ("there are no modules", "module"),
    (
        "a write is on the disks of a quorum before its reply",
        "bgrewriteaof bgsave lastsave save waitaof",
    ),
    (
        "the program `dynamokv` inspects and operates the cluster",
        "acl debug latency memory monitor object shutdown slowlog",
    ),
];

impl ParsedCommand {
    /// # Errors
    /// The reply to a request that cannot run.
    pub(crate) fn parse(words: Vec<Bytes>) -> Result<Self, Reply> {
        let name = words.first().map_or(&[][..], Bytes::as_ref);
        let is_named = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        if Command::find(name).is_some() {
            return Command::parse(words).map(Self::Keys);
        }
        if let Some(&(verb, name, arity)) = VERBS.iter().find(|(_, name, _)| is_named(name)) {
            // A negative arity is the least number of words, and a positive one the exact number.
            let least = arity.unsigned_abs() as usize;
            return match words.len() == least || arity < 0 && words.len() > least {
                true => Ok(Self::Own(verb, words)),
                false => Err(Reply::wrong_arity(name)),
            };
        }

        let error = |(name, reason)| {
            Reply::error(format!("ERR DynamoKV does not support '{name}': {reason}"))
        };
        if let Some(row) = find(REFUSED, name) {
            return Ok(Self::Unsupported(row.0, error(row)));
        }
        Err(find(REFUSED_TO_TOOLS, name).map_or_else(|| Reply::unknown_command(&words), error))
    }
}

/// Returns the name and the reason of a refused command.
fn find<'a>(table: &[(&'a str, &'a str)], name: &[u8]) -> Option<(&'a str, &'a str)> {
    let is_named = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    let mut rows = table.iter();
    rows.find_map(|(reason, names)| Some((names.split(' ').find(is_named)?, *reason)))
}

/// Returns the reason for an [`ParsedCommand::Unsupported`].
pub(crate) fn why_unsupported(name: &str) -> Option<&'static str> {
    find(REFUSED, name.as_bytes()).map(|(_, reason)| reason)
}

/// Returns the word in lower case, for a comparison with options. A long one is cut.
pub(crate) fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(128)]).to_ascii_lowercase()
}

/// Returns the error for a subcommand that is unknown, or has a wrong number of arguments.
pub(crate) fn unknown_subcommand(words: &[Bytes]) -> Reply {
    let command = lower(&words[0]);
    let sub = lower(&words[1]);
    Reply::error(format!(
        "ERR unknown subcommand or wrong number of arguments for '{sub}' of '{command}'"
    ))
}

/// Returns the commands that are served, and those that are refused, as tables in Markdown.
pub fn command_table() -> String {
    fn row<'a>(text: &mut String, first: &str, names: impl Iterator<Item = (&'a str, bool)>) {
        let name = |(name, is_marked): (&str, bool)| {
            format!(
                "`{}`{}",
                name.to_uppercase(),
                if is_marked { "†" } else { "" }
            )
        };
        let mut names: Vec<String> = names.map(name).collect();
        names.sort_by_key(|name| name.replace(['`', '†'], ""));
        // A string takes all text.
        let _ = writeln!(text, "| {first} | {} |", names.join(" "));
    }
    let mut text = "| for | commands |\n|---|---|\n".to_owned();
    for (group, title) in [
        (Group::Keys, "keys and expiry"),
        (Group::Strings, "strings and counters"),
        (Group::Hashes, "hashes"),
        (Group::Sets, "sets"),
        (Group::SortedSets, "sorted sets"),
        (Group::Lists, "lists"),
        (Group::Scripts, "scripts"),
    ] {
        let specs = Spec::all().filter(|spec| spec.group == group);
        row(
            &mut text,
            title,
            specs.map(|it| (it.name, !it.needs_agreement)),
        );
    }
    let own = VERBS.iter().map(|&(verb, name, _)| {
        let needs_agreement = matches!(verb, Verb::Watch | Verb::EvalSha | Verb::EvalShaRo);
        (name, !needs_agreement)
    });
    row(&mut text, "connections, transactions, all keys", own);
    let merging = crate::crdt::COMMANDS.iter().map(|name| (*name, false));
    row(&mut text, "keys in a keyspace with siblings", merging);
    text += "\n| refused, since | commands |\n|---|---|\n";
    for (reason, names) in REFUSED.iter().chain(REFUSED_TO_TOOLS) {
        row(
            &mut text,
            reason,
            names.split(' ').map(|name| (name, false)),
        );
    }
    text
}
