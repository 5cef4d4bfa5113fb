//! The one way from a client's request to the data.
//!
//! Every front end calls [`Gate`] as a [`Store`]. It applies these rules to each operation, in this
//! order:
//!
//! | rule | refuses | place |
//! |---|---|---|
//! | role | a caller that may not use the key | [`Caller::authorize`] |
//! | form | a malformed field, or one beyond a fixed limit | [`translate`] |
//! | start | all, while the node is in quarantine, no member, or without a catalog | [`gate`] |
//! | keyspace | what its state, its kind or the cluster's features do not allow | [`gate`] |
//! | quorum | R or W above N | [`gate`] |
//! | deadline | a timeout of zero or above the limit | [`gate`] |
//! | ttl | a value that would outlive the limit of its keyspace | [`gate`] |
//! | quota | requests, keys or bytes above those of the keyspace | [`gate`], [`room`] |
//! | admission | a request beyond `in-flight-max` | the coordinator's permit |
//! | metrics | nothing; counts each outcome | this file |
//!
//! Only the [`Admitted`](gate::Admitted) that the rules return reads or writes data.

mod amend;
mod delete_range;
mod gate;
pub(crate) mod items;
pub(crate) mod keys;
mod room;
mod time_left;

use std::sync::Arc;

use dynamokv_api::{Caller, ErrorKind, Operation, Outcome, Outcomes, Request, Store, concurrently};
use dynamokv_coordinator::Error;
use dynamokv_rpc::objects::{Call, Reply, translate};
use tokio::time::Instant;

use crate::data_path::DataPath;
use crate::metrics::Requests;
use crate::transport::Transport;

/// Checks and serves the requests of clients.
pub(crate) struct Gate<T> {
    core: Arc<DataPath<T>>,
    pub(crate) started: Instant,
    pub(crate) requests: Requests,
}

impl<T: Transport> Gate<T> {
    pub(crate) fn new(core: Arc<DataPath<T>>) -> Self {
        Self {
            core,
            started: Instant::now(),
            requests: Requests::default(),
        }
    }

    async fn serve(&self, caller: &dyn Caller, request: Request) -> Outcome {
        let (method, began) = (request.method(), Instant::now());
        let value_bytes_max = self.core.config.value_bytes_max;
        let is_repeat = matches!(&request.operation, Operation::Write(write) if write.age.is_some() || write.settle);
        let mut outcome = match caller.authorize(&request) {
            Ok(()) => translate(request, value_bytes_max, |call| self.run(call)).await,
            Err(denied) => Err(denied),
        };
        if let Err(failure) = &mut outcome {
            failure.message = self.core.cluster.with_names(&failure.message);
        }
        self.requests.note(method, &outcome, began.elapsed());
        if let Err(failure) = &mut outcome
            && is_repeat
            && matches!(failure.kind, ErrorKind::NotApplied | ErrorKind::Overloaded)
        {
            // The reason stays: it tells a client to try another node.
            let cause = failure.message.replace("not applied: ", "");
            failure.message =
                format!("unknown: an earlier attempt may be applied; this one failed: {cause}");
            failure.kind = ErrorKind::Unknown;
        }
        outcome
    }

    /// Serves a call of the program that holds the node, or one whose caller was authorized.
    pub(crate) async fn run(&self, call: Call) -> Result<Reply, Error> {
        self.admit(call).await?.run().await
    }
}

impl<T: Transport> Store for Gate<T> {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        concurrently(requests, |request| self.serve(caller, request))
    }
}
