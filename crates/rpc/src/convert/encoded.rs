//! Calls between nodes that reach this crate as opaque bytes: requests to Paxos acceptors, and
//! other peer requests.
//!
//! They share the replication stream, the one gRPC stream that carries the reads and writes for a
//! node. Its messages are part of a release and cannot grow. So each such call travels as the
//! `delta` of a request without a key, and its answer as the `state` of a copy.

use bytes::Bytes;
use dynamokv_coordinator::ReplicaError;

use super::unreadable;
use crate::pb::replica_result::Outcome;
use crate::{Error, pb};

pub(crate) enum Encoded {
    /// A request about linearizable keys.
    ForAcceptor(Bytes),
    /// Any other peer request.
    PeerRequest(Bytes),
}

impl Encoded {
    /// Takes the call out of a request. Returns `None` for a read or a write.
    #[inline]
    pub(crate) fn take(request: &mut pb::ReplicaRequest) -> Option<Self> {
        // Despite its name, `for_catalog` marks every peer request.
        let call = match (request.for_catalog, request.for_acceptor) {
            (true, _) => Self::PeerRequest,
            (_, true) => Self::ForAcceptor,
            _ => return None,
        };
        Some(call(request.delta.take().unwrap_or_default()))
    }

    pub(crate) fn outcome_of(answer: Result<Bytes, ReplicaError>) -> Outcome {
        match answer {
            Ok(state) => Outcome::State(pb::ReplicaState {
                state,
                ..Default::default()
            }),
            Err(error) => Outcome::Failure(error.into()),
        }
    }

    pub(crate) fn answer_in(outcome: Option<Outcome>) -> Result<Bytes, ReplicaError> {
        match outcome {
            Some(Outcome::State(answer)) => Ok(answer.state),
            Some(Outcome::Failure(failure)) => Err(failure.into()),
            _ => Err(unreadable(Error::field("outcome", "no encoded response"))),
        }
    }
}

impl From<Encoded> for pb::ReplicaRequest {
    fn from(call: Encoded) -> Self {
        let for_acceptor = matches!(call, Encoded::ForAcceptor(_));
        let (Encoded::ForAcceptor(bytes) | Encoded::PeerRequest(bytes)) = call;
        Self {
            delta: Some(bytes),
            for_acceptor,
            for_catalog: !for_acceptor,
            ..Default::default()
        }
    }
}
