//! `Node` is the handle by which a program holds a running node. It stays valid when the
//! *supervisor*, a background task, restarts a removed node under a new id.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_ring::NodeId;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::embedded::LocalPort;
use super::parts::Parts;
use super::running::Running;
use super::{in_own_task, supervisor};
use crate::services::scrape::Scrape;
use crate::{Error, NodeBuilder, NodeConfig};

/// Starts a node on its network. Boxed, since every program that calls an `async fn` compiles its
/// body again, and this one is a whole node.
pub(super) type Launch =
    Arc<dyn Fn(NodeBuilder) -> BoxFuture<'static, Result<Running, Error>> + Send + Sync>;

/// A running node. Dropping it stops it without warning, as a crash would; see [`shutdown`](Self::shutdown).
///
/// ```no_run
/// use dynamokv::Node;
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let node = Node::embedded("shop").in_directory("data/n1").start().await?;
///     node.client().put("milk", "2 l").await?;
///     node.shutdown().await?;
///     Ok(())
/// }
/// ```
pub struct Node {
    pub(super) shared: Arc<Shared>,
    address: String,
    /// Whether the node can open its engine and its network again.
    pub(super) can_recover: bool,
    supervisor: JoinSet<()>,
}

/// What the handle shares with its [`supervisor`].
pub(super) struct Shared {
    pub(super) local: Arc<LocalPort>,
    /// Makes the builders of later starts.
    pub(super) template: NodeBuilder,
    pub(super) launch: Launch,
    /// `None` while the node starts again.
    pub(super) running: Mutex<Option<Running>>,
    pub(super) latest: watch::Sender<Latest>,
    /// Whether the keyspaces of the builder are open; `None` while they are being created.
    pub(super) keyspaces: Mutex<Option<Result<(), Arc<Error>>>>,
}

/// The latest start. It answers queries until the next one has succeeded.
pub(super) struct Latest {
    pub(super) parts: Arc<Parts>,
    scrape: Scrape,
    /// Why no further start follows its removal.
    pub(super) failure: Option<Arc<Error>>,
}

impl Latest {
    pub(super) fn of(running: &Running) -> Self {
        Self {
            parts: Arc::clone(&running.parts),
            scrape: running.scrape(),
            failure: None,
        }
    }
}

impl Shared {
    pub(super) fn parts(&self) -> Arc<Parts> {
        Arc::clone(&self.latest.borrow().parts)
    }
}

impl Node {
    pub(super) fn start(
        mut builder: NodeBuilder,
        launch: Launch,
        local: Arc<LocalPort>,
        can_recover: bool,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        builder.complete_embedded();
        let mut template = builder.again();

        Box::pin(in_own_task(async move {
            supervisor::check_keyspaces(&builder)?;
            let running = launch(builder).await?;
            running.pin_ports(&mut template.config);
            running.serve_local(&local);

            let address = running.address.clone();
            let shared = Arc::new(Shared {
                local,
                keyspaces: Mutex::new(template.keyspaces.is_empty().then_some(Ok(()))),
                template,
                launch,
                latest: watch::Sender::new(Latest::of(&running)),
                running: Mutex::new(Some(running)),
            });
            Ok(Self {
                supervisor: supervisor::spawn(&shared),
                shared,
                address,
                can_recover,
            })
        }))
    }

    /// The settings, with the ports that the node has.
    fn config(&self) -> &NodeConfig {
        &self.shared.template.config
    }

    /// The id of the node. It changes when the node [rejoins](NodeBuilder::remove_after).
    pub fn id(&self) -> NodeId {
        self.parts().id()
    }

    /// The name of the storage engine.
    pub(crate) fn engine(&self) -> &'static str {
        self.parts().store().engine().name()
    }

    /// The address at which other nodes reach this one, `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The address of the HTTP port for operators' tools, if there is one.
    pub fn admin_address(&self) -> Option<&str> {
        self.config().admin_listen.as_deref()
    }

    /// The address of the HTTP port for keys, if there is one.
    pub fn http_address(&self) -> Option<&str> {
        self.config().http_listen.as_deref()
    }

    /// The address of the console, if there is one.
    pub fn console_address(&self) -> Option<&str> {
        self.config().console_listen.as_deref()
    }

    /// The address of the port for Redis clients, if there is one.
    pub fn redis_address(&self) -> Option<&str> {
        self.config().redis_listen.as_deref()
    }

    /// Returns the metrics for Prometheus, as `/metrics` serves them on `admin-listen`. It needs
    /// neither that port nor a feature.
    ///
    /// The format is OpenMetrics text, whose last line is `# EOF`: put your own metrics before it.
    /// Costs O(members + partitions + hints), and may read the hints from the disk.
    pub fn metrics(&self) -> String {
        let scrape = self.shared.latest.borrow().scrape.clone();
        scrape.text()
    }

    /// The node without its listeners. The result keeps the node's engine open.
    pub fn parts(&self) -> Arc<Parts> {
        self.shared.parts()
    }

    /// Completes when the node must stop: it has left as requested ([`Error::Left`]), was removed
    /// and does not [rejoin](NodeBuilder::remove_after), or cannot continue. The caller then calls
    /// [`shutdown`](Self::shutdown). After [`Error::Storage`] the node can be started again once its
    /// engine is dropped, as [`recover`](Self::recover) does.
    pub async fn ended(&self) -> Arc<Error> {
        let mut latest = self.shared.latest.subscribe();
        loop {
            let failure = latest.borrow_and_update().failure.clone();
            if let Some(failure) = failure {
                return failure;
            }

            let reason = self.parts().ended().await;
            if !supervisor::is_followed_by_rejoin(&reason, self.config()) {
                return reason;
            }
            // The sender lives as long as this node.
            let _ = latest.changed().await;
        }
    }

    /// Waits until the node is a member of the ring and no membership change is open, for at most
    /// `within`. Returns whether that is so.
    pub async fn wait_until_stable(&self, within: Duration) -> bool {
        self.parts().wait_until_stable(within).await
    }

    /// Stops cleanly: informs the other nodes, finishes requests in progress, syncs, and marks the
    /// stop as clean. The node stays a member, unless it has [left](Self::leave) before.
    ///
    /// # Errors
    /// The failure of the store. The stop then counts as unclean, and the next start numbers its
    /// writes by fresh epochs.
    pub fn shutdown(self) -> BoxFuture<'static, Result<(), Error>> {
        in_own_task(self.stop()).boxed()
    }

    pub(super) async fn stop(mut self) -> Result<(), Error> {
        self.supervisor.shutdown().await;
        let running = self.shared.running.lock().take();
        match running {
            Some(running) => running.stop(&self.shared.local).await,
            None => Ok(()),
        }
    }
}
