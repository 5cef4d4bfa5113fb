//! Serves `SET` of Redis in a keyspace with siblings. The *string* is stored as the bytes of a
//! counter, and its expiry time (*end*) in the *lifetime*, one more item of the key.
//!
//! These are two writes with one time, so the string that wins a merge has its own expiry. The
//! string also has a [`Stamp`], which repeats its end.
//!
//! A *save* is a `SET` with `XX`, whose key must exist. The *start* of a lifetime hides all earlier
//! writes. A request's *turn* is its lock on the key at this node. `planted::is` enables a
//! deliberate bug, in tests only.
//!
//! Invariant: no string that should expire is left without an end, whichever write fails. An end is
//! stored before the new string, and removed only after the old one is replaced.

use std::slice;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::command;
use dynamokv_api::crdt::{Expiry, Kind};
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_coordinator::{Error, PutRequest};
use dynamokv_storage::crdt::{End, Stamp, siblings};
use dynamokv_storage::planted;
use dynamokv_vclock::HybridTime;
use tokio::time::sleep;

use super::CrdtRequest;
use super::locks::{Claim, KeyLock};
use super::read::{Purpose, Seen};
use crate::base::keyspaces;
use crate::base::relayed::reported;

/// Longest wait for the start of a lifetime, which is more than a delete adds. A start that is
/// further ahead comes from the clock of another node.
const START_WAIT_MAX: Duration = Duration::from_millis(2);

impl<'a> CrdtRequest<'a> {
    /// Serves [`Action::Set`](dynamokv_api::crdt::Action::Set), in its `turn`.
    pub(super) async fn set(
        &mut self,
        bytes: Bytes,
        expiry: Option<Expiry>,
        must_exist: Option<bool>,
        mut turn: Option<KeyLock<'a>>,
    ) -> Result<(), Error> {
        if must_exist.is_some() {
            self.require_turn(turn.as_ref())?;
            self.admit_condition()?;
        }

        // A caller that is told of another type may delete that, so all other refusals come first.
        let names = [Bytes::new()];
        self.end_of_string(expiry)?;
        self.check_quota(Kind::Counter, &names, slice::from_ref(&bytes))
            .await?;

        let is_save = must_exist == Some(true);
        let mut found = self.read(Kind::Counter, &names, Purpose::Write).await?;

        // Another save of this turn may have read the string before it expired, and will extend it.
        let has_expired = |seen: &Seen| seen.expired.is_some() && !seen.content.is_present();
        if is_save && found.iter().any(has_expired) {
            drop(turn);
            turn = Some(self.lock(Claim::WHOLE_KEY).await);
            self.require_turn(turn.as_ref())?;

            self.forget_reads();
            found = self.read(Kind::Counter, &names, Purpose::Write).await?;
        }

        for seen in found {
            match (must_exist, seen.content.is_present()) {
                (Some(true), false) => return self.require_full_read("found no string"),
                (Some(false), true) => return Ok(()),
                _ => self.admit_assignment(&bytes)?,
            }

            // If another `SET` has stored its end and not yet its string, that end must stay.
            self.await_string(&seen);
            self.replace_string(&seen, bytes.clone(), expiry, is_save)
                .await?;
            self.response.count = 1;
        }
        Ok(())
    }

    /// Out of turn, the reply to a condition could be wrong.
    fn require_turn(&self, turn: Option<&KeyLock<'_>>) -> Result<(), Error> {
        if turn.is_some_and(|turn| turn.is_granted) {
            return Ok(());
        }

        let message = "not applied: earlier writes of the key have taken half of the timeout; \
                       back off and retry";
        Err(self.refusal(ErrorKind::Overloaded, Reason::Overloaded, message))
    }

    /// Refuses `NX` and `XX`, unless the keyspace accepts that they exclude no other client.
    fn admit_condition(&self) -> Result<(), Error> {
        let keyspaces = &self.core.keyspaces;
        let name = self.key.keyspace().as_str();
        if keyspaces.by_name(name).non_exclusive_nx {
            return Ok(());
        }

        let message = format!(
            "NX and XX exclude no other client in the keyspace {name}, which keeps siblings: two \
             clients could both get one lock; keep locks in a keyspace of `--kind linearizable`, \
             and for sessions and caches run `{}`",
            command!("dynamokv keyspace update {} --non-exclusive-nx", name)
        );
        Err(self.refusal(ErrorKind::Invalid, Reason::KeyspaceKind, message))
    }

