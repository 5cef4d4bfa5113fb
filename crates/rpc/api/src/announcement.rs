//! The request by which a gateway tells the nodes which keyspaces its Redis databases use.
//!
//! It has no operation of its own. It is sent as a get without a key, with its text in the field
//! `program`, which otherwise carries encoded Redis commands.

use bytes::Bytes;

use crate::{Get, Request};

/// No program of Redis begins with a zero.
const PREFIX: &str = "\0gateway ";

/// What a gateway tells a node at intervals. It travels as a read without a key, like a
/// [`Probe`](crate::Probe), and needs the role `gateway`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Announcement {
    /// The Redis port of the gateway, as `host:port`; empty if it has none.
    pub redis_address: String,
    /// The entries of its setting `redis-databases`.
    pub redis_databases: Vec<String>,
}

impl Announcement {
    /// Returns the request.
    pub fn request(&self) -> Request {
        let lines = [&self.redis_address]
            .into_iter()
            .chain(&self.redis_databases);
        let text = Vec::from_iter(lines.map(String::as_str)).join("\n");
        let get = Get {
            program: format!("{PREFIX}{text}").into(),
            ..Get::default()
        };
        Request::new("", Bytes::new(), get)
    }

    /// Returns `None` if the request is no announcement.
    #[inline]
    pub fn of(request: &Request) -> Option<Self> {
        let text = request.keyless_program()?.strip_prefix(PREFIX.as_bytes())?;
        let mut lines = str::from_utf8(text).ok()?.lines().map(str::to_owned);
        (!request.method().is_write()).then(|| Self {
            redis_address: lines.next().unwrap_or_default(),
            redis_databases: lines.collect(),
        })
    }
}
