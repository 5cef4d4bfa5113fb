//! Removes the elements of a set or map that a backup or an import does not have.
//!
//! A record may carry a *span*: a range of sort keys, with the list of all elements that the key is
//! to have in that range. Any other element in the range is removed.
//!
//! An *element* is the item of a member or a field. The *lifetime* of a key hides the elements from
//! before it last expired; the default one hides none.

use std::collections::BTreeSet;

use bytes::Bytes;
use dynamokv_api::Failure;
use dynamokv_api::crdt::ELEMENTS_MAX;
use dynamokv_coordinator::{Degrade, Error};
use dynamokv_rpc::pb::RecordValue;
use dynamokv_storage::crdt::Lifetime;
use dynamokv_storage::crdt::records::{FROM, KEPT, TO};
use dynamokv_storage::{ItemRange, ObjectKey};

use super::write::{Checked, Done, options};
use crate::objects::crdt::{all_elements, element_of};
use crate::objects::{ItemPage, ItemsRequest};
use crate::requests::Gate;
use crate::requests::items::{self, Filling, OnLoss, Scope};

/// A range of sort keys, with all elements that a key is to have in it.
#[derive(Default)]
pub(super) struct Span {
    range: ItemRange,
    kept: BTreeSet<Bytes>,
}

impl Span {
    /// Takes a span out of the values of a record. It travels as
    /// [notes](dynamokv_storage::crdt::records): further values with special content types.
    pub(super) fn take(values: &mut Vec<RecordValue>) -> Option<Self> {
        // A plain value may have any content type, so one note alone means nothing.
        let has = |note| {
            values
                .iter()
                .any(|it| it.content_type.as_deref() == Some(note))
        };
        let mut span = (has(FROM) && has(TO)).then(Self::default)?;

        for value in std::mem::take(values) {
            match value.content_type.as_deref() {
                Some(FROM) => span.range.from = value.value,
                Some(TO) => span.range.to = value.value,
                Some(KEPT) => span.kept.extend([value.value]),
                _ => values.push(value),
            }
        }
        Some(span)
    }

    fn removes(&self, key: &ObjectKey) -> bool {
        key.sort()
            .is_some_and(|sort| element_of(sort).is_some() && !self.kept.contains(sort))
    }
}

impl Gate {
    /// Removes the elements that the span of a record does not keep. Returns `done`, the outcome of
    /// the record, or `Done::Replaced` if any was removed.
    pub(super) async fn clear_span(
        &self,
        record: &Checked,
        mut done: Done,
    ) -> Result<Done, Failure> {
        let Some(span) = &record.span else {
            return Ok(done);
        };

        let mut rest = Some(span.range.clone());
        while let Some(range) = rest {
            let page = self
                .elements(record, range, ELEMENTS_MAX, Lifetime::default())
                .await?;
            rest = page.rest;

            let mut removals = Vec::new();
            for (element, state) in page.items {
                if span.removes(&element) {
                    removals.push(self.removal(element, &record.settings, &state)?);
                }
            }
            for removed in self.write_all(removals).await {
                removed?;
                done = Done::Replaced;
            }
        }
        Ok(done)
    }

    /// Returns whether the key of a record shows no element.
    pub(super) async fn is_vacant(
        &self,
        record: &Checked,
        lifetime: Lifetime,
    ) -> Result<bool, Error> {
        let page = self.elements(record, all_elements(), 1, lifetime).await?;
        Ok(page.items.is_empty())
    }

    /// Reads a page of the elements that the key of a record has within a lifetime.
    async fn elements(
        &self,
        record: &Checked,
        range: ItemRange,
        limit: usize,
        lifetime: Lifetime,
    ) -> Result<ItemPage, Error> {
        let settings = &record.settings;
        let request = ItemsRequest {
            key: ObjectKey::within(record.key.keyspace().clone(), record.key.key().clone())?,
            range,
            limit,
            options: options(settings, settings.read_copies()),
        };
        // An element whose copies are all damaged is listed too, so that it can be removed.
        let scope = Scope::Elements(OnLoss::List);
        let filling = Filling {
            lifetime,
            is_complete: true,
        };

        let read = items::fill_page(
            &self.core,
            request,
            settings,
            Degrade::Never,
            scope,
            filling,
        );
        Ok(Box::pin(read).await?.page)
    }
}
