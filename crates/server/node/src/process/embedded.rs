//! What a program does with the node in its own process: it calls the node, waits for it, creates
//! keyspaces, lets it leave, and starts it again after a failure of its store.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{ErrorKind, Failure, KeyspaceSettings, Reason};
use dynamokv_client::{Client, ClientConfig, LocalNode};
use dynamokv_rpc::{LocalChannel, LocalServer, pb};
use dynamokv_storage::Error as StorageError;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::Receiver;
use tokio::time::{sleep, timeout};

use super::in_own_task;
use crate::cluster::settings::COMMAND_WAIT;
use crate::local::audience::Audience;
use crate::local::config::FORMER_SELF;
use crate::local::engine;
use crate::membership::advice;
use crate::membership::cancel::{self, Scope};
use crate::membership::decision::withdrawal;
use crate::recovery::engine_restart;
use crate::requests::data_path::DataPath;
use crate::services::health::rollout;
use crate::{Error, Node};

/// Interval between checks of the probe.
pub(super) const PROBE_EVERY: Duration = Duration::from_millis(50);
/// Pause after a refused command, whose cause may pass.
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// The server for the program's own calls, with its client. Both outlast a [`Node::recover`].
pub(super) struct LocalPort {
    pub(super) server: LocalServer,
    pub(super) client: Client,
}

impl LocalPort {
    pub(super) fn new() -> Arc<Self> {
        let server = LocalServer::default();
        let client = client_of(&server, ClientConfig::default());
        Arc::new(Self { server, client })
    }
}

fn client_of(server: &LocalServer, config: ClientConfig) -> Client {
    Client::of_local_node(Arc::new(Channel(server.channel())), config)
}

/// Lets the client crate call this node's server without a socket.
struct Channel(LocalChannel);

impl LocalNode for Channel {
    fn batch(
        &self,
        calls: pb::Calls,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<pb::Replies, Failure>> {
        self.0.batch(calls, timeout).boxed()
    }

    fn pipeline(
        &self,
        calls: Receiver<pb::Calls>,
    ) -> BoxStream<'static, Result<pb::Replies, Failure>> {
        self.0.pipeline(calls)
    }
}

impl Node {
    /// Returns a client that calls this node without a socket. It has every role, and all other
    /// rules for requests hold. Cheap to call and to clone.
    ///
    /// The client does not keep the node or its data directory. Once the node has stopped, calls
    /// and watches fail with [`Precondition`](dynamokv_client::Error::Precondition) and the reason
    /// [`NotMember`](dynamokv_client::Reason::NotMember).
    pub fn client(&self) -> Client {
        self.shared.local.client.clone()
    }

    /// Returns a [client](Self::client) with another configuration. It has its own budget for
    /// retries, so keep it rather than making one for each call.
    ///
    /// # Errors
    /// [`Config`](dynamokv_client::Error::Config) for an invalid setting.
    pub fn client_with(&self, config: ClientConfig) -> dynamokv_client::Result<Client> {
        config.validate()?;
        Ok(client_of(&self.shared.local.server, config))
    }

    /// Waits until the probe `/rolloutz` succeeds, for at most `within`: this node is a full member
    /// and has its data, so a rolling restart may stop the next one. The keyspaces of its builder
    /// are then open too. With a time of zero, this is a readiness probe.
    ///
    /// # Errors
    /// [`Error::NotReady`] after `within`; [`Error::CannotCreateKeyspace`] for a keyspace of the
    /// builder; or the reason why the node has [`ended`](Self::ended).
    pub async fn wait_until_next_may_go(&self, within: Duration) -> Result<(), Arc<Error>> {
        let not_ready = |reason| Arc::new(Error::NotReady { within, reason });
        let probe = || {
            let keyspaces = self.shared.keyspaces.lock().clone().transpose()?;
            let services = self.parts().services();
            rollout::next_may_go(&services.health, Audience::Host).map_err(not_ready)?;
            keyspaces.ok_or_else(|| not_ready("its keyspaces are being created".to_owned()))
        };
        let decided = async {
            while probe().is_err_and(|error| matches!(*error, Error::NotReady { .. })) {
                sleep(PROBE_EVERY).await;
            }
        };

        tokio::select! {
            biased;
            reason = self.ended() => Err(reason),
            _ = timeout(within, decided) => probe(),
        }
    }

    /// Creates a keyspace, and waits until it is open, for at most `within`. Succeeds if it exists
    /// with these settings, so each copy of a program can call this at its start.
    ///
    /// # Errors
    /// [`Error::CannotCreateKeyspace`] for an invalid name, for a keyspace that has other settings,
    /// or after `within`.
    pub async fn create_keyspace(
        &self,
        name: &str,
        settings: KeyspaceSettings,
        within: Duration,
    ) -> Result<(), Arc<Error>> {
        create_keyspace(&self.shared.local.client, name, settings, within).await
    }

    /// Creates a keyspace for locks and exact updates, as [`create_keyspace`](Self::create_keyspace)
    /// does. Also succeeds if it exists with further settings, such as a quota.
    ///
    /// # Errors
    /// As for [`create_keyspace`](Self::create_keyspace).
    pub async fn create_linearizable_keyspace(
        &self,
        name: &str,
        within: Duration,
    ) -> Result<(), Arc<Error>> {
        let mut settings = self.parts().services().core.keyspaces.by_name(name);
        settings.linearizable = true;
        self.create_keyspace(name, settings, within).await
    }

