//! The [`Coordinator`]: runs the reads and writes of clients on the replicas of their keys.
//!
//! An *object* is a key with its siblings, the values that were written concurrently. Each value is
//! named by a *dot*, the unique id of its write. Quorums, hints and read repair do not depend on
//! the kind of value, and are left to [`replication::Coordinator`].
//!
//! An *owner* is a replica of a key. A *view* is this node's snapshot of the rings and the live
//! members. The *join* of the states of a key is their merge.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dynamokv_quorum::{Silences, Wait};
use dynamokv_replication::batch::{self, BoxStream};
use dynamokv_ring::{NodeId, Token, TokenRange};
use dynamokv_storage::{Delta, ObjectKey};
use futures_util::{Stream, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::object::{Object, ObjectTransport};
use crate::object_store::Objects;
use crate::zone_quorums::ZoneQuorums;
use crate::{
    Config, Degrade, Drain, DrainGuard, Error, GetReply, GetRequest, HintSink, Membership, Options,
    Pace, PauseDetector, Replica, ReplicaError, ReplicaTransport, Scan, Scanned, View, replication,
};

/// The wall clock, in milliseconds since the Unix epoch.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// A [`replication::Coordinator`] of versioned objects. It adds what their writes need: an owner
/// issues the dot, and a write that is retried with its idempotency key has one effect.
///
/// Cheap to clone.
pub struct Coordinator<M, T, H> {
    pub(crate) shared: Arc<Shared<M, T, H>>,
}

pub(crate) struct Shared<M, T, H> {
    /// Does all that is the same for any kind of value: quorums, hedges, hints and repairs.
    pub(crate) general: replication::Coordinator<Objects<H>, M, ObjectTransport<T>>,
    pub(crate) membership: Arc<M>,
    pub(crate) replica: Arc<Replica<M, H>>,
    /// The timestamp of the last write: the wall clock, with a counter that keeps it rising.
    pub(crate) last_time: AtomicU64,
    /// Number of idempotency keys that this node has given to forwarded writes.
    pub(crate) keys_issued: AtomicU64,
    /// Limits the forwarded writes that wait for several nodes at once.
    pub(crate) hedges: Semaphore,
    pub(crate) slow_after: Duration,
    pub(crate) ttl_clock: OnceLock<WallClock>,
    pub(crate) zone_quorums: OnceLock<Arc<dyn ZoneQuorums>>,
    pub(crate) wall_clock: WallClock,
    pub(crate) idempotency_window: Duration,
    pub(crate) pauses: Option<Arc<PauseDetector>>,
    pub(crate) pace: Arc<Pace>,
}

impl<M, T, H> Clone for Coordinator<M, T, H> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<M: Membership, T: ReplicaTransport, H: HintSink> Coordinator<M, T, H> {
    /// Creates a coordinator on the node of `replica`.
    pub fn new(
        config: Config,
        membership: Arc<M>,
        transport: Arc<T>,
        replica: Arc<Replica<M, H>>,
        wall_clock: WallClock,
    ) -> Self {
        Self::with_pause_detector(config, membership, transport, replica, wall_clock, None)
    }

    /// As [`new`](Self::new), but never begins a write that arrived before a pause of the process.
    pub fn with_pause_detector(
        config: Config,
        membership: Arc<M>,
        transport: Arc<T>,
        replica: Arc<Replica<M, H>>,
        wall_clock: WallClock,
        pauses: Option<Arc<PauseDetector>>,
    ) -> Self {
        replica.objects().idempotency.reset(&config);
        let general = replication::Coordinator::new(
            (&config).into(),
            Arc::clone(&membership),
            ObjectTransport(transport),
            Arc::clone(&replica.general),
        );

        Self {
            shared: Arc::new(Shared {
                pace: Arc::new(Pace::new(
                    replica.general.delays(),
                    Arc::downgrade(&membership),
                )),
                general,
                membership,
                replica,
                ttl_clock: OnceLock::new(),
                zone_quorums: OnceLock::new(),
                last_time: AtomicU64::new(0),
                keys_issued: AtomicU64::new(0),
                hedges: Semaphore::new(config.in_flight_max.get().div_ceil(16)),
                slow_after: config.slow_after,
                wall_clock,
                idempotency_window: config.idempotency_window,
                pauses,
            }),
        }
    }

    /// The replica of this node.
    pub fn replica(&self) -> &Arc<Replica<M, H>> {
        &self.shared.replica
    }

    /// The membership by which it routes.
    pub fn membership(&self) -> &Arc<M> {
        &self.shared.membership
    }

    /// The way to the other nodes.
    pub fn transport(&self) -> &Arc<T> {
        &self.shared.general.transport().0
    }

    /// The pace of this node's background work.
    pub fn pace(&self) -> &Arc<Pace> {
        &self.shared.pace
    }

    /// Returns W for requests that do not name one, in the current ring.
    pub fn write_quorum(&self, view: &View) -> usize {
        let copies = view.current.replication_factor();
        let options = replication::Options::default();
        let of_config = || self.shared.general.write_quorum(view, &options);

        let of_ring = self.shared.membership.write_quorum(copies);
        of_ring.map_or_else(of_config, NonZeroUsize::get)
    }

    /// Sets the clock from which a ttl is counted, in place of the wall clock. One that is ahead by
    /// the uncertainty of the time lets no value expire early. Only the first call has an effect.
    pub fn set_ttl_clock(&self, clock: WallClock) {
        let _ = self.shared.ttl_clock.set(clock);
    }

    /// Reads a key. Answers with the join of R replicas, and repairs stale replicas in the
    /// background.
    ///
    /// # Errors
    /// [`Error::Unreadable`] has the answers of the nodes.
    pub async fn get(&self, request: GetRequest) -> Result<GetReply, Error> {
        self.read(request, Degrade::Never).await
    }

    /// As [`get`](Self::get), but a sloppy read may be [degraded](GetReply::is_degraded).
    ///
    /// # Errors
    /// As those of [`get`](Self::get).
    pub async fn read(&self, request: GetRequest, degrade: Degrade) -> Result<GetReply, Error> {
        batch::only(self.read_all([request].into_iter(), degrade)).await
    }

    /// Carries out several [`get`](Self::get)s as one batch, in which each node gets one list of
    /// requests. Returns the results as they come, each with the index of its request.
    ///
    /// The call reads the store of this node, for each request before it takes the next one.
    pub fn get_all(
        &self,
        requests: impl Iterator<Item = GetRequest>,
    ) -> BoxStream<'_, (usize, Result<GetReply, Error>)> {
        self.read_all(requests, Degrade::Never)
    }

    /// As [`get_all`](Self::get_all), for several [`read`](Self::read)s.
    pub fn read_all(
        &self,
        requests: impl Iterator<Item = GetRequest>,
        degrade: Degrade,
    ) -> BoxStream<'_, (usize, Result<GetReply, Error>)> {
        let reads = requests.map(|request| {
            let keyspace = request.key.keyspace().as_str();
            let options = self.read_options(Some(keyspace), &request.options);
            (request.key, options.degrade(degrade))
        });

        let replies = self.shared.general.get_all(reads).map(|(index, reply)| {
            let reply = reply.map(|reply| GetReply {
                state: reply.value.map(Object::into_state).unwrap_or_default(),
                answers: reply.answers,
                coordinator: reply.coordinator,
            });
            (index, reply.map_err(Error::from))
        });
        replies.boxed()
    }

    /// Joins stored states into the replicas of their keys, as one batch. No dot is issued, so each
    /// dot in a state must still have the value of its original write. Returns the results as they
    /// come, each with the index of its state.
    pub fn join_all(
        &self,
        states: impl ExactSizeIterator<Item = (ObjectKey, Delta, Options)>,
    ) -> impl Stream<Item = (usize, Result<(), Error>)> + Send + Unpin {
        let writes = states.map(|(key, state, options)| {
            let options = self.write_options(&key, &options);
            (key, Object::Delta(state), options)
        });
        let joined = self.shared.general.put_all(writes);
        joined.map(|(index, reply)| (index, reply.map(drop).map_err(Error::from)))
    }

    /// See [`replication::Coordinator::scan`].
    ///
    /// # Errors
    /// As for a `get` in the first partition.
    pub async fn scan<S: Scan>(
        &self,
        tokens: TokenRange,
        options: &Options,
        scan: &S,
    ) -> Result<Scanned<S::Answer>, Error> {
        let options = self.read_options(scan.keyspace(), options);
        Ok(self.shared.general.scan(tokens, &options, scan).await?)
    }

    /// See [`replication::Coordinator::range`].
    ///
    /// # Errors
    /// As for a `get`.
    pub async fn range<S: Scan>(
        &self,
        token: Token,
        options: &Options,
        degrade: Degrade,
        scan: &S,
    ) -> Result<replication::Reply<BTreeMap<NodeId, S::Answer>>, Error> {
        let options = self.read_options(scan.keyspace(), options).degrade(degrade);
        Ok(self.shared.general.range(token, &options, scan).await?)
    }

    /// See [`replication::Coordinator::drain`].
    pub fn drain(&self) -> Arc<Drain> {
        self.shared.general.drain()
    }

    /// See [`replication::Coordinator::begin`].
    pub fn begin(&self) -> (DrainGuard, Arc<View>) {
        self.shared.general.begin()
    }

    /// See [`replication::Coordinator::report`].
    pub fn report<R>(&self, node: NodeId, result: &Result<R, ReplicaError>) {
        self.shared.general.report(node, result);
    }

    /// See [`replication::Coordinator::report_timed`].
    pub fn report_timed<R>(
        &self,
        node: NodeId,
        result: &Result<R, ReplicaError>,
        asked: Instant,
        deadline: Instant,
    ) {
        let general = &self.shared.general;
        general.report_timed(node, result, asked, deadline);
    }

    /// See [`replication::Coordinator::report_as`].
    #[doc(hidden)]
    pub fn report_as<R>(
        &self,
        wait: Wait,
        node: NodeId,
        result: &Result<R, ReplicaError>,
        asked: Instant,
        deadline: Instant,
    ) {
        let general = &self.shared.general;
        general.report_as(wait, node, result, asked, deadline);
    }

    /// See [`replication::Coordinator::silences`].
    #[doc(hidden)]
    pub fn silences(&self) -> &Silences {
        self.shared.general.silences()
    }

    /// See [`replication::Coordinator::order_by_health`].
    #[doc(hidden)]
    pub fn order_by_health(&self, view: &View, owners: &mut [NodeId], is_local: bool) {
        self.shared.general.order_by_health(view, owners, is_local);
    }

    /// See [`replication::Coordinator::first_check`].
    #[doc(hidden)]
    pub fn first_check(&self, now: Instant) -> Instant {
        self.shared.general.first_check(now)
    }

    /// See [`replication::Coordinator::until_quiet`].
    #[doc(hidden)]
    pub fn until_quiet(
        &self,
        node: NodeId,
        wait: Wait,
        asked: Instant,
    ) -> impl Future<Output = ()> + Send {
        self.shared.general.until_quiet(node, wait, asked)
    }

    /// See [`replication::Coordinator::reserve`].
    ///
    /// # Errors
    /// [`Error::NotMember`], [`Error::Timeout`] or [`Error::Overloaded`].
    pub fn reserve(
        &self,
        timeout: Option<Duration>,
    ) -> Result<(Instant, OwnedSemaphorePermit), Error> {
        Ok(self.shared.general.reserve(timeout)?)
    }

    /// Checks R, as a read does before it begins.
    ///
    /// # Errors
    /// [`Error::Quorum`] if the ring keeps fewer copies than R, or none is asked for.
    pub fn check_read_quorum(&self, view: &View, options: &Options) -> Result<(), Error> {
        Ok(self
            .shared
            .general
            .check_read_quorum(view, &options.into())?)
    }

    /// Checks W, as a write does before it begins.
    ///
    /// # Errors
    /// As [`check_read_quorum`](Self::check_read_quorum), for W.
    pub fn check_write_quorum(&self, view: &View, options: &Options) -> Result<(), Error> {
        Ok(self
            .shared
            .general
            .check_write_quorum(view, &options.into())?)
    }
}
