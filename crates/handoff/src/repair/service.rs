//! Answers the requests that the repair tasks of other nodes send to this node.
//!
//! A *fence* tells which membership changes the sender of a request knows. A request whose fence is
//! too old for this node's *view*, its snapshot of the cluster, is refused.

use bytes::Bytes;
use dynamokv_coordinator::{Fence, ReplicaError, View};
use futures_util::future::BoxFuture;
use prost::Message;

use super::hash_request::{Flags, HashRequest};
use super::item_scan::scan_for_repair;
use super::recipients::offer;
use super::transfer::source;
use super::{Repair, Request, Response, anti_entropy};
use crate::Entry;

impl Repair {
    /// Answers a request that a [`Transport`](super::Transport) has brought.
    ///
    /// # Errors
    /// A [`Refusal`](dynamokv_coordinator::Refusal) if the sender's fence is outdated or of another
    /// cluster, or a failure of the store. Send any error back as it is.
    pub async fn answer(&self, fence: Fence, request: Request) -> Result<Response, ReplicaError> {
        let answer = async {
            let view = self.cluster.view();
            view.fence.admit(&fence, view.required)?;
            self.answer_admitted(&view, fence, request).await
        };
        self.blocking(answer).await
    }

    /// As [`answer`](Self::answer), for a caller that has admitted the sender by rules of its own.
    /// It blocks on the disk.
    #[doc(hidden)]
    pub fn answer_admitted<'a>(
        &'a self,
        view: &'a View,
        fence: Fence,
        request: Request,
    ) -> BoxFuture<'a, Result<Response, ReplicaError>> {
        // Boxed here, or each caller would compile a copy of all answers.
        Box::pin(self.dispatch(view, fence, request))
    }

    async fn dispatch(
        &self,
        view: &View,
        fence: Fence,
        request: Request,
    ) -> Result<Response, ReplicaError> {
        Ok(match request {
            Request::SendHints(entries) => {
                Response::Accepted(self.accept_hints(view, &entries).await?)
            }
            Request::FetchHints(request) => Response::Page(self.page_of_hints(&request)?),
            Request::FetchRange(request) => {
                let partitions = source::partitions(self, view, &request)?;
                Response::Page(source::page(self, view, &request, &partitions).await?)
            }
            Request::ExchangeTrees(request) => {
                Response::Exchange(anti_entropy::answer(self, view, request).await?)
            }
            Request::FetchItems(scan) => {
                let is_recovering = |node| self.cluster.is_recovering(node);
                Response::Items(scan_for_repair(
                    &self.store,
                    view,
                    fence,
                    &scan,
                    is_recovering,
                )?)
            }
            Request::Ask(hash_request) => {
                Response::Answer(self.answer_hash_request(view, hash_request).await?)
            }
        })
    }

    /// Merges the entries that this node owns in the current or the next ring, and syncs them.
    /// Returns for each entry whether it is one of those.
    pub(super) async fn accept_hints(
        &self,
        view: &View,
        entries: &[Entry],
    ) -> Result<Vec<bool>, ReplicaError> {
        let is_owned = |entry: &Entry| view.stores(self.me, entry.key.token());
        let owned = entries.iter().filter(|entry| is_owned(entry));

        if let Some(newest) = self.join_all(owned).await? {
            self.store.wait_fsync(newest).await?;
        }
        Ok(entries.iter().map(is_owned).collect())
    }

    async fn answer_hash_request(
        &self,
        view: &View,
        hash_request: Bytes,
    ) -> Result<Bytes, ReplicaError> {
        let flags = match HashRequest::decode(hash_request)? {
            HashRequest::OfferStates(states) => offer::answer(self, view, states).await?,
            HashRequest::ComparePartitions(spans) => spans.matches(self, view),
            HashRequest::CompareItems(sums) => sums.matches(self, view)?,
        };
        Ok(Flags { flags }.encode_to_vec().into())
    }
}
