//! `Store`, the interface between the protocol front ends and whatever serves their requests: a
//! node, or a client that passes them on, as in a gateway.

use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt};
use futures_util::{FutureExt, stream};

use crate::{Caller, Failure, Request, Response};

/// The result of one request.
pub type Outcome = Result<Response, Failure>;

/// The outcomes of a batch in the order in which they finish, each with the index of its request.
pub type Outcomes<'a> = BoxStream<'a, (usize, Outcome)>;

/// Serves the keys of a cluster: a node, or a client that passes requests on to the nodes.
pub trait Store: Send + Sync + 'static {
    /// Runs a batch of requests concurrently, in no defined order. Each succeeds or fails on its
    /// own, and has exactly one outcome.
    ///
    /// Dropping the stream abandons the requests; a write may still be applied.
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a>;

    /// Checks that the cluster accepts a caller, before it is given an answer that needs no
    /// request. Only a store that leaves the check of its callers to the nodes has to ask them.
    fn confirm<'a>(&'a self, _caller: &'a dyn Caller) -> BoxFuture<'a, Result<(), Failure>> {
        ready(Ok(())).boxed()
    }

    /// The id of the cluster, if it is known. Front ends refuse the requests for other ones.
    #[doc(hidden)]
    fn cluster_id(&self) -> Option<u64> {
        None
    }

    /// The id of the cluster that this one replaces, whose clients may change to it.
    #[doc(hidden)]
    fn predecessor(&self) -> Option<u64> {
        None
    }

    /// Runs a batch of one request. `R` is the type of its response, or [`Response`].
    fn send<R>(
        &self,
        caller: &dyn Caller,
        request: Request,
    ) -> impl Future<Output = Result<R, Failure>> + Send
    where
        Self: Sized,
        R: TryFrom<Response, Error: Into<Failure>>,
    {
        async move {
            let outcome = self.call(caller, vec![request]).next().await;
            let (_, outcome) = outcome.ok_or_else(Failure::mismatch)?;
            R::try_from(outcome?).map_err(Into::into)
        }
    }
}

impl<S: Store + ?Sized> Store for Arc<S> {
    fn call<'a>(&'a self, caller: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
        S::call(self, caller, requests)
    }

    fn confirm<'a>(&'a self, caller: &'a dyn Caller) -> BoxFuture<'a, Result<(), Failure>> {
        S::confirm(self, caller)
    }

    fn cluster_id(&self) -> Option<u64> {
        S::cluster_id(self)
    }

    fn predecessor(&self) -> Option<u64> {
        S::predecessor(self)
    }
}

/// Implements [`Store::call`] for a store that serves each request by a future of its own.
pub fn concurrently<'a, F>(
    requests: Vec<Request>,
    mut serve: impl FnMut(Request) -> F,
) -> Outcomes<'a>
where
    F: Future<Output = Outcome> + Send + 'a,
{
    // The future is built in its box: it has kilobytes, and would be copied at each move.
    let mut start = |(index, request)| {
        let served = Box::write(Box::new_uninit(), serve(request));
        Box::into_pin(served).map(move |outcome| (index, outcome))
    };
    match <[Request; 1]>::try_from(requests) {
        // A set of futures would cost two allocations more.
        Ok([request]) => stream::once(start((0, request))).boxed(),
        Err(requests) => {
            let started = requests.into_iter().enumerate().map(start);
            started.collect::<FuturesUnordered<_>>().boxed()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::{ErrorKind, Get, Keys, Trusted, Values};

    /// Answers with the key of the request, except for the key `slow`.
    struct Echo;

    impl Store for Echo {
        fn call<'a>(&'a self, _: &'a dyn Caller, requests: Vec<Request>) -> Outcomes<'a> {
            concurrently(requests, |request| async move {
                if request.key == "slow" {
                    pending::<()>().await;
                }
                Ok(Keys::new(vec![request.key], None).into())
            })
        }
    }

    fn get(key: &'static str) -> Request {
        Request::new("", key, Get::default())
    }

    #[test]
    fn a_slow_request_does_not_hold_back_the_rest_of_its_batch() {
        let mut outcomes = Echo.call(&Trusted, vec![get("a"), get("slow"), get("c")]);
        let ready = std::iter::from_fn(|| outcomes.next().now_or_never().flatten());
        let keys = |key: &'static str| Ok(Keys::new(vec![key.into()], None).into());
        assert_eq!(ready.collect::<Vec<_>>(), [(0, keys("a")), (2, keys("c"))]);
    }

    #[test]
    fn a_response_of_another_type_is_a_failure() {
        let keys = Echo.send::<Keys>(&Trusted, get("a")).now_or_never();
        assert_eq!(keys, Some(Ok(Keys::new(vec!["a".into()], None))));
        let values = Echo.send::<Values>(&Trusted, get("a")).now_or_never();
        assert_eq!(values.unwrap().unwrap_err().kind, ErrorKind::Internal);
    }
}
