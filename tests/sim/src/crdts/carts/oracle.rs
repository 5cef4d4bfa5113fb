//! Judges each read of a cart by the calls before it, which follow each other.
//!
//! An *extension* is a call that may have set an expiry time. It may *lapse* for a call that is at
//! work after that time, unless that call must see a further extension that was made in time.
//!
//! - A write stays, unless an extension that ends after it may lapse for the read. Whether it has
//!   lapsed for another write makes no difference.
//! - A write expires with an acknowledged extension, unless another one may have followed in time.
//! - No amount counts twice, and no refused write shows.

use std::time::Duration;

use dynamokv::api::crdt::Action;

use super::{NAME, TOTAL, TTL, keeps};
use crate::crdts::call::{Call, Life};
use crate::crdts::oracle::{CLOCK_STEP, Oracle, counted_in};
use crate::expiry::late_max;
use crate::history::Moment;
use crate::host::true_ms;
use crate::limits::Limit;
use crate::record::Record;

pub(super) struct Cart<'a> {
    record: &'a Record,
    oracle: &'a Oracle<'a>,
    calls: &'a [Call],
    extensions: Vec<Extension<'a>>,
    /// The greatest uncertainty of a clock; `None` if most clocks may be wrong.
    late: Option<Duration>,
}

struct Extension<'a> {
    call: &'a Call,
    /// The earliest time at which it ends.
    earliest: Moment,
    /// The latest time at which it ends, or an earlier one that it has not replaced.
    latest: Moment,
}

impl<'a> Cart<'a> {
    pub(super) fn new(
        record: &'a Record,
        oracle: &'a Oracle<'a>,
        life: Life,
        calls: &'a [Call],
    ) -> Self {
        let late = late_max(record.plan());

        // A write that was refused may have extended its key before that.
        let extends = |call: &&Call| match call.action {
            Action::Expire(_) => call.is_repeated() || !has_found_nothing(call),
            _ => life == Life::ByKeyspace && !call.is_read(),
        };
        let mut latest = Moment::ZERO;
        let extension = |call: &'a Call| {
            let ttl = if keeps(call) { Duration::MAX } else { TTL };
            let bound = call
                .span
                .end
                .saturating_add(ttl)
                .saturating_add(late.unwrap_or_default());
            latest = latest.max(
                told_end(call)
                    .filter(|_| !call.is_repeated())
                    .unwrap_or(bound),
            );
            Extension {
                call,
                earliest: call.span.start.saturating_add(ttl) - CLOCK_STEP,
                latest,
            }
        };

