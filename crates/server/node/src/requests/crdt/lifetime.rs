//! Reads and changes the [`Lifetime`] of a key, for the requests of clients.
//!
//! The lifetime is the item that holds the expiry time of a whole counter, set or map: its *end*.
//! Its *start* is when the key last expired, and the elements from before the start are hidden. An
//! *extension* moves the end to a later time. A key is *vacant* if it has no elements, and a *life*
//! is the time from one start to the next expiry.
//!
//! A Redis *string* is stored as the bytes of a counter, and a *save* sets one that must exist.
//! Strings and additions carry a *stamp* with the end that the key had when they were written.
//!
//! A read is *degraded* if it has reached too few copies. The clock is `Unheard` until this node
//! has compared it with that of another member.
//!
//! Invariant: a write changes the lifetime before its elements, and is timed within that lifetime.
//! So its elements expire with the key, and never by an earlier expiry. It removes nothing that has
//! expired, since a node out of its reach may have extended the key.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::crdt::{Expiry, Kind};
use dynamokv_api::{Attempt, ErrorKind, Failure, Reason};
use dynamokv_coordinator::quorum::zones::ZoneQuorum;
use dynamokv_coordinator::{
    Degrade, Error, GetReply, GetRequest, Membership, PutRequest, QuorumMode, ReplicaAnswer,
    ReplicaRead, ReplicaTransport, WriteOptions,
};
use dynamokv_storage::crdt::{End, LIFETIME_SORT, Lifetime, Stamp, siblings};
use dynamokv_storage::{ObjectKey, State, Value, join_states};
use futures_util::future::join_all;

use super::CrdtRequest;
use super::expired::{Removal, lifetime_write};
use super::read::{Purpose, Seen};
use crate::base::lost;
use crate::base::relayed::reported;
use crate::local::clock::Basis;
use crate::objects::crdt::{all_elements, check_ttl};
use crate::repair::expiry;

/// Greatest number of nodes that a write asks for an extension of an expired key.
const ASKED_MAX: usize = 12;
/// Asking them may take the time that is left, divided by this number.
const PEER_REQUEST_SHARES: u32 = 8;

/// What a request knows of the lifetime of its key.
#[derive(Default)]
pub(super) struct Known {
    /// The item as it was read; `None` before that.
    state: Option<State>,
    /// The lifetime that holds now.
    pub(super) current: Lifetime,
    /// Whether the key has expired, and no write has begun the next lifetime.
    pub(super) has_ended: bool,
    /// Whether the key has no elements, so that its end must not pass to new ones.
    pub(super) is_vacant: bool,
    is_renewed: bool,
}

