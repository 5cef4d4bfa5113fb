//! Puts and removes the elements of a counter, set or map. Each write replaces what the read before
//! it has seen, and no more. So one whose result depends on that read fails if the read is
//! degraded.
//!
//! The *lifetime* is the item with the expiry time (*end*) of the whole key, which a write *renews*
//! first. A Redis *string* is stored as the bytes of a counter. `planted::is` enables a deliberate
//! bug, in tests only.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_api::ErrorKind;
use dynamokv_api::crdt::{Entry, Kind};
use dynamokv_coordinator::{Error, PutRequest, WriteOptions};
use dynamokv_storage::crdt::records::string_time;
use dynamokv_storage::crdt::{self, Lifetime};
use dynamokv_storage::{ItemRange, Usage, planted};
use dynamokv_vclock::HybridTime;
use futures_util::StreamExt;

use super::lifetime::unless_full;
use super::read::{Purpose, Seen, count_present};
use super::{AT_ONCE, CrdtRequest, incomplete_read};
use crate::base::{keyspaces, lost};
use crate::objects::crdt::{range_of, sort_key};
use crate::repair::expiry;
use crate::requests::quota;

impl CrdtRequest<'_> {
    pub(super) async fn put(&mut self, kind: Kind, entries: Vec<Entry>) -> Result<(), Error> {
        let entries = entries.into_iter().map(|entry| (entry.name, entry.bytes));
        // Of several entries with one name, the last one counts.
        let (names, values): (Vec<_>, Vec<_>) = BTreeMap::from_iter(entries).into_iter().unzip();
        self.check_quota(kind, &names, &values).await?;

        for (names, values) in names.chunks(AT_ONCE).zip(values.chunks(AT_ONCE)) {
            let seen = self.read(kind, names, Purpose::Write).await?;
            self.response.count += names.len() as u64 - count_present(&seen);

            let mut writes = Vec::new();
            for (seen, value) in seen.iter().zip(values) {
                let is_member = kind == Kind::Set;
                if planted::is("present-member-skipped") && is_member && seen.content.is_present() {
                    continue;
                }

                self.admit_assignment(value)?;
                let mut write = self.replacement(seen, Some(value.clone()))?;
                // The retry of an add to a set gets an empty context, and so replaces nothing. A
                // remove that has seen the first attempt removes the retry too. With it would go
                // the adds that the retry had replaced, which that remove has not seen.
                if is_member && self.attempt.repeated {
                    write.context = write.context.only([]);
                }

                keyspaces::complete_ttl(self.keyspace, &mut write)?;
                expiry::check_clock(&self.core.clock, &mut write)?;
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
            if !seen.iter().all(|seen| self.has_found(seen)) {
                self.require_full_read("not found all that is to be removed")?;
            }
            if count_present(&seen) > 0 {
                // A full node must still take the removal, even if it cannot store the lifetime.
                unless_full(self.renew().await)?;
            }
            self.remove_seen(&seen).await?;
        }
        Ok(())
    }

    pub(super) async fn delete(&mut self, kind: Kind, from: Bytes) -> Result<(), Error> {
        if kind == Kind::Counter {
            let seen = self.read(kind, &[Bytes::new()], Purpose::Remove).await?;
            self.delete_counter(&seen).await?;
        } else {
            let rest = self.delete_within(range_of(kind, &from)).await?;
            self.leave(rest);
        }

        let has_found = self.response.count > 0 || self.attempt.repeated && self.has_written;
        if from.is_empty() && !has_found && self.response.next.is_none() {
            // The tombstones that were written again have changed nothing.
            self.has_written = false;
            self.require_full_read("found nothing to delete")?;
        }
        Ok(())
    }

    /// Returns whether a removal has found its element, or else maybe its own first attempt.
    fn has_found(&self, seen: &Seen) -> bool {
        seen.content.is_present() || self.attempt.repeated && !seen.state.is_unknown()
    }

    /// Checks that bytes can replace an element. A number would add up with the additions that a
    /// degraded read has missed.
    pub(super) fn admit_assignment(&self, bytes: &[u8]) -> Result<(), Error> {
        match self.response.degraded && crdt::parse_number(bytes).is_some() {
            true => self.require_full_read("perhaps missed additions to the number"),
            false => Ok(()),
        }
    }

    /// Fails if a read of this request was degraded. `finding` is what the replicas have then done.
    pub(super) fn require_full_read(&self, finding: &str) -> Result<(), Error> {
        if !self.response.degraded || planted::is("unseen-removal-succeeds") {
            return Ok(());
        }
        Err(incomplete_read(self.core, finding))
    }

    /// Removes the counter that a read has found, and with it the end of its key.
    pub(super) async fn delete_counter(&mut self, seen: &[Seen]) -> Result<(), Error> {
        self.remove_seen(seen).await?;
        self.vacate(Some(last_string_ms(seen))).await
    }

    /// Removes the elements in a range. Returns its rest once half of the time has passed.
    pub(super) async fn delete_within(
        &mut self,
        mut range: ItemRange,
    ) -> Result<Option<ItemRange>, Error> {
        let mut string_ms = range.contains(&sort_key(Kind::Counter, b"")).then_some(0);
        loop {
            let page = self.page(range, AT_ONCE, Purpose::Remove).await?;
            self.remove_seen(&page.seen).await?;
            string_ms = string_ms.map(|ms| ms.max(last_string_ms(&page.seen)));

            match page.rest {
                None => return self.vacate(string_ms).await.map(|()| None),
                Some(rest) if self.time.is_half_over() => return Ok(Some(rest)),
                Some(rest) => range = rest,
            }
        }
    }

    /// Writes a tombstone for each element that was seen. A tombstone that was read is written
    /// again, since it may be on fewer than W nodes.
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
        // The content type records the *totals*, what each writer has added to a number, as
        // removed. It is `None` if the element has none.
        let content_type = crdt::replacing(None, crdt::siblings(&seen.state))?;

        Ok(PutRequest {
            key: seen.key.clone(),
            value,
            context: match seen.is_lost {
                // All copies are damaged, so the context covers no value.
                true => lost::context(self.core.me),
                false => seen.state.context().clone(),
            },
            return_values: false,
            // A write with totals gets no idempotency key. A later write that replaces one attempt
            // removes the other attempts without having seen them, and would lose their totals.
            idempotency_key: self.attempt.key().filter(|_| content_type.is_none()),
            content_type,
            options: self.options,
        })
    }

    /// Checks the quotas for the whole request, so that they never stop it halfway. Only if its
    /// elements would not fit as new ones, they are read to see what they replace.
    pub(super) async fn check_quota(
        &mut self,
        kind: Kind,
        names: &[Bytes],
        values: &[Bytes],
    ) -> Result<(), Error> {
        if !quota::is_limited(self.keyspace) {
            return Ok(());
        }

        let mut growth = Usage::default();
        for (name, value) in names.iter().zip(values) {
            growth += Usage::of_values(&self.key_of(kind, name)?, [value]);
        }

        let quotas = &self.core.metadata.quotas;
        let mut unread = names.chunks(AT_ONCE);
        while let Err(refusal) = quotas.check_quota(self.keyspace, self.key.keyspace(), growth) {
            let names = unread.next().ok_or(refusal)?;
            for seen in self.read(kind, names, Purpose::Write).await? {
                growth -= Usage::of(&seen.key, seen.expired.as_deref().unwrap_or(&seen.state));
            }
        }
        Ok(())
    }

    pub(super) fn write_options(&self, write: &PutRequest) -> WriteOptions {
        let mut write_options = WriteOptions::default();
        write_options.repeated = self.attempt.repeated;
        if write.value.is_none() {
            return write_options;
        }

        // Of the bytes of a field the last ones win, so a late write would hide what it has not read.
        write_options.deadline_ms = self.attempt.deadline_ms;
        let lifetime = self.lifetime.current;
        if lifetime != Lifetime::default() {
            write_options.time = lifetime.time_of_write(self.core.clock.now_ms());
        }
        write_options
    }

    /// Writes one batch. Of several failures it returns one whose outcome is unknown.
    async fn write_all(&mut self, writes: Vec<PutRequest>) -> Result<(), Error> {
        let mut options = self.time.limit(self.options)?;
        // Wait while the disk takes no writes.
        self.core.admit_write(&mut options).await?;

        let writes = Vec::from_iter(writes.into_iter().map(|mut write| {
            write.options.timeout = options.timeout;
            let write_options = self.write_options(&write);
            (write, write_options)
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

/// Returns the time of the last string among these elements; 0 if there is none.
fn last_string_ms(seen: &[Seen]) -> u64 {
    let counter = seen.iter().find(|seen| crdt::is_counter(&seen.key));
    let time = counter.and_then(|counter| string_time(&counter.state));
    time.map_or(0, HybridTime::millis)
}