        let extensions = calls.iter().filter(extends).map(extension).collect();
        Self {
            record,
            oracle,
            calls,
            extensions,
            late,
        }
    }

    /// Checks all answered reads. The error tells of the first wrong one.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_whole = |call: &Call| call.response().is_some_and(|page| page.next.is_none());

        for read in self
            .calls
            .iter()
            .filter(|call| call.is_read() && is_whole(call))
        {
            for write in self.writes_before(read) {
                let checked = self.check_write(write, read);
                checked.map_err(|wrong| format!("[{write}] in [{read}]: {wrong}"))?;
            }
        }
        Ok(())
    }

    fn check_write(&self, write: &Call, read: &Call) -> Result<(), String> {
        if matches!(write.action, Action::Expire(_)) {
            return Ok(());
        }

        let is_shown = self.shows(read, write)?;
        if is_shown && !read.may_have_seen(write) {
            return Err("it cannot have reached the read".to_owned());
        }
        if !self.oracle.must_see(read, write) {
            return Ok(());
        }

        let Some(late) = self.late else {
            self.record.judges(NAME, Some(Limit::WrongClocks));
            return Ok(());
        };
        let end = self.certain_end(write, read, late);
        let is_in_time =
            |end| told_end(read).is_some_and(|told| told <= end && read.began() < told + late);
        let must_stay = !self.may_have_expired(write, read, late);
        let is_due = end.is_some_and(|end| end < read.began());
        self.record
            .count("writes to carts that must stay", must_stay.into());
        self.record
            .count("writes to carts that must expire", is_due.into());
        self.record
            .judges(NAME, Limit::UnseenExtension.when(!must_stay && !is_due));

        match end {
            Some(end) if is_shown && !is_in_time(end) => Err(format!("it must expire by {end:?}")),
            _ if !is_shown && must_stay => Err("it is lost".to_owned()),
            _ => Ok(()),
        }
    }

    /// Returns all earlier calls but reads.
    fn writes_before(&self, call: &Call) -> impl Iterator<Item = &Call> {
        let earlier = self
            .calls
            .iter()
            .take_while(move |other| !std::ptr::eq(*other, call));
        earlier.filter(|other| !other.is_read())
    }

    fn extensions_before(&self, read: &Call) -> impl Iterator<Item = &Extension<'a>> {
        self.extensions
            .iter()
            .filter(|it| it.call.span.start < read.span.start)
    }

    /// Returns whether the response of a call has a put or an addition.
    fn shows(&self, call: &Call, write: &Call) -> Result<bool, String> {
        let mut elements = call
            .response()
            .into_iter()
            .flat_map(|response| &response.elements);
        match elements.find(|element| write.concerns(&element.name)) {
            Some(total) if total.name == TOTAL => {
                let counted = counted_in(total.number, self.calls)?;
                Ok(counted.iter().any(|other| std::ptr::eq(*other, write)))
            }
            field => Ok(field.is_some()),
        }
    }

    fn may_have_expired(&self, write: &Call, read: &Call, late: Duration) -> bool {
        // A node whose clock is uncertain may put a write before an end that has just passed.
        let written = match write.is_repeated() {
            true => write.began().saturating_sub(late),
            false => write.began().min(told_end(write).unwrap_or(Moment::MAX)),
        };

        self.extensions_before(read)
            .filter(|extension| written <= extension.latest)
            .any(|extension| self.may_lapse(extension, read))
    }

    fn may_lapse(&self, extension: &Extension<'_>, call: &Call) -> bool {
        let prevents = |next: &Extension<'_>| {
            next.is_acknowledged()
                && next.earliest > extension.earliest
                && next.call.acknowledged() < extension.earliest
                && self.oracle.each_attempt_sees(call, next.call)
        };
        !keeps(extension.call)
            && call.span.end >= extension.earliest
            && !self.extensions.iter().any(prevents)
    }

    /// Returns a time by which the read must know that a write expires.
    fn certain_end(&self, write: &Call, read: &Call, late: Duration) -> Option<Moment> {
        let is_final = |last: &&Extension<'_>| {
            let follows = |call: &Call| {
                !std::ptr::eq(call, last.call) && call.span.end > last.call.span.start
            };
            // A write that misses the expiry, or all elements, begins the key anew.
            let is_informed =
                |call| self.oracle.must_see(call, last.call) && self.oracle.must_see(call, write);
            let is_too_late = |call: &Call| call.span.start > last.latest.saturating_add(late);

            self.writes_before(read)
                .filter(|call| follows(call))
                .all(is_informed)
                && self
                    .extensions_before(read)
                    .all(|next| !follows(next.call) || is_too_late(next.call))
        };

        self.extensions_before(read)
            .filter(|it| it.is_acknowledged() && it.latest < Moment::MAX)
            .filter(|it| {
                write.span.start <= it.call.span.start && self.oracle.must_see(read, it.call)
            })
            .find(is_final)
            .map(|last| last.latest)
    }
}

impl Extension<'_> {
    fn is_acknowledged(&self) -> bool {
        self.call.response().is_some() && !has_found_nothing(self.call)
    }
}

fn has_found_nothing(call: &Call) -> bool {
    matches!(call.action, Action::Expire(_))
        && call.response().is_some_and(|response| response.count == 0)
}

/// Returns when the key expires by the response of a call.
fn told_end(call: &Call) -> Option<Moment> {
    let expires_ms = call.response()?.expires_ms?;
    Some(Moment::from_millis(
        expires_ms.saturating_sub(true_ms(Moment::ZERO)),
    ))
}
