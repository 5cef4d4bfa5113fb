//! "A key is not reported missing merely because its owners are away."
//!
//! A read that has found neither a value nor a delete has the answer of an owner.

use dynamokv::rpc::pb::{AnswerKind, GetResponse};

use super::Violation;
use crate::history::Key;

pub(crate) const NAME: &str = "not_found_needs_an_owner";

/// Checks the first page of a read.
pub(crate) fn check(key: Key, page: &GetResponse) -> Result<(), Violation> {
    let mut kinds = page.answers.iter().map(|answer| answer.kind());
    if page.siblings > 0 || kinds.any(|kind| kind == AnswerKind::Replica) {
        return Ok(());
    }

    let story = format!("{key} was not found, by the answers {:?}", page.answers);
    Err(Violation::of_key(NAME, key, story))
}

#[cfg(test)]
mod tests {
    use dynamokv::rpc::pb::Answer;

    use super::*;

    #[test]
    fn empty_fallbacks_alone_prove_nothing() {
        let answer = |kind: AnswerKind| Answer {
            kind: kind.into(),
            ..Answer::default()
        };
        let mut page = GetResponse {
            answers: vec![answer(AnswerKind::Fallback); 2],
            ..GetResponse::default()
        };
        assert!(check(Key(0), &page).is_err());

        page.answers.push(answer(AnswerKind::Replica));
        assert_eq!(check(Key(0), &page), Ok(()));
    }
}
