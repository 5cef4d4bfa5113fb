//! Batches: several operations in one message.

use std::time::Duration;

use dynamokv_api::{Caller, ErrorKind, Failure, Method, Outcome, Reason, Request, Store, Values};
use futures_util::StreamExt;
use prost::Message;
use tokio::time::Instant;

use super::kv::within;
use crate::pb;
use crate::pb::operation_result::Result as Answered;

/// Runs the operations, 64 at a time. The results are in the order of the operations.
pub(super) async fn run_all(
    store: &dyn Store,
    caller: &dyn Caller,
    operations: Vec<pb::Operation>,
    carried: Option<Duration>,
) -> Result<Vec<pb::OperationResult>, Failure> {
    check_count(operations.len())?;
    let mut results = vec![pb::OperationResult::default(); operations.len()];
    let mut operations = operations.into_iter().enumerate();
    let (received, mut bytes) = (Instant::now(), 0_usize);
    let mut waited = Duration::ZERO;
    while operations.len() > 0 {
        let some = operations.by_ref().take(AT_ONCE_MAX);
        let keep = |at: usize, result: pb::OperationResult| {
            bytes = bytes.saturating_add(result.encoded_len());
            results[at] = if bytes > ANSWER_BYTES_MAX {
                omit_read(result)
            } else {
                result
            };
        };
        run(store, caller, some, (carried, waited), keep).await;
        waited = received.elapsed();
    }
    Ok(results)
}

/// Passes operations to the store as one batch, and gives each result to `done` with the tag of its
/// operation. `carried` is the timeout of the whole call, of which `waited` has passed.
pub(super) async fn run<Tag: Copy>(
    store: &dyn Store,
    caller: &dyn Caller,
    operations: impl ExactSizeIterator<Item = (Tag, pb::Operation)>,
    (carried, waited): (Option<Duration>, Duration),
    mut done: impl FnMut(Tag, pb::OperationResult),
) {
    let mut requests = Vec::with_capacity(operations.len());
    let mut started = Vec::with_capacity(operations.len());
    for (tag, operation) in operations {
        let request = Request::try_from(operation).and_then(|mut request| {
            within(&mut request, carried);
            request.charge(waited)?;
            Ok(request)
        });
        match request {
            Ok(request) => {
                started.push((tag, request.method()));
                requests.push(request);
            }
            Err(failure) => done(tag, failed(failure)),
        }
    }
    let mut outcomes = store.call(caller, requests);
    while let Some((index, outcome)) = outcomes.next().await {
        if let Some((tag, method)) = started.get(index) {
            done(*tag, result(*method, outcome));
        }
    }
}

fn result(method: Method, outcome: Outcome) -> pb::OperationResult {
    let result = match (outcome.and_then(Values::try_from), method) {
        (Ok(values), Method::Put) => Answered::Put(values.into()),
        (Ok(values), Method::Delete) => Answered::Delete(values.into()),
        (Ok(values), _) => Answered::Get(values.into()),
        (Err(failure), _) => return failed(failure),
    };
    pb::OperationResult {
        result: Some(result),
    }
}

fn failed(failure: Failure) -> pb::OperationResult {
    pb::OperationResult {
        result: Some(Answered::Failure(failure.into())),
    }
}

/// Limits the operations of a message.
pub(super) fn check_count(operations: usize) -> Result<(), Failure> {
    if operations > OPERATIONS_MAX {
        let message =
            format!("operations: {operations} in one message; the limit is {OPERATIONS_MAX}");
        return Err(Failure::beyond(
            Reason::Count,
            OPERATIONS_MAX as u64,
            message,
        ));
    }
    Ok(())
}

/// Replaces the result of a read that would make the response too large. Results of writes always
/// stay.
fn omit_read(result: pb::OperationResult) -> pb::OperationResult {
    let Some(Answered::Get(_)) = result.result else {
        return result;
    };
    let message = format!("the response exceeds {ANSWER_BYTES_MAX} bytes; read this key again");
    failed(Failure::new(ErrorKind::Overloaded, Reason::Other, message))
}

const OPERATIONS_MAX: usize = 1_024;
const AT_ONCE_MAX: usize = 64;
const ANSWER_BYTES_MAX: usize = 16 << 20;