    /// Returns the end that the caller states or keeps, or else that of the keyspace.
    fn end_of_string(&self, expiry: Option<Expiry>) -> Result<End, Error> {
        let end = match expiry {
            None => self.renewed_end()?,
            Some(Expiry::Never) => End::Unset,
            Some(expiry) => self.check_expiry(expiry)?,
        };

        let of_values = keyspaces::ttl_or_default(self.keyspace, None).filter(|ttl| !ttl.is_zero());
        match self.sliding_ttl().or(of_values) {
            Some(ttl) if end == End::Unset => self.end_after(ttl),
            _ => Ok(end),
        }
    }

    async fn replace_string(
        &mut self,
        seen: &Seen,
        bytes: Bytes,
        expiry: Option<Expiry>,
        is_save: bool,
    ) -> Result<(), Error> {
        self.await_start().await;
        let end = self.end_of_string(expiry)?;
        if matches!(expiry, Some(Expiry::At(_))) && end <= self.end_after(Duration::ZERO)? {
            self.check_deadline()?;
            return self.delete_counter(slice::from_ref(seen)).await;
        }

        let mut stamp = Stamp::default();
        stamp.end = if end == End::Never { End::Unset } else { end };
        if is_save {
            stamp.origin_ms = Stamp::origin_of_save(&seen.state);
        }

        // With the caller's idempotency key, one of the two writes could be dropped as a replaced
        // attempt, and the other stay.
        let mut string = self.replacement(seen, Some(bytes))?;
        string.idempotency_key = None;
        let replaced = siblings(&seen.state).filter(|_| !planted::is("string-keeps-total"));
        string.content_type = stamp.of_string(replaced)?;

        // Choose the time of both writes. It must lie within the lifetime that holds when the
        // string is stored: the new one if that has an end, since it is then written first.
        let before = self.lifetime.current;
        let mut after = before.ending(end);
        let has_end = after.expires_ms().is_some();
        let within = if has_end { after } else { before };
        let now_ms = self.core.clock.now_ms().max(before.string_ms);
        let time = within
            .time_of_write(now_ms)
            .unwrap_or(HybridTime::new(now_ms, 0));
        after = after.with_string(time.millis(), stamp.origin_ms);
        // *Brief* means that the key has only strings that end, so its tombstones need no grace
        // time.
        after.is_brief = stamp.end != End::Unset;

        // The caller keeps the expiry, and the read has found none. It may have missed one, so the
        // string gets no lifetime of its own, which would override that.
        if expiry.is_none() && !has_end {
            self.renew().await?;
            return self.write_at(string, time).await;
        }

        let lifetime = self.replacement_of_lifetime(after)?;
        let [first, second] = if has_end {
            [lifetime, string]
        } else {
            [string, lifetime]
        };
        self.write_at(first, time).await?;
        self.write_at(second, time).await.map_err(|error| {
            let failure =
                Failure::from(error).unknown_since("only the string or its expiry is set");
            reported(self.core.me, failure)
        })?;

        self.lifetime.current = after;
        self.lifetime.is_vacant = false;
        Ok(())
    }

    /// Lets the clock reach the start of the lifetime. A delete moves that one millisecond past the
    /// last string, so a key that is set and deleted more often would run ahead, and its TTLs too.
    async fn await_start(&self) {
        let start_ms = self.lifetime.current.start_ms;
        let ahead_ms = start_ms.saturating_sub(self.core.clock.now_ms());
        if ahead_ms > 0 {
            sleep(Duration::from_millis(ahead_ms).min(START_WAIT_MAX)).await;
        }
    }

    async fn write_at(&self, mut write: PutRequest, time: HybridTime) -> Result<(), Error> {
        write.options = self.time.limit(self.options)?;

        let mut write_options = self.write_options(&write);
        write_options.time = Some(time);
        self.core.write(write, write_options).await.map(drop)
    }
}
