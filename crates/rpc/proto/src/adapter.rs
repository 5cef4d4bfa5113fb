//! Lets the gRPC service `Kv` run on the messages of the service `Store`, which has the same
//! operations with more fields. An operation of `Kv` becomes a call of `Store`, and its reply a
//! result, without those further fields.
//!
//! In `Kv`, a write with the context of a linearizable key is a compare-and-set on the version that
//! the context names.

use dynamokv_api::Failure;
use dynamokv_api::versions::version_in;

use crate::pb::operation::Operation as KvOperation;
use crate::pb::operation_result::Result as KvResult;
use crate::pb::{self, call::Operation, reply::Outcome};

impl pb::PutRequest {
    /// Makes the context a condition, if it is that of a linearizable key.
    #[must_use]
    pub fn on_its_context(mut self) -> Self {
        let seen = || condition(&self.context, &self.keyspace, &self.key);
        self.if_version = self.if_version.or_else(seen);
        self
    }
}

impl pb::DeleteRequest {
    /// Makes the context a condition, if it is that of a linearizable key.
    #[must_use]
    pub fn on_its_context(mut self) -> Self {
        let seen = || condition(&self.context, &self.keyspace, &self.key);
        self.if_version = self.if_version.or_else(seen);
        self
    }
}

fn condition(context: &[u8], keyspace: &str, key: &[u8]) -> Option<u64> {
    // An item has no `key`, and is never linearizable.
    (!context.is_empty() && !key.is_empty()).then(|| version_in(context, keyspace, key))?
}

impl From<pb::Operation> for pb::Call {
    #[inline]
    fn from(message: pb::Operation) -> Self {
        let operation = message.operation.map(|operation| match operation {
            KvOperation::Get(get) => Operation::Get(get),
            KvOperation::Put(put) => Operation::Put(put.on_its_context()),
            KvOperation::Delete(delete) => Operation::Delete(delete.on_its_context()),
        });
        Self {
            id: 0,
            deadline_ms: None,
            operation,
        }
    }
}

impl From<pb::NumberedOperation> for pb::Call {
    #[inline]
    fn from(numbered: pb::NumberedOperation) -> Self {
        Self {
            id: numbered.id,
            ..numbered.operation.unwrap_or_default().into()
        }
    }
}

impl From<pb::Reply> for pb::OperationResult {
    #[inline]
    fn from(reply: pb::Reply) -> Self {
        let result = match reply.outcome {
            Some(Outcome::Get(get)) => KvResult::Get(get),
            Some(Outcome::Put(put)) => KvResult::Put(put),
            Some(Outcome::Delete(delete)) => KvResult::Delete(delete),
            Some(Outcome::Failure(failure)) => KvResult::Failure(failure),
            _ => KvResult::Failure(Failure::mismatch().into()),
        };
        Self {
            result: Some(result),
        }
    }
}

impl From<pb::Replies> for pb::PipelineResponse {
    fn from(message: pb::Replies) -> Self {
        let numbered = |reply: pb::Reply| pb::NumberedResult {
            id: reply.id,
            result: Some(reply.into()),
        };
        Self {
            results: message.replies.into_iter().map(numbered).collect(),
            topology: message.topology.unwrap_or_default(),
        }
    }
}
