//! The background tasks of a node; `mod.rs` lists them with their files.

use std::sync::Arc;

use dynamokv_gossip::Event;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::anti_entropy::{self, hash_trees};
use crate::health::{self, clock_skew};
use crate::hints::delivery;
use crate::membership::change_executor::ChangeExecutor;
use crate::membership::{cluster_settings, gossip_events, keyspace_creation, keyspace_drops};
use crate::node::core::NodeCore;
use crate::node::saved_state::SavedMembership;
use crate::rebalance::cleanup;
use crate::rebalance::stream_in::StreamInStatus;
use crate::recovery::restart_ticket::Ticket;
use crate::recovery::{incomplete_keys, quarantine};
use crate::transport::Transport;
use crate::{Error, NodeConfig, expiry, quotas, registers, tombstone_gc};

/// Why the node stops. The first reason counts.
#[derive(Clone)]
pub(super) struct StopReason(watch::Sender<Option<Arc<Error>>>);

impl StopReason {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    pub(super) fn set(&self, reason: Error) {
        self.0.send_if_modified(|known| {
            let first = known.is_none();
            known.get_or_insert_with(|| Arc::new(reason));
            first
        });
    }

    /// Completes when there is a reason.
    pub(super) async fn wait(&self) -> Arc<Error> {
        let mut reason = self.0.subscribe();
        let reason = match reason.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone(),
            Err(_) => None,
        };
        reason.unwrap_or_else(|| Arc::new(Error::Stopped))
    }
}

/// Stops the node when it is dropped, which happens when its task ends or panics.
struct CriticalTask {
    name: &'static str,
    stop_reason: StopReason,
}

impl Drop for CriticalTask {
    fn drop(&mut self) {
        self.stop_reason.set(Error::PartEnded { part: self.name });
    }
}

/// Wraps each task, so that a simulator can suspend them all.
type Hold<'a> = &'a dyn Fn(BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;

/// Starts all tasks. `events` must be subscribed to before the first gossip message can arrive.
pub(super) fn spawn<T: Transport>(
    (tasks, hold): (&mut JoinSet<()>, Hold<'_>),
    core: &Arc<NodeCore<T>>,
    config: &NodeConfig,
    (saved, ticket): (SavedMembership, Option<Ticket>),
    streaming: watch::Sender<Option<StreamInStatus>>,
    events: Receiver<Event>,
    stop_reason: &StopReason,
) {
    let shared = || Arc::clone(core);
    let mut spawn = |name, work: BoxFuture<'static, Option<Error>>| {
        let guard = CriticalTask {
            name,
            stop_reason: stop_reason.clone(),
        };
        let task = async move {
            if let Some(reason) = work.await {
                guard.stop_reason.set(reason);
            }
        };
        tasks.spawn(hold(task.boxed()));
    };

    let events = gossip_events::run(shared(), events);
    spawn("gossip events", events.map(Some).boxed());
    let quarantine = quarantine::run(shared(), ticket);
    spawn("quarantine", quarantine.map(Some).boxed());
    let clock = clock_skew::run(shared(), config.gossip_interval());
    spawn("wall clock", endless(clock));
    let gossip = dynamokv_gossip::run(core.cluster.gossip().clone(), Arc::clone(&core.transport));
    spawn("gossip", endless(gossip));
    spawn("hash trees", endless(hash_trees::maintain(shared())));
    let of = shared();
    spawn(
        "pause detector",
        endless(async move { of.pauses.run().await }),
    );
    let of = shared();
    spawn(
        "store probe",
        endless(async move { of.probe.run(&of.store).await }),
    );
    spawn("health checks", endless(health::run(shared())));
    let settings = cluster_settings::run(shared());
    spawn("cluster settings", settings.map(Some).boxed());
    spawn("quotas", endless(quotas::run(shared())));

    // Tasks that change data as a member of the ring are suspended during quarantine.
    let mut spawn_member = |name, mut work: BoxFuture<'static, Option<Error>>| {
        let core = Arc::clone(core);
        let work = async move {
            loop {
                core.cluster.quarantine_ended().await;
                tokio::select! {
                    biased;
                    () = core.cluster.quarantine_began() => {}
                    ended = &mut work => return ended,
                }
            }
        };
        spawn(name, work.boxed());
    };
    let changes = ChangeExecutor::new(shared(), saved, config.transfer(), streaming);
    spawn_member("membership changes", changes.run().map(Some).boxed());
    let delivery = delivery::run(shared(), config.handoff());
    spawn_member("hint delivery", endless(delivery));
    spawn_member("cleanup", endless(cleanup::run(shared())));
    spawn_member("anti-entropy", endless(anti_entropy::run(shared())));
    let incomplete = incomplete_keys::run(shared());
    spawn_member("incomplete keys", endless(incomplete));
    spawn_member("keyspace drops", endless(keyspace_drops::run(shared())));
    spawn_member("expiry", endless(expiry::deletion::run(shared())));
    spawn_member("tombstone collection", endless(tombstone_gc::run(shared())));
    spawn_member(
        "keyspace creation",
        endless(keyspace_creation::run(shared())),
    );
    spawn_member("registers", endless(registers::run(shared())));
}

/// A task that has no reason to stop the node.
fn endless(work: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, Option<Error>> {
    work.map(|()| None).boxed()
}
