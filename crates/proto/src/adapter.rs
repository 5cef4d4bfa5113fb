//! Converts the batches and pipelines of `Kv` to those of `Store`, and back. The way back drops the
//! fields and operations that `Kv` lacks.

use dynamokv_api::{ErrorKind, Failure, Reason};

use crate::pb::operation::Operation as KvOperation;
use crate::pb::operation_result::Result as KvResult;
use crate::pb::{self, call::Operation, reply::Outcome};

/// Returns what `Kv` answers in place of a degraded range, or a degraded get where the last writer
/// wins. Its callers may not know the mark: they take each range for strict, and their updates would
/// replace unseen values.
pub fn too_degraded_for_kv() -> Failure {
    let message = "too few replicas have answered; retry later, or use the service `Store`, which \
        returns a degraded result. `Kv.Get`, `Range`, `Batch` and `Pipeline` return one too after \
        `dynamokv settings withhold-degraded=off`, which is safe once no client of preview 3 or \
        earlier remains";
    Failure::new(ErrorKind::NotApplied, Reason::Unreadable, message)
}

impl From<pb::Operation> for pb::Call {
    #[inline]
    fn from(message: pb::Operation) -> Self {
        let operation = message.operation.map(|operation| match operation {
            KvOperation::Get(get) => Operation::Get(get),
            KvOperation::Put(put) => Operation::Put(put),
            KvOperation::Delete(delete) => Operation::Delete(delete),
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

impl From<pb::Call> for pb::Operation {
    fn from(call: pb::Call) -> Self {
        let operation = match call.operation {
            Some(Operation::Get(get)) => Some(KvOperation::Get(get)),
            Some(Operation::Put(put)) => Some(KvOperation::Put(put)),
            Some(Operation::Delete(delete)) => Some(KvOperation::Delete(delete)),
            _ => None,
        };
        Self { operation }
    }
}

impl From<pb::Calls> for pb::PipelineRequest {
    fn from(message: pb::Calls) -> Self {
        let numbered = |call: pb::Call| pb::NumberedOperation {
            id: call.id,
            operation: Some(call.into()),
        };
        let operations = message.calls.into_iter().map(numbered).collect();
        Self { operations }
    }
}

impl From<pb::OperationResult> for pb::Reply {
    fn from(message: pb::OperationResult) -> Self {
        let outcome = message.result.map(|result| match result {
            KvResult::Get(get) => Outcome::Get(get),
            KvResult::Put(put) => Outcome::Put(put),
            KvResult::Delete(delete) => Outcome::Delete(delete),
            KvResult::Failure(failure) => Outcome::Failure(failure),
        });
        Self {
            outcome,
            ..Self::default()
        }
    }
}

impl From<pb::Reply> for pb::OperationResult {
    #[inline]
    fn from(reply: pb::Reply) -> Self {
        let result = match reply.outcome {
            Some(Outcome::Get(_)) if reply.degraded => {
                KvResult::Failure(too_degraded_for_kv().into())
            }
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

impl From<pb::PipelineResponse> for pb::Replies {
    fn from(message: pb::PipelineResponse) -> Self {
        let reply = |numbered: pb::NumberedResult| pb::Reply {
            id: numbered.id,
            ..numbered.result.unwrap_or_default().into()
        };
        Self {
            replies: message.results.into_iter().map(reply).collect(),
            topology: Some(message.topology).filter(|version| *version != 0),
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
