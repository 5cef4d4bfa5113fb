//! Request ids, by which the logs of all nodes that took part in a request are found.

use std::cell::RefCell;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

/// Id of a client's request: 1 to 64 visible ASCII characters.
///
/// It belongs to the task that serves the request. [`scope`](Self::scope) sets it for a future,
/// [`current`](Self::current) reads it, and background work of an operation keeps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestId(Arc<str>);

thread_local! {
    /// The request whose task runs on this thread at the moment.
    static CURRENT: RefCell<Option<RequestId>> = const { RefCell::new(None) };
}

impl RequestId {
    /// Checks an id from outside. Returns `None` if it is too long or has characters that do not
    /// belong in logs.
    pub fn parse(text: &str) -> Option<Self> {
        let fits = (1..=LENGTH_MAX).contains(&text.len());
        let plain = text.bytes().all(|byte| byte.is_ascii_graphic());
        (fits && plain).then(|| Self(text.into()))
    }

    /// Creates an id from a random number.
    pub fn from_random(number: u64) -> Self {
        // Each request draws one, and `format!` would allocate three times.
        let digit = |at: usize| b"0123456789abcdef"[(number >> (60 - 4 * at)) as usize & 15];
        let digits: [u8; 16] = std::array::from_fn(digit);
        Self(str::from_utf8(&digits).unwrap_or_default().into())
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The id of the request that the current task serves; `None` if it serves none.
    pub fn current() -> Option<Self> {
        CURRENT
            .try_with(|current| current.borrow().clone())
            .ok()
            .flatten()
    }

    /// Runs `work` as part of this request. Works with any executor.
    pub async fn scope<F: Future>(self, work: F) -> F::Output {
        Scoped::new(Some(self), work).await
    }

    /// Passes the current request id on to `work`, which gets a task of its own.
    pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
        Scoped::new(Self::current(), work)
    }
}

pin_project! {
    /// A future that is polled and dropped as part of a request.
    struct Scoped<F> {
        id: Option<RequestId>,
        // `None` once it was dropped.
        #[pin]
        work: Option<F>,
    }

    impl<F> PinnedDrop for Scoped<F> {
        fn drop(this: Pin<&mut Self>) {
            let mut this = this.project();
            let _entered = Entered::new(this.id);
            this.work.set(None);
        }
    }
}

impl<F> Scoped<F> {
    fn new(id: Option<RequestId>, work: F) -> Self {
        let work = Some(work);
        Self { id, work }
    }
}

impl<F: Future> Future for Scoped<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _entered = Entered::new(this.id);
        match this.work.as_pin_mut() {
            Some(work) => work.poll(context),
            None => Poll::Pending,
        }
    }
}

/// Exchanges the id of a future with that of the thread, and back when dropped.
struct Entered<'a>(&'a mut Option<RequestId>);

impl<'a> Entered<'a> {
    fn new(id: &'a mut Option<RequestId>) -> Self {
        exchange(id);
        Self(id)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        exchange(self.0);
    }
}

/// Does nothing while the thread ends, when it has no current request any more.
fn exchange(id: &mut Option<RequestId>) {
    let _ = CURRENT.try_with(|current| std::mem::swap(&mut *current.borrow_mut(), id));
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

const LENGTH_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_short_visible_ascii_is_accepted() {
        for text in ["", " ", "a b", "a\n", "\u{e9}", &"x".repeat(65)] {
            assert_eq!(RequestId::parse(text), None, "{text:?}");
        }
        for text in ["a", "cart-7/retry", &"x".repeat(64)] {
            assert_eq!(RequestId::parse(text).unwrap().as_str(), text);
        }
        let drawn = RequestId::from_random(10);
        assert_eq!(RequestId::parse(drawn.as_str()), Some(drawn));
    }

    /// Reads the current id when it is dropped.
    struct ReadOnDrop<'a>(&'a RefCell<Option<RequestId>>);

    impl Drop for ReadOnDrop<'_> {
        fn drop(&mut self) {
            *self.0.borrow_mut() = RequestId::current();
        }
    }

    #[test]
    fn a_future_has_its_id_while_it_is_polled_and_dropped() {
        let [outer, inner] = [7, 8].map(RequestId::from_random);
        let dropped = RefCell::new(None);
        let work = outer.clone().scope(async {
            let _read = ReadOnDrop(&dropped);
            let within = inner.clone().scope(async { RequestId::current() });
            assert_eq!(within.await.as_ref(), Some(&inner));
            assert_eq!(RequestId::current().as_ref(), Some(&outer));
            std::future::pending::<()>().await;
        });
        assert_eq!(work.now_or_never(), None);
        assert_eq!(*dropped.borrow(), Some(outer));
        assert_eq!(RequestId::current(), None);
    }

    #[test]
    fn a_task_can_inherit_the_request_id() {
        let id = RequestId::from_random(7);
        let (carried, forgotten) = id
            .clone()
            .scope(async {
                let carried = RequestId::inherit(async { RequestId::current() });
                (carried, async { RequestId::current() })
            })
            .now_or_never()
            .unwrap();
        assert_eq!(carried.now_or_never(), Some(Some(id)));
        assert_eq!(forgotten.now_or_never(), Some(None));
    }
}
