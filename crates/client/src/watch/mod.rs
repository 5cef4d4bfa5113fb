//! The methods of `Client` that watch a key or a range of items. A watch is a long poll: a read
//! with a watch token, which the node answers once the result differs from what the token names.
//!
//! `stream` repeats such requests as a stream of states, `request` sends one of them, and `lanes`
//! has the gRPC streams on which they wait.

mod lanes;
mod request;
mod stream;

use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{self as api, Get, Method, Operation, Range, Request, Watched};

pub(crate) use self::lanes::WatchLanes;
pub use self::stream::Watch;
use crate::resolver::resolve_siblings;
use crate::{Client, ItemPage, ItemRange, Result, Transport, Versions};

/// Longest wait of one request.
pub(crate) const WAIT: Duration = api::Watch::WAIT_DEFAULT;

impl<T: Transport> Client<T> {
    /// Follows a key, or an item in a handle from [`items_of`](Self::items_of). Each state is what
    /// [`get`](Self::get) returns, so it has no values after a delete or an expiry. The options of
    /// the handle hold for each read.
    ///
    /// ```no_run
    /// # async fn follow(client: dynamokv_client::Client) -> dynamokv_client::Result<()> {
    /// let mut theme = client.watch("theme");
    /// while let Some(state) = theme.next().await {
    ///     println!("{:?}", state?.values);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self, key: impl Into<Bytes>) -> Watch<Versions> {
        let key = key.into();
        Watch::new(
            self,
            Ok(self.get_request(key.clone())),
            move |client, first| {
                let key = key.clone();
                async move {
                    let mut read = client.read_remaining(key, Versions::new(first, 1)).await?;
                    read.values = resolve_siblings(client.resolver.as_ref(), read.values);
                    Ok(read)
                }
            },
        )
    }

    /// Follows the page that [`range_page`](Self::range_page) returns. Items beyond it are not
    /// watched. While replicas differ, a page may be older than the one before it.
    pub fn watch_range(&self, range: &ItemRange, limit: u32) -> Watch<ItemPage> {
        let mut read = Range::default();
        read.from = range.from.clone();
        read.to = range.to.clone();
        read.reverse = range.reverse;
        read.limit = Some(limit);
        let request = self.read_request(self.partition_key.clone().unwrap_or_default(), read);

        let range = range.clone();
        Watch::new(self, Ok(request), move |client, page| {
            let range = range.clone();
            async move { client.item_page(&range, page).await }
        })
    }

    /// Waits until the result of a read differs from what the token names, or for the
    /// [turn](api::Watch::in_turn) to take its key. With `in_turn`, which locks use, a node tells
    /// its waiters one at a time that the key is free.
    pub(crate) async fn wait_for_change(
        &self,
        mut read: Request,
        token: Bytes,
        wait: Duration,
        in_turn: bool,
    ) -> Result<Watched> {
        let mut watch = api::Watch::new(read.operation, token);
        watch.wait = wait;
        watch.in_turn = in_turn;

        read.operation = watch.into();
        read.timeout = self
            .options
            .timeout
            .map(|timeout| timeout.min(Method::TIMEOUT_MAX));
        self.shared.call_watch(read).await
    }

    /// Returns the read of a key, or of an item in a handle for items.
    pub(crate) fn get_request(&self, key: Bytes) -> Request {
        let Some(partition_key) = self.partition_key.clone() else {
            return self.read_request(key, Get::default());
        };

        let mut request = self.read_request(partition_key, Get::default());
        request.sort = Some(key);
        request
    }

    fn read_request(&self, key: Bytes, read: impl Into<Operation>) -> Request {
        let mut request = Request::new(self.keyspace(), key, read);
        request.quorum = self.options.r;
        request.mode = self.options.mode;
        request
    }
}
