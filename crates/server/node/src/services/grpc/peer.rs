//! Answers the requests of other nodes: replica reads and writes, forwarded writes, Paxos messages,
//! repair and gossip.
//!
//! A request carries a *fence*, which tells what its sender knows of the ring, and is refused if
//! that is too old for this node's *view* of the cluster. An *envelope* names the sender and the
//! addressee of a message. `planted::is` switches on a deliberate bug, and only in tests.
//!
//! In *quarantine*, after its start, a node serves no requests until other members have checked
//! that its disk is not outdated. A *prefetch* loads records into the cache. An *incarnation* is
//! one life of a keyspace, until it is cleared.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Reason};
use dynamokv_coordinator::{
    Error, Fence, Forwarded, Membership, PutReply, ReplicaAnswer, ReplicaError, ReplicaRead,
    ReplicaWrite, View, WriteOptions,
};
use dynamokv_gossip::Message;
use dynamokv_handoff::repair;
use dynamokv_handoff::repair::node::source;
use dynamokv_ring::NodeId;
use dynamokv_rpc::{Envelope, PeerRequest, PeerResponse, PeerService, WrongNode};
use dynamokv_storage::{ObjectKey, RecordKind, planted};
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt, TryFutureExt};
use tokio::time::timeout;

use super::Services;
use crate::base::{keyspaces, relayed};
use crate::local::prefetch::{BATCH_WAIT_MAX, Prefetch};
use crate::recovery::restart_ticket;
use crate::registers;
use crate::repair::{expiry, tombstone_gc};
use crate::requests::{items, keys, other_data};

/// Adds reason and limit to the error of a forwarded write, so that the client gets them through
/// any node. A refusal stays as it is, since the node that has forwarded must handle it.
fn reported(node: NodeId, error: Error) -> Error {
    if matches!(error, Error::Refused(_)) {
        return error;
    }
    relayed::reported(node, error)
}

fn key_of(write: &ReplicaWrite) -> &ObjectKey {
    &write.key
}

impl PeerService for Services {
    async fn internal_put(&self, write: ReplicaWrite) -> Result<(), ReplicaError> {
        self.core.prefetch([&write.key]).await;
        // Waits while the disk takes no writes.
        self.core.admit_copy().await?;
        self.admit_once_started().await?;
        self.check_ordinary(&write.key)?;

        let fence = write.fence;
        self.core.replica.write(write).await?;
        // A transfer may have passed the key since the first check of the fence, and so lack this
        // write.
        self.core.cluster.check_still_admitted(&fence)
    }

    async fn internal_put_all(&self, writes: Vec<ReplicaWrite>) -> Vec<Result<(), ReplicaError>> {
        self.core.prefetch(writes.iter().map(key_of)).await;
        let admitted = self.core.admit_copy().await;
        if let Err(error) = admitted.and(self.admit_once_started().await) {
            return vec![Err(error); writes.len()];
        }
        // If a write may be refused, the batch is handled one by one, so that this write fails
        // alone.
        let memory = self.health.memory.get();
        if memory.is_some_and(|memory| memory.refuses_new_keys())
            || writes
                .iter()
                .any(|write| self.check_ordinary(&write.key).is_err())
        {
            return join_all(writes.into_iter().map(|write| self.internal_put(write))).await;
        }

        let fences: Vec<Fence> = writes.iter().map(|write| write.fence).collect();
        // As for a single write, the fences are checked again, but only if this node has meanwhile
        // begun to require a newer one.
        let before = self.core.cluster.view().required;
        let mut results = self.core.replica.write_all(writes).await;
        if self.core.cluster.view().required != before {
            for (result, fence) in results
                .iter_mut()
                .zip(&fences)
                .filter(|(result, _)| result.is_ok())
            {
                *result = self.core.cluster.check_still_admitted(fence);
            }
        }
        results
    }

    async fn internal_get(&self, read: ReplicaRead) -> Result<ReplicaAnswer, ReplicaError> {
        self.core.prefetch([&read.key]).await;
        self.admit_once_started().await?;
        self.read(&read)
    }

    fn internal_get_now(&self, read: &ReplicaRead) -> Option<Result<ReplicaAnswer, ReplicaError>> {
        let misses = self.needs_record(read) && self.core.prefetcher.misses(&read.key);
        let waits = misses || self.core.cluster.is_quarantined();
        (!waits).then(|| self.read(read))
    }

    fn prefetch(&self, reads: &mut dyn Iterator<Item = &ReplicaRead>) -> Option<Prefetch> {
        let keys = reads
            .filter(|read| self.needs_record(read))
            .map(|read| &read.key);
        let prefetch = self.core.begin_prefetch(RecordKind::Object, keys)?;
        Some(timeout(BATCH_WAIT_MAX, prefetch).map(drop).boxed())
    }

