//! Converts the values of a Redis database to records of the keyspace that they are imported into.
//!
//! The form of the records depends on the kind of the keyspace, and their expiry on the clock of
//! the cluster. Both are found out first, if necessary by a *probe*: a write that leaves no value.
//!
//! A *program* is a list of Redis commands for one key, or a query about the keyspace, that a node
//! gets in a put request.

use std::time::{Duration, Instant};

use bytes::Bytes;
use dynamokv::api::crdt::Kind;
use dynamokv::objects::crdt::sort_key;
use dynamokv::storage::crdt::{NUMBER, parse_number};
use dynamokv_api::command;
use dynamokv_backup::Spans;
use dynamokv_redis::keyspace_query::{KeyspaceInfo, KeyspaceQuery};
use dynamokv_redis::older_peers::exceeded_limit;
use dynamokv_redis_core::{Answer, Command, Program, Protocol, Reply};
use dynamokv_rpc::pb;
use prost::Message;

use super::ROW_BYTES_MAX;
use crate::bulk::{Nodes, Services};
use crate::element::expiry_note;
use crate::error::{Error, Result};
use crate::redis::{Form, Value, on_key};

/// Ends the key of the probe, so that it is no key of a user.
const PROBE_SUFFIX: &[u8] = b"\0dynamokv import probe";
const PROBE_PREFIX_BYTES_MAX: usize = 1_024;
const PROBE_TTL_MS: u64 = 1_000;
/// About 1,000 years. The Redis port cuts a longer TTL to that too.
const TTL_MAX: Duration = Duration::from_secs(1_000 * 365 * 24 * 3_600);

/// A keyspace that takes the keys of a Redis database.
pub(super) struct Target {
    keyspace: String,
    pub(super) value_bytes_max: usize,
    /// Whether integers, sets and hashes become counters, sets and maps.
    pub(super) keeps_siblings: bool,
    /// Whether the keyspace keeps siblings and is meant for Redis strings. A string is then stored
    /// as `SET` stores it there: as an element, which a plain `get` cannot read.
    is_for_strings: bool,
    /// The time of the cluster shortly before `probed_at`, since the Unix epoch.
    time: Duration,
    probed_at: Instant,
}

impl Target {
    /// Finds out how a keyspace takes the keys of Redis, of which `first_key` is one.
    pub(super) async fn open(nodes: &Nodes, keyspace: &str, first_key: &[u8]) -> Result<Self> {
        let keyspace_info = keyspace_info(nodes, keyspace).await?;
        if !keyspace_info.keeps_siblings {
            return Self::probe(nodes, keyspace, first_key).await;
        }

        // Its kind decides which commands work, and cannot be changed once it has keys.
        if !keyspace_info.is_created && keyspace != "default" {
            let message = format!("keyspace {keyspace:?} was not created");
            let create = command!("dynamokv keyspace create {}", keyspace);
            return Err(Error::Usage(message).with_hint(format!(
                "run `{create}` for counters, sets and maps; add `--kind linearizable` for all \
                 types of Redis, or `--kind last-writer` for a cache"
            )));
        }

        let read =
            |node: Services, request| async { node.recovery().read_cluster_state(request).await };
        let state = nodes
            .call(None, &pb::ReadClusterStateRequest::default(), read)
            .await?;
        Ok(Self {
            keyspace: keyspace.to_owned(),
            value_bytes_max: ROW_BYTES_MAX,
            keeps_siblings: true,
            is_for_strings: keyspace_info.is_for_strings,
            time: Duration::from_millis(state.now_ms),
            probed_at: Instant::now(),
        })
    }

    /// Sends the keyspace a write of Redis that leaves no value. It creates the keyspace of a
    /// database, and is refused by one that Redis clients cannot use. Its key begins as `first_key`
    /// does, since the caller's role may be limited to a prefix.
    async fn probe(nodes: &Nodes, keyspace: &str, first_key: &[u8]) -> Result<Self> {
        let prefix = &first_key[..first_key.len().min(PROBE_PREFIX_BYTES_MAX)];
        let key = Bytes::from([prefix, PROBE_SUFFIX].concat());
        let commands = [
            on_key("SET", &key, &["", "PX", &PROBE_TTL_MS.to_string()]),
            on_key("PEXPIRETIME", &key, &[]),
            // This exceeds any limit, and the refusal names the one that applies.
            on_key("SETRANGE", &key, &[&ROW_BYTES_MAX.to_string(), "x"]),
            on_key("DEL", &key, &[]),
        ];
        let commands = commands.into_iter().flat_map(Command::parse).collect();
        let program = Program::new(commands, Protocol::Resp2).encode();
        let mut answer: Answer = send(nodes, keyspace, key, program).await?;
        let replies: Vec<_> = answer.replies.iter_mut().flat_map(Reply::decode).collect();

        let [_, Reply::Integer(end_ms @ 0..), refusal, _] = &replies[..] else {
            let message = format!("{keyspace}: unexpected replies to Redis commands: {replies:?}");
            return Err(Error::Failed(message));
        };
        Ok(Self {
            keyspace: keyspace.to_owned(),
            // A last-writer keyspace has no `SETRANGE`. Its nodes refuse what is too large.
            value_bytes_max: exceeded_limit(refusal).unwrap_or(ROW_BYTES_MAX),
            keeps_siblings: false,
            is_for_strings: false,
            // The expiry of the probe minus its TTL is the time of the cluster.
            time: Duration::from_millis(end_ms.unsigned_abs().saturating_sub(PROBE_TTL_MS)),
            probed_at: Instant::now(),
        })
    }

