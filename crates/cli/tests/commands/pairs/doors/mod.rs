//! The interfaces, and the cluster behind them. Each module says how its door makes a [`Call`].

mod command_line;
mod driver;
mod http;
mod redis;
mod rust;
mod site;

use std::fmt;
use std::time::Instant;

use dynamokv::api::DataType;
use futures_util::stream::LocalBoxStream;
use serde_json::Value as Json;

pub(crate) use self::site::Site;
use super::data::{Data, content};
use crate::support::golden::from_hex;

axis! {
    /// An interface of the store.
    enum Door {
        /// The Rust client, and so gRPC, at the nodes and at a gateway.
        Rust = "Rust" in "clients.md",
        /// The routes of a node and of a gateway.
        Http = "HTTP" in "api.md",
        /// The Redis port of a node and of a gateway.
        Redis = "Redis" in "../guides/redis.md",
        /// The program `dynamokv`. It alone exports, imports, restores, clears and changes
        /// settings. Each interface that can use the data then checks the result.
        CommandLine = "Command line" in "cli.md",
        /// The blocking Python client.
        Python = "Python" in "clients.md",
        /// The TypeScript client.
        TypeScript = "TypeScript" in "clients.md",
    }
}

impl Door {
    pub(crate) fn needs_driver(self) -> bool {
        matches!(self, Self::Python | Self::TypeScript)
    }

    /// A gateway is tried once for each protocol.
    pub(crate) fn entrances(self) -> Vec<Entrance> {
        let servers: &[Server] = match self {
            Self::Rust | Self::Http | Self::Redis => &[Server::Node, Server::Gateway],
            Self::CommandLine | Self::Python | Self::TypeScript => &[Server::Node],
        };
        Vec::from_iter(
            servers
                .iter()
                .map(|&server| Entrance { door: self, server }),
        )
    }
}

#[derive(Debug, Clone, Copy)]
enum Server {
    Node,
    Gateway,
}

/// A door of one server.
#[derive(Clone, Copy)]
pub(crate) struct Entrance {
    pub(crate) door: Door,
    server: Server,
}

impl Entrance {
    /// Returns an entrance that can write, read and delete this data.
    pub(crate) fn home_of(data: Data) -> Self {
        let door = match data {
            Data::Collection | Data::RedisString => Door::Redis,
            _ => Door::Rust,
        };
        Self {
            door,
            server: Server::Node,
        }
    }
}

impl fmt::Display for Entrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}-at-{:?}", self.door, self.server)
    }
}

/// A key, and what it holds.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) data: Data,
    pub(crate) keyspace: String,
    pub(crate) key: String,
}

impl Place {
    fn watch_type(&self) -> &'static str {
        match self.data.data_type() {
            DataType::Value => "key",
            DataType::Items => "range",
            other => other.name(),
        }
    }
}

/// What a scenario asks of a door.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Call {
    Write(u8),
    /// A write that can be retried. A retry has the time of the first attempt.
    Attempt(u8, Option<Instant>),
    /// Answered by the [`content`].
    Read,
    /// Answered by the types with which a listing shows the key.
    List,
    /// Removes the part that the write of this digit has added.
    Remove(u8),
    /// Deletes by the call of the data's own type.
    RemoveAll,
    /// A plain delete. It counts as refused if it names the data as remaining.
    DeleteValue,
    DeleteKey,
    Expire {
        seconds: u64,
    },
}

/// The result of a call, or the message of its failure.
pub(crate) type Answer = Result<String, String>;
/// The contents that a watch reports.
pub(crate) type States<'a> = LocalBoxStream<'a, Answer>;

/// The failure of a door that has no way to ask.
pub(crate) const NO_CALL: &str = "the interface has no such call";
/// The failure of a call that has answered "missing" without an error.
const NO_VALUE: &str = "the key has no value";
const IDEMPOTENCY_KEY: &str = "once";

/// Returns the content in the JSON of a read. All doors use these names for it.
fn content_in(json: &Json) -> String {
    let part = |(name, field): (&String, &Json)| match (name.as_str(), field) {
        ("hex", Json::String(hex)) => content([from_hex(hex)]),
        ("text" | "name", Json::String(text)) => text.clone(),
        // A field that was set to digits has their number too. Some doors put it in a string.
        ("number", number) => {
            let digits = Some(number.to_string().replace('"', ""));
            let value = content_in(&json["value"]);
            digits.filter(|digits| *digits != value).unwrap_or_default()
        }
        _ => content_in(field),
    };
    match json {
        Json::Array(all) => content(all.iter().map(content_in)),
        Json::Object(fields) => content(fields.iter().map(part)),
        _ => String::new(),
    }
}

/// Joins the strings of an array; anything else has none.
fn words_in(json: &Json) -> String {
    let all = json.as_array().into_iter().flatten();
    Vec::from_iter(all.filter_map(Json::as_str)).join(" ")
}