    async fn ask_acceptor(&self, fence: Fence, request: Bytes) -> Result<Bytes, ReplicaError> {
        self.admit_once_started().await?;
        registers::answer::encoded(&self.core.registers, fence, request).await
    }

    async fn forward_write(
        &self,
        mut forwarded: Forwarded,
        write_options: WriteOptions,
    ) -> Result<PutReply, Error> {
        self.gate.await_start().await?;
        self.core.prefetch_for(&mut forwarded.put).await?;
        self.core.admit_write(&mut forwarded.put.options).await?;
        self.check_ordinary(&forwarded.put.key)
            .map_err(|error| Error::Reported {
                node: self.core.me,
                kind: ErrorKind::NotApplied,
                message: format!("not applied: {error}; retry later"),
                reason: Reason::Refused.name().into(),
                limit: None,
            })?;
        let settings = self.core.keyspaces.get(forwarded.put.key.keyspace());
        keyspaces::check_ttl(&settings, &forwarded.put)?;
        expiry::check_clock(&self.core.clock, &mut forwarded.put)?;
        // A writer that has seen no value may not know that the key is a counter, set or map.
        if other_data::is_blind_put(&forwarded.put, write_options)
            && !planted::is("forwarded-put-unchecked")
        {
            let checked =
                other_data::check_write(&self.core, &settings, &forwarded.put, write_options);
            Box::pin(checked).await?;
        }

        let written = self
            .core
            .coordinator
            .write_forwarded(forwarded, write_options)
            .await;
        // A missed deadline passes unchanged. Other errors get the details that a client needs.
        written.map_err(|error| match error {
            Error::DeadlinePassed { .. } => error,
            error => reported(self.core.me, error),
        })
    }

    fn answer(
        &self,
        fence: Fence,
        request: PeerRequest,
    ) -> BoxFuture<'_, Result<PeerResponse, ReplicaError>> {
        let blocking = &self.core.blocking;
        match request {
            PeerRequest::Repair(repair::Request::Ask(peer_request)) => Box::pin(async move {
                let answer = self.answer_peer_request(fence, peer_request).await?;
                Ok(PeerResponse::Repair(repair::Response::Answer(answer)))
            }),
            PeerRequest::Repair(request) => Box::pin(blocking.run(async move {
                Ok(PeerResponse::Repair(
                    self.answer_repair(fence, request).await?,
                ))
            })),
            PeerRequest::CollectTombstones(request) => Box::pin(blocking.run(async move {
                self.admit(&fence)?;
                let agreed = tombstone_gc::answer(&self.tombstone_gc, fence, request).await?;
                Ok(PeerResponse::Agreed(agreed))
            })),
            PeerRequest::FetchKeys(scan) => Box::pin(blocking.run(async move {
                let view = self.admit(&fence)?;
                Ok(PeerResponse::Keys(keys::owner::scan(
                    &self.core, &view, &scan,
                )?))
            })),
            PeerRequest::RestartTicket {
                node,
                ticket,
                redeem,
            } => Box::pin(
                self.restart_ticket(node, ticket, redeem)
                    .map_ok(PeerResponse::Done),
            ),
        }
    }

    fn check_envelope(&self, envelope: Option<&Envelope>) -> Result<(), WrongNode> {
        let is_meant = envelope.is_some_and(|it| it.to.is_none_or(|to| to == self.core.me));
        let is_meant = is_meant || planted::is("addressee-ignored");
        if is_meant {
            return Ok(());
        }
        let generation = self
            .core
            .cluster
            .gossip()
            .with(|gossip| gossip.local().generation);
        Err(WrongNode {
            node: self.core.me,
            generation,
        })
    }

    fn is_outdated(&self, sender: &Envelope) -> bool {
        // Each batch of copies asks, so the live senders are spared the lock of gossip.
        if self.core.cluster.view().live.contains(&sender.from) {
            return false;
        }

        let gossip = self.core.cluster.gossip();
        gossip.with(|gossip| gossip.is_outdated(sender.from, sender.generation))
    }

    fn overhear_gossip(&self, message: &Message) {
        let gossip = self.core.cluster.gossip();
        gossip.with(|gossip| gossip.overhear(message));

        let header = message.header();
        // A node of another cluster with the same name shows that this one may have been created by
        // mistake.
        let is_namesake = header.cluster_name == self.core.config.cluster;
        if let Some(cluster) = header.cluster_id.filter(|_| is_namesake) {
            self.health.bootstrap.overhear(&header.address, cluster);
        }
    }

    async fn push_gossip(
        &self,
        message: Message,
    ) -> Result<Option<Message>, dynamokv_gossip::Error> {
        self.core.cluster.gossip().receive(message)
    }
}

