//! The keyspace that takes a database of Redis, with its clock and its limit.

use std::time::{Duration, Instant};

use bytes::Bytes;
use dynamokv_redis::inquiry::{Facts, Inquiry};
use dynamokv_redis_core::{Answer, Command, Program, Protocol, Reply};
use dynamokv_rpc::pb;
use prost::Message;

use super::ROW_BYTES_MAX;
use crate::bulk::{Nodes, Services};
use crate::error::{Error, Result};
use crate::redis::{Value, exceeded_limit, on_key};

/// Ends the key of the probe, so that it is no key of a user.
const PROBE_SUFFIX: &[u8] = b"\0dynamokv import probe";
const PROBE_PREFIX_BYTES_MAX: usize = 1_024;
const PROBE_TTL_MS: u64 = 1_000;
/// About 1,000 years. The Redis port cuts a longer TTL to that too.
const TTL_MAX: Duration = Duration::from_secs(1_000 * 365 * 24 * 3_600);

pub(super) struct Target {
    keyspace: String,
    pub(super) value_bytes_max: usize,
    /// The time of the cluster shortly before `probed_at`, since the Unix epoch.
    time: Duration,
    probed_at: Instant,
}

impl Target {
    /// Sends the keyspace a write of Redis that leaves no value. It creates the keyspace of a
    /// database, and is refused by one that Redis clients cannot use. Its key begins as `first_key`
    /// does, since the caller's role may be limited to a prefix.
    pub(super) async fn probe(nodes: &Nodes, keyspace: &str, first_key: &[u8]) -> Result<Self> {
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
            time: Duration::from_millis(end_ms.unsigned_abs().saturating_sub(PROBE_TTL_MS)),
            probed_at: Instant::now(),
        })
    }

    /// Returns the record of a value. Its end is a time of the cluster, so neither a wait before the
    /// write nor the time of day on another machine prolongs it.
    pub(super) fn record(&self, key: Bytes, value: Value) -> pb::Record {
        let read_at = self.time + value.read_at.duration_since(self.probed_at);
        let end = value.ttl.map(|ttl| read_at + ttl.min(TTL_MAX));

        pb::Record {
            keyspace: self.keyspace.clone(),
            key,
            values: vec![pb::RecordValue {
                value: value.body,
                content_type: value.media_type,
                expires_ms: end.map(|end| end.as_millis() as u64),
                time_ms: 0,
            }],
            ..pb::Record::default()
        }
    }
}

/// Returns whether Redis clients get a keyspace that has the name of a database as that database.
pub(super) async fn is_database(nodes: &Nodes, keyspace: &str) -> Result<bool> {
    let inquiry = Inquiry::default().into_program();
    match send::<Facts>(nodes, keyspace, Bytes::new(), inquiry).await {
        Ok(facts) => Ok(!facts.is_foreign),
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
