//! Keyspace queries: requests for the settings and sizes of keyspaces, from a front end to a node.
//!
//! A query travels in a request without a key, in place of the *program*: the encoded Redis
//! commands. Only nodes know roles, quotas and the catalog. So a command that needs no stored value
//! is checked against them by a keyspace query, in the same way at a node and at a gateway.

use bytes::Bytes;
use dynamokv_api::command;
use dynamokv_api::{Operation, Request};
use dynamokv_redis_core::Outline;
use prost::Message;

/// Room for the names of a thousand databases.
const KEYSPACE_QUERY_BYTES_MAX: usize = 66 << 10;

/// The request. Its tags differ from those of a program.
#[derive(Clone, PartialEq, Message)]
pub struct KeyspaceQuery {
    /// Tells a keyspace query from a program for the empty key, which an earlier gateway passes on.
    #[prost(bool, tag = "9")]
    pub(crate) is_keyspace_query: bool,
    /// The number of commands that count against the request quota.
    #[prost(uint32, tag = "10")]
    pub commands: u32,
    /// The name of a command that the front end has refused, for operators; empty if none.
    #[prost(string, tag = "11")]
    pub refused: String,
    /// The keyspaces to describe.
    #[prost(string, repeated, tag = "12")]
    pub keyspaces: Vec<String>,
    /// Whether their keys are counted.
    #[prost(bool, tag = "13")]
    pub counts_keys: bool,
    /// Whether the sender can use a keyspace with siblings, which runs no programs.
    #[prost(bool, tag = "14")]
    pub accepts_siblings: bool,
    /// Asks for an exact [`Count`] of the keys after this cursor of a listing. That needs the role
    /// of such a listing.
    #[prost(bytes = "bytes", optional, tag = "15")]
    pub count_after: Option<Bytes>,
}

impl KeyspaceQuery {
    /// Returns the program of its request.
    pub fn into_program(mut self) -> Bytes {
        self.is_keyspace_query = true;
        self.encode_to_vec().into()
    }

    /// Returns `None` if the program is not a keyspace query.
    pub fn from_program(program: &Bytes) -> Option<Self> {
        if program.len() > KEYSPACE_QUERY_BYTES_MAX {
            return None;
        }
        Self::decode(program.as_ref())
            .ok()
            .filter(|it| it.is_keyspace_query)
    }
}

/// Returns whether a request only asks if a key has changed since a pipeline has read it. Metrics
/// have counted that read already.
pub fn is_validation(request: &Request) -> bool {
    matches!(&request.operation, Operation::Get(get) if Outline::of(&get.program).is_validation())
}

/// The answer to a [`KeyspaceQuery`].
#[derive(Clone, PartialEq, Message)]
pub struct KeyspaceInfo {
    /// Whether the keyspace has the name of a database, and was not created as one.
    #[prost(bool, tag = "10")]
    pub is_foreign: bool,
    /// Whether its first write has yet to create it.
    #[prost(bool, tag = "11")]
    pub is_unused: bool,
    /// The copies that a write has before its reply.
    #[prost(uint32, tag = "12")]
    pub copies: u32,
    /// Those of the keyspaces to describe that exist, and in which the caller has a role.
    #[prost(message, repeated, tag = "13")]
    pub keyspaces: Vec<Description>,
    /// Whether its keys are counters, sets and maps.
    #[prost(bool, tag = "14")]
    pub keeps_siblings: bool,
    /// Whether it accepts a transaction that goes step by step.
    #[prost(bool, tag = "15")]
    pub is_non_atomic: bool,
    /// Whether it was created, and so has settings to update.
    #[prost(bool, tag = "16")]
    pub is_created: bool,
    /// Whether it keeps siblings, and has a setting which shows that it is meant for Redis strings.
    #[prost(bool, tag = "17")]
    pub is_for_strings: bool,
    /// Whether its keys are linearizable.
    #[prost(bool, tag = "18")]
    pub is_linearizable: bool,
    /// Whether it keeps siblings, and lacks the setting that lets Redis clients write.
    #[prost(bool, tag = "19")]
    pub refuses_writes: bool,
    /// `None` if no count was asked for, or while a member may be of 0.1.1 (before the switch
    /// `format-11`).
    #[prost(message, optional, tag = "20")]
    pub count: Option<Count>,
}