impl Services {
    /// Answers as repair does, but with this node's own rules for transfers and items. Blocks on
    /// the disk.
    async fn answer_repair(
        &self,
        fence: Fence,
        request: repair::Request,
    ) -> Result<repair::Response, ReplicaError> {
        let view = self.admit(&fence)?;
        match request {
            repair::Request::FetchRange(request) => {
                let partitions = source::partitions(&self.repair, &view, &request)?;
                // Before it sends data for the next ring, this node must refuse writes that would
                // miss that ring.
                self.core.cluster.seal_as_source(&fence)?;
                let page = source::page(&self.repair, &view, &request, &partitions);
                page.await.map(repair::Response::Page)
            }
            repair::Request::FetchItems(scan) => {
                self.check_ordinary(&scan.key)?;
                items::scan(&self.core, &view, fence, &scan).map(repair::Response::Items)
            }
            request => self.repair.answer_admitted(&view, fence, request).await,
        }
    }

    /// Stores or redeems the number by which another node proves a clean stop. See
    /// `recovery::restart_ticket`.
    async fn restart_ticket(
        &self,
        node: NodeId,
        ticket: u64,
        redeem: bool,
    ) -> Result<bool, ReplicaError> {
        let done = restart_ticket::answer(&self.core, &self.tickets, node, ticket, redeem).await;
        let done = done.map_err(|error| ReplicaError::Failed(error.to_string()))?;
        // While this node has partitions to refill, a missing ticket proves nothing.
        if redeem && !done && !self.core.cluster.view().forgotten.is_empty() {
            let why = "this node's disk has lost data, perhaps the ticket too";
            return Err(ReplicaError::Failed(why.to_owned()));
        }
        Ok(done)
    }

    /// Returns whether a read needs more than the hash that the cache has.
    fn needs_record(&self, read: &ReplicaRead) -> bool {
        let is_cached = |known| self.core.store.has_cached_hash(&read.key, known);
        !read.known.is_some_and(is_cached)
    }

    /// Waits while this node starts. Refuses the request if the quarantine takes longer.
    async fn admit_once_started(&self) -> Result<(), ReplicaError> {
        if self.gate.await_start().await.is_ok() {
            Ok(())
        } else {
            Err(ReplicaError::Failed(QUARANTINED.to_owned()))
        }
    }

    fn read(&self, read: &ReplicaRead) -> Result<ReplicaAnswer, ReplicaError> {
        if !read.as_fallback || !self.may_be_fallback(&read.key) {
            self.check_ordinary(&read.key)?;
        }
        // A node that has missed membership changes may have an incomplete copy.
        self.core.cluster.check_not_behind(&read.fence)?;
        self.core.replica.read(read)
    }

    /// Returns whether this node answers a read as a fallback.
    ///
    /// For a *late key*, which was set aside in an earlier incarnation, only owners do, since the
    /// repair of damage asks them in this way. Other nodes would help an outdated coordinator to a
    /// quorum.
    fn may_be_fallback(&self, key: &ObjectKey) -> bool {
        let core = &self.core;
        if !core.keyspaces.is_superseded(key.keyspace()) {
            return true;
        }
        !core.keyspaces.has_ended(key.keyspace())
            && core.cluster.view().stores(core.me, key.token())
    }

    /// Refuses a coordinator that does not know yet that the keyspace is linearizable, or has another
    /// incarnation.
    pub(super) fn check_ordinary(&self, key: &ObjectKey) -> Result<(), ReplicaError> {
        let reason = match self.core.keyspaces.find(key.keyspace()) {
            (age, _) if age.is_lt() => keyspaces::OTHER_INCARNATION,
            (_, settings) if settings.linearizable => "the keyspace is linearizable",
            _ => return Ok(()),
        };
        Err(ReplicaError::Failed(reason.to_owned()))
    }

    /// Checks the quarantine and the sender's fence, and returns the view in which to serve the
    /// request.
    pub(super) fn admit(&self, fence: &Fence) -> Result<Arc<View>, ReplicaError> {
        if self.core.cluster.is_quarantined() {
            return Err(ReplicaError::Failed(QUARANTINED.to_owned()));
        }
        // The check comes before the view is taken, which is then at least as new.
        let is_recent = self.core.cluster.check_not_behind(fence);
        let view = self.core.cluster.view();
        view.fence.admit(fence, view.required)?;
        is_recent?;
        Ok(view)
    }
}

/// Why a node that has just started refuses requests.
const QUARANTINED: &str = "this node has started, and the other members have not accepted that yet";
