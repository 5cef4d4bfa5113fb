//! Starts a node with a fixed list of members, and copies its keys to it after that list has
//! changed or its store is new. A *source* is a present or former member that may have such keys.
//! The module of [`Tracked`], the store that is filled, has the invariants.
//!
//! 1. Ask each source for a page, until that brings the name of no further source.
//! 2. Allow writes, and copy all pages of each source.
//! 3. Save that the store is complete.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use super::Coordinator;
use crate::{
    Config, FixedMembership, Hinted, Listing, NodeId, Page, ReplicaError, SetupError, Tracked,
    Transfer, Transport, outbox,
};

const RETRY_WAIT: Duration = Duration::from_millis(200);

impl<S: Listing, T: Transport<S::Key, S::Value>>
    Coordinator<Hinted<Tracked<S>>, FixedMembership, T>
{
    /// Starts a node with its values in `store`, and its hints for other nodes in `hints`. A task
    /// delivers them until the node is [stopped](Self::stop), or its last clone is dropped.
    ///
    /// Make the node reachable, and then call [`rebalance`](Self::rebalance): a new or emptied
    /// store answers no read until it has its keys. The transport must implement `transfer`.
    ///
    /// To change the members:
    ///
    /// 1. Restart all nodes with the new list, and start the new nodes. Restart leaving nodes too,
    ///    and list them on every node with `FixedMembership::with_leavers`. Nodes with different
    ///    lists refuse each other as belonging to "another cluster".
    /// 2. Wait while `rebalance` copies each member's keys from all current and former members.
    ///    Writes succeed once those members have answered. A read fails until R replicas of its key
    ///    have finished, so a key that has not arrived yet is never reported as missing.
    /// 3. Stop a leaving node once all members have finished and its `hints_waiting()` is 0. Delete
    ///    its store, and remove its name from the leavers.
    ///
    /// # Errors
    /// [`SetupError::Hints`], [`SetupError::ForeignMessages`], [`SetupError::Store`] or
    /// [`SetupError::UnreadableRing`].
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn open(
        config: Config,
        members: FixedMembership,
        transport: T,
        store: S,
        hints: impl outbox::Store<(S::Key, S::Value)> + 'static,
    ) -> Result<Self, SetupError> {
        let store = Tracked::open(store, &members).await?;
        Self::start(config, members, transport, store, hints)
    }

    /// Copies the keys that this node owns from all present and former members, if its store is new
    /// or the members have changed. Otherwise returns at once. Each of those nodes reads its whole
    /// store.
    ///
    /// # Errors
    /// [`SetupError::Source`] if a node has failed for [`Config::timeout_max`], or
    /// [`SetupError::Store`]. The call can be retried, also after a crash.
    pub async fn rebalance(&self) -> Result<(), SetupError> {
        self.rebalance_without(&[]).await
    }

    /// As [`rebalance`](Self::rebalance), without the nodes with these names. That misses no
    /// acknowledged write if they and the nodes that have lost their stores are fewer than W, and
    /// fewer than R.
    ///
    /// The exception is a write that was still in flight to its second replica while its first
    /// replica was being refilled.
    ///
    /// # Errors
    /// As those of [`rebalance`](Self::rebalance).
    pub async fn rebalance_without(&self, absent: &[&str]) -> Result<(), SetupError> {
        let store = self.store();
        let is_member = self.replica().view().has_member(self.id());
        let is_asked = |name: &&str| !absent.contains(name) && NodeId::from_name(name) != self.id();

        while is_member && !store.is_complete() {
            let sources = store.sources().await;
            let asked: Vec<&str> = sources
                .iter()
                .map(String::as_str)
                .filter(is_asked)
                .collect();

            try_join_all(asked.iter().map(|source| self.reach(source))).await?;
            // A page has named a further source, which must answer too before writes begin.
            if store.sources().await != sources {
                continue;
            }

            store.allow_writes();
            try_join_all(asked.iter().map(|source| self.copy_from(source))).await?;
            store.finish(&sources).await.map_err(SetupError::Store)?;
        }
        Ok(())
    }

    /// Waits until a source answers under this ring. Meanwhile the guard `_awaiting` makes the
    /// errors of the incomplete store name that source.
    async fn reach(&self, source: &str) -> Result<(), SetupError> {
        let _awaiting = self.store().awaiting(source);
        self.fetch_page(source, None).await.map(drop)
    }

    async fn copy_from(&self, source: &str) -> Result<(), SetupError> {
        let _awaiting = self.store().awaiting(source);
        let mut after = None;
        loop {
            let page = self.fetch_page(source, after).await?;
            if !page.entries.is_empty() {
                let merged = self.store().store().merge(page.entries).await;
                merged.map_err(SetupError::Store)?;
            }

            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Fetches a page, and saves the sources that it names.
    async fn fetch_page(
        &self,
        source: &str,
        after: Option<S::Key>,
    ) -> Result<Page<S::Key, S::Value>, SetupError> {
        let request = Transfer {
            fence: self.replica().view().fence,
            to: NodeId::from_name(source),
            owner: self.id(),
            after,
            sources: self.store().sources().await,
        };

        // The source may be about to start with the new members.
        let began = Instant::now();
        let page = loop {
            match self.send_transfer(request.clone()).await {
                Ok(page) => break page,
                Err(cause) if began.elapsed() >= self.shared.config.timeout_max => {
                    let name = source.to_owned();
                    return Err(SetupError::Source { name, cause });
                }
                Err(_) => sleep(RETRY_WAIT).await,
            }
        };

        let saved = self.store().add_sources(&page.sources).await;
        saved.map_err(SetupError::Store)?;
        Ok(page)
    }

    async fn send_transfer(
        &self,
        request: Transfer<S::Key>,
    ) -> Result<Page<S::Key, S::Value>, ReplicaError> {
        let limit = self.shared.config.timeout;
        let sent = timeout(limit, self.transport().transfer(request.to, request, limit)).await;
        sent.unwrap_or_else(|late| Err(ReplicaError::Lost(late.to_string())))
    }
}
