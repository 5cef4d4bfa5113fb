//! Serves `Kv.ListKeys`: lists the keys of a keyspace as a stream of pages.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{Caller, Failure, Keys, Store};
use futures_util::stream::{self, BoxStream, StreamExt};
use tonic::Status;

use super::admission::Permit;
use super::call::within;
use super::panics;
use crate::{pb, status_of};

/// Returns the pages of a listing. Each is read when the client has room for it.
pub(super) async fn list(
    store: Arc<dyn Store>,
    caller: Arc<dyn Caller>,
    (asked, carried): (pb::ListKeysRequest, Option<Duration>),
    permit: Option<Permit>,
) -> Result<BoxStream<'static, Result<pb::ListKeysResponse, Status>>, Failure> {
    let mut listing = Listing {
        store,
        caller,
        next: Some(asked),
        carried,
        _permit: permit,
    };
    // Read the first page now: a faulty request must fail the call, not the stream.
    let first = listing.page().await?;
    let rest = stream::try_unfold(listing, |mut listing| async move {
        let page = listing.page().await;
        let page = page.map_err(|failure| status_of(failure.into()))?;
        Ok(page.map(|page| (page, listing)))
    });
    Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
}

struct Listing {
    store: Arc<dyn Store>,
    caller: Arc<dyn Caller>,
    /// The request for the next page; `None` at the end.
    next: Option<pb::ListKeysRequest>,
    /// The timeout of the call, which limits that of each page.
    carried: Option<Duration>,
    /// Counts the listing as a request in progress until its stream ends.
    _permit: Option<Permit>,
}

impl Listing {
    async fn page(&mut self) -> Result<Option<pb::ListKeysResponse>, Failure> {
        let Some(asked) = self.next.take() else {
            return Ok(None);
        };
        let mut request = asked.clone().into();
        // This limits the page's own timeout to that of the call.
        within(&mut request, self.carried);
        let page = self.store.send::<Keys>(self.caller.as_ref(), request);
        let page = pb::ListKeysResponse::from(panics::caught(page).await??);
        let count = u32::try_from(page.keys.len()).unwrap_or(u32::MAX);
        let limit = asked.limit.map(|limit| limit.saturating_sub(count));
        if !page.cursor.is_empty() && limit != Some(0) {
            self.next = Some(pb::ListKeysRequest {
                cursor: page.cursor.clone(),
                limit,
                ..asked
            });
        }
        Ok(Some(page))
    }
}
