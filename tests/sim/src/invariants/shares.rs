//! Counts the requests of the history that each checker has judged.

use super::view::View;
use super::{
    acknowledged_copies_stay_durable as durable, deleted_stays_deleted, dots_are_issued_once,
    no_acknowledged_write_lost, no_value_from_nowhere, owners_have_acknowledged_writes as owners,
    repeated_writes_are_one as retries, siblings_are_concurrent,
    strict_reads_see_acknowledged_writes as strict_reads,
};
use crate::end::End;
use crate::history::{History, Moment, Quorum, Write};
use crate::limits::Limit;
use crate::record::Record;

/// Counts each answered read, and each write that was not refused.
pub(crate) fn tally(history: &History, end: &End, record: &Record) {
    let majority = Quorum {
        size: end.replicas.max(end.replicas_max) / 2 + 1,
        strict: true,
    };
    for read in history.reads() {
        record.judges(no_value_from_nowhere::NAME, None);
        record.judges(siblings_are_concurrent::NAME, None);
        record.judges(
            strict_reads::NAME,
            strict_reads::excuse(history, end, read, majority),
        );
    }

    for view in View::of_each_key(history, end).values() {
        for attempt in view.attempts.iter().filter(|it| it.write.possible()) {
            tally_write(history, end, record, view, attempt.write);
        }
    }
}

/// The checkers that look at a write again and again count it as of its answer.
fn tally_write(history: &History, end: &End, record: &Record, view: &View<'_>, write: &Write) {
    let unknown = Limit::UnknownOutcome.when(write.dot().is_none());
    let answered = write.returned.unwrap_or(write.invoked);
    let is_collected = write.body.is_none() && history.forgettable(write, Moment::MAX);

    for (checker, excuse) in [
        (dots_are_issued_once::NAME, None),
        (durable::NAME, history.excuse_for_copies(write, answered)),
        (
            owners::NAME,
            owners::excuse(history, write, end.replicas, answered),
        ),
        (
            no_acknowledged_write_lost::NAME,
            Limit::CollectedTombstone.when(is_collected),
        ),
    ] {
        record.judges(checker, unknown.or(excuse));
    }

    if write.body.is_none() {
        record.judges(deleted_stays_deleted::NAME, unknown);
    } else {
        let excuse = Limit::WrongClocks
            .when(history.splits_requests)
            .or_else(|| Limit::ForgottenRetry.when(retries::may_be_forgotten(view, write)));
        record.judges(retries::NAME, excuse);
    }
}
