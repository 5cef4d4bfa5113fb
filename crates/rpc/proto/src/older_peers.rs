//! Recognizes the conditions that nodes of release 0.1.1 report only as text. Only files of this
//! name read the text of a peer in order to decide something; `server/node/tests/floors` checks
//! that.

use dynamokv_api::{Answer, AnswerKind};

use crate::pb;

/// The reason that tells [`AnswerKind::Empty`] from other fallbacks.
pub(crate) const NO_COPY: &str = "has no copy";
/// The end of the error of a store whose record is damaged.
const DAMAGED: &str = ": repair it from another replica";

/// Returns whether a fallback has answered without a copy of the key.
pub(crate) fn has_no_copy(answer: &pb::Answer) -> bool {
    answer.reason == NO_COPY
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
