//! Converts the types that both nodes and clients use to protobuf messages, and back.
//!
//! These are the kind of an error, and the *answers*: what each replica or fallback has replied to
//! the coordinator of a request.

use dynamokv_quorum::{Answer, AnswerKind, ErrorKind};
use dynamokv_ring::NodeId;

use crate::older_peers::{NO_COPY, has_no_copy};
use crate::{Error, Result, pb};

impl From<&Answer> for pb::Answer {
    fn from(answer: &Answer) -> Self {
        let (kind, stands_for, reason) = match &answer.kind {
            AnswerKind::Replica => (pb::AnswerKind::Replica, None, None),
            AnswerKind::Holder { stands_for } => (pb::AnswerKind::Holder, Some(stands_for), None),
            AnswerKind::Fallback => (pb::AnswerKind::Fallback, None, None),
            // The message has no kind for this, so the text of the reason tells it.
            AnswerKind::Empty => (pb::AnswerKind::Fallback, None, Some(NO_COPY.to_owned())),
            AnswerKind::Failed(reason) => (pb::AnswerKind::Failed, None, Some(reason.clone())),
            AnswerKind::Down => (pb::AnswerKind::Down, None, None),
            AnswerKind::Silent => (pb::AnswerKind::Silent, None, None),
            _ => (pb::AnswerKind::Unspecified, None, Some(answer.to_string())),
        };
        Self {
            node: answer.node.to_text(),
            kind: kind.into(),
            stands_for: stands_for.map(NodeId::to_string).unwrap_or_default(),
            reason: reason.unwrap_or_default(),
        }
    }
}

impl TryFrom<pb::Answer> for Answer {
    type Error = Error;

    fn try_from(message: pb::Answer) -> Result<Self> {
        let kind = match message.kind() {
            pb::AnswerKind::Replica => AnswerKind::Replica,
            pb::AnswerKind::Holder => AnswerKind::Holder {
                stands_for: node_from("answers.stands_for", &message.stands_for)?,
            },
            pb::AnswerKind::Fallback if has_no_copy(&message) => AnswerKind::Empty,
            pb::AnswerKind::Fallback => AnswerKind::Fallback,
            pb::AnswerKind::Down => AnswerKind::Down,
            pb::AnswerKind::Silent => AnswerKind::Silent,
            pb::AnswerKind::Failed | pb::AnswerKind::Unspecified => {
                AnswerKind::Failed(message.reason)
            }
        };
        Ok(Self {
            node: node_from("answers.node", &message.node)?,
            kind,
        })
    }
}

/// Leaves out answers that only a later release can read.
pub(crate) fn known_answers(answers: Vec<pb::Answer>) -> Vec<Answer> {
    let answers = answers.into_iter();
    answers
        .filter_map(|answer| answer.try_into().ok())
        .collect()
}

fn node_from(field: &'static str, text: &str) -> Result<NodeId> {
    text.parse().map_err(|error| Error::field(field, error))
}

impl From<ErrorKind> for pb::ErrorKind {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Invalid => Self::Invalid,
            ErrorKind::Precondition => Self::Precondition,
            ErrorKind::NotApplied => Self::NotApplied,
            ErrorKind::Unknown => Self::Unknown,
            ErrorKind::Overloaded => Self::Overloaded,
            ErrorKind::Damaged => Self::Damaged,
            ErrorKind::Internal => Self::Internal,
            ErrorKind::Denied => Self::Denied,
            _ => Self::Unspecified,
        }
    }
}

/// An unknown kind, from a later release, becomes [`ErrorKind::Unknown`]: the write may be applied.
impl From<pb::ErrorKind> for ErrorKind {
    fn from(kind: pb::ErrorKind) -> Self {
        match kind {
            pb::ErrorKind::Unspecified | pb::ErrorKind::Unknown => Self::Unknown,
            pb::ErrorKind::Invalid => Self::Invalid,
            pb::ErrorKind::Precondition => Self::Precondition,
            pb::ErrorKind::NotApplied => Self::NotApplied,
            pb::ErrorKind::Overloaded => Self::Overloaded,
            pb::ErrorKind::Damaged => Self::Damaged,
            pb::ErrorKind::Internal => Self::Internal,
            pb::ErrorKind::Denied => Self::Denied,
        }
    }
}
