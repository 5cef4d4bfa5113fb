//! `Base`, the services that nearly every part of a node uses, and the quorums that follow from
//! them. Anything else is handed to the parts that need it.
//!
//! The *view* is this node's picture of the cluster: the current ring, the next one during a
//! membership change, and the live nodes. A *register* is a linearizable key. `planted::is` enables
//! a deliberate bug in tests, and is false otherwise.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Coordinator, Membership, ReplicaError, View};
use dynamokv_handoff::repair::Hints;
use dynamokv_ring::{NodeId, Placement};
use dynamokv_storage::{ObjectKey, ObjectStore, RecordKind, planted};
use futures_util::future::OptionFuture;

use crate::NodeConfig;
use crate::base::keyspaces::Keyspaces;
use crate::base::subscribers::Subscribers;
use crate::base::transport::DynTransport;
use crate::base::view::ViewPublisher;
use crate::local::blocking::Blocking;
use crate::local::clock::Clock;
use crate::local::prefetch::{Prefetch, Prefetcher};
use crate::local::problems::Problems;

/// The services that all parts of a node share, such as its store, clock and transport.
pub(crate) struct Base {
    pub(crate) me: NodeId,
    pub(crate) config: NodeConfig,
    pub(crate) store: Arc<ObjectStore>,
    /// Has the current view, and the handle of gossip.
    pub(crate) cluster: Arc<ViewPublisher>,
    pub(crate) keyspaces: Arc<Keyspaces>,
    pub(crate) clock: Clock,
    pub(crate) transport: Arc<DynTransport>,
    /// Also knows the operations in progress, for which a membership change waits.
    pub(crate) coordinator: Coordinator<ViewPublisher, DynTransport, Hints>,
    pub(crate) blocking: Blocking,
    pub(crate) prefetcher: Prefetcher,
    pub(crate) subscribers: Arc<Subscribers>,
    /// What does not work now.
    pub(crate) problems: Arc<Problems>,
    /// Lets only one background operation at a time go on beyond its timeout, on a slow link; see
    /// [`run_until_stalled`](Self::run_until_stalled).
    pub(crate) slow_operation: tokio::sync::Mutex<()>,
}

/// Lets a part with a field `base` stand wherever a [`Base`] is needed.
macro_rules! deref_to_base {
    ($part:ident) => {
        impl std::ops::Deref for $part {
            type Target = $crate::base::Base;

            fn deref(&self) -> &Self::Target {
                &self.base
            }
        }
    };
}
pub(crate) use deref_to_base;

impl Base {
    /// Returns whether the switch `format-11` is on, so that no member is of 0.1.1 any more.
    pub(crate) fn has_format_11(&self) -> bool {
        self.store.format() >= 11
    }

    /// Returns whether this node is an owner of a key, or is becoming one.
    pub(crate) fn stores(&self, key: &ObjectKey) -> bool {
        self.cluster.view().stores(self.me, key.token())
    }

    /// Begins to load the records of these keys into the cache; see [`Prefetcher::begin`].
    pub(crate) fn begin_prefetch<'a>(
        &self,
        kind: RecordKind,
        keys: impl IntoIterator<Item = &'a ObjectKey>,
    ) -> Option<Prefetch> {
        self.prefetcher.begin(kind, keys, |key| self.stores(key))
    }

    /// Waits until the objects of these keys are in the cache.
    pub(crate) async fn prefetch<'a>(&self, keys: impl IntoIterator<Item = &'a ObjectKey>) {
        OptionFuture::from(self.begin_prefetch(RecordKind::Object, keys)).await;
    }

    /// Waits until the record of a register is in the cache.
    pub(crate) async fn prefetch_register(&self, key: &ObjectKey) {
        OptionFuture::from(self.begin_prefetch(RecordKind::Register, [key])).await;
    }

    /// Waits while the disk takes no writes, before this node stores a copy or a vote.
    ///
    /// # Errors
    /// After the usual timeout, when the sender has given up.
    pub(crate) async fn admit_copy(&self) -> Result<(), ReplicaError> {
        let timeout = Duration::from_millis(self.config.timeout_ms);
        let is_admitted = self.blocking.admit_write(timeout).await;
        is_admitted.then_some(()).ok_or_else(stalled)
    }

    /// R for requests that do not name one, under this view.
    pub(crate) fn read_quorum(&self, view: &View) -> NonZeroUsize {
        let copies = view.read_ring().replication_factor();
        self.config.quorums().read_of(copies)
    }

    /// W for requests that do not name one, in the current ring.
    pub(crate) fn write_quorum(&self) -> NonZeroUsize {
        let copies = self.cluster.view().current.replication_factor();
        self.config.quorums().write_of(copies)
    }

    /// The number of members without which requests with the default quorums fail.
    pub(crate) fn members_needed(&self) -> usize {
        let view = self.cluster.view();
        let coming = view.next.as_ref().unwrap_or(&view.current);
        self.config
            .quorums()
            .members_needed(coming.replication_factor())
    }

    /// Returns the smallest W with which a write in `ring` may have been acknowledged. Any
    /// N - W + 1 of its owners together have all such writes. O(keyspaces + members).
    ///
    /// A keyspace with W = 1 counts as 2. It accepts that a write is missed while one node is down,
    /// and must not make all other keyspaces wait for every owner.
    pub(crate) fn smallest_write_quorum(&self, ring: &dyn Placement) -> NonZeroUsize {
        const TWO: NonZeroUsize = NonZeroUsize::MIN.saturating_add(1);

        // With fewer than N members, each key has only as many owners as there are members.
        let owners = ring.members().len().min(ring.replication_factor());
        // The node's default W, but at most a majority, since other nodes may have a smaller one.
        let of_nodes = self.config.quorums().acknowledged_of(owners);

        let table = self.keyspaces.table();
        let has_local_writes = has_several_zones(ring)
            && table.by_name.values().any(|it| it.has_local_writes)
            && !planted::is("local-quorum-overlooked");
        // A quorum within one zone may be smaller than any that the settings name, and so may that
        // of a keyspace which this node does not know yet.
        if has_local_writes || !table.is_known {
            return of_nodes.min(TWO);
        }

        table
            .created()
            .filter_map(|(_, settings)| NonZeroUsize::try_from(settings.write_copies()?).ok())
            .fold(of_nodes, |smallest, quorum| smallest.min(quorum.max(TWO)))
    }
}

/// The failure of a replica whose disk does not answer.
pub(crate) fn stalled() -> ReplicaError {
    ReplicaError::Failed("its disk has stalled".to_owned())
}

pub(crate) fn has_several_zones(ring: &dyn Placement) -> bool {
    let mut neighbours = ring.members().windows(2);
    neighbours.any(|pair| pair[0].zone != pair[1].zone)
}
