//! After a start, a node fetches the hints that the other members keep for it. These would send
//! them only once gossip has told them that the node is back.
//!
//! Invariant: fetching releases no hint. Its holder [delivers](super::hint_delivery) it as usual,
//! so a fetch may fail or end at any time, and is not retried.

use std::num::NonZeroUsize;
use std::time::Duration;

use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::NodeId;
use futures_util::stream::{self, StreamExt};
use tokio::time::{sleep, timeout};

use super::{Repair, Request};
use crate::{HintRequest, Page, PageLimits};

/// After this time the holders deliver by themselves, so a further page would be sent twice.
const FETCHING_MAX: Duration = Duration::from_secs(5);
/// Greatest number of holders that are asked at the same time.
const HOLDERS_AT_ONCE: usize = 8;

/// Limits of one page, whatever the request asks for.
const PAGE_ITEMS_MAX: usize = 4_096;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Fetches and merges the hints for this node, if it is a member.
pub(super) async fn run(repair: &Repair) {
    let view = repair.cluster.view();
    if !view.current.contains(repair.me) {
        return;
    }

    // Only members are asked. The copies on a node outside the ring may be too old to hand over,
    // which only that node can tell.
    let members = view.current.members().iter().map(|member| member.id);
    let holders = Vec::from_iter(members.filter(|id| *id != repair.me && view.live.contains(id)));

    let fetches = stream::iter(holders).for_each_concurrent(HOLDERS_AT_ONCE, |holder| async move {
        if let Err(error) = fetch_from(repair, holder).await {
            tracing::debug!(%holder, %error, "hints not fetched");
        }
    });
    if timeout(FETCHING_MAX, fetches).await.is_err() {
        tracing::debug!("further hints left to delivery");
    }
}

async fn fetch_from(repair: &Repair, holder: NodeId) -> Result<(), ReplicaError> {
    let limits = &repair.config.delivery;
    let mut request = HintRequest {
        target: repair.me,
        after: None,
        limit: limits.batch_items.get(),
    };

    loop {
        let fence = repair.cluster.view().fence;
        let fetch = Request::FetchHints(request.clone());
        let fetched = repair.send(holder, fence, fetch, FETCHING_MAX);
        let Page { entries, next, .. } = fetched.await?;

        // A membership change waits for the guard, so that its cleanup finds what is merged here.
        let (guard, view) = repair.cluster.begin();
        repair.accept_hints(&view, &entries).await?;
        drop(guard);

        if next.is_none() {
            return Ok(());
        }
        request.after = next;

        repair.pace_page(&entries).await;
        let seconds = entries.len() as f64 / limits.items_per_second.get() as f64;
        sleep(Duration::from_secs_f64(seconds)).await;
    }
}

impl Repair {
    /// Returns a page of the hints of single keys for a target. It blocks on the disk.
    pub(super) fn page_of_hints(&self, request: &HintRequest) -> Result<Page, ReplicaError> {
        let at_least_one = |count| NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN);
        let limits = PageLimits {
            items: at_least_one(request.limit.min(PAGE_ITEMS_MAX)),
            bytes: at_least_one(PAGE_BYTES_MAX),
            held_before_ms: None,
        };

        let after = request.after.as_ref();
        Ok(self.hints.page(request.target, after, &limits)?.page)
    }
}
