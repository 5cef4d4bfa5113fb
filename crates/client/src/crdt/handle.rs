//! The implementation behind the client's `Counter`, `Set` and `Map`. It sends their calls, and
//! splits those with many elements into several requests.
//!
//! An element has a *name*: the member, the name of the field, or the empty name for a counter.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::crdt::{Action, Crdt, ELEMENTS_MAX, Element, Elements, Entry, Expiry, Kind};
use dynamokv_api::{Failure, Request};
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};

use super::ElementPage;
use super::request::{elements, prepare};
use crate::prepare::invalid;
use crate::prepare::mismatched_response;
use crate::{Client, Details, Error, ErrorKind, Idempotency, Reason, Result, Transport, Watch};

/// Bytes of names after which the next request begins.
const REQUEST_BYTES: usize = 512 << 10;

#[derive(Debug)]
pub(super) struct Handle<T> {
    client: Client<T>,
    key: Bytes,
    /// `None` for a call that fits a key of any type.
    kind: Option<Kind>,
    /// Whether a read was degraded. The streams and watches of this handle set it too.
    degraded: Arc<AtomicBool>,
}

impl<T: Transport> Handle<T> {
    pub(super) fn new(client: &Client<T>, key: Bytes, kind: Option<Kind>) -> Self {
        Self {
            client: client.clone(),
            key,
            kind,
            degraded: Arc::default(),
        }
    }

    pub(super) fn degraded(&self) -> bool {
        self.degraded.load(Relaxed)
    }

    pub(super) async fn get(&self, name: Bytes) -> Result<Option<Element>> {
        let mut found = self.call(Action::Get(vec![name])).await?;
        Ok(found.elements.pop().map(with_number))
    }

    pub(super) async fn add(&self, name: Bytes, amount: i64) -> Result<i64> {
        let added = self.call(Action::Add { name, amount }).await?;
        let number = added.elements.first().and_then(|element| element.number);

        number.ok_or_else(|| {
            // Any other error would claim that nothing was applied.
            let message = "the addition was acknowledged, but the response has no number";
            let failure = Failure::new(ErrorKind::Unknown, Reason::Other, message);
            Error::Unknown(Details::of(failure, 1))
        })
    }

    /// Returns the action that writes entries with the ttl of the client.
    pub(super) fn put(&self, entries: Vec<Entry>) -> Action {
        Action::Put {
            entries,
            ttl: self.client.ttl,
        }
    }

    /// Changes any number of elements, and adds up the counts of the requests. `changed` has the
    /// number of names in the requests that have succeeded, for the error of a later one.
    pub(super) async fn change(
        &self,
        names: BTreeSet<Bytes>,
        action: impl Fn(Vec<Bytes>) -> Action,
    ) -> Result<u64> {
        let mut names = names.into_iter();
        let mut changed = 0;
        let mut count = 0;

        while let Some(part) = next_part(&mut names) {
            let length = part.len() as u64;
            let done = self.call(action(part)).await;
            count += done.map_err(|error| after_changes(changed, error))?.count;
            changed += length;
        }
        Ok(count)
    }

    pub(super) async fn size(&self) -> Result<u64> {
        let mut next = Some(Bytes::new());
        let mut count = 0;

        while let Some(from) = next {
            let counted = self.call(Action::Size { from }).await?;
            count += counted.count;
            next = counted.next;
        }
        Ok(count)
    }

    pub(super) async fn delete(&self) -> Result<u64> {
        let mut next = Some(Bytes::new());
        let mut count = 0;

        while let Some(from) = next {
            let deleted = self.call(Action::Delete { from }).await;
            let deleted = deleted.map_err(|error| after_changes(count, error))?;
            count += deleted.count;
            next = deleted.next;
        }
        Ok(count)
    }

    pub(super) async fn expire(&self, ttl: Duration) -> Result<bool> {
        self.set_expiry(Expiry::After(ttl)).await
    }

    pub(super) async fn persist(&self) -> Result<bool> {
        self.set_expiry(Expiry::Never).await
    }

    async fn set_expiry(&self, expiry: Expiry) -> Result<bool> {
        Ok(self.call(Action::Expire(expiry)).await?.count > 0)
    }

    pub(super) async fn ttl(&self) -> Result<Option<Duration>> {
        let found = self.call(Action::Kinds).await?;
        let Some(expires_ms) = found.expires_ms.filter(|_| !found.kinds.is_empty()) else {
            return Ok(None);
        };

        let clock_ms = found.clock_ms.ok_or_else(|| mismatched_response(1))?;
        Ok(Some(Duration::from_millis(
            expires_ms.saturating_sub(clock_ms),
        )))
    }

