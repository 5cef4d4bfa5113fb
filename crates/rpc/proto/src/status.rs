//! Converts the failure of a request to a gRPC status, and back. The status has the code and the
//! message, and a binary trailer has the other fields, on which clients act.

use dynamokv_api::{Failure, Reason};
use dynamokv_quorum::{Error, ErrorKind};
use prost::Message;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::convert::known_answers;
use crate::pb;

/// Returns the message for clients that describes an error.
pub fn failure_of(error: &Error) -> pb::Failure {
    Failure::from(error).into()
}

impl From<Failure> for pb::Failure {
    fn from(failure: Failure) -> Self {
        // The failure may travel in a trailer, whose size is limited.
        let answers = failure.answers.iter().take(ANSWERS_MAX).map(|answer| {
            let mut answer = pb::Answer::from(answer);
            shorten(&mut answer.reason, REASON_BYTES_MAX);
            answer
        });
        Self {
            kind: pb::ErrorKind::from(failure.kind).into(),
            answers: answers.collect(),
            message: failure.message,
            reason: failure.reason.name().to_owned(),
            limit: failure.limit,
            present_version: failure.present_version,
            present_number: failure.present_number,
        }
    }
}

impl From<pb::Failure> for Failure {
    fn from(sent: pb::Failure) -> Self {
        let kind = sent.kind().into();
        let reason = Reason::named(&sent.reason);
        let mut failure = Self::new(kind, reason, sent.message);
        failure.limit = sent.limit;
        failure.present_version = sent.present_version;
        failure.present_number = sent.present_number;
        failure.answers = known_answers(sent.answers);
        failure
    }
}

/// Returns the status of a failed read or write. UNKNOWN means that the write may be applied. The
/// metadata contains the failure without its message, which the status has.
pub fn status_of(mut failure: pb::Failure) -> Status {
    let code = match Reason::named(&failure.reason) {
        Reason::Unauthenticated => Code::Unauthenticated,
        Reason::NotFound => Code::NotFound,
        _ => code_of(failure.kind().into()),
    };
    let message = std::mem::take(&mut failure.message);
    let mut metadata = MetadataMap::new();
    metadata.insert_bin(
        FAILURE_TRAILER,
        MetadataValue::from_bytes(&failure.encode_to_vec()),
    );
    with_metadata(code, message, metadata)
}

/// Returns the failure that a node put into a status; `None` if the status comes from the transport
/// or another server.
pub fn failure_in(status: &Status) -> Option<pb::Failure> {
    let bytes = status
        .metadata()
        .get_bin(FAILURE_TRAILER)?
        .to_bytes()
        .ok()?;
    let mut failure = pb::Failure::decode(bytes).ok()?;
    failure.message = status.message().to_owned();
    Some(failure)
}

/// Returns a status with a message of any length. A long one is shortened: it is sent in a header,
/// and a header that is too long would close the connection.
pub fn status(code: Code, message: String) -> Status {
    with_metadata(code, message, MetadataMap::new())
}

fn with_metadata(code: Code, mut message: String, metadata: MetadataMap) -> Status {
    shorten(&mut message, MESSAGE_BYTES_MAX);
    Status::with_metadata(code, message, metadata)
}

fn shorten(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let end = (0..=bytes_max).rfind(|at| text.is_char_boundary(*at));
        text.truncate(end.unwrap_or_default());
        text.push_str("...");
    }
}

const FAILURE_TRAILER: &str = "dynamokv-failure-bin";
const MESSAGE_BYTES_MAX: usize = 2048;
const ANSWERS_MAX: usize = 16;
const REASON_BYTES_MAX: usize = 100;

fn code_of(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::Invalid => Code::InvalidArgument,
        ErrorKind::Precondition => Code::FailedPrecondition,
        ErrorKind::NotApplied => Code::Unavailable,
        ErrorKind::Unknown => Code::Unknown,
        ErrorKind::Overloaded => Code::ResourceExhausted,
        ErrorKind::Damaged => Code::DataLoss,
        ErrorKind::Denied => Code::PermissionDenied,
        _ => Code::Internal,
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_quorum::{Answer, AnswerKind};
    use dynamokv_ring::NodeId;

    use super::*;

    #[test]
    fn error_kinds_map_to_their_codes_and_back() {
        let table = [
            (ErrorKind::Invalid, Code::InvalidArgument),
            (ErrorKind::Precondition, Code::FailedPrecondition),
            (ErrorKind::NotApplied, Code::Unavailable),
            (ErrorKind::Unknown, Code::Unknown),
            (ErrorKind::Overloaded, Code::ResourceExhausted),
            (ErrorKind::Damaged, Code::DataLoss),
            (ErrorKind::Internal, Code::Internal),
            (ErrorKind::Denied, Code::PermissionDenied),
        ];
        for (kind, code) in table {
            let failure = pb::Failure {
                kind: pb::ErrorKind::from(kind).into(),
                message: "words".to_owned(),
                answers: vec![pb::Answer::default()],
                ..pb::Failure::default()
            };
            let status = status_of(failure.clone());
            assert_eq!(status.code(), code, "{kind:?}");
            assert_eq!(failure_in(&status), Some(failure));
        }
        assert_eq!(failure_in(&Status::unavailable("no connection")), None);
    }

    #[test]
    fn the_present_version_arrives() {
        let failure = Failure::from(Error::VersionDiffers { present: 7 });
        assert_eq!(failure.present_version, Some(7));
        assert_eq!(Failure::from(pb::Failure::from(failure.clone())), failure);
    }

    #[test]
    fn long_failures_are_shortened_to_fit_headers() {
        let long = "é".repeat(1_000_000);
        let message = status(Code::Internal, long).message().to_owned();
        assert!(message.len() <= MESSAGE_BYTES_MAX + 3 && message.ends_with("é..."));
        let answer = Answer {
            node: NodeId(1),
            kind: AnswerKind::Failed("é".repeat(1_000)),
        };
        let failure = failure_of(&Error::Unknown {
            needed: 2,
            answers: vec![answer; 100],
        });
        let status = status_of(failure);
        let trailer = status.metadata().get_bin(FAILURE_TRAILER);
        assert!(trailer.is_some_and(|bytes| bytes.as_encoded_bytes().len() < 4_096));
        let said = failure_in(&status).map(|failure| failure.answers.len());
        assert_eq!(said, Some(ANSWERS_MAX));
    }
}
