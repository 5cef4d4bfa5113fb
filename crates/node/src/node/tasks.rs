//! The background tasks of a node; `mod.rs` lists them with their files.

use std::sync::Arc;

use dynamokv_gossip::Event;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::anti_entropy::{self, hash_trees};
use crate::membership::change_executor::ChangeExecutor;
use crate::membership::{gossip_events, keyspace_creation, keyspace_drops};
use crate::rebalance::cleanup;
use crate::rebalance::stream_in::StreamInStatus;
use crate::recovery::restart_ticket::Ticket;
use crate::recovery::{incomplete_keys, quarantine};
use crate::saved_state::SavedMembership;
use crate::service::Service;
use crate::transport::Transport;
use crate::{
    Error, clock, cluster_settings, expiry, health, hint_delivery, quotas, registers, tombstone_gc,
};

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
    service: &Arc<Service<T>>,
    (saved, ticket): (SavedMembership, Option<Ticket>),
    streaming: watch::Sender<Option<StreamInStatus>>,
    events: Receiver<Event>,
    stop_reason: &StopReason,
) {
    macro_rules! task {
        (|$node:ident| $work:expr) => {{
            let $node = Arc::clone(service);
            async move { $work.await }
        }};
    }
    let core = &service.core;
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

    let events =
        task!(|n| gossip_events::run(&n.core, &n.health.quarantine, &n.health.bootstrap, events));
    spawn("gossip events", events.map(Some).boxed());
    let quarantine = task!(|n| quarantine::run(&n.health.quarantine, ticket));
    spawn("quarantine", quarantine.map(Some).boxed());
    let clock = task!(|n| clock::run(&n.core.clock, n.core.config.gossip_interval()));
    spawn("wall clock", endless(clock));
    let gossip = dynamokv_gossip::run(core.cluster.gossip().clone(), Arc::clone(&core.transport));
    spawn("gossip", endless(gossip));
    let trees = task!(|n| hash_trees::maintain(&n.core, &n.anti_entropy.trees));
    spawn("hash trees", endless(trees));
    spawn("pause detector", endless(task!(|n| n.core.pauses.run())));
    let probe = task!(|n| n.health.probe.run(&n.core.store));
    spawn("store probe", endless(probe));
    spawn("health checks", endless(task!(|n| health::run(&n.health))));
    let settings = task!(|n| cluster_settings::run(&n.core, &n.core.features, &n.tokens));
    spawn("cluster settings", settings.map(Some).boxed());
    let quotas = task!(|n| quotas::run(&n.core, &n.core.features.quotas));
    spawn("quotas", endless(quotas));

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
    let changes = ChangeExecutor::new(
        Arc::clone(&core.base),
        Arc::clone(&service.health.bootstrap),
        Arc::clone(&core.features),
        Arc::clone(&core.registers),
        saved,
        streaming,
    );
    spawn_member("membership changes", changes.run().map(Some).boxed());
    let delivery = task!(|n| hint_delivery::run(&n.core, &n.hints, n.core.config.handoff()));
    spawn_member("hint delivery", endless(delivery));
    let cleanup = task!(|n| cleanup::run(&n.core, &n.hints, &n.core.registers));
    spawn_member("cleanup", endless(cleanup));
    let exchanges = anti_entropy::run(Arc::clone(&service.anti_entropy));
    spawn_member("anti-entropy", endless(exchanges));
    let incomplete = task!(|n| incomplete_keys::run(&n.core, &n.core.replica));
    spawn_member("incomplete keys", endless(incomplete));
    let drops = task!(|n| keyspace_drops::run(&n.core, &n.core.features, &n.core.registers));
    spawn_member("keyspace drops", endless(drops));
    let expiry = task!(|n| expiry::deletion::run(&n.core, &n.core.features.keyspaces, &n.expired));
    spawn_member("expiry", endless(expiry));
    let tombstones = task!(|n| tombstone_gc::run(&n.tombstone_gc));
    spawn_member("tombstone collection", endless(tombstones));
    let creation = task!(|n| keyspace_creation::run(&n.core, &n.core.features, &n.core.registers));
    spawn_member("keyspace creation", endless(creation));
    let registers = task!(|n| registers::run(&n.core.registers));
    spawn_member("registers", endless(registers));
}

/// A task that has no reason to stop the node.
fn endless(work: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, Option<Error>> {
    work.map(|()| None).boxed()
}