/// The number of keys in a part of a keyspace, without those that have only plain items.
#[derive(Clone, PartialEq, Message)]
pub struct Count {
    /// Their number.
    #[prost(uint64, tag = "1")]
    pub keys: u64,
    /// The cursor of the next part; `None` at the end.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub next: Option<Bytes>,
}

/// A keyspace that exists.
#[derive(Clone, PartialEq, Message)]
pub struct Description {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// As in [`KeyspaceInfo`].
    #[prost(bool, tag = "2")]
    pub is_foreign: bool,
    /// `None` if its keys were not counted.
    #[prost(message, optional, tag = "3")]
    pub size: Option<Size>,
}

/// The keys of a keyspace, estimated from a sample if they are many.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Size {
    /// Their number.
    #[prost(uint64, tag = "1")]
    pub keys: u64,
    /// The number of those with a ttl.
    #[prost(uint64, tag = "2")]
    pub expiring: u64,
    /// The mean of these ttls.
    #[prost(uint64, tag = "3")]
    pub mean_ttl_ms: u64,
}

/// The commands that may have several keys in a keyspace with the setting `non-atomic`.
pub const NEED_NON_ATOMIC: [&str; 5] = ["multi", "mset", "rename", "renamenx", "copy"];

/// Stands for any command that could not create the keyspace of its database.
pub const FIRST_WRITE: &str = "write";

/// Stands for any command that a keyspace with siblings does not serve.
pub const NEEDS_AGREEMENT: &str = "command";

/// Stands for any write to a keyspace with siblings that lacks the setting `redis-siblings`.
pub const SIBLING_WRITE: &str = "sibling_write";

/// Returns the command by which an operator gives a keyspace the setting `non-atomic`.
fn non_atomic_command(keyspace: &str, is_unused: bool) -> String {
    match is_unused {
        true => command!(
            "dynamokv keyspace create {} --kind linearizable --non-atomic",
            keyspace
        ),
        false => command!("dynamokv keyspace update {} --non-atomic", keyspace),
    }
}

/// Returns why the front end refuses a command, and what helps.
pub fn explain(command: &str, keyspace: &str, is_unused: bool) -> String {
    let name = command.to_uppercase();
    if let Some(reason) = crate::parsed_command::why_unsupported(command) {
        return format!("{name} is not supported ({reason}); use a Redis for that part");
    }

    match command {
        _ if NEED_NON_ATOMIC.contains(&command) => format!(
            "{name} on several keys is not atomic here; send single commands or a pipeline without MULTI, or accept that by `{}`",
            non_atomic_command(keyspace, is_unused)
        ),
        "select" => format!(
            "the database cannot use the keyspace {keyspace}; if that is missing, run `{}`, or else set `redis-databases`",
            command!("dynamokv keyspace create {} --kind linearizable", keyspace)
        ),
        FIRST_WRITE => {
            "the first write creates the keyspace, for which too many members are down; start them"
                .to_owned()
        }
        SIBLING_WRITE => format!(
            "the keyspace {keyspace} keeps siblings, where two INCRs can return one number; use a keyspace of `--kind linearizable`, or accept that by `{}`",
            command!("dynamokv keyspace update {} --redis-siblings", keyspace)
        ),
        NEEDS_AGREEMENT => format!(
            "the keyspace {keyspace} keeps siblings, and so refuses commands such as EVAL, SPOP, MULTI and SET with NX; give these clients a linearizable keyspace by `redis-databases`, or allow the last two by `--non-atomic` and `--non-exclusive-nx`"
        ),
        "watch" => "a transaction can watch one key, and then use only that key".to_owned(),
        "eval" | "eval_ro" => {
            "a script can use one key, which it names in KEYS, and only commands on that key"
                .to_owned()
        }
        _ => format!("'{command}' names several keys, but it is atomic on only one"),
    }
}
