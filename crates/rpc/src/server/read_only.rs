//! A read-only [`Store`] whose values come from a function of the program. It is behind
//! `KvFrontEnd::read_only`.

use bytes::Bytes;
use dynamokv_api::{Caller, ErrorKind, Failure, HybridTime, Method, NodeId, Outcome, Outcomes};
use dynamokv_api::{Reason, Request, Store, Value, Values, concurrently};

use super::panics;

/// Answers each read of a key by a function, and refuses all other requests.
pub(super) struct ReadOnly<F>(pub(super) F);

impl<F, R, V, E> Store for ReadOnly<F>
where
    F: Fn(Request) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Option<V>, E>> + Send,
    V: Into<Bytes>,
    E: Into<Failure>,
{
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| async move {
            caller.authorize(&request)?;
            if request.method() != Method::Get || request.sort.is_some() || request.is_watch() {
                let message = "this service only reads single keys: send a get without a sort key";
                let kind = ErrorKind::Precondition;
                let reason = Reason::KeyspaceKind;
                return Err(Failure::new(kind, reason, message));
            }
            let timeout = Method::Get.timeout(request.timeout)?;
            let timeout = timeout.unwrap_or(Method::TIMEOUT_MAX);

            // A panic is caught here already, so that the other reads of the batch go on.
            let read = async { tokio::time::timeout(timeout, (self.0)(request)).await };
            match panics::caught(read).await? {
                Ok(Ok(found)) => values(found.map(Into::into)),
                Ok(Err(error)) => Err(error.into()),
                Err(_) => {
                    let ms = timeout.as_millis();
                    let message = format!("the read did not finish within {ms} ms: try again");
                    Err(Failure::new(ErrorKind::NotApplied, Reason::Other, message))
                }
            }
        })
    }
}

/// No write has made the value, so it has no dot, time, context or coordinator.
fn values(found: Option<Bytes>) -> Outcome {
    let mut values = Values::new(Bytes::new(), Vec::new(), NodeId(0));
    values.siblings = found.is_some().into();
    let value = found.map(|bytes| Value::new(bytes, HybridTime(0), String::new()));
    values.values.extend(value);
    Ok(values.into())
}
