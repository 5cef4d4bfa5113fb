//! The facts that released nodes send only as text. Only files of this name read the text of a
//! peer in order to decide something; `node/tests/floors` checks that.
//!
//! The messages that carry these facts cannot grow, so the texts are a part of the protocol.

use dynamokv_api::{Answer, AnswerKind, ErrorKind, Failure, Reason};
use dynamokv_quorum::present_version;

use crate::pb;

/// The reason that tells [`AnswerKind::Empty`] from other fallbacks.
pub(crate) const NO_COPY: &str = "has no copy";
/// The end of the error of a store whose record is damaged.
const DAMAGED: &str = ": repair it from another replica";

/// Returns whether a stand-in has answered without a copy of the key.
pub(crate) fn has_no_copy(answer: &pb::Answer) -> bool {
    answer.reason == NO_COPY
}

/// Completes the failure of a node that sends neither a reason nor the version of the key.
pub(crate) fn complete(failure: &mut Failure) {
    if failure.kind == ErrorKind::Precondition
        && let Some(version) = present_version(&failure.message)
    {
        failure.reason = Reason::VersionDiffers;
        failure.present_version = Some(version);
    }
}

/// Returns whether a node has refused a call because it does not know its operation.
pub fn lacks_operation(failure: &Failure) -> bool {
    failure.kind == ErrorKind::Invalid && failure.message.starts_with("operation: ")
}

/// Returns what is wrong with the record of a replica; `None` if it has not reported damage.
pub fn damage(answer: &Answer) -> Option<&str> {
    match &answer.kind {
        AnswerKind::Failed(error) => damage_in(error),
        _ => None,
    }
}

/// As [`damage`], for the error of a store.
pub fn damage_in(error: &str) -> Option<&str> {
    error.strip_suffix(DAMAGED)
}
