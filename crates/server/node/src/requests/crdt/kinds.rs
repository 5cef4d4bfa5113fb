//! Finds out whether a key is a counter, a set or a map, and refuses a request for another one.
//!
//! The check takes no lock, so concurrent writes can give a key several types. Each of them then
//! works as if it were alone.
//!
//! No record names the type: a key has the types of which it has elements. The check takes the
//! cheapest proof first: an element that the request has read, then a *type sample* (one remembered
//! element), and last a *scan* of the key at a quorum.
//!
//! The *lifetime* of a key has its *end*, when it expires, and its *start*, before which all
//! elements have expired. A *plain value* is an ordinary value under the same key. A Redis *string*
//! is stored as the bytes of a counter.

use bytes::Bytes;
use dynamokv_api::crdt::Kind;
use dynamokv_api::{DataType, ErrorKind, Reason};
use dynamokv_coordinator::{Degrade, Error, GetRequest};
use dynamokv_storage::crdt::{Content, is_counter, parse_number};
use dynamokv_storage::{ItemRange, ObjectKey, State, lives_until};
use futures_util::future::join;

use super::CrdtRequest;
use super::read::Purpose;
use crate::objects::crdt::{all_elements, element_of, lifetime_and_elements, range_of};
use crate::repair::expiry;
use crate::requests::data_types::Search;
use crate::requests::ordinary;

/// A read for a check gets the time that is left divided by this, and so leaves most to the write.
const CHECK_SHARES: u32 = 4;

/// What a request has gathered for the check.
#[derive(Default)]
pub(super) struct Evidence {
    has_searched_own_copy: bool,
    own_element: Option<ObjectKey>,
    scan: Option<Box<Scan>>,
}

/// What a quorum has of a key.
struct Scan {
    search: Search,
    has_plain_value: bool,
}