impl CrdtRequest<'_> {
    /// Returns the key of the lifetime, if the next read must take it along.
    pub(super) fn unread_lifetime(&self) -> Option<ObjectKey> {
        let is_unread = self.lifetime.state.is_none();
        is_unread.then(|| self.key.with_sort(LIFETIME_SORT).ok())?
    }

    /// Reads the lifetime by itself. Returns `None` if there is no need to.
    pub(super) async fn ask_lifetime(&self, purpose: Purpose) -> Option<Result<GetReply, Error>> {
        let key = self.unread_lifetime()?;
        let read = async {
            self.core.prefetch([&key]).await;
            let options = self.read_options(purpose.shares())?;
            let request = GetRequest { key, options };
            self.core.coordinator.read(request, Degrade::Always).await
        };
        Some(Box::pin(read).await)
    }

    /// Takes note of the read of the lifetime. Its failure fails no put or addition.
    pub(super) async fn hear_lifetime(
        &mut self,
        reply: Result<GetReply, Error>,
        purpose: Purpose,
    ) -> Result<(), Error> {
        let is_sloppy = self.options.mode == QuorumMode::Sloppy;
        let is_unread = reply.is_err();
        let mut state = match reply.map_err(|error| lost::explain(&self.core.cluster.view(), error))
        {
            Ok(reply) => {
                self.response.degraded |= reply.is_degraded();
                reply.state
            }
            Err(error) => {
                let is_tolerated = purpose == Purpose::Write
                    || error.kind() == ErrorKind::Damaged
                    || is_sloppy && matches!(error, Error::Unreadable { .. });
                if !is_tolerated {
                    return Err(error);
                }

                self.response.degraded = true;
                State::new()
            }
        };

        if !state.is_empty() {
            self.judge(&state)?;
        }
        if (self.lifetime.has_ended || is_unread) && purpose != Purpose::Answer {
            Box::pin(self.join_extensions(&mut state)).await?;
            self.judge(&state)?;

            // A clock that was compared with no other must not decide that a key has ended. The
            // write goes on as if it had read no lifetime.
            if self.lifetime.has_ended && self.core.clock.read().basis == Basis::Unheard {
                state = State::new();
                self.judge(&state)?;
                self.response.degraded = true;
            }
        }

        self.lifetime.state = Some(state);
        Ok(())
    }

    /// Derives from the stored item the lifetime that holds now, and whether the key has expired.
    fn judge(&mut self, state: &State) -> Result<(), Error> {
        let stored = Lifetime::of(state);
        self.lifetime.current = expiry::current(&self.core.clock, stored)?;
        self.lifetime.has_ended = self.lifetime.current != stored;
        Ok(())
    }

    /// Returns whether the key has expired, and so has no elements. For a string, that is certain
    /// only shortly after its expiry. Later, the sweep of expired keys may have deleted the
    /// lifetime, and this may be an old copy of it, while the key is in use again.
    pub(super) fn is_known_empty(&self) -> bool {
        let ended = self.lifetime.current;
        let unswept_ms = self.core.config.operations_ended_after().as_millis() as u64;
        let is_recent = || self.core.clock.now_ms() < ended.start_ms.saturating_add(unswept_ms);
        self.lifetime.has_ended && (ended.string_ms == 0 || is_recent())
    }

    /// Completes the lifetime by the stamps of an element, if that is the counter.
    pub(super) fn hear_stamps(
        &mut self,
        element: &ObjectKey,
        state: &State,
        purpose: Purpose,
    ) -> Result<(), Error> {
        // A stamp can show that the key has expired, and a write would store that as a new start.
        // So a write heeds stamps only if its reads were not degraded, and the clock was compared.
        let clock = &self.core.clock;
        if purpose != Purpose::Answer && self.response.degraded {
            return Ok(());
        }

        let completed = expiry::with_item(clock, self.lifetime.current, element, state)?;
        if completed != self.lifetime.current
            && (purpose == Purpose::Answer || clock.read().basis != Basis::Unheard)
        {
            self.lifetime.current = completed;
        }
        Ok(())
    }

    /// Returns the content type of an addition to the element that a read has found.
    pub(super) fn stamp_of_addition(
        &self,
        kind: Kind,
        element: &State,
    ) -> Result<Option<Arc<str>>, Error> {
        // A lifetime that was not read in full may have ended just before this one began.
        let lifetime = self.lifetime.current;
        let mut stamp = Stamp::default();
        stamp.from_ms = match self.response.degraded {
            _ if !self.dates_lives() => 0,
            true => lifetime.begin_ms(),
            false => lifetime.start_ms,
        };
        if kind != Kind::Counter {
            return Ok(stamp.of_addition([])?);
        }

        // Only where a delete may have removed an end can the coordinator have an outdated one.
        stamp.end = lifetime.end;
        let read = self.lifetime.state.as_ref();
        let may_follow_delete =
            stamp.end == End::Unset && read.is_some_and(|state| !state.is_empty());

        // After a degraded read, the ends of the additions that it has seen were not heeded.
        let is_heeded = |sibling: &&Value| !self.response.degraded || sibling.is_tombstone();
        let seen = siblings(element).filter(|sibling| may_follow_delete && is_heeded(sibling));
        Ok(stamp.of_addition(seen)?)
    }

    /// Returns whether all members heed the times at which the lives of a key have begun. Those of
    /// release 0.1.1 do not.
    pub(super) fn dates_lives(&self) -> bool {
        self.core.has_format_11()
    }

    /// Returns the present lifetime with another end.
    fn ending(&self, end: End) -> Lifetime {
        let before = self.lifetime.current;
        let mut after = before.ending(end);

        // A key that gets its first end records since when it is known to be in this life. That
        // takes the earliest possible time: a later one would hide a key that this write has
        // extended just in time.
        if before.end == End::Unset && end != End::Unset && self.dates_lives() {
            let clock = self.core.clock.read();
            if clock.basis != Basis::Unheard {
                after.since_ms = clock.time.earliest_ms;
            }
        }
        after
    }

    /// Returns whether the lifetime was read, and no read of this request was degraded. Only then
    /// is it known whether it overrides a stamp.
    pub(super) fn knows_lifetime(&self) -> bool {
        self.lifetime.state.is_some() && !self.response.degraded
    }

    /// Asks the live nodes for their copies. Just after a partition has healed, only a fallback or
    /// the third replica may know that the key is in use.
    async fn join_extensions(&self, state: &mut State) -> Result<(), Error> {
        let core = self.core;
        let view = core.cluster.view();
        let timeout = core.timeout(&self.read_options(PEER_REQUEST_SHARES)?);
        let read = ReplicaRead {
            fence: view.fence,
            key: self.key.with_sort(LIFETIME_SORT)?,
            as_fallback: true,
            known: None,
        };

        let mut others = view.read_ring().ranking(self.key.token());
        others.retain(|node| *node != view.me && view.live.contains(node));
        if self.stays_in_zone() {
            others.retain(|node| view.shares_zone(*node));
        }
        others.truncate(ASKED_MAX);

        let ask = |node| core.transport.read(node, read.clone(), timeout);
        let mut answers = join_all(others.into_iter().map(ask)).await;
        let own = core.blocking.run(async { core.replica.read(&read) });
        answers.extend(tokio::time::timeout(timeout, own).await);

        for answer in answers {
            if let Ok(ReplicaAnswer::Copy(copy)) = answer {
                join_states(state, &copy.state);
            }
        }
        Ok(())
    }

    /// Returns whether the request must not wait for other zones, whose extensions it may so miss.
    fn stays_in_zone(&self) -> bool {
        let settings = self.core.keyspaces.by_name(self.key.keyspace().as_str());
        self.options.quorum.is_none() && settings.write_zones() == Some(ZoneQuorum::Local)
    }

    /// Returns whether a write must learn if the key is vacant.
    pub(super) fn may_inherit_end(&self) -> bool {
        self.lifetime.current.end != End::Unset && self.sliding_ttl().is_none()
    }

    /// Returns the keyspace's `crdt-ttl`, by which each write extends its key.
    pub(super) fn sliding_ttl(&self) -> Option<Duration> {
        self.core.metadata.crdt_ttl(self.key.keyspace())
    }

    /// Prepares the key for the writes of this request, once: stores the lifetime that holds for
    /// them.
    pub(super) async fn renew(&mut self) -> Result<(), Error> {
        if std::mem::replace(&mut self.lifetime.is_renewed, true) {
            return Ok(());
        }

        let end = self.renewed_end()?;
        self.lifetime.is_vacant = false;
        let mut renewed = self.ending(end);

        // A *brief* lifetime is stored so that its tombstones need no grace time. If the key now
        // has no end, it is written again as not brief: an old copy of the lifetime could otherwise
        // come back, and end what must stay.
        let read = self.lifetime.state.as_ref();
        let lacks_grace = renewed.expires_ms().is_none()
            && read.is_some_and(|state| state.context().expires_by_ms().is_some());
        renewed.is_brief &= !lacks_grace;

        if end == self.lifetime.current.end && !self.lifetime.has_ended && !lacks_grace {
            return Ok(());
        }

        let stored = Box::pin(self.store(renewed, Attempt::default())).await;
        stored.map_err(|error| self.before_the_write(error))
    }

    /// Returns the end that the key has after a write which states none.
    pub(super) fn renewed_end(&self) -> Result<End, Error> {
        let kept = match self.lifetime.is_vacant {
            true => End::Unset,
            false => self.lifetime.current.end,
        };

        match self.sliding_ttl() {
            Some(ttl) if kept == End::Never => self.end_after(ttl),
            Some(ttl) => Ok(self.end_after(ttl)?.max(kept)),
            None => Ok(kept),
        }
    }

    /// Keeps the end of a vacant key if that belongs to a string which is still on its way: a `SET`
    /// stores the end first. This does not wait.
    pub(super) fn await_string(&mut self, counter: &Seen) {
        let lifetime = self.lifetime.current;
        let is_earlier = |sibling: &Value| sibling.time.millis() < lifetime.string_ms;
        if lifetime.has_string() && siblings(&counter.state).all(is_earlier) {
            self.lifetime.is_vacant = false;
        }
    }

    /// Ends a delete: lets a key whose elements were all removed begin without its old end.
    /// `string_ms` is `None` unless the delete has covered the counter. It then is the time of the
    /// string that the delete has seen, or 0 for none.
    pub(super) async fn vacate(&mut self, string_ms: Option<u64>) -> Result<(), Error> {
        let before = self.lifetime.current;
        let after = match string_ms {
            Some(string_ms) => before.without_strings_until(string_ms),
            None => before,
        };

        let hides_saves = after != before;
        if after.end == End::Unset && !after.has_string() && !hides_saves {
            return Ok(());
        }

        // The end is removed only if the key is still empty. A concurrent addition has found the
        // expiry, so its caller will set no new one.
        self.lifetime.current = after;
        let stored = if self.find_kinds(all_elements(), None, 2).await?.is_empty() {
            let emptied = after.without_strings_until(0).emptied();

            // An element that is written meanwhile must still expire where all keys do.
            let end = self.sliding_ttl().map(|ttl| self.end_after(ttl));
            let end = end.transpose()?.unwrap_or_default();
            self.store(emptied.ending(end), Attempt::default()).await
        } else if hides_saves {
            self.note_delete(after, false).await
        } else {
            Ok(())
        };

        match stored {
            Err(error) if hides_saves && is_full(&error) => self.note_delete(after, true).await,
            stored => unless_full(stored),
        }
    }

    /// Adds a sibling that hides the deleted strings and their saves, and changes no end. A full
    /// node takes it only as a tombstone.
    async fn note_delete(&self, after: Lifetime, is_tombstone: bool) -> Result<(), Error> {
        let options = self.time.limit(self.options)?;
        let mut write = lifetime_write(&self.key, after.ending(End::Unset), options)?;
        if is_tombstone {
            write.value = None;
            // A delete needs a context, and this one covers no value.
            write.context = lost::context(self.core.me);
        }
        self.core
            .write(write, WriteOptions::default())
            .await
            .map(drop)
    }

    /// Returns a removal of expired elements whose steps may each take one of `shares` of the time.
    pub(super) fn removal(&self, shares: u32) -> Result<Removal<'_>, Error> {
        Ok(Removal {
            core: self.core,
            keyspace: self.keyspace,
            key: &self.key,
            lifetime: self.lifetime.current,
            read: self.read_options(shares)?,
            w: self.options.quorum,
        })
    }

    /// Words the failure of a preparation. The caller's own write has not begun, and may be retried.
    pub(super) fn before_the_write(&self, error: Error) -> Error {
        if error.kind() != ErrorKind::Unknown {
            return error;
        }

        let message = "not applied: too few nodes have stored the expiry of the key; retry";
        self.refusal(ErrorKind::NotApplied, Reason::Unavailable, message)
    }

    /// Serves [`Action::Expire`](dynamokv_api::crdt::Action::Expire): sets or removes the end of
    /// the key.
    pub(super) async fn expire(&mut self, expiry: Expiry) -> Result<(), Error> {
        let end = self.check_expiry(expiry)?;
        if let Some(reply) = self.ask_lifetime(Purpose::Remove).await {
            self.hear_lifetime(reply, Purpose::Remove).await?;
        }
        if !self.exists().await? {
            return self.require_full_read("found no such key");
        }
        self.check_deadline()?;

        // An end in the past deletes the elements. Only storing it would spare those that were
        // written after that time.
        let is_past = matches!(expiry, Expiry::At(_)) && end <= self.end_after(Duration::ZERO)?;
        if is_past {
            let is_unfinished = self.delete_within(all_elements()).await?.is_some();
            // The time was too short for all elements, so the key expires now, which hides the
            // rest.
            if is_unfinished {
                let ended = self
                    .lifetime
                    .current
                    .ending(self.end_after(Duration::from_millis(1))?);
                self.store(ended.at(u64::MAX), Attempt::default()).await?;
            }
        } else {
            self.store(self.ending(end), self.attempt.clone()).await?;
        }

        self.response.count = 1;
        Ok(())
    }

    /// Returns the end that a caller asks for, if the keyspace allows it.
    pub(super) fn check_expiry(&self, expiry: Expiry) -> Result<End, Error> {
        let ttl = match expiry {
            Expiry::After(ttl) => ttl,
            Expiry::At(end_ms) => {
                Duration::from_millis(end_ms.saturating_sub(self.core.clock.now_ms()))
            }
            _ if self.sliding_ttl().is_none() && self.keyspace.ttl_max_s.is_none() => {
                return Ok(End::Never);
            }
            _ => {
                let message = "persist: all counters, sets and maps of this keyspace expire, since \
                               it has `--crdt-ttl` or `--ttl-max`; give the key a long ttl instead";
                return Err(self.refusal(ErrorKind::Invalid, Reason::Ttl, message));
            }
        };

        check_ttl(ttl).map_err(|failure| reported(self.core.me, failure))?;
        if let Some(limit_s) = self.keyspace.ttl_max_s.map(NonZeroU64::get)
            && ttl > Duration::from_secs(limit_s)
        {
            return Err(Error::TtlTooLong { limit_s });
        }

        match expiry {
            Expiry::At(end_ms) => Ok(End::At(end_ms)),
            _ => self.end_after(ttl),
        }
    }

    /// Returns the end that lies `ttl` ahead. Counts from the latest time that it may be, so that
    /// the key never expires early.
    pub(super) fn end_after(&self, ttl: Duration) -> Result<End, Error> {
        let clock = &self.core.clock;
        // Fails if the clocks differ too much to tell the time.
        expiry::hidden_until_ms(clock)?;

        let from_ms = clock
            .read()
            .time
            .latest_ms
            .max(self.lifetime.current.start_ms);
        Ok(End::At(from_ms.saturating_add(ttl.as_millis() as u64)))
    }

    pub(super) fn replacement_of_lifetime(&self, lifetime: Lifetime) -> Result<PutRequest, Error> {
        let mut write = lifetime_write(&self.key, lifetime, self.time.limit(self.options)?)?;
        if let Some(state) = &self.lifetime.state {
            write.context = state.context().clone();
        }
        Ok(write)
    }

    /// Replaces the lifetime that was read. A later write that replaces this `attempt` replaces the
    /// other attempts of its call too.
    async fn store(&mut self, lifetime: Lifetime, attempt: Attempt) -> Result<(), Error> {
        let mut write = self.replacement_of_lifetime(lifetime)?;
        write.idempotency_key = attempt.key();

        let mut write_options = WriteOptions::default();
        write_options.repeated = attempt.repeated;
        write_options.deadline_ms = self.attempt.deadline_ms;
        self.core.write(write, write_options).await?;

        self.lifetime.current = lifetime;
        Ok(())
    }
}

/// Lets a removal succeed without its change of the lifetime, since a full node must take removals.
pub(super) fn unless_full(changed: Result<(), Error>) -> Result<(), Error> {
    changed.or_else(|error| if is_full(&error) { Ok(()) } else { Err(error) })
}

fn is_full(error: &Error) -> bool {
    let reason = Failure::from(error).reason;
    matches!(reason, Reason::DiskFull | Reason::MemoryFull)
}
