//! Finds the types of the items and elements under a key.
//!
//! No record names them. The search reads a few items, and skips the rest of each type that it has
//! found. A small key takes one read.
//!
//! The *lifetime* is the item with the expiry of a whole counter, set or map, and hides the
//! elements that have expired. A *stamp* is the expiry that a write of a counter carries itself.

use std::collections::BTreeSet;

use bytes::Bytes;
use dynamokv_api::{DataType, KeyspaceSettings};
use dynamokv_coordinator::{Degrade, Error, Options};
use dynamokv_storage::crdt::{Lifetime, SORT_PREFIX, is_lifetime};
use dynamokv_storage::{ItemRange, ObjectKey, State, lives_until};

use super::data_path::DataPath;
use super::items::{self, OnLoss, Scope};
use super::time_left::TimeLeft;
use crate::objects::ItemsRequest;
use crate::objects::crdt::{element_of, range_of};
use crate::repair::expiry;

/// The items of the first read. Further reads grow, since they pass expired elements.
const FIRST_ITEMS: usize = 16;
const ITEMS_MAX: usize = 1_000;

/// A search, and what it has found.
#[derive(Default)]
pub(super) struct Search {
    /// The type at which the search may end.
    pub(super) wanted: Option<DataType>,
    /// The current lifetime. The search reads it if it lies in the range.
    pub(super) lifetime: Lifetime,
    /// Whether the key has expired, and no write has begun the next lifetime.
    pub(super) has_ended: bool,
    /// Whether the stamps of a counter are ignored, since the lifetime is unknown and may override
    /// them.
    pub(super) ignores_stamps: bool,
    pub(super) types: BTreeSet<DataType>,
    /// An item of the type that was found last.
    pub(super) example: Option<(ObjectKey, State)>,
    pub(super) is_degraded: bool,
}

impl Search {
    /// Searches a range of a key, within one timeout.
    ///
    /// # Errors
    /// As for a read.
    pub(super) async fn run(
        mut self,
        core: &DataPath,
        keyspace: &KeyspaceSettings,
        key: &ObjectKey,
        range: ItemRange,
        options: Options,
    ) -> Result<Self, Error> {
        let time = TimeLeft::of(core, &options);
        let mut request = ItemsRequest {
            key: key.clone(),
            range,
            limit: FIRST_ITEMS,
            options,
        };

        loop {
            // An item whose copies are all damaged (*lost*) is listed, and does not fail the page.
            let scope = Scope::Elements(OnLoss::List);
            let read = items::page(core, request.clone(), keyspace, Degrade::IfInformed, scope);
            let read = Box::pin(read).await?;
            self.is_degraded |= read.is_degraded;
            for (item, state) in read.page.items {
                self.note(core, item, state)?;
            }

            let Some(rest) = read.page.rest.and_then(|rest| self.unknown_part(rest)) else {
                return Ok(self);
            };

            // A huge expired set must not fail a listing. Its lifetime says whether it was written since.
            if let Some((kind, _)) = element_of(&rest.from)
                && self.lifetime.start_ms > 0
                && time.is_half_over()
            {
                self.types
                    .extend((!self.has_ended).then_some(DataType::Crdt(kind)));
                self.is_degraded = true;
                return Ok(self);
            }

            request.range = rest;
            request.limit = (request.limit * 2).min(ITEMS_MAX);
            request.options = time.limit(options)?;
        }
    }

    fn note(&mut self, core: &DataPath, item: ObjectKey, mut state: State) -> Result<(), Error> {
        if is_lifetime(&item) {
            let stored = Lifetime::of(&state);
            self.lifetime = expiry::current(&core.clock, stored)?;
            self.has_ended = self.lifetime != stored;
            return Ok(());
        }

        if !self.ignores_stamps {
            self.lifetime = expiry::with_item(&core.clock, self.lifetime, &item, &state)?;
        }

        let element = item.sort().and_then(element_of);
        if element.is_some() {
            state = self.lifetime.hide(state)?;
        }

        // A lost item has an unknown state, and may exist.
        let exists = state.is_unknown() || lives_until(&state) > 0;
        let found = element.map_or(DataType::Items, |(kind, _)| DataType::Crdt(kind));
        if exists && self.types.insert(found) {
            self.example = Some((item, state));
        }
        Ok(())
    }

    /// Returns the part of a range that may still matter.
    fn unknown_part(&self, mut range: ItemRange) -> Option<ItemRange> {
        let has = |found| self.types.contains(&found);
        if self.wanted.is_some_and(has) {
            return None;
        }

        match element_of(&range.from) {
            Some((kind, _)) if has(DataType::Crdt(kind)) => range.from = range_of(kind, b"").to,
            _ if !has(DataType::Items) || range.from.starts_with(SORT_PREFIX) => {}
            // Items lie before and behind the elements.
            _ if range.from < SORT_PREFIX => range.from = Bytes::from_static(SORT_PREFIX),
            _ => return None,
        }
        Some(range)
    }
}

/// Returns the types of all data of a key but its value.
///
/// # Errors
/// As for a read.
pub(super) async fn beside_value(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    key: &ObjectKey,
    options: Options,
) -> Result<Vec<DataType>, Error> {
    let search = Search::default().run(core, keyspace, key, ItemRange::default(), options);
    Ok(search.await?.types.into_iter().collect())
}
