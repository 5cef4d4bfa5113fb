//! The request and the reply of a *program*: encoded Redis commands for one key, which a node runs
//! on the value of that key.

use bytes::Bytes;
use dynamokv_api::{Attempt, HybridTime, NodeId, Response, Value, Values};
use dynamokv_coordinator::Options;
use dynamokv_storage::ObjectKey;

/// A program for a key.
#[derive(Debug)]
pub struct ProgramCall {
    /// The key.
    pub key: ObjectKey,
    /// The encoded program.
    pub program: Bytes,
    /// Quorum, mode and timeout.
    pub options: Options,
    /// `None` if it may only read. `repeated` is set in each retry, also in one with an age.
    pub write: Option<Attempt>,
}

/// The result of a [`ProgramCall`].
#[derive(Debug)]
pub struct ProgramReply {
    /// The encoded answer.
    pub answer: Bytes,
    /// The node that ran the program.
    pub by: NodeId,
}

impl From<ProgramReply> for Response {
    fn from(ran: ProgramReply) -> Self {
        // The answer travels as the only value of an ordinary response, without a context.
        let mut values = Values::new(Bytes::new(), Vec::new(), ran.by);
        values.values = vec![Value::new(ran.answer, HybridTime(0), String::new())];
        values.siblings = 1;
        values.into()
    }
}
