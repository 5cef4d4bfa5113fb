//! Changes elements. Each write replaces what the read before it has seen, and no more.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Entry, Kind};
use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_coordinator::{Error, Membership, PutRequest, Terms};
use dynamokv_objects::crdt::range_of;
use dynamokv_storage::crdt::{self, ADDITION, Lifetime};
use dynamokv_storage::planted::{self, Bug};
use dynamokv_storage::{ItemRange, Usage};
use dynamokv_vclock::CausalContext;
use futures_util::StreamExt;

use super::lifetime::unless_full;
use super::read::{Purpose, Seen, count_present};
use super::{AT_ONCE, Run};
use crate::base::relayed::reported;
use crate::base::{keyspaces, lost};
use crate::repair::expiry;
use crate::requests::room;

impl Run<'_> {
    pub(super) async fn put(&mut self, kind: Kind, entries: Vec<Entry>) -> Result<(), Error> {
        let entries = entries.into_iter().map(|entry| (entry.name, entry.bytes));
        let (names, values): (Vec<_>, Vec<_>) = BTreeMap::from_iter(entries).into_iter().unzip();
        self.check_room(kind, &names, &values).await?;

        for (names, values) in names.chunks(AT_ONCE).zip(values.chunks(AT_ONCE)) {
            let seen = self.read(kind, names, Purpose::Write).await?;
            self.response.count += names.len() as u64 - count_present(&seen);

            let mut writes = Vec::new();
            for (seen, value) in seen.iter().zip(values) {
                let is_member = kind == Kind::Set;
                if planted::is(Bug::PresentMemberSkipped) && is_member && seen.content.is_present()
                {
                    continue;
                }

                let mut write = self.replacement(seen, Some(value.clone()))?;
                // A remove that has seen the first attempt removes a repeat too. With it would go
                // the adds that the repeat had replaced, which that remove has not seen.
                if is_member && self.attempt.repeated {
                    write.context = write.context.only([]);
                }

                keyspaces::complete_ttl(self.keyspace, &mut write)?;
                expiry::admit(&self.core.clock, &self.core.metadata, &mut write)?;
                writes.push(write);
            }

            self.renew().await?;
            self.write_all(writes).await?;
        }
        Ok(())
    }

    pub(super) async fn remove(&mut self, kind: Kind, mut names: Vec<Bytes>) -> Result<(), Error> {
        names.sort();
        names.dedup();

        for names in names.chunks(AT_ONCE) {
            let seen = self.read(kind, names, Purpose::Remove).await?;
            if count_present(&seen) > 0 {
                unless_full(self.renew().await)?;
            }
            self.remove_seen(&seen).await?;
        }
        Ok(())
    }

    pub(super) async fn delete(&mut self, kind: Kind, from: Bytes) -> Result<(), Error> {
        if kind == Kind::Counter {
            let seen = self.read(kind, &[Bytes::new()], Purpose::Remove).await?;
            self.remove_seen(&seen).await?;
            return self.vacate().await;
        }

        let rest = self.delete_within(range_of(kind, &from)).await?;
        self.leave(rest);
        Ok(())
    }

    /// Removes the elements in a range. Returns its rest once half of the time has passed.
    pub(super) async fn delete_within(
        &mut self,
        mut range: ItemRange,
    ) -> Result<Option<ItemRange>, Error> {
        loop {
            let page = self.page(range, AT_ONCE, Purpose::Remove).await?;
            self.remove_seen(&page.seen).await?;

            match page.rest {
                None => return self.vacate().await.map(|()| None),
                Some(rest) if self.time.is_half_over() => return Ok(Some(rest)),
                Some(rest) => range = rest,
            }
        }
    }

    /// The read only checks the addition and gives its answer. The coordinator counts it.
    pub(super) async fn add(&mut self, kind: Kind, name: Bytes, amount: i64) -> Result<(), Error> {
        let ttl = keyspaces::ttl_or_default(self.keyspace, None);
        if ttl.unwrap_or_default() > Duration::ZERO {
            let message = "keyspace: its ttl is for single members and fields, but numbers expire \
                           only with their key; use a keyspace with `--crdt-ttl` instead";
            return Err(self.refusal(ErrorKind::Invalid, Reason::KeyspaceKind, message));
        }

        let names = [name];
        let body = Bytes::from(amount.to_string());
        self.check_room(kind, &names, slice::from_ref(&body))
            .await?;

        for mut seen in self.read(kind, &names, Purpose::Write).await? {
            self.foresee(&mut seen, amount)?;
            if kind == Kind::Counter {
                // A string hides the number of concurrent additions from its readers.
                if seen.content.bytes.is_some() {
                    return Err(Error::NotANumber);
                }
                self.await_string(&seen);
            }

            // The coordinator would count on from the totals that have expired.
            if let Some(stored) = seen.expired.take() {
                let expired = vec![(seen.key.clone(), *stored)];
                let removed = Box::pin(self.removal(2)?.remove(expired)).await;
                removed.map_err(|error| self.before_the_write(error))?;
            }
            self.renew().await?;

            let write = PutRequest {
                key: seen.key.clone(),
                value: Some(body.clone()),
                content_type: Some(ADDITION.into()),
                context: CausalContext::new(),
                return_values: false,
                idempotency_key: None,
                options: self.time.limit(self.options)?,
            };

            // A silent owner would leave the outcome unknown, so only one that has answered is asked.
            let mut terms = self.terms(&write);
            let view = self.core.cluster.view();
            if !view.takes_writes(view.me, self.key.token()) {
                terms.coordinator = Some(seen.owner.unwrap_or(view.me));
            }

            let written = self.core.write(write, terms).await;
            written.map_err(|error| self.failure_of_addition(error))?;
            self.response.elements.extend(seen.element());
        }
        Ok(())
    }

    /// Replaces the advice to repeat an unknown write, by which an addition could count twice.
    fn failure_of_addition(&self, error: Error) -> Error {
        if error.kind() != ErrorKind::Unknown {
            return error;
        }

        let mut failure = Failure::from(error);
        if let Some(advice) = failure.message.rfind("; repeat it") {
            failure.message.truncate(advice);
        }
        failure.message += "; sending the addition again could count it twice";
        reported(self.core.me, failure)
    }

    /// Checks that an element can take an amount, and adds that to what was seen.
    fn foresee(&self, seen: &mut Seen, amount: i64) -> Result<(), Error> {
        if seen.is_lost {
            let message = "not applied: all copies of the counter are damaged; remove it first";
            return Err(self.refusal(ErrorKind::Precondition, Reason::Other, message));
        }

        let content = &mut seen.content;
        if content.number.is_none()
            && let Some(bytes) = content.bytes.take()
        {
            content.number = Some(crdt::parse_number(&bytes).ok_or(Error::NotANumber)?.into());
            if content.expires_ms.is_some() {
                let message = "not applied: the field has a ttl, but numbers expire only with \
                               their key; set it without one first";
                return Err(self.refusal(ErrorKind::Precondition, Reason::Ttl, message));
            }
        }

        let sum = content.number.unwrap_or(0).saturating_add(amount.into());
        if i64::try_from(sum).is_err() && sum.signum() == amount.signum().into() {
            return Err(Error::OutOfBounds {
                present: content.clamped_number().unwrap_or(0),
                by: amount,
                bound: if amount < 0 { i64::MIN } else { i64::MAX },
            });
        }

        content.number = Some(sum);
        Ok(())
    }

    /// A tombstone that was read is written again, since it may be on fewer than W nodes.
    pub(super) async fn remove_seen(&mut self, seen: &[Seen]) -> Result<(), Error> {
        self.response.count += count_present(seen);

        let known = seen
            .iter()
            .filter(|seen| seen.is_lost || !seen.state.is_unknown());
        let writes = known.map(|seen| self.replacement(seen, None));
        let writes = writes.collect::<Result<_, _>>()?;
        self.write_all(writes).await
    }

    /// Returns the write of a value, or of a tombstone, in place of all that was seen.
    pub(super) fn replacement(
        &self,
        seen: &Seen,
        value: Option<Bytes>,
    ) -> Result<PutRequest, Error> {
        let content_type = crdt::replacing(None, crdt::siblings(&seen.state))?;

        Ok(PutRequest {
            key: seen.key.clone(),
            value,
            context: match seen.is_lost {
                true => lost::context(self.core.me),
                false => seen.state.context().clone(),
            },
            return_values: false,
            // A write that replaces one attempt removes the others unseen, and would lose their totals.
            idempotency_key: self.attempt.key().filter(|_| content_type.is_none()),
            content_type,
            options: self.options,
        })
    }

    /// Checks the quotas for the whole request, so that they never stop it halfway. Only if its
    /// elements would not fit as new ones, they are read to see what they replace.
    pub(super) async fn check_room(
        &mut self,
        kind: Kind,
        names: &[Bytes],
        values: &[Bytes],
    ) -> Result<(), Error> {
        if !room::is_limited(self.keyspace) {
            return Ok(());
        }

        let mut growth = Usage::default();
        for (name, value) in names.iter().zip(values) {
            growth += Usage::of_values(&self.key_of(kind, name)?, [value]);
        }

        let quotas = &self.core.metadata.quotas;
        let mut unread = names.chunks(AT_ONCE);
        while let Err(refusal) = quotas.check_room(self.keyspace, self.key.keyspace(), growth) {
            let names = unread.next().ok_or(refusal)?;
            for seen in self.read(kind, names, Purpose::Write).await? {
                growth -= Usage::of(&seen.key, seen.expired.as_deref().unwrap_or(&seen.state));
            }
        }
        Ok(())
    }

    pub(super) fn terms(&self, write: &PutRequest) -> Terms {
        let mut terms = Terms::default();
        terms.repeated = self.attempt.repeated;
        if write.value.is_none() {
            return terms;
        }

        // Of the bytes of a field the last ones win, so a late write would hide what it has not read.
        terms.deadline_ms = self.attempt.deadline_ms;
        let lifetime = self.lifetime.current;
        if lifetime != Lifetime::default() {
            terms.time = lifetime.time_of_write(self.core.clock.now_ms());
        }
        terms
    }

    /// Writes one batch. Of several failures it returns one whose outcome is unknown.
    async fn write_all(&mut self, writes: Vec<PutRequest>) -> Result<(), Error> {
        let mut options = self.time.limit(self.options)?;
        self.core.admit_write(&mut options).await?;

        let writes = Vec::from_iter(writes.into_iter().map(|mut write| {
            write.options.timeout = options.timeout;
            let terms = self.terms(&write);
            (write, terms)
        }));

        let mut outcome = Ok(());
        let mut replies = self.core.coordinator.write_all(writes.into_iter());
        while let Some((_, reply)) = replies.next().await {
            match reply {
                Ok(_) => self.has_written = true,
                Err(error) if outcome.is_ok() || error.kind() == ErrorKind::Unknown => {
                    outcome = Err(error)
                }
                Err(_) => {}
            }
        }
        outcome
    }
}
