//! Finds the types of a key, and refuses a request for another one.
//!
//! The check takes no lock, so concurrent writes can give a key several types. Each of them then
//! works as if it were alone.

use bytes::Bytes;
use dynamokv_api::crdt::Kind;
use dynamokv_api::{ErrorKind, Reason};
use dynamokv_coordinator::{Degrade, Error, GetRequest, Membership};
use dynamokv_objects::ItemsRequest;
use dynamokv_objects::crdt::{element_of, range_of};
use dynamokv_storage::crdt::{SORT_END, SORT_PREFIX};
use dynamokv_storage::{ItemRange, ObjectKey, State, lives_until};

use super::Run;
use super::read::Purpose;
use crate::repair::expiry;
use crate::requests::gate;
use crate::requests::items::{self, OnLoss};

/// A read for a check leaves most of the time to the write after it.
const CHECK_SHARES: u32 = 4;

impl Run<'_> {
    pub(super) async fn kinds(&mut self) -> Result<(), Error> {
        self.response.kinds = self.find_kinds(None).await?;
        self.response.kinds.sort();
        Ok(())
    }

    /// Checks once in a request that the key has this type, or none. `is_found` says whether the
    /// request has read an element that exists.
    pub(super) async fn check_kind(
        &mut self,
        kind: Kind,
        purpose: Purpose,
        is_found: bool,
    ) -> Result<(), Error> {
        if std::mem::replace(&mut self.has_checked_kind, true) || is_found {
            return Ok(());
        }

        let core = self.core;
        let view = core.cluster.view();
        if view.answers(self.key.token()) {
            let own = async { items::has_live(core, &self.key, &range_of(kind, b"")) };
            if core.blocking.run(own).await {
                return Ok(());
            }
        }

        // Only a type that is seen is refused: a failure here must not make the key unwritable.
        let Ok(found) = Box::pin(self.find_kinds(Some(kind))).await else {
            return Ok(());
        };
        let other = match found.first() {
            Some(other) if !found.contains(&kind) => other.name(),
            // Its writer would expect a counter to go on from the plain number.
            None if purpose == Purpose::Write && Box::pin(self.has_plain_value()).await? => {
                "plain value"
            }
            _ => return Ok(()),
        };

        let message = format!(
            "not applied: the key is a {other}, not a {kind}; use another key, or delete the \
             {other} first"
        );
        Err(self.refusal(ErrorKind::Precondition, Reason::WrongType, message))
    }

    /// Returns the [witness](super::witnesses) that a read should take along.
    pub(super) fn witness(&self, kind: Kind, purpose: Purpose) -> Option<ObjectKey> {
        let is_needed = purpose == Purpose::Write && kind != Kind::Counter;
        let has_own_copy = || self.core.cluster.view().answers(self.key.token());
        if !is_needed || self.has_checked_kind || has_own_copy() {
            return None;
        }

        let (_, name) = element_of(&self.core.witnesses.sort_key(&self.key)?)?;
        self.key_of(kind, &name).ok()
    }

    /// Takes the type as checked if the witness exists.
    pub(super) fn hear_witness(&mut self, witness: &ObjectKey, state: State) {
        let state = expiry::visible_after_write(&self.core.clock, state);
        self.core.witnesses.remember(witness, &state);
        self.has_checked_kind |= lives_until(&state) > 0;
    }

    async fn has_plain_value(&self) -> Result<bool, Error> {
        let request = GetRequest {
            key: self.key.clone(),
            options: self.read_options(CHECK_SHARES)?,
        };

        let read = gate::read_visible(self.core, self.keyspace, request, Degrade::Always).await;
        Ok(read.is_ok_and(|found| lives_until(&found.state) > 0))
    }

    /// Reads the first element of each type, until it meets the `wanted` one.
    async fn find_kinds(&mut self, wanted: Option<Kind>) -> Result<Vec<Kind>, Error> {
        let mut kinds = Vec::new();
        let mut from = Bytes::from_static(SORT_PREFIX);

        loop {
            let request = ItemsRequest {
                key: self.key.clone(),
                range: ItemRange {
                    from,
                    to: Bytes::from_static(SORT_END),
                    reverse: false,
                },
                limit: 1,
                options: self.read_options(if wanted.is_some() { CHECK_SHARES } else { 1 })?,
            };
            let page = self.read_page(request, OnLoss::List).await?;

            let first = page.items.first();
            if let Some((element, state)) = first {
                self.core.witnesses.remember(element, state);
            }

            let kind = first
                .and_then(|(key, _)| element_of(key.sort()?))
                .map(|(kind, _)| kind);
            kinds.extend(kind);
            from = match (kind, page.rest) {
                (Some(kind), Some(_)) if Some(kind) != wanted => range_of(kind, b"").to,
                (None, Some(rest)) if wanted.is_none() => rest.from,
                (None, Some(_)) => return Err(Error::TooLate),
                _ => return Ok(kinds),
            };
        }
    }
}
