//! The interface between repair and the network: the requests that its tasks send to other nodes,
//! and their responses.
//!
//! A *fence* tells which membership changes the sender of a request knows. The receiver refuses one
//! that is too old.

use std::time::Duration;

use bytes::Bytes;
use dynamokv_antientropy::{ExchangeRequest, ExchangeResponse};
use dynamokv_coordinator::{Fence, ReplicaError};
use dynamokv_ring::NodeId;
use futures_util::future::BoxFuture;

use super::{ItemScan, ItemStates};
use crate::{Entry, HintRequest, Page, RangeRequest};

/// Carries requests to the [`Repair`](super::Repair) of other nodes.
pub trait Transport: Send + Sync + 'static {
    /// Returns what [`Repair::answer`](super::Repair::answer) returns on the node `to`, also its
    /// error. Other errors are as those of
    /// [`ReplicaTransport`](dynamokv_coordinator::ReplicaTransport).
    ///
    /// `timeout` may be a day: repair drops a call once no bytes have
    /// [moved](dynamokv_coordinator::ReplicaTransport::last_progress) for some seconds.
    fn call(
        &self,
        to: NodeId,
        fence: Fence,
        request: Request,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Response, ReplicaError>>;
}

/// What repair asks of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Request {
    /// Merge and sync those of the entries that you own. Gets [`Response::Accepted`].
    SendHints(Vec<Entry>),
    /// Send a [page](Response::Page) of the hints for a node, and release none of them.
    FetchHints(HintRequest),
    /// Send a [page](Response::Page) of the partitions that I gain from you.
    FetchRange(RangeRequest),
    /// One step of anti-entropy. Gets [`Response::Exchange`].
    ExchangeTrees(ExchangeRequest<Entry>),
    /// Send a page of the [items](Response::Items) of a partition key.
    FetchItems(ItemScan),
    /// An encoded request, such as one that asks which of some hashes the receiver has. Gets
    /// [`Response::Answer`].
    Ask(Bytes),
}

/// Declares an enum of responses, with a `TryFrom` for the content of each.
#[doc(hidden)]
#[macro_export]
macro_rules! responses {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident($content:ty),)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum $name {
            $($(#[$doc])* $variant($content),)*
        }

        $(impl TryFrom<$name> for $content {
            type Error = ReplicaError;

            fn try_from(response: $name) -> Result<Self, ReplicaError> {
                match response {
                    $name::$variant(content) => Ok(content),
                    _ => Err(ReplicaError::Failed("the response is of another kind".to_owned())),
                }
            }
        })*
    };
}

responses! {
    /// The answer to a [`Request`]. `try_into` takes out the content that the caller expects.
    #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
    Response {
        /// For each entry, whether the receiver has it, synced.
        Accepted(Vec<bool>),
        /// Objects in the order of their keys.
        Page(Page),
        /// The next step of anti-entropy.
        Exchange(ExchangeResponse<Entry>),
        /// Items in the order of their range.
        Items(ItemStates),
        /// The encoded answer to a [`Request::Ask`].
        Answer(Bytes),
    }
}