    pub(super) async fn page(&self, from: Bytes, limit: Option<u32>) -> Result<ElementPage> {
        self.call(Action::List { from, limit }).await.map(page_of)
    }

    pub(super) fn watch_page(&self, from: Bytes, limit: Option<u32>) -> Watch<ElementPage> {
        self.watch(Action::List { from, limit }, page_of)
    }

    pub(super) fn watch<S: Send + 'static>(
        &self,
        read: Action,
        state: fn(Elements) -> S,
    ) -> Watch<S> {
        let degraded = Arc::clone(&self.degraded);
        let request = self.request(read).map_err(invalid);

        Watch::new(&self.client, request, move |_, found: Elements| {
            degraded.store(found.degraded, Relaxed);
            std::future::ready(Ok(state(found)))
        })
    }

    pub(super) fn elements(&self) -> impl Stream<Item = Result<Element>> + Send + use<T> {
        let handle = Self {
            degraded: Arc::clone(&self.degraded),
            ..Self::new(&self.client, self.key.clone(), self.kind)
        };

        let pages = stream::try_unfold(Some((handle, Bytes::new())), |state| async move {
            let Some((handle, from)) = state else {
                return Ok(None);
            };
            let page = handle.page(from, None).await?;
            let next = page.next.map(|from| (handle, from));
            Ok(Some((stream::iter(page.elements).map(Ok), next)))
        });
        pages.try_flatten()
    }

    /// Sends one request.
    pub(super) async fn call(&self, action: Action) -> Result<Elements> {
        let client = &self.client;
        let message = self
            .request(action)
            .and_then(TryInto::try_into)
            .map_err(invalid)?;
        let mut options = client.options.clone();
        let prepared = prepare(client.token(&self.key), message, &mut options);

        let response = elements(client.shared.call(prepared, &options).await?)?;
        self.degraded.fetch_or(response.degraded, Relaxed);
        Ok(response)
    }

    fn request(&self, action: Action) -> Result<Request, Failure> {
        self.check_client(&action)?;
        let options = &self.client.options;
        let is_write = action.method().is_write();

        let mut crdt = Crdt::new(self.kind, action);
        crdt.attempt.repeated = is_write && self.client.retries.is_some();
        if is_write && let Idempotency::Key(key) = &options.idempotency {
            crdt.attempt.idempotency_key = key.clone();
        }
        crdt.check()?;

        let mut request = Request::new(self.client.keyspace(), self.key.clone(), crdt);
        request.quorum = if is_write { options.w } else { options.r };
        request.mode = options.mode;
        Ok(request)
    }

    /// Refuses the properties of the client that an action would otherwise ignore.
    fn check_client(&self, action: &Action) -> Result<(), Failure> {
        let client = &self.client;
        let message = match action {
            _ if client.partition_key.is_some() => {
                "sort: an item cannot be a counter, set or map; use a handle without `items_of`"
            }
            Action::Add { .. } if client.ttl.is_some_and(|ttl| !ttl.is_zero()) => {
                "ttl: an addition takes none; add through a handle without one, then call `expire`"
            }
            Action::Put { .. } if client.keeps_ttl => {
                "keep_ttl: a member or field cannot keep its TTL; use `with_ttl` alone"
            }
            _ => return Ok(()),
        };
        Err(Failure::malformed(message))
    }
}

fn page_of(listed: Elements) -> ElementPage {
    ElementPage {
        elements: listed.elements.into_iter().map(with_number).collect(),
        next: listed.next,
        degraded: listed.degraded,
    }
}

/// Gives a field the number that its bytes spell, since `Map::add` would add to that number.
fn with_number(mut field: Element) -> Element {
    let spelled = |bytes: &[u8]| {
        let number: i64 = str::from_utf8(bytes).ok()?.parse().ok()?;
        // Nodes take no `+` or leading zero for a number.
        (number.to_string().as_bytes() == bytes).then_some(number)
    };
    field.number = field.number.or_else(|| spelled(field.bytes.as_ref()?));
    field
}

/// Takes the names of one request; `None` at the end.
fn next_part(names: &mut impl Iterator<Item = Bytes>) -> Option<Vec<Bytes>> {
    let mut part = Vec::new();
    let mut bytes = 0;

    while part.len() < ELEMENTS_MAX
        && bytes < REQUEST_BYTES
        && let Some(name) = names.next()
    {
        bytes += name.len();
        part.push(name);
    }
    (!part.is_empty()).then_some(part)
}

/// Adds to an error that earlier requests of the call have already changed `count` elements.
fn after_changes(count: u64, error: Error) -> Error {
    error.after_part(count, "members or fields were changed")
}
