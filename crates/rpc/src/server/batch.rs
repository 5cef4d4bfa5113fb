//! Batches: several operations in one message.

use std::time::Duration;

use futures_util::future::Either::{Left, Right};
use futures_util::{StreamExt, TryFutureExt, stream};
use prost::Message;
use tokio::time::Instant;

use crate::pb::operation::Operation as Asked;
use crate::pb::operation_result::Result as Answered;
use crate::status::invalid;
use crate::{KeyValue, deadline, pb};

/// Runs the operations, at most 64 at a time. The results are in the order of the operations.
pub(super) async fn run_all(
    store: &impl KeyValue,
    operations: Vec<pb::Operation>,
    carried: Option<Duration>,
) -> Result<Vec<pb::OperationResult>, pb::Failure> {
    check_count(operations.len())?;
    let received = Instant::now();
    let runs = operations.into_iter().map(|mut operation| async move {
        run_one(store, &mut operation, carried, received.elapsed()).await
    });
    let mut results = stream::iter(runs).buffered(AT_ONCE_MAX);
    let (mut bytes, mut answers) = (0_usize, Vec::new());
    while let Some(result) = results.next().await {
        bytes = bytes.saturating_add(result.encoded_len());
        answers.push(if bytes > ANSWER_BYTES_MAX {
            omit_read(result)
        } else {
            result
        });
    }
    Ok(answers)
}

/// Takes an operation and runs it. `carried` is the timeout of the whole call, of which `waited` has
/// passed. The operation is borrowed, since each future around this one would hold a copy of it.
pub(super) async fn run_one(
    store: &impl KeyValue,
    operation: &mut pb::Operation,
    carried: Option<Duration>,
    waited: Duration,
) -> pb::OperationResult {
    let left = |asked| deadline::time_left(deadline::shorter_ms(asked, carried), waited);
    let done = match start(store, operation.operation.take(), left) {
        Ok(started) => started.await,
        Err(failure) => Err(failure),
    };
    pb::OperationResult {
        result: Some(done.unwrap_or_else(Answered::Failure)),
    }
}

/// Passes an operation to the store, with the time that is `left` of its timeout.
fn start(
    store: &impl KeyValue,
    operation: Option<Asked>,
    left: impl FnOnce(Option<u32>) -> Result<Option<u32>, pb::Failure>,
) -> Result<impl Future<Output = Result<Answered, pb::Failure>>, pb::Failure> {
    match operation {
        Some(Asked::Get(mut get)) => {
            get.timeout_ms = left(get.timeout_ms)?;
            Ok(Left(store.get(get).map_ok(Answered::Get)))
        }
        Some(Asked::Put(mut put)) => {
            put.timeout_ms = left(put.timeout_ms)?;
            Ok(Right(Left(store.put(put).map_ok(Answered::Put))))
        }
        Some(Asked::Delete(mut delete)) => {
            delete.timeout_ms = left(delete.timeout_ms)?;
            Ok(Right(Right(store.delete(delete).map_ok(Answered::Delete))))
        }
        None => Err(invalid("operation: missing, or unknown to this node")),
    }
}

/// Limits the operations of a message.
pub(super) fn check_count(operations: usize) -> Result<(), pb::Failure> {
    if operations > OPERATIONS_MAX {
        return Err(invalid(format!(
            "operations: {operations} in one message; the limit is {OPERATIONS_MAX}"
        )));
    }
    Ok(())
}

/// Replaces the result of a read that would make the response too large. Results of writes always
/// stay.
fn omit_read(result: pb::OperationResult) -> pb::OperationResult {
    let Some(Answered::Get(_)) = result.result else {
        return result;
    };
    let failure = pb::Failure {
        kind: pb::ErrorKind::Overloaded.into(),
        message: format!("the response exceeds {ANSWER_BYTES_MAX} bytes; read this key again"),
        answers: Vec::new(),
    };
    pb::OperationResult {
        result: Some(Answered::Failure(failure)),
    }
}

const OPERATIONS_MAX: usize = 1_024;
const AT_ONCE_MAX: usize = 64;
const ANSWER_BYTES_MAX: usize = 16 << 20;