    /// Returns the records that, when imported, replace what is stored under `key` with `value`.
    ///
    /// `value.ttl` is the TTL that the key has in Redis. `ttl` is the option `--ttl`, for keys
    /// without one; zero means never. Here it applies only to keys that are stored as elements: the
    /// caller passes it on with the other records.
    pub(super) fn records(
        &self,
        key: &Bytes,
        value: Value,
        ttl: Option<Duration>,
    ) -> Vec<pb::Record> {
        // An end is a time of the cluster, so neither a wait before the write nor the time of day
        // on another machine prolongs it.
        let read_at = self.time + value.read_at.duration_since(self.probed_at);
        let end_ms = |ttl: Duration| (read_at + ttl.min(TTL_MAX)).as_millis() as u64;
        let key_ttl = value.ttl.or(ttl.filter(|ttl| !ttl.is_zero()));

        let record = |sort, value, content_type, expires_ms| pb::Record {
            keyspace: self.keyspace.clone(),
            key: key.clone(),
            sort,
            values: vec![pb::RecordValue {
                value,
                content_type,
                expires_ms,
                time_ms: 0,
            }],
            ..pb::Record::default()
        };

        // If the key has a TTL, its elements get the expiry 0, which means never. Otherwise the TTL
        // of the keyspace could end single members.
        let of_element = value.ttl.or(ttl).map(|_| 0);
        let element = |sort, bytes, content_type| {
            let mut element = record(sort, bytes, content_type, of_element);
            // The note is a second, empty value, which says when the whole key expires.
            element.values.push(expiry_note(key_ttl.map(end_ms)));
            element
        };

        let records = match value.form {
            Form::Elements(kind, elements) => elements
                .into_iter()
                .map(|(name, bytes)| element(sort_key(kind, &name), bytes, None))
                .collect(),
            // A keyspace with siblings has no kind of element for strings: it stores them as the
            // bytes of the key's counter. The missing content type tells them from numbers.
            Form::Whole {
                body,
                media_type: None,
            } if self.is_for_strings => vec![element(sort_key(Kind::Counter, b""), body, None)],
            Form::Whole { body, .. } if self.keeps_siblings && parse_number(&body).is_some() => {
                let content_type = Some(NUMBER.to_owned());
                vec![element(sort_key(Kind::Counter, b""), body, content_type)]
            }
            Form::Whole { body, media_type } => {
                vec![record(
                    Bytes::new(),
                    body,
                    media_type,
                    value.ttl.map(end_ms),
                )]
            }
        };
        if !self.keeps_siblings {
            return records;
        }

        // `Spans` marks the records so that they also remove the key's other elements.
        let mut spans = Spans::default();
        let mut marked = Vec::from_iter(records.into_iter().filter_map(|it| spans.push(it)));
        marked.extend(spans.finish());
        marked
    }
}

/// Returns what a node says of a keyspace; the defaults if it refuses to tell this caller.
pub(super) async fn keyspace_info(nodes: &Nodes, keyspace: &str) -> Result<KeyspaceInfo> {
    let mut keyspace_query = KeyspaceQuery::default();
    keyspace_query.accepts_siblings = true;

    match send(nodes, keyspace, Bytes::new(), keyspace_query.into_program()).await {
        Err(error) if error.is_not_done() => Err(error),
        answer => Ok(answer.unwrap_or_default()),
    }
}

/// Returns whether Redis clients that select a database get `keyspace`, which has the name for that
/// database. They do not if a keyspace of that name was created for another use.
pub(super) async fn is_database(nodes: &Nodes, keyspace: &str) -> Result<bool> {
    let keyspace_query = KeyspaceQuery::default().into_program();
    match send::<KeyspaceInfo>(nodes, keyspace, Bytes::new(), keyspace_query).await {
        Ok(keyspace_info) => Ok(!keyspace_info.is_foreign),
        // The keyspace keeps siblings, or the node is of a release without databases.
        Err(Error::Usage(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Sends a program that can be retried, and returns its answer.
async fn send<A: Message + Default>(
    nodes: &Nodes,
    keyspace: &str,
    key: Bytes,
    program: Bytes,
) -> Result<A> {
    let request = pb::PutRequest {
        keyspace: keyspace.to_owned(),
        key,
        value: program,
        is_program: true,
        ..pb::PutRequest::default()
    };
    let put = |node: Services, request| async { node.kv().put(request).await };
    let mut response = nodes.call(None, &request, put).await?;

    let answer = A::decode(response.values.pop().unwrap_or_default().value);
    answer.map_err(|error| Error::Failed(format!("{keyspace}: {error}")))
}
