//! Watches: reads that wait until their result differs from what the caller has seen.
//!
//! A [`waiter`] takes one of the [`places`], and subscribes to its key at all owners
//! ([`subscriptions`], by a [`link`] to each). Then it [reads](read): at once, after each wake-up,
//! when a value expires, and at the end of its wait. It answers once the [`content`] differs, unless
//! the read is behind what the caller has [`seen`]; if that lasts, it says so. Waiters with the same
//! read share a [`feed`]. Those that wait for a lock first pass through its [`line`](mod@line).
//!
//! Invariant: only the token and the reads decide what a caller gets. Wake-ups only save time.
//!
//! A *place* is a permit of the limit on waiting watches. A *wake-up* is a replica's notice that
//! the key may have changed. The *token* is the watch token, which records what the caller has
//! seen.

mod content;
mod feed;
mod line;
mod link;
mod places;
mod read;
mod seen;
pub(crate) mod subscriptions;
mod waiter;

use std::fmt;
use std::sync::Arc;

use dynamokv_api::{Caller, Outcome, Request};
use dynamokv_serve::metrics::Page;
use futures_util::FutureExt;
use prometheus_client::metrics::counter::Counter;

use self::places::Places;
use self::read::Throttle;
use self::subscriptions::Subscriptions;
use self::waiter::Waiter;
use super::Gate;
use crate::base::Base;
use crate::local::metrics::catalogue as metric;

/// What the watches of a node share.
pub(crate) struct Watches {
    pub(crate) subscriptions: Subscriptions,
    places: Places,
    throttle: Throttle,
    /// The reads that watches have made. The four counters below count the watches by how they
    /// ended.
    reads: Counter,
    changed: Counter,
    unchanged: Counter,
    behind: Counter,
    failed: Counter,
}

impl Watches {
    pub(super) fn new(base: &Arc<Base>) -> Self {
        Self {
            subscriptions: Subscriptions::new(Arc::clone(base)),
            places: Places::default(),
            throttle: Throttle::new(&base.config),
            reads: Counter::default(),
            changed: Counter::default(),
            unchanged: Counter::default(),
            behind: Counter::default(),
            failed: Counter::default(),
        }
    }

    /// Writes all metrics to the page.
    pub(crate) fn write(&self, page: &mut Page<'_>) -> fmt::Result {
        let ended = [
            ("changed", &self.changed),
            ("unchanged", &self.unchanged),
            ("behind", &self.behind),
            ("failed", &self.failed),
        ];
        let ended = ended.map(|(outcome, count)| ([("outcome", outcome)], count.get()));

        page.gauge(&metric::WATCHES, self.places.taken())?;
        page.gauge(&metric::WATCHES_MAX, Places::max())?;
        page.counters(&metric::WATCHES_ENDED, ended)?;
        page.counter(&metric::WATCH_READS, self.reads.get())
    }
}

impl Gate {
    /// Serves a watch. Dropping the future frees its place.
    pub(super) fn watch<'a>(
        &'a self,
        caller: &'a dyn Caller,
        request: Request,
    ) -> impl Future<Output = Outcome> + Send + 'a {
        // Boxed, so that its memory is released before the wait.
        let admission = Box::pin(Waiter::admit(self, caller, request));
        let watched = async {
            let mut waiter = admission.await?;
            waiter.run().await
        };

        watched.map(|mut watched| {
            match &mut watched {
                Ok(watched) if watched.changed.is_some() => self.watches.changed.inc(),
                Ok(watched) if watched.behind => self.watches.behind.inc(),
                Ok(_) => self.watches.unchanged.inc(),
                Err(failure) => {
                    self.name_nodes(failure);
                    self.watches.failed.inc()
                }
            };
            watched.map(Into::into)
        })
    }
}
