//! The calls to other nodes that one scan or range read has in progress: a small substitute for
//! `FuturesUnordered` that also tells which nodes have not answered yet.

use std::future::poll_fn;
use std::task::Poll;

use dynamokv_ring::NodeId;
use futures_util::future::BoxFuture;
use smallvec::SmallVec;

/// A few calls in progress, each to a node. Each wake-up polls all of them, which costs less than
/// tracking which one is ready.
pub(super) struct Calls<'a, R>(SmallVec<(NodeId, BoxFuture<'a, R>), INLINE_CAPACITY>);

/// The usual N.
const INLINE_CAPACITY: usize = 3;

impl<'a, R> Calls<'a, R> {
    pub(super) fn new() -> Self {
        Self(SmallVec::new())
    }

    pub(super) fn push(&mut self, node: NodeId, call: BoxFuture<'a, R>) {
        self.0.push((node, call));
    }

    /// The nodes that have not answered yet.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().map(|(node, _)| *node)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The node and the result of the next call that ends; `None` if there is none. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<(NodeId, R)> {
        if self.is_empty() {
            return None;
        }

        poll_fn(|context| {
            for at in 0..self.0.len() {
                if let Poll::Ready(brought) = self.0[at].1.as_mut().poll(context) {
                    let (node, _) = self.0.swap_remove(at);
                    return Poll::Ready(Some((node, brought)));
                }
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn each_result_is_returned_once_in_the_order_of_completion() {
        let mut calls = Calls::new();
        assert_eq!(calls.next().now_or_never(), Some(None));
        let senders: Vec<_> = (0..5)
            .map(|number| {
                let (sender, receiver) = oneshot::channel();
                calls.push(NodeId(number), receiver.map(Result::ok).boxed());
                sender
            })
            .collect();
        assert_eq!(calls.next().now_or_never(), None);
        let mut senders: Vec<_> = senders.into_iter().enumerate().collect();
        for at in [3, 0, 1, 1, 0] {
            let (number, sender) = senders.remove(at);
            assert_eq!(sender.send(number), Ok(()));
            let ended = (NodeId(number as u64), Some(number));
            assert_eq!(calls.next().now_or_never(), Some(Some(ended)));
            assert_eq!(calls.next().now_or_never().is_some(), senders.is_empty());
        }
        assert!(calls.is_empty());
    }
}
