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
use crate::local::config::FORMER_SELF;
use crate::local::engine;
use crate::recovery::engine_restart;
use crate::services::health::rollout;
use crate::{Error, Node};

/// Interval between checks of the probe.
const PROBE_EVERY: Duration = Duration::from_millis(50);
/// Pause after a refused command, whose cause may pass.
const ORDER_EVERY: Duration = Duration::from_millis(500);

/// The server for the program's own calls, with its client. Both outlast a [`Node::recover`].
pub(super) struct LocalPort {
    pub(super) server: LocalServer,
    client: Client,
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
        self.local.client.clone()
    }

    /// Returns a [client](Self::client) with another configuration. It has its own budget for
    /// retries, so keep it rather than making one for each call.
    ///
    /// # Errors
    /// [`Config`](dynamokv_client::Error::Config) for an invalid setting.
    pub fn client_with(&self, config: ClientConfig) -> dynamokv_client::Result<Client> {
        config.validate()?;
        Ok(client_of(&self.local.server, config))
    }

    /// Waits until the probe `/rolloutz` succeeds, for at most `within`: this node is a full member
    /// and has its data, so a rolling restart may stop the next one.
    ///
    /// # Errors
    /// [`Error::NotReady`] after `within`, or the reason why the node has [`ended`](Self::ended).
    pub async fn wait_until_next_may_go(&self, within: Duration) -> Result<(), Arc<Error>> {
        let services = self.parts.services();
        let probe = || rollout::next_may_go(&services.health);
        let passed = async {
            while probe().is_err() {
                sleep(PROBE_EVERY).await;
            }
        };

        tokio::select! {
            biased;
            reason = self.ended() => Err(reason),
            _ = timeout(within, passed) => {
                probe().map_err(|reason| Arc::new(Error::NotReady { within, reason }))
            }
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
        let mut reason = "the other members have not confirmed it; check that they run".to_owned();
        let attempts = async {
            loop {
                let Err(error) = self.local.client.create_keyspace(name, settings).await else {
                    return true;
                };

                let is_starting = error
                    .details()
                    .is_some_and(|it| it.reason == Reason::NotMember);
                reason = error.to_string();
                if error.kind() != ErrorKind::Unknown && !is_starting {
                    return false;
                }
                sleep(ORDER_EVERY).await;
            }
        };

        if timeout(within, attempts).await == Ok(true) {
            return Ok(());
        }
        let name = name.to_owned();
        Err(Arc::new(Error::CannotCreateKeyspace { name, reason }))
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
        let mut settings = self.parts.services().core.keyspaces.by_name(name);
        settings.linearizable = true;
        self.create_keyspace(name, settings, within).await
    }

    /// Leaves the cluster for good, and waits until the other members have the data of this node,
    /// for at most `within`. Call [`shutdown`](Self::shutdown) afterwards.
    ///
    /// # Errors
    /// [`Error::CannotLeave`], as for the only member; [`Error::StillLeaving`] after `within`; or
    /// another reason why the node has [`ended`](Self::ended).
    pub async fn leave(&self, within: Duration) -> Result<(), Arc<Error>> {
        let service = self.parts.service();
        let refused = in_own_task(async move {
            match service.leave(pb::LeaveRequest::default()).await {
                Ok(_) => std::future::pending().await,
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
    /// replicas have the rest. Attempts are repeated, with pauses of 1 to 30 s, until one succeeds.
    ///
    /// The node's [clients](Self::client) go on with the new node, and their watches wait for it.
    /// If the damage has destroyed its id, it replaces its former self.
    ///
    /// # Errors
    /// `reason` itself if it is no [`Error::Storage`], or if the program has given the node an
    /// engine or a network. Otherwise the error of a start that needs an operator, as after
    /// damage to the node's own metadata, of which no replica has a copy.
    pub fn recover(mut self, reason: Arc<Error>) -> BoxFuture<'static, Result<Self, Arc<Error>>> {
        Box::pin(in_own_task(async move {
            let (Error::Storage(failure), Some(builder)) = (&*reason, self.builder.take()) else {
                self.stop().await?;
                return Err(reason);
            };

            // A store that has failed cannot be closed cleanly, and does not have to be.
            let local = Arc::clone(&self.local);
            let _ = self.stop().await;
            tracing::error!(%failure, "node restarts");

            // If this fails, each attempt to start does too, and reports it.
            let next = builder();
            if let Ok((guard, _)) = next.config.load_security() {
                let _ = next.stand_by.begin(&next.config, guard).await;
            }

            let is_damaged = matches!(failure, StorageError::Corrupted { .. });
            if is_damaged {
                engine_restart::retry(|| engine::rebuild(builder().config).boxed()).await?;
            }

            let start = || {
                let mut next = builder();
                // The folder is the same, so the data of a former self cannot come back.
                if is_damaged && !next.config.replaces_by_id() {
                    next.config.replace = Some(FORMER_SELF.to_owned());
                }
                next.start()
            };
            let mut node = engine_restart::retry(start).await?;
            node.builder = Some(builder);
            node.local = local;
            node.serve_local();
            Ok(node)
        }))
    }

    pub(super) fn serve_local(&self) {
        let services = self.parts.services();
        let config = services.core.config.server();
        let pauses = Arc::clone(self.parts.pauses());
        let server = &self.local.server;
        server.open(services.gate.clone(), &config, self.server.load(), pauses);
    }
}