impl CrdtRequest<'_> {
    pub(super) async fn kinds(&mut self) -> Result<(), Error> {
        self.response.kinds = self.find_kinds(lifetime_and_elements(), None, 1).await?;
        Ok(())
    }

    /// Returns whether the key has elements of the type that the request names, or else of any.
    ///
    /// # Errors
    /// Those of a read; or the key has another type, or only a plain value.
    pub(super) async fn exists(&mut self) -> Result<bool, Error> {
        let found = self
            .find_kinds(all_elements(), self.kind, Purpose::Remove.shares())
            .await?;

        match (found.first(), self.kind) {
            (Some(other), Some(kind)) if !found.contains(&kind) => {
                Err(self.wrong_type(other.name(), kind))
            }
            (None, _) if self.has_plain_value().await? => {
                let message = "not applied: the key is a plain value; write it again with a ttl";
                Err(self.refusal(ErrorKind::Precondition, Reason::WrongType, message))
            }
            (first, _) => Ok(first.is_some()),
        }
    }

    /// Checks once in a request that the key has this type, or none. `is_found` says whether the
    /// request has read an element that exists.
    pub(super) async fn check_kind(
        &mut self,
        kind: Kind,
        purpose: Purpose,
        is_found: bool,
    ) -> Result<(), Error> {
        if std::mem::replace(&mut self.has_checked_kind, true) || is_found || self.is_known_empty()
        {
            return Ok(());
        }

        let is_write = purpose == Purpose::Write;
        // A write must not take over the expiry of a key whose elements are all gone, and only a
        // scan shows that.
        let needs_quorum = is_write && self.may_inherit_end();
        if !needs_quorum && Box::pin(self.confirms_own_element(kind)).await {
            return Ok(());
        }

        // A scan that ran at the same time as the read did not know the lifetime, and may have
        // counted expired elements. It may also have missed the elements that were written with a
        // new end. In these cases the key is scanned again.
        let hides_none = self.lifetime.current.start_ms == 0;
        let holds = |it: &Scan| !needs_quorum && (hides_none || it.search.types.is_empty());
        let scan = match self.evidence.scan.take() {
            Some(scan) if holds(&scan) => Some(scan),
            _ => Box::pin(self.scan(kind, is_write)).await,
        };

        // Only a type that is seen is refused: a failure here must not make the key unwritable.
        let Some(scan) = scan else {
            return Ok(());
        };
        let found = self.note_kinds(&scan.search);
        let other = match found.first() {
            Some(Kind::Counter) if !found.contains(&kind) && has_text(&scan.search) => "string",
            Some(other) if !found.contains(&kind) => other.name(),
            // A plain value is refused too: the writer would expect a counter to go on from its
            // number.
            None if scan.has_plain_value => "plain value",
            _ => return Ok(()),
        };
        Err(self.wrong_type(other, kind))
    }

    /// Returns whether this node knows of no element of the type, so that the check will probably
    /// need a scan.
    pub(super) async fn may_be_new(&mut self, kind: Kind) -> bool {
        let type_samples = &self.core.type_samples;
        if self.has_checked_kind || type_samples.sort_key(&self.key).is_some() {
            return false;
        }

        let is_unknown = self.own_element(kind).await.is_none();
        // The sample of a counter only records that its key is not new, for the next request.
        if kind == Kind::Counter
            && let Ok(counter) = self.key_of(kind, &Bytes::new())
        {
            type_samples.remember(&counter, &State::new());
        }
        is_unknown
    }

    /// Returns an element of the type in this node's copy, and makes it the type sample.
    async fn own_element(&mut self, kind: Kind) -> Option<ObjectKey> {
        if !std::mem::replace(&mut self.evidence.has_searched_own_copy, true) {
            let core = self.core;
            let range = range_of(kind, b"");
            let timeout = core.timeout(&self.options);
            let own = core.find_own_item(&self.key, &range, timeout).await??;

            core.type_samples.remember(&own.key, &own.state);
            self.evidence.own_element = Some(own.key);
        }
        self.evidence.own_element.clone()
    }

    /// Returns whether a quorum has an element of this node's copy too. The copy alone proves
    /// nothing, since it may have missed a delete.
    async fn confirms_own_element(&mut self, kind: Kind) -> bool {
        let Some(key) = self.own_element(kind).await else {
            return false;
        };
        let Ok(options) = self.read_options(CHECK_SHARES) else {
            return false;
        };

        let request = GetRequest {
            key: key.clone(),
            options,
        };
        let read = self.core.coordinator.read(request, Degrade::Always).await;
        read.is_ok_and(|reply| self.hear_type_sample(&key, reply.state))
    }

    /// Scans the key in the round trip of the read before a write.
    pub(super) async fn scan_during<T>(&mut self, kind: Kind, read: impl Future<Output = T>) -> T {
        let (replies, scan) = join(read, self.scan(kind, true)).await;
        // A scan that has failed is not repeated, and the write goes on unchecked.
        self.has_checked_kind |= scan.is_none();
        self.evidence.scan = scan;
        replies
    }

    /// Reads the types of the key, and for a write its plain value. Returns `None` if that fails.
    async fn scan(&self, kind: Kind, is_write: bool) -> Option<Box<Scan>> {
        let search = self.search(all_elements(), Some(kind), CHECK_SHARES);
        let plain = async { is_write && self.has_plain_value().await.unwrap_or(false) };
        let (search, has_plain_value) = join(search, plain).await;

        Some(Box::new(Scan {
            search: search.ok()?,
            has_plain_value,
        }))
    }

    pub(super) fn wrong_type(&self, other: &str, kind: Kind) -> Error {
        let message = format!(
            "not applied: the key is a {other}, not a {kind}; use another key, or delete the \
             {other} first"
        );
        self.refusal(ErrorKind::Precondition, Reason::WrongType, message)
    }

    /// Returns the [type sample](super::type_samples) that a read should take along.
    pub(super) fn type_sample(&self, kind: Kind, purpose: Purpose) -> Option<ObjectKey> {
        // A field that is read or removed usually exists, which proves the type without a type
        // sample.
        let is_needed = kind == Kind::Set || (kind == Kind::Map && purpose == Purpose::Write);
        if !is_needed || self.has_checked_kind {
            return None;
        }

        let (_, name) = element_of(&self.core.type_samples.sort_key(&self.key)?)?;
        self.key_of(kind, &name).ok()
    }

    /// Returns whether the type sample exists, which proves the type.
    pub(super) fn hear_type_sample(&self, type_sample: &ObjectKey, state: State) -> bool {
        let state = expiry::visible_after_write(&self.core.clock, state);
        let state = self.lifetime.current.hide(state).unwrap_or_default();
        self.core.type_samples.remember(type_sample, &state);
        lives_until(&state) > 0
    }

    async fn has_plain_value(&self) -> Result<bool, Error> {
        let request = GetRequest {
            key: self.key.clone(),
            options: self.read_options(CHECK_SHARES)?,
        };

        let read = ordinary::read_visible(self.core, self.keyspace, request, Degrade::Always).await;
        Ok(read.is_ok_and(|found| lives_until(&found.state) > 0))
    }

    /// Returns the types of the key, in one of `shares` of the time. It may end at the `wanted` one.
    pub(super) async fn find_kinds(
        &mut self,
        range: ItemRange,
        wanted: Option<Kind>,
        shares: u32,
    ) -> Result<Vec<Kind>, Error> {
        let found = self.search(range, wanted, shares).await?;
        self.lifetime.current = found.lifetime;
        Ok(self.note_kinds(&found))
    }

    async fn search(
        &self,
        range: ItemRange,
        wanted: Option<Kind>,
        shares: u32,
    ) -> Result<Search, Error> {
        let has_lifetime = range == lifetime_and_elements() || self.knows_lifetime();
        let search = Search {
            ignores_stamps: !has_lifetime,
            wanted: wanted.map(DataType::Crdt),
            lifetime: self.lifetime.current,
            has_ended: self.lifetime.has_ended,
            ..Search::default()
        };
        let options = self.read_options(shares)?;
        search
            .run(self.core, self.keyspace, &self.key, range, options)
            .await
    }

    fn note_kinds(&mut self, found: &Search) -> Vec<Kind> {
        if let Some((element, state)) = &found.example {
            self.core.type_samples.remember(element, state);
        }
        self.response.degraded |= found.is_degraded;
        self.lifetime.is_vacant = found.types.is_empty() && !found.is_degraded;

        let is_found = |kind: &Kind| found.types.contains(&DataType::Crdt(*kind));
        Kind::ALL.iter().copied().filter(is_found).collect()
    }
}

/// Returns whether a search has found a string that is no number.
fn has_text(search: &Search) -> bool {
    let counter = search.example.as_ref().filter(|(key, _)| is_counter(key));
    let bytes = counter.and_then(|(_, state)| Content::of(state).ok()?.bytes);
    bytes.is_some_and(|bytes| parse_number(&bytes).is_none())
}
