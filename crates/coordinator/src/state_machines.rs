//! The reads and writes of `dynamokv-quorum`, which do no I/O. A
//! [`Coordinator`](crate::Coordinator) drives them, and its replies and errors contain their
//! answers.

pub use dynamokv_quorum::{
    Answer, AnswerKind, Fallbacks, GetAction, GetOp, GetVerdict, LocalRole, PutAction, PutOp,
    PutVerdict, ReadPlan, ReplicaState, Retry, ScanAsk, ScanOp, Scanned, WritePlan,
};