    /// Leaves the cluster for good, and waits until the other members have the data of this node,
    /// for at most `within`. Call [`shutdown`](Self::shutdown) afterwards.
    ///
    /// # Errors
    /// [`Error::CannotLeave`] if too few members would stay to serve the data;
    /// [`Error::StillLeaving`] after `within`; or another reason why the node has
    /// [`ended`](Self::ended).
    pub async fn leave(&self, within: Duration) -> Result<(), Arc<Error>> {
        let services = self.parts().services();
        let refused = in_own_task(async move {
            match services.leave(pb::LeaveRequest::default()).await {
                Ok(_) => withdraw_if_held(&services.core).await,
                Err(refusal) => refusal.to_string(),
            }
        });

        let reason = tokio::select! {
            biased;
            reason = self.ended() => reason,
            reason = refused => Arc::new(Error::CannotLeave { reason }),
            () = sleep(within) => Arc::new(Error::StillLeaving { within }),
        };
        match *reason {
            Error::Left => Ok(()),
            _ => Err(reason),
        }
    }

    /// Shuts down a node that has [`ended`](Self::ended) for `reason`, and starts it again if its
    /// store has failed. A damaged database is first rebuilt from what can be read of it; the other
    /// replicas have the rest. The node retries, with pauses of 1 to 30 s, until an attempt
    /// succeeds.
    ///
    /// The node's [clients](Self::client) go on with the new node, and their watches wait for it.
    /// If the damage has destroyed its id, it replaces its former self.
    ///
    /// # Errors
    /// `reason` itself if it is no [`Error::Storage`], or if the program has given the node an
    /// engine or a network. Otherwise the error of a start that needs an operator, as after
    /// damage to the node's own metadata, of which no replica has a copy.
    pub fn recover(self, reason: Arc<Error>) -> BoxFuture<'static, Result<Self, Arc<Error>>> {
        Box::pin(in_own_task(async move {
            let (Error::Storage(failure), true) = (&*reason, self.can_recover) else {
                self.stop().await?;
                return Err(reason);
            };

            // A store that has failed cannot be closed cleanly, and does not have to be.
            let local = Arc::clone(&self.shared.local);
            let template = self.shared.template.again();
            let _ = self.stop().await;
            tracing::error!(%failure, "node restarts");

            // Answer the health probes with "not ready" until the node is back. If this fails, each
            // attempt to start does too, and reports it.
            if let Ok((guard, _)) = template.config.load_security() {
                let _ = template.stand_by.begin(&template.config, guard).await;
            }

            let is_damaged = matches!(failure, StorageError::Corrupted { .. });
            if is_damaged {
                engine_restart::retry(|| engine::rebuild(template.config.clone()).boxed()).await?;
            }

            let start = || {
                let mut next = template.again();
                // If the damage has destroyed its id, the node replaces its *former self*, the
                // member with its address and name. The directory is the same, so that member's
                // data cannot come back.
                if is_damaged && !next.config.replaces_by_id() {
                    next.config.replace = Some(FORMER_SELF.to_owned());
                }
                next.start_with(Arc::clone(&local))
            };
            Ok(engine_restart::retry(start).await?)
        }))
    }
}

/// See [`Node::create_keyspace`].
pub(super) async fn create_keyspace(
    client: &Client,
    name: &str,
    settings: KeyspaceSettings,
    within: Duration,
) -> Result<(), Arc<Error>> {
    let mut reason = "the other members have not confirmed it; check that they run".to_owned();
    let attempts = async {
        loop {
            let Err(error) = client.create_keyspace(name, settings).await else {
                return true;
            };

            let is_starting = error
                .details()
                .is_some_and(|it| it.reason == Reason::NotMember);
            reason = error.to_string();
            // Only an unknown outcome, or a node that is no member yet, is worth a retry.
            if error.kind() != ErrorKind::Unknown && !is_starting {
                return false;
            }
            sleep(RETRY_EVERY).await;
        }
    };

    if timeout(within, attempts).await == Ok(true) {
        return Ok(());
    }
    let name = name.to_owned();
    Err(Arc::new(Error::CannotCreateKeyspace { name, reason }))
}

/// Takes the leave of this node back if it is held up: others have asked at the same time, and too
/// few members would stay. Completes only then, with the reason. The node would otherwise leave at
/// some later join.
async fn withdraw_if_held(core: &DataPath) -> String {
    loop {
        sleep(RETRY_EVERY).await;
        let held = core.cluster.gossip().with(|gossip| gossip.held_leaves());
        if !held.contains(&core.me) {
            continue;
        }

        let cancelled = cancel::cancel(core, &core.metadata, Scope::Node(core.me), COMMAND_WAIT);
        if cancelled.await.is_ok_and(|it| !it.withdrawn.is_empty()) {
            // The worker that decides membership changes retries this if it fails.
            let _ = withdrawal::apply(core, &core.metadata).await;
            return advice::on_stranding_leave(core.members_needed());
        }
    }
}
